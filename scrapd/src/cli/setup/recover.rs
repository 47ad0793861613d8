//! `scrapd recover`: recovers the cluster from this node after a majority of the voters is lost for good. Works on the
//! data folder while the daemon is stopped. Every step can be repeated, and the original databases are kept.
//!
//! Makes no decisions about grains. The dry run applies the same command to a copy of the state.

use std::collections::BTreeSet;
use std::io::{BufRead as _, IsTerminal as _, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail};
use scrap_decide::explain::preview;
use scrap_decide::state::cluster::{Cluster, Outcome, generation_after};
use scrap_decide::state::rules::KEY_REPLACEMENT;
use scrap_host::os::clock;
use scrap_host::os::files::if_present;
use scrap_host::os::sys::advice::START_COMMAND;
use scrap_schema::command::{Command, Proposal};
use scrap_schema::id::NodeId;

use super::new_keys;
use super::refusal::{refusal, usage};
use crate::cli::args::Recover;
use crate::cli::stdout::print_line;
use crate::config::Config;
use crate::consensus::{self, Consensus, OfflineRaftState, RaftSettings, SurvivorReport};
use crate::data_dir::DataDir;
use crate::startup::identity::{IdentityError, NodeIdentity, RECOVERING, STALE_GENERATION};
use crate::startup::unlock;
use crate::trust::{AUTHORITY_KEY, Files, Trust};

/// Limit for the election, in which this node is the only voter.
const ELECTION: Duration = Duration::from_secs(60);

/// Recovers the cluster from this node.
///
/// # Errors
/// Returns an error if another survivor has to be used, if the operator has not confirmed the recovery, or if the data
/// folder cannot be read or written.
pub async fn recover(config: &Config, options: &Recover) -> anyhow::Result<()> {
    let data_dir = DataDir::lock(&config.data_dir)?;
    let missing = || IdentityError::None { data_dir: config.data_dir.clone() };
    let identity = NodeIdentity::find(data_dir.path())?.ok_or_else(missing)?;
    has_log(config, &identity)?;
    let begun = interrupted_generation(&data_dir)?;
    let generation = begun.unwrap_or_else(|| generation_after(identity.generation, identity.node));
    let files = unlock::open_files(config).await?;
    // After an interruption, only the new keys are certain to match each other.
    let mut new = begun.and_then(|_| new_keys::find(&files));
    let replaces_keys = options.new_keys || new.is_some();
    let trust = new.as_ref().unwrap_or(&files).open()?;
    let settings = RaftSettings::of(config, identity.node, identity.cluster_id, trust.clone());
    let settings = settings.of_generation(identity.generation);
    let survivor = consensus::read_state(&settings, files.authority_key()?.is_some()).await?;
    if options.show {
        print_line(survivor.to_string().trim_end());
        return Ok(());
    }
    check_no_node_answers(&survivor)?;
    if begun.is_none() {
        let others = read_survivors(&options.survivor)?;
        check_newest_log(&survivor, &others)?;
        if !replaces_keys {
            check_majority_is_lost(&survivor)?;
        }
        check_ca_key(&survivor, &others, options, data_dir.path())?;
    }
    print_line(survivor.to_string().trim_end());
    print_plan(&survivor, generation)?;
    if replaces_keys {
        if new.is_none() {
            new_keys::check(&survivor.state, generation, &files)?;
        }
        new_keys::describe(&survivor.state).into_iter().for_each(print_line);
    }
    if options.dry_run {
        print_line("nothing was changed: this was a dry run");
        return Ok(());
    }
    confirm_cluster_name(&survivor, options)?;
    if begun.is_none() {
        back_up_databases(&data_dir, generation)?;
    }
    let identity = NodeIdentity { generation, ..identity };
    if new.is_none() {
        new_keys::remove(&files)?;
        new = replaces_keys.then(|| new_keys::create(&files, &identity)).transpose()?;
    }
    data_dir.write(RECOVERING, &format!("{generation}\n"))?;
    consensus::become_only_voter(&settings, &config.advertise.peer).await?;
    let keys = new.as_ref().map(|new| (&files, new));
    commit_generation(settings.of_generation(generation), identity.node, keys).await?;
    match &new {
        Some(new) => files.replace_by(new)?,
        None => sign(&files, &trust, &identity)?,
    }
    identity.write(&data_dir)?;
    new_keys::remove(&files)?;
    let mark = data_dir.path().join(RECOVERING);
    std::fs::remove_file(&mark).with_context(|| format!("cannot remove `{}`", mark.display()))?;
    print_line(format!(
        "the cluster was recovered as generation {generation}; start this node with {START_COMMAND}"
    ));
    print_next_steps(&files, replaces_keys)
}

fn print_next_steps(files: &Files, has_new_keys: bool) -> anyhow::Result<()> {
    let Some(key) = files.recovery_key(None)?.filter(|_| has_new_keys) else {
        print_line("then follow the rest of docs/reference/the-majority-is-gone.md");
        return Ok(());
    };
    if files.disk_key().is_some() {
        print_line(
            "but first run `scrapd encrypt --new-key SOURCE`, because the old recovery key opens its disk key",
        );
    }
    print_line("then follow the rest of docs/reference/after-a-theft.md");
    print_line(format!("recovery key: {}", key.reveal()));
    print_line(
        "keep it outside of the cluster, together with the old one, which opens the old backups",
    );
    Ok(())
}

/// Checks that this node has the CA key. Without it all secrets are lost, and the lost nodes cannot verify that they
/// are stale, so the operator has to request this explicitly.
fn check_ca_key(
    survivor: &OfflineRaftState,
    others: &[SurvivorReport],
    options: &Recover,
    folder: &Path,
) -> anyhow::Result<()> {
    if survivor.authority || options.new_authority {
        return Ok(());
    }
    let from = others.iter().find(|other| other.authority);
    let from = from
        .map_or("another survivor that was a voter".to_owned(), |it| format!("node {}", it.node));
    let what = "this node does not have the CA key: without it, all secrets of grains are lost";
    let hint = format!(
        "copy `{AUTHORITY_KEY}` from the data folder of {from} to `{}`; if no survivor has it, continue without it: `--new-authority`",
        folder.display()
    );
    Err(refusal(what, hint))
}

/// Signs a certificate of the new generation for this node. If this node has no CA key, it creates a new authority. It
/// then continues to use its present certificate until the next renewal, because the lost nodes must be able to verify
/// it when they return.
fn sign(files: &Files, trust: &Trust, identity: &NodeIdentity) -> anyhow::Result<()> {
    let now = clock::wall();
    match files.authority()? {
        Some(authority) => {
            let signed = files.key()?.signed(&authority, &identity.subject(), now)?;
            files.renew(trust, &signed, now)?;
        }
        None => {
            files.create_authority(&identity.cluster)?;
            print_line(
                "the cluster has a new CA key, so the lost nodes cannot detect that they were left behind. NEVER start them with their old identity",
            );
            print_line("set every secret again; to list them: scrapctl secret ls");
        }
    }
    Ok(())
}

fn has_log(config: &Config, identity: &NodeIdentity) -> anyhow::Result<()> {
    if config.data_dir.join(STALE_GENERATION).exists() {
        let what = format!(
            "node `{}` was left behind: the cluster was recovered without it",
            identity.name
        );
        return Err(refusal(
            what,
            "recover from a node of the newer generation, and join this one again: `scrapd join --again INVITATION`",
        ));
    }
    if !config.raft_db_path().exists() {
        let (name, log) = (identity.name.clone(), config.raft_db_path());
        return Err(IdentityError::LogMissing { name, log }.into());
    }
    Ok(())
}

/// Returns the new generation of an interrupted recovery.
fn interrupted_generation(data_dir: &DataDir) -> anyhow::Result<Option<u64>> {
    let path = data_dir.path().join(RECOVERING);
    let text = if_present(std::fs::read_to_string(&path));
    let text = text.with_context(|| format!("cannot read `{}`", path.display()))?;
    let generation = text.map(|text| text.trim().parse::<u64>()).transpose();
    generation.with_context(|| format!("`{}` contains no generation", path.display()))
}

/// Reads the output of `--show` from the other survivors.
fn read_survivors(files: &[PathBuf]) -> anyhow::Result<Vec<SurvivorReport>> {
    let read = |path: &PathBuf| {
        let text = std::fs::read_to_string(path)
            .with_context(|| format!("cannot read `{}`", path.display()))?;
        let hint = "pass a file with the output of `scrapd recover --show` from another survivor";
        let what = || refusal(format!("`{}` does not describe a survivor", path.display()), hint);
        SurvivorReport::parse(&text).ok_or_else(what)
    };
    files.iter().map(read).collect()
}

/// Checks that no other survivor has a higher last entry. The survivor with the highest one has all acknowledged
/// entries that any survivor has.
fn check_newest_log(survivor: &OfflineRaftState, others: &[SurvivorReport]) -> anyhow::Result<()> {
    for other in others {
        if other.cluster != survivor.cluster.to_string() || other.generation != survivor.generation
        {
            let what = format!("node {} belongs to another cluster or generation", other.node);
            return Err(refusal(
                what,
                "pass only files from survivors of this cluster and generation",
            ));
        }
        if survivor.is_behind(other) {
            let (term, index) = other.last;
            let what = format!(
                "node {} has a newer log than this node: term {term} index {index}",
                other.node
            );
            return Err(refusal(what, "recover from that node: its newer entries would be lost"));
        }
    }
    Ok(())
}

fn check_majority_is_lost(survivor: &OfflineRaftState) -> anyhow::Result<()> {
    if survivor.voters == BTreeSet::from([survivor.node]) {
        let what = "this node is the only voter, so it already has a majority";
        return Err(refusal(what, format!("start it with {START_COMMAND}")));
    }
    Ok(())
}

/// Checks that no other node answers. Otherwise two clusters could continue from the same state and run the same
/// grains.
fn check_no_node_answers(survivor: &OfflineRaftState) -> anyhow::Result<()> {
    if survivor.answering.is_empty() {
        return Ok(());
    }
    let name = |node: &NodeId| survivor.state.node_name(*node);
    let names: Vec<String> = survivor.answering.iter().map(name).collect();
    let names = names.join(", ");
    let hint = format!(
        "if a majority of the voters can run, no recovery is needed; otherwise stop the daemon of {names} first, and compare the survivors with `--show`"
    );
    Err(refusal(format!("other nodes still answer: {names}"), hint))
}

/// Prints what the recovery will do. Determines this by applying the command to a copy of the state.
fn print_plan(survivor: &OfflineRaftState, generation: u64) -> anyhow::Result<()> {
    let command = Command::RecoverCluster { generation, node: survivor.node };
    let before = &survivor.state;
    let after = preview::state_after(before, clock::now(), command)
        .context("cannot recover the cluster")?;
    for line in describe_changes(before, &after, survivor.node) {
        print_line(line);
    }
    Ok(())
}

fn describe_changes(before: &Cluster, after: &Cluster, me: NodeId) -> Vec<String> {
    let mut lines = vec![String::new(), format!("generation {}:", after.generation())];
    let left = after.nodes.values().filter(|node| after.is_stale_generation(node));
    lines.extend(left.map(|node| format!("  node {} is left behind", node.name)));
    let running = before.operations.values().filter(|operation| !operation.state.is_final());
    lines.extend(running.map(|it| format!("  operation {} {} fails", it.work.word(), it.target)));
    for grain in after.grains.values().filter(|grain| grain.trashed_until.is_none()) {
        let (name, epoch) = (&grain.name, grain.epoch);
        let Some(owner) = grain.owner else { continue };
        let was = before.grains.get(&grain.id);
        let copy = was.is_some_and(|was| was.standbys.contains(&me));
        lines.push(match (owner == me, copy) {
            (true, _) => format!("  grain {name} stays on this node, epoch {epoch}"),
            (false, true) => format!(
                "  grain {name} waits until you confirm a failover, because it may still run on node {}; to see how recent its copy here is: scrapctl failover {name} --owner-is-off --dry-run",
                before.node_name(owner)
            ),
            (false, false) => format!(
                "  grain {name} has no copy here and waits until a node with its data joins again, such as {}",
                before.node_name(owner)
            ),
        });
        let policy = after.policy_of(grain);
        if policy.replicate.is_sync() && !policy.replicate.continues_without_copy() {
            lines.push(format!(
                "  grain {name} will not answer until a second node has its copy; to let it answer without one, set `policy: standard`: scrapctl edit grain {name}"
            ));
        }
    }
    lines.push("  committed changes that have not reached this node are lost".to_owned());
    lines.push(
        "  nodes that are left behind have to join again: scrapd join --again INVITATION"
            .to_owned(),
    );
    lines
}

/// Checks that the operator has typed the name of the cluster.
fn confirm_cluster_name(survivor: &OfflineRaftState, options: &Recover) -> anyhow::Result<()> {
    let identity =
        survivor.state.identity.as_ref().context("the state of this node contains no cluster")?;
    let typed = match &options.confirm {
        Some(name) => name.to_string(),
        None if std::io::stdin().is_terminal() => {
            print_line(format!(
                "\nThis cannot be undone. Type the cluster's name ({}):",
                identity.name
            ));
            std::io::stdout().flush()?;
            let mut line = String::new();
            std::io::stdin().lock().read_line(&mut line)?;
            line.trim().to_owned()
        }
        None => String::new(),
    };
    if typed == identity.name.as_str() {
        return Ok(());
    }
    let what = match typed.as_str() {
        "" => "the recovery was not confirmed".to_owned(),
        other => format!("`{other}` is not the name of this cluster"),
    };
    let hint = format!(
        "check the plan with `scrapd recover --dry-run`, then run `scrapd recover --confirm {}`",
        identity.name
    );
    Err(usage(what, hint))
}

/// Keeps a copy of the databases from before the first change. It serves only for later analysis, not to continue from.
fn back_up_databases(data_dir: &DataDir, generation: u64) -> anyhow::Result<()> {
    let backup = data_dir.path().join(format!("before-recovery-{generation}"));
    let half = data_dir.path().join(format!("before-recovery-{generation}.unfinished"));
    let fail = || format!("cannot back up the databases to `{}`", half.display());
    if half.exists() {
        std::fs::remove_dir_all(&half).with_context(fail)?;
    }
    std::fs::create_dir(&half).with_context(fail)?;
    let parts = ["node.json", "raft.db", "state.db", "snapshot-"];
    for name in data_dir.entries()? {
        let from = data_dir.path().join(&name);
        if parts.iter().any(|part| name.starts_with(part)) && from.is_file() {
            copy(&from, &half.join(&name)).with_context(fail)?;
        }
    }
    if backup.exists() {
        // It is from a recovery that was interrupted before its first change. The present files are the same or newer.
        std::fs::remove_dir_all(&backup).with_context(fail)?;
    }
    std::fs::rename(&half, &backup).with_context(fail)?;
    std::fs::File::open(data_dir.path()).and_then(|folder| folder.sync_all()).with_context(fail)?;
    print_line(format!("backup of the old databases: `{}`", backup.display()));
    Ok(())
}

fn copy(from: &Path, to: &Path) -> std::io::Result<()> {
    std::fs::copy(from, to)?;
    std::fs::File::open(to)?.sync_all()
}

/// Commits the first entries of the new generation. `keys` are the old and the new ones, if they are replaced.
async fn commit_generation(
    settings: RaftSettings,
    node: NodeId,
    keys: Option<(&Files, &Files)>,
) -> anyhow::Result<()> {
    let generation = settings.generation;
    let consensus = Consensus::open(settings).await?;
    let committed = async {
        let mut leadership = consensus.leadership();
        let elected = leadership.wait_for(|leadership| leadership.is_leader);
        tokio::time::timeout(ELECTION, elected)
            .await
            .context("this node did not become the leader in time; run `scrapd recover` again")??;
        propose(&consensus, None, Command::RecoverCluster { generation, node }).await?;
        let Some((old, new)) = keys else { return Ok(()) };
        for command in
            consensus.read(|cluster| new_keys::commands(cluster, generation, old, new))?
        {
            propose(&consensus, Some(KEY_REPLACEMENT), command).await?;
        }
        Ok(())
    };
    let committed = committed.await;
    consensus.close().await;
    committed
}

async fn propose(consensus: &Consensus, by: Option<&str>, command: Command) -> anyhow::Result<()> {
    let proposal = Proposal { by: by.map(str::to_owned), ..Proposal::own(clock::wall(), command) };
    let committed = consensus.propose(proposal).await.context("cannot recover the cluster")?;
    match committed.outcome.context("cannot recover the cluster")? {
        Outcome::Done | Outcome::Unchanged => Ok(()),
        other => bail!("cannot recover the cluster: unexpected result {other:?}"),
    }
}
