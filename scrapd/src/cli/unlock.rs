//! Implements `scrapd unlock`. It unlocks this node, and takes over what another disk key has encrypted: a `ca.key`
//! that was copied from another node, and the datasets of an earlier installation.

use scrap_host::storage::zfs::{EncryptedRoot, RootState};

use super::setup::{refusal, secret_input};
use super::stdout::print_line;
use crate::config::Config;
use crate::startup::unlock::{cache_key, cached_key, open_files};
use crate::trust::{DiskKey, Files, KeySlots, TrustError};

const KEY_HINT: &str = "check it, and repeat the command. `scrapctl backup key` prints the recovery key of a running cluster";

/// What the operator has entered, so that the recovery key is needed only once.
#[derive(Default)]
struct Entered(Vec<String>);

impl Entered {
    /// Returns the first result of `attempt`, with an earlier input or with a new one.
    fn open<T>(
        &mut self,
        (prompt, what): (&str, &str),
        attempt: impl Fn(&str) -> Result<Option<T>, TrustError>,
    ) -> anyhow::Result<T> {
        for input in &self.0 {
            if let Some(opened) = attempt(input)? {
                return Ok(opened);
            }
        }
        let input = secret_input::read(prompt)?;
        let opened = attempt(&input)?;
        self.0.push(input);
        opened.ok_or_else(|| refusal(format!("this input does not unlock {what}"), KEY_HINT))
    }
}

pub(super) async fn run(config: &Config) -> anyhow::Result<()> {
    let mut entered = Entered::default();
    if let Some(slots) = KeySlots::find(&config.data_dir)? {
        unlock_node(config, &slots, &mut entered)?;
    }
    let files = open_files(config).await?;
    if let Err(TrustError::OtherDiskKey(path)) = files.authority_key() {
        let what = format!("`{}`", path.display());
        entered.open(("Recovery key", &what), |it| Ok(files.adopt_authority(it)?.then_some(())))?;
        print_line(format!("{what} belongs to this node now"));
    }
    for (name, key) in config.root_datasets().filter_map(|name| Some((name, files.disk_key()?))) {
        take_over_root(name, key, &mut entered).await?;
    }
    if entered.0.is_empty() {
        print_line("this node is not locked");
    }
    Ok(())
}

fn unlock_node(config: &Config, slots: &KeySlots, entered: &mut Entered) -> anyhow::Result<()> {
    if cached_key(config, slots).is_some() {
        return Ok(());
    }
    let slot = Files::of(&config.data_dir).recovery_slot()?.unwrap_or_default();
    let key = entered.open(("Passphrase or recovery key", "this node"), |input| {
        let recovered = DiskKey::recover(&slot, input).and_then(|key| slots.accept(&key.reveal()));
        Ok(recovered.or_else(|| slots.open_with_passphrase(input)))
    })?;
    cache_key(config, &key)?;
    print_line("this node is unlocked until its next reboot; a running daemon continues by itself");
    Ok(())
}

/// Gives a root that has another disk key the one of this node.
async fn take_over_root(name: &str, own: &DiskKey, entered: &mut Entered) -> anyhow::Result<()> {
    let root = EncryptedRoot::new(name);
    let RootState::Encrypted { recovery } = root.state().await? else { return Ok(()) };
    if root.has_key(&own.for_datasets()).await? {
        return Ok(());
    }
    let question = ("Recovery key of the cluster that has encrypted the datasets", name);
    let earlier = entered.open(question, |input| Ok(DiskKey::recover(&recovery, input)))?;
    root.change_key(&earlier.for_datasets(), &own.for_datasets()).await?;
    print_line(format!("{name} is unlocked, and has the disk key of this node now"));
    Ok(())
}
