//! The part of `scrapd recover --new-keys` that replaces the CA, the key of this node and the recovery key.
//!
//! The new keys wait in a folder of their own until the replicated state needs only them. So the old CA key decrypts
//! every secret that is not converted yet, and the command can be repeated after an interruption.

use std::fs;

use anyhow::Context as _;
use scrap_decide::explain::preview::state_after;
use scrap_decide::state::cluster::Cluster;
use scrap_decide::state::rules::describe_secrets;
use scrap_host::os::clock;
use scrap_host::os::files::ignore_not_found;
use scrap_schema::command::{BackupCommand, Command};
use scrap_schema::id::Name;
use scrap_schema::spec::TargetSpec;

use crate::startup::identity::NodeIdentity;
use crate::trust::{Files, NodeKey, SecretCipher};

/// The folder with the new keys, in the data folder. It is complete if it exists.
pub(super) const FOLDER: &str = "new-keys";
/// Its name while it is created or removed.
const TEMPORARY: &str = "new-keys.unfinished";

/// Returns the new keys of an interrupted recovery.
pub(super) fn find(files: &Files) -> Option<Files> {
    Some(files.below(FOLDER)).filter(|new| new.folder().exists())
}

/// Creates the new keys for a node with its new identity.
pub(super) fn create(files: &Files, identity: &NodeIdentity) -> anyhow::Result<Files> {
    let (half, new) = (files.below(TEMPORARY), files.below(FOLDER));
    let failed = || format!("cannot create `{}`", new.folder().display());
    fs::create_dir(half.folder()).with_context(failed)?;
    let (authority, key) = (half.create_authority(&identity.cluster)?, NodeKey::generate()?);
    let certificate = key.signed(&authority, &identity.subject(), clock::wall())?;
    half.create(&key, &certificate, &half.roots()?)?;
    fs::rename(half.folder(), new.folder()).with_context(failed)?;
    Ok(new)
}

/// Removes the folder of the new keys, in one step.
pub(super) fn remove(files: &Files) -> anyhow::Result<()> {
    let (half, new) = (files.folder().join(TEMPORARY), files.folder().join(FOLDER));
    let removed = ignore_not_found(fs::remove_dir_all(&half))
        .and_then(|()| ignore_not_found(fs::rename(&new, &half)))
        .and_then(|()| ignore_not_found(fs::remove_dir_all(&half)));
    removed.with_context(|| format!("cannot remove `{}`", new.display()))
}

fn cipher(files: &Files) -> anyhow::Result<SecretCipher> {
    files.sealer()?.context("this node does not have the CA key")
}

fn put_secret(cipher: &SecretCipher, name: &Name, value: &[u8]) -> anyhow::Result<Command> {
    let (sealed, key) = (cipher.seal(name, value)?, cipher.id.clone());
    Ok(Command::PutSecret { name: name.clone(), sealed, key })
}

/// Returns the commands that are still needed to convert the state from the `old` keys to the `new` ones.
pub(super) fn commands(
    cluster: &Cluster,
    generation: u64,
    old: &Files,
    new: &Files,
) -> anyhow::Result<Vec<Command>> {
    let (before, after) = (cipher(old)?, cipher(new)?);
    let stored_key = cluster.identity.as_ref().and_then(|it| it.recovery_key.as_deref());
    let mut commands = Vec::new();
    for (name, secret) in cluster.secrets.iter().filter(|(_, it)| it.key != after.id) {
        // A secret that was lost earlier stays lost.
        let value = before.open(name, &secret.sealed);
        commands.extend(value.map(|value| put_secret(&after, name, &value)).transpose()?);
    }
    let password: Name = format!("backups-before-{generation}").parse()?;
    let targets =
        Vec::from_iter(cluster.targets.iter().filter(|(_, it)| it.spec.password.is_none()));
    if !targets.is_empty() && !cluster.secrets.contains_key(&password) {
        let key = old.recovery_key(stored_key)?.context("this node does not have the CA key")?;
        commands.push(put_secret(&after, &password, key.password().as_bytes())?);
    }
    commands.extend(targets.into_iter().map(|(name, target)| {
        let password = Some(password.clone());
        let spec = TargetSpec { read_only: true, password, ..target.spec.clone() };
        BackupCommand::PutTarget { name: name.clone(), if_index: None, spec }.into()
    }));
    if let Some(key) = new.recovery_key(None)?.filter(|_| stored_key.is_some()) {
        commands.push(BackupCommand::SetRecoveryKey { sealed: key.seal(&after)? }.into());
    }
    let has_ancestor = |it: &[Name]| it.iter().any(|name| cluster.tokens.contains_key(name));
    // The others end with an ancestor.
    let tokens = cluster.tokens.iter().filter(|(_, token)| !has_ancestor(token.ancestors()));
    commands.extend(tokens.map(|(name, _)| Command::RevokeToken { name: name.clone() }));
    Ok(commands)
}

/// Finds a lost key or a refusal before anything is changed, by a conversion from the present keys to themselves.
pub(super) fn check(cluster: &Cluster, generation: u64, files: &Files) -> anyhow::Result<()> {
    let mut commands = commands(cluster, generation, files, files)?.into_iter();
    let after =
        commands.try_fold(cluster.clone(), |state, it| state_after(&state, clock::now(), it));
    after.map(drop).context("cannot replace the keys")
}

/// Describes what the new keys change, and what the holder of the old ones knows.
pub(super) fn describe(cluster: &Cluster) -> Vec<String> {
    let mut lines = vec![
        String::new(),
        "new keys:".to_owned(),
        "  the cluster gets a new CA and a new recovery key; all tokens and invitations are revoked".to_owned(),
        "  the other nodes cannot detect this: NEVER start them with their old identity".to_owned(),
    ];
    let targets = cluster.targets.iter().filter(|(_, it)| it.spec.password.is_none());
    lines.extend(
        targets.map(|(name, _)| {
            format!("  target {name} becomes read-only; its backups stay readable")
        }),
    );
    let tunnels = cluster.grains.values().filter(|it| it.spec.program().tunnel.is_some());
    lines.extend(tunnels.map(|it| {
        format!("  the VPS of {0} needs a new file: scrapctl network tunnel {0}", it.name)
    }));
    lines.extend([String::new(), "a thief who can read the disks of a voter knows:".to_owned()]);
    let mut known =
        vec!["the data of each grain that the stolen node has run or copied".to_owned()];
    known.extend(describe_secrets(cluster, |_| true));
    known.extend(cluster.targets.iter().map(|(name, target)| {
        let has_login = target.spec.restic.as_ref().is_some_and(|it| it.credentials.is_some());
        let login = if has_login || target.spec.ssh.is_some() {
            ", and the login to its server"
        } else {
            ""
        };
        format!("the password of all backups on target {name}{login}")
    }));
    let proxies = cluster.grains.values().filter(|grain| grain.program().proxy.is_some());
    known.extend(
        proxies.map(|it| {
            format!("the keys of the certificates and of the ACME account of {}", it.name)
        }),
    );
    lines.extend(known.into_iter().map(|line| format!("  {line}")));
    lines
}
