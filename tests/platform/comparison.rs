//! Runs the compose projects in `comparison/projects` under Debian's Docker and under SCRAP, and compares what their
//! services and a client see. Docker's results of the same run are the expected values. Only the differences that
//! `docs/reference/compose.md` lists are accepted. `comparison/README.md` shows how to add a probe.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, ensure};
use futures_util::future::{join, join_all};
use scrap_tests::cluster::program;
use scrap_tests::platform::docker::{build_template, sh};
use scrap_tests::platform::web_site::NETWORK;
use scrap_tests::platform::{Lab, LabSpec};

const SUITE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/platform/comparison");
const REFERENCE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/compose.md");
/// The last column of the table below this heading names the probes that differ.
const DIFFERENCES: &str = "\n## Differences from Docker\n";

/// The value of each probe, by its name.
type Results = BTreeMap<String, String>;

#[tokio::test]
#[ignore = "needs lab"]
async fn projects_behave_as_under_docker() -> anyhow::Result<()> {
    let template = build_template().await?;
    let lab =
        Lab::start(LabSpec::default().option("--nodes", "1").option("--datasets", "dir")).await?;
    lab.apply(NETWORK).await?;
    let folder = tempfile::tempdir()?;
    let mut registry = super::apps::start_empty_registry(folder.path()).await?;
    let script = format!("cd {} && {SUITE}", folder.path().display());
    lab.sh("client", &format!("{script}/prepare {}", template.display())).await?;

    let mut projects = Vec::new();
    for entry in std::fs::read_dir(format!("{SUITE}/projects"))? {
        projects.push(entry?.file_name().to_string_lossy().into_owned());
    }
    let run =
        async |side, project| lab.sh("client", &format!("{script}/run {side} {project}")).await;
    let outputs = join_all(projects.iter().map(|it| join(run("docker", it), run("scrap", it))));
    let (mut docker, mut scrap, mut faults) = (String::new(), String::new(), Vec::new());
    for output in outputs.await {
        match output {
            (Ok(expected), Ok(seen)) => {
                docker.push_str(&expected);
                scrap.push_str(&seen);
            }
            (Err(error), _) | (_, Err(error)) => faults.push(format!("{error:#}")),
        }
    }
    let (docker, scrap) = (parse(&docker)?, parse(&scrap)?);
    faults.extend(compare(&docker, &scrap, &std::fs::read_to_string(REFERENCE)?));
    eprintln!("{} probes in {} projects", docker.len(), projects.len());
    registry.kill().await?;
    lab.end().await?;
    ensure!(faults.is_empty(), "{} faults:\n{}", faults.len(), faults.join("\n"));
    Ok(())
}

#[tokio::test]
async fn each_listed_difference_has_a_notice() -> anyhow::Result<()> {
    let notices = [
        ("a service without `restart` fails", "restarts after a failure"),
        (
            "a healthy service fails the `healthcheck` of the file",
            "restarts if it has been healthy",
        ),
        ("`apply` changes one service", "a change also restarts"),
        ("a secret or config from a `file`", "get the mode 0444"),
        ("a bound file", "belong to the user of their service"),
        ("`nocopy` of a volume", "no effect: `volume.nocopy`"),
        ("`volumes_from`", "`volumes_from` shares no volumes"),
        ("DNS", "DNS also resolves stopped services"),
    ];
    let check = format!("{} compose check", program("scrapctl")?.display());
    let script =
        format!("for file in projects/*/compose.yaml; do SHELL_VALUE=1 {check} $file; done");
    let (printed, reference) =
        (sh(SUITE.as_ref(), &script).await?, std::fs::read_to_string(REFERENCE)?);
    let (_, table) = reference.split_once(DIFFERENCES).context("the page has no differences")?;
    let subjects: Vec<&str> =
        rows(table).skip(2).filter_map(|row| Some(row.split_once('|')?.0.trim())).collect();
    assert_eq!(subjects, notices.map(|(subject, _)| subject));
    for (subject, notice) in notices {
        assert!(printed.contains(notice), "no notice for {subject}:\n{printed}");
    }
    Ok(())
}

#[test]
fn comparison_accepts_only_listed_differences_that_occur() -> anyhow::Result<()> {
    let plain = format!("| `init` | as in Docker |{DIFFERENCES}");
    let listing = format!("{plain}| subject | reason | `init a` |\n");
    for (docker, scrap, reference, fault) in [
        ("init a: 1", "init a: 1", &plain, None),
        ("init a: 1", "init a: 2", &listing, None),
        ("init a: 1", "init a: 2", &plain, Some("differs")),
        ("init a: 1", "init a: 1", &listing, Some("is listed")),
        ("init b: 1", "init b: 1", &listing, Some("has no result")),
        ("init a: 1", "", &listing, Some("has no result")),
        ("init a: ", "init a: ", &plain, Some("has no result")),
        ("initial: 1", "initial: 1", &plain, Some("has no probe")),
    ] {
        let faults = compare(&parse(docker)?, &parse(scrap)?, reference);
        assert_eq!(faults.len(), usize::from(fault.is_some()), "{docker}, {scrap}: {faults:?}");
        assert!(faults.concat().contains(fault.unwrap_or_default()), "{faults:?}");
    }
    assert!(parse("a: 1\na: 1").is_err() && parse("a").is_err());
    Ok(())
}

fn parse(text: &str) -> anyhow::Result<Results> {
    let mut results = Results::new();
    for line in text.lines() {
        let (name, value) = line.split_once(": ").with_context(|| format!("no result: {line}"))?;
        let earlier = results.insert(name.to_owned(), value.trim().to_owned());
        ensure!(earlier.is_none(), "two probes have the name `{name}`");
    }
    Ok(results)
}

/// Returns each way in which the results contradict the reference page.
fn compare(docker: &Results, scrap: &Results, reference: &str) -> Vec<String> {
    let (keys, differences) = reference.split_once(DIFFERENCES).unwrap_or((reference, ""));
    let listed: BTreeSet<&str> =
        rows(differences).filter_map(|row| row.rsplit('|').next()).flat_map(quoted).collect();
    let probes = docker.keys().chain(scrap.keys()).map(String::as_str);
    let names: BTreeSet<&str> = probes.chain(listed.iter().copied()).collect();
    let mut faults = Vec::new();
    for name in names {
        let [expected, seen] = [docker, scrap].map(|it| it.get(name).map_or("", String::as_str));
        let fault = match (expected == seen, listed.contains(name)) {
            _ if expected.is_empty() || seen.is_empty() => "has no result",
            (false, false) => "differs",
            (true, true) => "is listed as a difference, but is equal",
            (true, false) | (false, true) => continue,
        };
        faults.push(format!("`{name}` {fault}\n    Docker: {expected}\n    SCRAP:  {seen}"));
    }
    let subjects: BTreeSet<&str> = docker.keys().filter_map(|it| it.split(' ').next()).collect();
    for row in rows(keys).filter(|row| row.to_lowercase().contains("as in docker")) {
        let cell = row.split('|').next().unwrap_or_default().trim();
        let claimed = if cell.contains('`') { quoted(cell).collect() } else { vec![cell] };
        let unproven = claimed.into_iter().filter(|it| !subjects.contains(&*it.replace(' ', "-")));
        faults.extend(unproven.map(|it| format!("`{it}` is \"as in Docker\", but has no probe")));
    }
    faults
}

/// Returns the rows of the tables in a page, without their outer bars.
fn rows(page: &str) -> impl Iterator<Item = &str> {
    page.lines().filter_map(|line| line.strip_prefix('|')?.strip_suffix('|'))
}

fn quoted(cell: &str) -> impl Iterator<Item = &str> {
    cell.split('`').skip(1).step_by(2)
}
