//! Checks which package may depend on which. Reads the manifests with `cargo metadata`.

use std::collections::BTreeSet;
use std::process::Command;

use serde::Deserialize;

use crate::{assert_no_violations, root};

#[derive(Debug, Clone, Deserialize)]
struct CargoMetadata {
    packages: Vec<CargoPackage>,
}

#[derive(Debug, Clone, Deserialize)]
struct CargoPackage {
    name: String,
    dependencies: Vec<Dependency>,
}

#[derive(Debug, Clone, Deserialize)]
struct Dependency {
    name: String,
    /// `None` for a normal dependency, otherwise `dev` or `build`.
    kind: Option<String>,
}

/// Allowed dependencies of a package.
struct DependencyRule {
    package: &'static str,
    /// Allowed packages of this workspace.
    workspace: &'static [&'static str],
    /// Allowed external packages. If empty, all except those in `forbidden` are allowed.
    external: &'static [&'static str],
    forbidden: &'static [&'static str],
}

/// External packages that the host backends may use.
const HOST_CRATES: &[&str] = &[
    "base64",
    "blake3",
    "flate2",
    "futures-util",
    "ipnet",
    "libc",
    "liblzma",
    "nix",
    "percent-encoding",
    "rustix",
    "serde",
    "serde_json",
    "tar",
    "thiserror",
    "tokio",
    "tracing",
    "zstd",
];

const RULES: &[DependencyRule] = &[
    DependencyRule {
        package: "scrap-schema",
        workspace: &[],
        external: &[
            "blake3",
            "ipnet",
            "jiff",
            "serde",
            "serde_json",
            "serde-saphyr",
            "strsim",
            "thiserror",
            "toml",
            "utoipa",
        ],
        forbidden: &[],
    },
    DependencyRule {
        package: "scrap-wire",
        workspace: &["scrap-schema"],
        external: &[
            "base64",
            "getrandom",
            "reqwest",
            "ring",
            "rustls",
            "rustls-native-certs",
            "secrecy",
            "thiserror",
            // Needed to resolve host names.
            "tokio",
        ],
        forbidden: &[],
    },
    DependencyRule {
        package: "scrap-archive",
        workspace: &["scrap-schema"],
        external: &["base64", "libc", "percent-encoding", "rustix", "tar", "thiserror"],
        forbidden: &[],
    },
    DependencyRule {
        package: "scrap-compose",
        workspace: &["scrap-schema"],
        external: &["base64", "ring", "serde", "serde_json", "serde-saphyr", "toml", "utoipa"],
        forbidden: &[],
    },
    DependencyRule {
        package: "scrap-decide",
        workspace: &["scrap-schema"],
        external: &["serde", "thiserror"],
        forbidden: &[],
    },
    DependencyRule {
        package: "scrap-host-os",
        workspace: &["scrap-schema", "scrap-archive"],
        external: HOST_CRATES,
        forbidden: &[],
    },
    DependencyRule {
        package: "scrap-zfs",
        workspace: &[],
        external: &[
            "flate2",
            "nvpair-sys",
            "rustix",
            "serde",
            "serde_json",
            "thiserror",
            "zfs-core-sys",
        ],
        forbidden: &[],
    },
    DependencyRule {
        package: "scrap-host-storage",
        workspace: &["scrap-schema", "scrap-archive", "scrap-host-os", "scrap-zfs"],
        external: HOST_CRATES,
        forbidden: &[],
    },
    DependencyRule {
        package: "scrap-host-image",
        workspace: &["scrap-schema", "scrap-archive"],
        external: &[
            // Reads the logins in Docker's `config.json`.
            "base64",
            "flate2",
            "futures-util",
            "liblzma",
            // Pulls images from registries.
            "reqwest",
            // Checks the digests of images.
            "ring",
            "rustix",
            "serde",
            "serde_json",
            "tar",
            "thiserror",
            "tokio",
            "tokio-util",
            "tracing",
            "zstd",
        ],
        forbidden: &[],
    },
    DependencyRule {
        package: "scrap-host-net",
        workspace: &["scrap-schema", "scrap-host-os"],
        external: HOST_CRATES,
        forbidden: &[],
    },
    DependencyRule {
        package: "scrap-host-runtime",
        workspace: &[
            "scrap-schema",
            "scrap-archive",
            "scrap-host-os",
            "scrap-host-storage",
            "scrap-host-net",
        ],
        external: HOST_CRATES,
        forbidden: &[],
    },
    DependencyRule {
        package: "scrap-host-backup",
        workspace: &["scrap-schema", "scrap-host-os", "scrap-host-storage"],
        external: HOST_CRATES,
        forbidden: &[],
    },
    DependencyRule {
        package: "scrap-host-app",
        workspace: &["scrap-schema", "scrap-archive", "scrap-host-os"],
        external: &["base64", "blake3", "nix", "rustix", "serde", "serde_json"],
        forbidden: &[],
    },
    DependencyRule {
        package: "scrap-host",
        workspace: &[
            "scrap-schema",
            "scrap-host-app",
            "scrap-host-os",
            "scrap-host-storage",
            "scrap-host-image",
            "scrap-host-net",
            "scrap-host-runtime",
            "scrap-host-backup",
        ],
        external: HOST_CRATES,
        forbidden: &[],
    },
    DependencyRule {
        package: "scrapd",
        workspace: &["scrap-schema", "scrap-wire", "scrap-compose", "scrap-decide", "scrap-host"],
        external: &[],
        forbidden: &["comfy-table", "indicatif"],
    },
    DependencyRule {
        package: "scrap-demo",
        workspace: &["scrap-schema", "scrap-wire", "scrap-host"],
        external: &[],
        forbidden: &["openraft", "sqlx"],
    },
    DependencyRule {
        package: "scrapctl",
        workspace: &["scrap-schema", "scrap-wire", "scrap-archive", "scrap-compose"],
        external: &[],
        forbidden: &["axum", "openraft", "sqlx"],
    },
    DependencyRule {
        package: "scrap-tests",
        workspace: &["scrap-schema", "scrap-wire", "scrap-decide", "scrap-host", "scrapd"],
        external: &[],
        forbidden: &[],
    },
    DependencyRule {
        package: "scrap-tidy",
        workspace: &["scrap-tests", "scrap-fuzz"],
        external: &[],
        forbidden: &[],
    },
    DependencyRule {
        package: "scrap-fuzz",
        workspace: &[
            "scrap-schema",
            "scrap-compose",
            "scrap-wire",
            "scrap-decide",
            "scrap-host",
            "scrapd",
        ],
        external: &[],
        forbidden: &[],
    },
];

/// Returns all forbidden dependencies. Tests may use any external package, but no additional packages of this
/// workspace.
fn forbidden_dependencies(packages: &[CargoPackage]) -> Vec<String> {
    let workspace: BTreeSet<&str> = packages.iter().map(|package| package.name.as_str()).collect();
    let mut found = Vec::new();
    for package in packages {
        let Some(rule) = RULES.iter().find(|rule| rule.package == package.name) else {
            found.push(format!(
                "package `{}` has no dependency rule in tests/tidy/dependencies.rs",
                package.name
            ));
            continue;
        };
        for edge in &package.dependencies {
            let name = edge.name.as_str();
            let normal = edge.kind.as_deref() != Some("dev");
            let allowed = if workspace.contains(name) {
                rule.workspace.contains(&name)
            } else {
                !normal
                    || (rule.external.is_empty() && !rule.forbidden.contains(&name))
                    || rule.external.contains(&name)
            };
            if !allowed {
                found.push(format!("`{}` must not depend on `{name}`", package.name));
            }
        }
    }
    found
}

fn package(name: &str, dependencies: &[(&str, Option<&str>)]) -> CargoPackage {
    let edge = |(name, kind): &(&str, Option<&str>)| Dependency {
        name: (*name).to_owned(),
        kind: kind.map(ToOwned::to_owned),
    };
    CargoPackage { name: name.to_owned(), dependencies: dependencies.iter().map(edge).collect() }
}

#[test]
fn dependencies_point_down_only() {
    for (name, edge) in [
        ("scrap-schema", ("tokio", None)),
        ("scrap-decide", ("scrap-host", Some("dev"))),
        ("scrap-host", ("axum", None)),
        ("scrapctl", ("scrapd", Some("dev"))),
        ("scrapctl", ("sqlx", None)),
        ("newcomer", ("serde", None)),
    ] {
        let all = ["scrap-host", "scrapd"].map(|name| package(name, &[]));
        let one = package(name, &[edge]);
        let mut packages: Vec<CargoPackage> =
            all.into_iter().filter(|other| other.name != name).collect();
        packages.push(one);
        assert_eq!(forbidden_dependencies(&packages).len(), 1, "{name} -> {edge:?}");
    }
    assert!(
        forbidden_dependencies(&[package(
            "scrap-schema",
            &[("serde", None), ("proptest", Some("dev"))]
        )])
        .is_empty()
    );

    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let output = Command::new(cargo)
        .args(["metadata", "--no-deps", "--offline", "--format-version", "1"])
        .current_dir(root())
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let metadata: CargoMetadata = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(metadata.packages.len(), RULES.len());
    assert_no_violations(forbidden_dependencies(&metadata.packages));
}
