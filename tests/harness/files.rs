//! Sends one tree through every way in which files leave or enter a grain, and compares the results on the disks. The
//! tests of clusters run this with an ordinary program, and those of labs with a container of BusyBox.
#![expect(clippy::missing_errors_doc, reason = "each function fails if a copy differs")]

mod tree;

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};

use anyhow::{Context as _, ensure};
use scrap_schema::api::SnapshotsView;
use tokio::process::Command;

use self::tree::{Tree, describe};
use crate::cluster::api::ClusterApi;
use crate::cluster::{program, wait_for};
use crate::platform::SOON;

/// Paths of files, with their content or a part of their error.
const FILES: [(&str, Result<&str, &str>); 9] = [
    ("/srv/tree/absolute/older", Ok("team/older")),
    ("/../srv/tree/to-empty/../older", Ok("team/older")),
    ("/srv/tree/odd/a*[b]?\\", Ok("odd/a*[b]?\\")),
    ("/srv/tree/odd/latin\\xe4", Ok("not UTF-8")),
    ("/srv/tree/odd/a*", Err("there is no `/srv/tree/odd/a*`")),
    ("/srv/tree/gone/../letter", Err("there is no")),
    ("/srv/tree/letter/", Err("Not a directory")),
    ("/srv/tree/loop", Err("Too many levels")),
    ("/srv/tree/pipe", Err("neither a file nor a folder")),
];

/// A cluster with the backend `dir` and the running grain `box`, whose policy is `test`.
pub struct FileCheck<'a> {
    /// Its API.
    pub api: &'a ClusterApi,
    /// The variable with which `scrapctl` finds it.
    pub server: (&'static str, String),
    /// The data folders of its nodes, by name.
    pub nodes: BTreeMap<String, PathBuf>,
    /// An empty folder.
    pub work: &'a Path,
}

/// Returns the tree without setuid bits and capabilities.
fn unprivileged(mut tree: Tree) -> Tree {
    for file in tree.values_mut().filter(|file| file.mode & 0o4000 != 0) {
        (file.mode, file.capability) = (file.mode & !0o4000, None);
    }
    tree
}

fn compare(way: &str, found: &Tree, expected: &Tree) -> anyhow::Result<()> {
    let mut paths = found.keys().chain(expected.keys());
    let Some(path) = paths.find(|path| found.get(*path) != expected.get(*path)) else {
        return Ok(());
    };
    anyhow::bail!("{way}: {path:?} is\n{:?}, not\n{:?}", found.get(path), expected.get(path))
}

impl FileCheck<'_> {
    async fn run(&self, script: &str, arguments: &[&str]) -> anyhow::Result<Output> {
        let script = format!("set -eo pipefail; ctl() {{ \"$0\" \"$@\"; }}; {script}");
        let mut command = Command::new("bash");
        command
            .args(["-c", &script])
            .arg(program("scrapctl")?)
            .args(arguments)
            .stdin(Stdio::null());
        command.env(self.server.0, &self.server.1).env("HOME", self.work).current_dir(self.work);
        Ok(command.kill_on_drop(true).output().await?)
    }

    /// Runs a script in which `ctl` is `scrapctl`, and returns its output.
    pub async fn sh(&self, script: &str) -> anyhow::Result<String> {
        let Output { status, stdout, stderr } = self.run(script, &[]).await?;
        ensure!(status.success(), "{script}: {}", String::from_utf8_lossy(&stderr));
        Ok(String::from_utf8(stdout)?)
    }

    /// Returns the root of a grain on the disk of its node.
    pub async fn root(&self, name: &str) -> anyhow::Result<PathBuf> {
        let grain = self.api.grain(name).await?;
        let data =
            grain.status.node.and_then(|it| self.nodes.get(it.as_str())).context("no node")?;
        let head = data.join(format!("pool/grains/{}/head", grain.metadata.id.context("no id")?));
        Ok(if grain.spec.is_isolated() { head.join("rootfs") } else { head })
    }

    async fn in_grain(&self, name: &str, path: &str) -> anyhow::Result<Tree> {
        let root = self.root(name).await?;
        let base = if root.ends_with("rootfs") { fs::metadata(&root)?.uid() } else { 0 };
        describe(&root.join(path), base)
    }

    fn original(&self) -> anyhow::Result<Tree> {
        describe(&self.work.join("tree"), 0)
    }

    /// Runs a script, after which a grain must have the tree.
    async fn enters(&self, script: &str, grain: &str, path: &str) -> anyhow::Result<()> {
        self.sh(script).await?;
        compare(script, &self.in_grain(grain, path).await?, &self.original()?)
    }

    /// Runs a script that copies `/srv/tree/$1` into the folder `out`, for the whole tree and for a file.
    async fn leaves(&self, script: &str) -> anyhow::Result<()> {
        for (part, copy) in [("", "tree"), ("letter", "letter")] {
            self.sh(&format!("set -- '{part}'; mkdir out; {script}")).await?;
            let original = unprivileged(describe(
                &self.work.join("tree").iter().chain(Path::new(part)).collect::<PathBuf>(),
                0,
            )?);
            compare(script, &describe(&self.work.join("out").join(copy), 0)?, &original)?;
            self.sh("chmod -R u+w out; rm -r out").await?;
        }
        Ok(())
    }

    /// Removes a part of the tree in the grain, and opens the rest to other users.
    async fn damage(&self) -> anyhow::Result<()> {
        let script = "cd srv/tree; chmod -R a+rwX .; rm -r odd pipe image photo team/older to-empty; echo >letter";
        self.sh(&format!("ctl exec box -- sh -ec '{script}'")).await.map(drop)
    }

    /// Creates the tree, and copies it to `/srv/tree`. All other checks need this.
    pub async fn push(&self) -> anyhow::Result<()> {
        tree::create(&self.work.join("tree"))?;
        self.sh("ctl exec box -- mkdir -p srv").await?;
        self.enters("ctl push --keep-owners tree box:/srv", "box", "srv/tree").await
    }

    /// Checks `push` and `pull`, snapshots, a clone, and a move to another node.
    pub async fn copies(&self, other_node: &str) -> anyhow::Result<()> {
        self.sh("ctl push tree box:/srv/plain").await?;
        let (found, mut expected) =
            (self.in_grain("box", "srv/plain").await?, unprivileged(self.original()?));
        let top = found.get(Path::new("")).context("no folder")?;
        for (path, file) in &mut expected {
            (file.owner, file.mode) = (top.owner, file.mode & !0o7000);
            file.modified = if path == Path::new("") { top.modified } else { file.modified };
        }
        compare("push", &found, &expected)?;
        self.leaves("ctl pull box:/srv/tree/$1 out").await?;
        self.sh("ctl snapshot box good").await?;
        self.damage().await?;
        self.leaves("ctl pull box@good:/srv/tree/$1 out").await?;
        self.enters(
            "ctl pull box@good:/srv/tree - | ctl push --unpack - box:/srv",
            "box",
            "srv/tree",
        )
        .await?;
        self.loses_lists_safely().await?;
        self.damage().await?;
        self.enters("ctl restore box good --yes", "box", "srv/tree").await?;
        self.enters("ctl clone box twin --snapshot good --start", "twin", "srv/tree").await?;
        self.leaves("ctl pull twin@good:/srv/tree/$1 out").await?;
        self.enters(&format!("ctl migrate box --to {other_node}"), "box", "srv/tree").await
    }

    /// Checks the ways that cannot carry an access control list, such as the `tar` of the grain.
    async fn loses_lists_safely(&self) -> anyhow::Result<()> {
        let unpack = "ctl pull box@good:/srv/tree - | ctl exec box -- sh -c 'mkdir srv/tar; tar -x -C srv/tar'";
        self.sh(&format!("{unpack}; ctl push tree/letter box:/srv/letter")).await?;
        for path in ["srv/tar/tree/letter", "srv/letter"] {
            let mode = fs::metadata(self.root("box").await?.join(path))?.mode();
            ensure!(mode & 0o777 == 0o600, "{path} has the mode {mode:o}");
        }
        ensure!(self.in_grain("box", "srv/tar/tree").await?.keys().eq(self.original()?.keys()));
        Ok(())
    }

    /// Checks all restores from a repository of restic.
    pub async fn backups(&self) -> anyhow::Result<()> {
        let repository = self.work.join("repository");
        let target = format!("restic: {{repository: {}, shared: true}}", repository.display());
        let manifests = format!(
            "{{apiVersion: scrap/v1, kind: BackupTarget, metadata: {{name: disk}}, spec: {{{target}}}}}\n---\n\
             {}  backup: {{targets: [disk], every: 365d, testEvery: 0s}}\n",
            crate::cluster::grain::policy(1)
        );
        self.sh("ctl exec box -- ln -s nowhere dangling").await?;
        self.sh("ctl exec box -- ln -s /srv/tree link; ctl snapshot box saved").await?;
        self.api.apply(&manifests).await?;
        self.sh("ctl target wait disk").await?;
        self.leaves("ctl backup restore box /srv/tree/$1 --to out").await?;
        for script in ["/srv/tree", "/link", "--yes"] {
            self.damage().await?;
            self.enters(&format!("ctl backup restore box {script}"), "box", "srv/tree").await?;
            ensure!(
                self.root("box").await?.join("link").is_symlink(),
                "{script} replaces the link"
            );
        }
        self.changed_links().await?;
        self.sh("ctl backup restore box --as copy --start").await?;
        let (mut found, original) = (self.in_grain("copy", "srv/tree").await?, self.original()?);
        // Here restic writes the files itself, and version 0.14 creates no holes.
        if !self.sh("restic restore --help").await?.contains("--sparse") {
            found.entry("image".into()).and_modify(|file| file.has_holes = true);
        }
        compare("--as", &found, &original)?;
        self.paths("ctl pull \"box@saved:$1\" out").await?;
        self.paths("ctl backup restore box \"$1\" --to out").await?;
        for folder in ["/srv/tree/", "/link/to-empty/../../odd"] {
            let in_snapshot = self.sh(&format!("ctl files box@saved:{folder} -o json")).await?;
            let in_backup = self.sh(&format!("ctl backup ls box {folder} -o json")).await?;
            ensure!(in_backup == in_snapshot, "{folder}: {in_backup}, not {in_snapshot}");
        }
        Ok(())
    }

    /// Checks the restore of links that lead elsewhere than in the backup, or nowhere.
    async fn changed_links(&self) -> anyhow::Result<()> {
        let change = "mkdir other; echo new >other/letter; ln -sfn other link; rm dangling";
        self.sh(&format!("ctl exec box -- sh -ec '{change}'")).await?;
        self.damage().await?;
        self.enters("ctl backup restore box /link /dangling", "box", "srv/tree").await?;
        let found = "cat other/letter; readlink link; readlink dangling; rm -r other";
        let found = self.sh(&format!("ctl exec box -- sh -ec '{found}'")).await?;
        ensure!(found.split_whitespace().eq(["new", "/srv/tree", "nowhere"]), "{found}");
        for paths in ["/srv/missing", "/dangling --to out"] {
            let plan = self.run(&format!("ctl backup restore box {paths} --dry-run"), &[]).await?;
            ensure!(!plan.status.success(), "the dry run promises {paths}");
        }
        Ok(())
    }

    /// Checks a script that copies the path `$1` into the folder `out`.
    async fn paths(&self, script: &str) -> anyhow::Result<()> {
        let script = format!("mkdir out; trap 'rm -r out' EXIT; {script}; cat out/*");
        for (path, expected) in FILES {
            let output = self.run(&script, &[path]).await?;
            let error = String::from_utf8_lossy(&output.stderr);
            let is_right = match expected {
                Ok(content) => output.stdout == content.as_bytes(),
                Err(reason) => !output.status.success() && error.contains(reason),
            };
            ensure!(is_right, "{script} with {path}: {output:?}");
        }
        Ok(())
    }

    /// Waits until the copy of the grain has its present files, and returns its root.
    pub async fn replicate(&self) -> anyhow::Result<PathBuf> {
        self.sh("ctl snapshot box copied").await?;
        let is_copied = async || {
            let view: SnapshotsView =
                self.api.get("/v1/grains/box/snapshots?snapshot=copied").await?;
            Ok(view.snapshots.iter().any(|snapshot| snapshot.nodes.len() > 1).then_some(()))
        };
        wait_for(SOON, "the copy has the snapshot", is_copied).await?;
        self.root("box").await
    }

    /// Adds the tree as `/srv/lost` to the root of a grain whose node is off, so that no copy has it.
    pub async fn write_after_last_copy(&self, root: &Path) -> anyhow::Result<()> {
        self.sh(&format!("cd {}/srv; cp -a tree lost; echo old >both", root.display()))
            .await
            .map(drop)
    }

    /// Checks the orphan that [`Self::write_after_last_copy`] has caused.
    pub async fn orphan(&self) -> anyhow::Result<()> {
        let listed = async || Ok(self.api.orphans().await?.into_iter().next());
        let id = wait_for(SOON, "an orphan is listed", listed).await?.id;
        self.sh("ctl exec box -- sh -c 'echo new >srv/both; rm srv/tree/letter'").await?;
        let names = self.sh(&format!("ctl files {id}:/srv -o name")).await?;
        ensure!(names.lines().any(|name| name == "lost"), "{names}");
        self.leaves(&format!("ctl pull {id}:/srv/tree/$1 out")).await?;
        self.paths(&format!("ctl pull \"{id}:$1\" out")).await?;
        let (root, copy) = (self.root("box").await?, format!("ctl orphan copy {id} /srv"));
        let planned = self.sh(&format!("{copy} --dry-run")).await?;
        ensure!(
            !root.join("srv/lost").exists() && planned.contains("+  /srv/lost/letter\n"),
            "{planned}"
        );
        ensure!(self.sh(&copy).await? == planned, "the dry run was wrong: {planned}");
        compare("orphan copy", &self.in_grain("box", "srv/lost").await?, &self.original()?)?;
        ensure!(self.sh(&copy).await? == "!  /srv/both\n");
        ensure!(fs::read_to_string(root.join("srv/both"))? == "new\n");
        ensure!(self.sh(&format!("{copy}/tree --all")).await? == "+  /srv/tree/letter\n");
        self.enters(&format!("ctl orphan fork {id} fork --start"), "fork", "srv/lost").await
    }
}
