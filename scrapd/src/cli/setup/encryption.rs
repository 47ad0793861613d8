//! Gives a node its disk key: a new node in `init` and `join`, and an existing one in `scrapd encrypt`. The daemon then
//! creates the encrypted datasets and the recovery slot.

use anyhow::Context as _;
use scrap_decide::state::rules::data_only_on;
use scrap_host::os::sys::advice::START_COMMAND;
use scrap_host::storage::zfs::{EncryptedRoot, RootState};
use scrap_schema::node::NodeRole;

use super::refusal::{refusal, usage};
use super::secret_input;
use crate::cli::stdout::print_line;
use crate::config::Config;
use crate::consensus::{self, RaftSettings};
use crate::data_dir::{DataDir, DataDirError};
use crate::local::app_files::AppFiles;
use crate::startup::identity::{NodeIdentity, UNFINISHED};
use crate::startup::unlock;
use crate::trust::{DiskKey, Files, KeySlots, KeySource};

const GUIDE: &str = "docs/encryption.md#encrypt-an-existing-cluster";

/// A disk key whose sources are tested, and which is not stored yet.
pub struct NewDiskKey {
    key: DiskKey,
    slots: KeySlots,
}

impl NewDiskKey {
    /// Creates a key, unless there are no sources.
    pub(in crate::cli) async fn for_sources(sources: &[KeySource]) -> anyhow::Result<Option<Self>> {
        if sources.is_empty() {
            return Ok(None);
        }
        Self::bind(DiskKey::generate()?, sources).await.map(Some)
    }

    async fn bind(key: DiskKey, sources: &[KeySource]) -> anyhow::Result<Self> {
        let needs_passphrase = sources.contains(&KeySource::Passphrase);
        let passphrase = needs_passphrase.then(secret_input::read_new_passphrase).transpose()?;
        let slots = KeySlots::create(&key, sources, &passphrase.unwrap_or_default()).await?;
        Ok(Self { key, slots })
    }

    pub(super) fn store(self, config: &Config) -> anyhow::Result<()> {
        self.slots.write(&config.data_dir)?;
        unlock::cache_key(config, &self.key)
    }

    /// Describes the result for the operator.
    fn describe(&self, config: &Config) -> String {
        let what = match (config.role, config.root_dataset()) {
            (NodeRole::Witness, _) => "the keys of this node are encrypted",
            (_, Some(_)) => "the keys, datasets and images of this node are encrypted",
            (_, None) => {
                "the keys of this node are encrypted, but NOT its grains, because it has no ZFS"
            }
        };
        let sources = Vec::from_iter(self.slots.sources().map(ToString::to_string)).join(", ");
        format!(
            "{what}; it is unlocked by {sources}, and after the next start of its daemon also by the recovery key"
        )
    }
}

/// Returns the root datasets that exist without encryption. Returns an error if ZFS must not encrypt them.
async fn plain_roots(config: &Config) -> anyhow::Result<Vec<EncryptedRoot>> {
    let mut plain = Vec::new();
    for root in config.root_datasets().map(EncryptedRoot::new) {
        if let Some(why) = root.obstacle().await? {
            let hint = "install OpenZFS 2.2.8, 2.3.3 or later and reboot, or encrypt the disks with LUKS instead";
            return Err(usage(format!("cannot encrypt `{}`: {why}", root.name()), hint));
        }
        if root.state().await? == RootState::Plain {
            plain.push(root);
        }
    }
    Ok(plain)
}

/// The key of an interrupted `init` or `join` does not count, because the next attempt removes it.
fn has_disk_key(config: &Config) -> anyhow::Result<bool> {
    Ok(KeySlots::find(&config.data_dir)?.is_some() && !config.data_dir.join(UNFINISHED).exists())
}

/// Checks that a new node can use its disk key, and returns a description for the operator.
pub(in crate::cli) async fn check_storage(
    config: &Config,
    key: Option<&NewDiskKey>,
) -> anyhow::Result<Option<String>> {
    let Some(key) = key else { return check_needs_no_key(config).await.map(|()| None) };
    if has_disk_key(config)? {
        let hint = "omit `--encrypt`. `scrapd encrypt` changes what unlocks it";
        return Err(usage("this machine has a disk key already", hint));
    }
    if let Some(name) = plain_roots(config).await?.first().map(EncryptedRoot::name) {
        let hint = format!(
            "choose a new `--dataset`. To keep its data, omit `--encrypt`, and convert the node later: {GUIDE}"
        );
        return Err(usage(format!("dataset `{name}` exists, and is not encrypted"), hint));
    }
    Ok(Some(key.describe(config)))
}

async fn check_needs_no_key(config: &Config) -> anyhow::Result<()> {
    let Some(name) = config.root_dataset() else { return Ok(()) };
    // The daemon reports a ZFS that does not work.
    let is_encrypted =
        matches!(EncryptedRoot::new(name).state().await, Ok(RootState::Encrypted { .. }));
    if !is_encrypted || has_disk_key(config)? {
        return Ok(());
    }
    Err(usage(
        format!("an earlier installation has encrypted dataset `{name}`"),
        "add `--encrypt SOURCE`, and afterwards run `scrapd unlock` with the recovery key of that cluster",
    ))
}

/// Encrypts an existing node, or replaces the sources of an encrypted one. Can be repeated after an interruption.
pub(in crate::cli) async fn encrypt(config: &Config, sources: &[KeySource]) -> anyhow::Result<()> {
    let identity = NodeIdentity::of_daemon(config)?;
    let (files, roots) = (unlock::open_files(config).await?, plain_roots(config).await?);
    let converts = files.disk_key().is_none() || !roots.is_empty();
    let remedy = format!("run `scrapctl node drain {}` and `service scrapd stop`", identity.name);
    let _data_dir = converts.then(|| lock(config, remedy)).transpose()?;
    if converts && config.root_dataset().is_some() {
        check_other_copies(config, &identity, &files).await?;
    }
    let key = files.disk_key().cloned().map_or_else(DiskKey::generate, Ok)?;
    let new = NewDiskKey::bind(key.clone(), sources).await?;
    let description = new.describe(config);
    // The key comes first. A daemon without it would create another plain root.
    new.store(config)?;
    files.with_disk_key(Some(key)).encrypt_private_keys()?;
    for root in roots {
        if Some(root.name()) == config.root_dataset() {
            let images = AppFiles::folder_of(config);
            AppFiles::remove_all(&images)
                .with_context(|| format!("cannot empty `{}`", images.display()))?;
        }
        let kept = root.move_away().await.context("cannot rename the unencrypted datasets")?;
        print_line(format!(
            "the unencrypted copies stay in {kept}; `scrapctl status` shows how to erase them"
        ));
    }
    print_line(description);
    if converts {
        print_line(format!("start the node with {START_COMMAND}, then follow the rest of {GUIDE}"));
    }
    Ok(())
}

/// Gives an encrypted node a new disk key. Until the last step, the slots also open the earlier one, so that the
/// command can be repeated.
pub(in crate::cli) async fn replace_key(
    config: &Config,
    sources: &[KeySource],
) -> anyhow::Result<()> {
    NodeIdentity::of_daemon(config)?;
    let missing = || usage("this node has no disk key", "omit `--new-key`");
    let slots = KeySlots::find(&config.data_dir)?.ok_or_else(missing)?;
    let _data_dir = lock(config, "run `service scrapd stop`".to_owned())?;
    let roots = Vec::from_iter(config.root_datasets().map(EncryptedRoot::new));
    for root in &roots {
        if root.state().await? == RootState::Missing {
            let why = format!("dataset `{}` is missing, so it would keep the old key", root.name());
            return Err(refusal(why, "import its pool, or remove it from the configuration"));
        }
    }
    let present = unlock::disk_key(config, &slots).await?;
    let (earlier, key) = match slots.earlier_key(&present) {
        Some(earlier) => (earlier, present),
        None => (present, DiskKey::generate()?),
    };
    let new = NewDiskKey::bind(key.clone(), sources).await?;
    NewDiskKey { slots: new.slots.replacing(&earlier, &key)?, key: key.clone() }.store(config)?;
    Files::of(&config.data_dir).with_disk_key(Some(key.clone())).replace_disk_key(&earlier)?;
    for root in roots {
        if matches!(root.state().await?, RootState::Encrypted { .. })
            && root.has_key(&earlier.for_datasets()).await?
        {
            root.change_key(&earlier.for_datasets(), &key.for_datasets()).await?;
        }
    }
    let description = new.describe(config);
    new.store(config)?;
    print_line(format!("{description}\nstart it with {START_COMMAND}"));
    Ok(())
}

/// `remedy` stops a daemon that runs.
fn lock(config: &Config, remedy: String) -> anyhow::Result<DataDir> {
    DataDir::lock(&config.data_dir).map_err(|error| match error {
        DataDirError::InUse { .. } => refusal(
            "this node cannot get a disk key while its daemon runs",
            format!("{remedy}, then repeat this command"),
        ),
        DataDirError::Io { .. } => error.into(),
    })
}

/// Checks that the other nodes can replace all datasets of this one.
async fn check_other_copies(
    config: &Config,
    identity: &NodeIdentity,
    files: &Files,
) -> anyhow::Result<()> {
    let settings = RaftSettings::of(config, identity.node, identity.cluster_id, files.open()?);
    let own = consensus::read_state(&settings.of_generation(identity.generation), false).await?;
    let needed = data_only_on(&own.state, identity.node, &own.answering);
    if needed.is_empty() {
        return Ok(());
    }
    let name = own.state.node_name(identity.node);
    Err(refusal(
        format!(
            "node {name} was not encrypted, because the cluster needs its data: {}",
            needed.join("; ")
        ),
        format!(
            "start it with {START_COMMAND}, and run `scrapctl node drain {name}`; for other cases, see {GUIDE}"
        ),
    ))
}
