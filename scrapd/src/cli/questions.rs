//! Asks a person for the options of `init` and `join`.
//!
//! **Invariant:** each answer only sets an option, so a script can do the same. Nothing changes before the last answer.

use std::fs::File;
use std::io::{BufRead, BufReader, Write};

use clap::ValueEnum as _;
use scrap_host::os::disks::{self, Disk, pool_file};
use scrap_host::os::lan::Lan;
use scrap_host::os::terminal;
use scrap_host::storage::zfs::{EncryptedRoot, RootState};
use scrap_schema::api::InvitationView;
use scrap_schema::node::NodeRole;
use scrap_schema::unit::Bytes;

use super::args::{FirstAddresses, Init, Join, MachineOptions, StepOptions};
use super::layout::Layout;
use super::setup::refusal;
use super::{first_config, first_network, storage};
use crate::trust::KeySource;

/// Asks for the settings of the first node, if a person is there.
pub(super) async fn for_init(args: &mut Init) -> anyhow::Result<()> {
    let Some(mut dialog) = Dialog::open(&args.steps, &args.machine)? else { return Ok(()) };
    let interface =
        first_config::uplink(&first_config::interface(args.machine.interface.as_deref())?);
    dialog.ask_name(&mut args.machine, None)?;
    if !args.machine.has_storage() {
        dialog.ask_storage(&Storage::find().await?, &mut args.machine)?;
    }
    if args.steps.encrypt.is_empty() && can_encrypt(&args.machine).await {
        args.steps.encrypt = dialog.ask_encryption()?;
    }
    if let Some(lan) = Lan::of(&interface).filter(|_| args.addresses.is_none() && interface != "lo")
    {
        dialog.say(&format!(
            "Each grain gets an address of its own in {}. Looking for free ones ...",
            lan.network
        ));
        let proposal = first_network::propose(lan).await;
        args.addresses = Some(dialog.ask_addresses(lan, proposal.map(|it| it.to_string()))?);
    }
    args.steps.start = true;
    Ok(())
}

/// Asks for the settings of an invited node, if a person is there.
pub(super) async fn for_join(args: &mut Join, invited: &InvitationView) -> anyhow::Result<()> {
    let Some(mut dialog) = Dialog::open(&args.steps, &args.machine)? else { return Ok(()) };
    dialog.ask_name(&mut args.machine, Some(invited))?;
    if invited.role != NodeRole::Witness && !args.machine.has_storage() {
        dialog.ask_storage(&Storage::find().await?, &mut args.machine)?;
    }
    let is_witness = invited.zfs && invited.role == NodeRole::Witness;
    if args.steps.encrypt.is_empty()
        && !args.again
        && (is_witness || can_encrypt(&args.machine).await)
    {
        args.steps.encrypt = dialog.ask_encryption()?;
    }
    args.steps.start = true;
    Ok(())
}

/// Returns whether the chosen storage is a new dataset, which the ZFS of this machine can encrypt.
async fn can_encrypt(options: &MachineOptions) -> bool {
    let Some(root) = options.dataset.as_deref().map(EncryptedRoot::new) else { return false };
    matches!(root.obstacle().await, Ok(None))
        && root.state().await.is_ok_and(|it| it != RootState::Plain)
}

/// Where a machine can store grains.
struct Storage {
    pools: Vec<String>,
    disks: Vec<Disk>,
    /// The free space for a pool in a file.
    free: Bytes,
}

#[derive(Clone)]
enum Choice<'a> {
    Pool(&'a str),
    Disks(Vec<Disk>),
    File(Bytes),
}

/// Returns the item of a list that is numbered from one.
fn numbered<T: Clone>(items: &[T], number: &str) -> Result<T, String> {
    let item = number.parse::<usize>().ok().and_then(|it| items.get(it.checked_sub(1)?));
    item.cloned().ok_or_else(|| "type one of the numbers, or end with Ctrl-C".to_owned())
}

/// Parses one number, or those of several disks.
fn parse_choice<'a>(choices: &[Choice<'a>], text: &str) -> Result<Choice<'a>, String> {
    let mut numbers = text.split([' ', ',']).filter(|it| !it.is_empty());
    let first = numbered(choices, numbers.next().unwrap_or_default())?;
    numbers.try_fold(first, |chosen, number| match (chosen, numbered(choices, number)?) {
        (Choice::Disks(all), Choice::Disks(more)) if !more.iter().any(|it| all.contains(it)) => {
            Ok(Choice::Disks([all, more].concat()))
        }
        _ => Err("only different empty disks can be combined".to_owned()),
    })
}

fn describe_disks(disks: &[Disk]) -> String {
    Vec::from_iter(disks.iter().map(Disk::description)).join(" and ")
}

impl Storage {
    async fn find() -> anyhow::Result<Self> {
        let (pools, disks) = (storage::pools().await?, disks::list().await.unwrap_or_default());
        Ok(Self { pools, disks, free: pool_file::free_space().unwrap_or_default() })
    }

    fn choices(&self) -> Vec<Choice<'_>> {
        let pools = self.pools.iter().map(|pool| Choice::Pool(pool));
        let disks = self.disks.iter().filter(|it| it.obstacle().is_none());
        // The file could lie in one of the pools, where ZFS can deadlock.
        let file = storage::file_size(None, self.free).ok().filter(|_| self.pools.is_empty());
        let disks = disks.map(|it| Choice::Disks(vec![it.clone()]));
        pools.chain(disks).chain(file.map(Choice::File)).collect()
    }
}

struct Dialog {
    input: Box<dyn BufRead>,
    output: Box<dyn Write>,
}

impl Dialog {
    /// Opens the terminal, because stdin can be a pipe with the invitation. `None`: nothing is to be asked.
    fn open(steps: &StepOptions, options: &MachineOptions) -> anyhow::Result<Option<Self>> {
        let is_open = !options.has_storage() && !options.containers;
        let is_wanted = steps.ask || !steps.no_ask && is_open && terminal::is_typed();
        let terminal = is_wanted.then(|| File::options().read(true).write(true).open("/dev/tty"));
        let Some(Ok(terminal)) = terminal else { return Ok(None) };
        first_config::require_root()?;
        let input = Box::new(BufReader::new(terminal.try_clone()?));
        Ok(Some(Self { input, output: Box::new(terminal) }))
    }

    fn say(&mut self, line: &str) {
        // A terminal that is gone fails the next question.
        let _ = writeln!(self.output, "{line}");
    }

    /// Repeats a question until `parse` accepts the answer.
    fn ask<T>(
        &mut self,
        question: &str,
        default: Option<&str>,
        parse: impl Fn(&str) -> Result<T, String>,
    ) -> anyhow::Result<T> {
        loop {
            let proposal = default.map(|text| format!(" [{text}]")).unwrap_or_default();
            write!(self.output, "{question}{proposal}: ")?;
            let mut line = Vec::new();
            if self.input.read_until(b'\n', &mut line)? == 0 {
                self.say("");
                let what = "the question has no answer; nothing was changed";
                return Err(refusal(
                    what,
                    "repeat the command. `--help` lists an option for each question",
                ));
            }
            let line = String::from_utf8_lossy(&line);
            match parse(
                Some(line.trim()).filter(|it| !it.is_empty()).or(default).unwrap_or_default(),
            ) {
                Ok(answer) => {
                    self.say("");
                    return Ok(answer);
                }
                Err(why) => self.say(&format!("  {why}")),
            }
        }
    }

    fn ask_name(
        &mut self,
        options: &mut MachineOptions,
        invited: Option<&InvitationView>,
    ) -> anyhow::Result<()> {
        if first_config::name(options, invited).is_err() {
            let parse = |text: &str| text.parse().map_err(|error| format!("{error}"));
            options.name = Some(self.ask("Name of this node, such as `ada`", None, parse)?);
        }
        Ok(())
    }

    fn ask_storage(
        &mut self,
        storage: &Storage,
        options: &mut MachineOptions,
    ) -> anyhow::Result<()> {
        let choices = storage.choices();
        self.list(storage, &choices);
        if choices.is_empty() {
            let what = "this machine has no pool, no empty disk, and no room for a pool in a file";
            return Err(refusal(what, "add a disk or free 2 GiB, then repeat this command"));
        }
        // A default erases nothing, and does not choose among pools.
        let is_clear = storage.pools.len() == 1 || matches!(choices.as_slice(), [Choice::File(_)]);
        let default = is_clear.then_some("1");
        match self.ask("Number", default, |text| parse_choice(&choices, text))? {
            Choice::Pool(pool) => options.dataset = Some(format!("{pool}/scrap")),
            Choice::File(proposal) => {
                let parse = |text: &str| {
                    let size = text.parse().map_err(|error| format!("{error}"))?;
                    storage::file_size(Some(size), storage.free)
                };
                let question = "Size of the file, which can grow later, but not shrink";
                options.pool_file = Some(self.ask(question, Some(&proposal.to_string()), parse)?);
                options.dataset = Some(storage::dataset_in_new_pool(&storage.pools));
            }
            Choice::Disks(disks) => {
                let layout = self.ask_layout(&disks)?;
                let question =
                    format!("This erases {}. Type `erase` to continue", describe_disks(&disks));
                if !self.ask(&question, None, |text| Ok(text == "erase"))? {
                    return self.ask_storage(storage, options);
                }
                options.dataset = Some(storage::dataset_in_new_pool(&storage.pools));
                options.erase = disks.into_iter().map(|disk| disk.path).collect();
                options.layout = layout;
            }
        }
        Ok(())
    }

    fn ask_layout(&mut self, disks: &[Disk]) -> anyhow::Result<Option<Layout>> {
        let mut layouts = Layout::value_variants().to_vec();
        layouts.retain(|it| it.disks_min() <= disks.len());
        if layouts.len() < 2 {
            return Ok(layouts
                .pop()
                .inspect(|it| self.say(&format!("The pool is a {}.", it.describe(disks)))));
        }
        self.say("How should the pool use the disks? A mirror is the fastest for databases.");
        for (at, layout) in layouts.iter().enumerate() {
            self.say(&format!("  {}) {}", at + 1, layout.describe(disks)));
        }
        self.ask("Number", None, |text| numbered(&layouts, text)).map(Some)
    }

    fn ask_encryption(&mut self) -> anyhow::Result<Vec<KeySource>> {
        self.say("Should this node be encrypted, in case it is stolen? The recovery key always unlocks it, and:");
        self.say("  tang=URL     a Tang server in your network, such as on the router");
        self.say(
            "  tpm          the TPM of this machine, which protects only a disk that is removed",
        );
        self.say("  passphrase   you, after each reboot");
        self.ask("Encrypt with one or more of these, or `no`", Some("no"), |text| match text {
            "no" => Ok(Vec::new()),
            _ => text.split_whitespace().map(|word| word.parse().map_err(str::to_owned)).collect(),
        })
    }

    fn list(&mut self, storage: &Storage, choices: &[Choice<'_>]) {
        self.say("Where should this node store its grains?");
        for (at, choice) in choices.iter().enumerate() {
            let text = match choice {
                Choice::Pool(pool) => format!("in the ZFS pool `{pool}`, beside its other data"),
                Choice::Disks(disks) => {
                    format!("in a new ZFS pool on the disk {}", describe_disks(disks))
                }
                Choice::File(_) => format!(
                    "in a new ZFS pool in a file on the system disk ({} free), which can move to another disk later",
                    storage.free.rounded()
                ),
            };
            self.say(&format!("  {}) {text}", at + 1));
        }
        for disk in &storage.disks {
            if let Some(obstacle) = disk.obstacle() {
                self.say(&format!("     not offered: {} {obstacle}", disk.description()));
            }
        }
        if choices.iter().filter(|it| matches!(it, Choice::Disks(_))).count() > 1 {
            self.say("For a pool that survives a failed disk, type the numbers of several disks of one size.");
        }
    }

    fn ask_addresses(
        &mut self,
        lan: Lan,
        proposal: Option<String>,
    ) -> anyhow::Result<FirstAddresses> {
        if let Some(range) = &proposal {
            self.say(&format!("No machine answers in {range} at present."));
        }
        self.say("Your router must not assign them to other devices: see its settings for DHCP.");
        self.ask("Addresses as FIRST-LAST, or `none`", proposal.as_deref(), |text| {
            let addresses = text.parse()?;
            match &addresses {
                FirstAddresses::Range(range) => {
                    lan.obstacle(range).map(|why| format!("{range} {why}"))
                }
                FirstAddresses::Auto | FirstAddresses::None => None,
            }
            .map_or(Ok(addresses), Err)
        })
    }
}

#[cfg(test)]
mod tests {
    use scrap_schema::spec::Cidr;
    use serde_json::json;

    use super::*;

    fn dialog(answers: &'static str) -> Dialog {
        Dialog { input: Box::new(answers.as_bytes()), output: Box::new(std::io::sink()) }
    }

    #[test]
    fn disk_is_erased_only_if_it_is_empty_chosen_and_confirmed() {
        let disk = |path: &str, fstype: Option<&str>| {
            let disk = json!({"path": path, "size": 1 << 30, "type": "disk", "ro": false, "fstype": fstype});
            serde_json::from_value(disk).unwrap()
        };
        for (pools, answers, expected) in [
            (&[][..], "1\nerase\n", "tank/scrap /dev/sdb"),
            (&[], "\n0\n3\n1\nyes\n2\n\n", "tank/scrap 5GiB"),
            (&[], "2\nmuch\n10GiB\n8GiB\n", "tank/scrap 8GiB"),
            (&[], "\n\n", "no answer"),
            (&[], "1\n", "no answer"),
            (&["tank"], "\n", "tank/scrap"),
            (&["tank"], "2\nerase\n", "tank2/scrap /dev/sdb"),
            (&["tank"], "3\n", "no answer"),
            (&["bpool", "rpool"], "\n2\n", "rpool/scrap"),
        ] {
            let storage = Storage {
                pools: pools.iter().map(|pool: &&str| (*pool).to_owned()).collect(),
                disks: vec![disk("/dev/sda", Some("ext4")), disk("/dev/sdb", None)],
                free: Bytes(10 << 30),
            };
            let mut options = MachineOptions::default();
            let asked = dialog(answers).ask_storage(&storage, &mut options);
            let mut found: Vec<String> = options.dataset.into_iter().collect();
            found.extend(options.erase.iter().map(|path| path.display().to_string()));
            found.extend(options.pool_file.map(|size| size.to_string()));
            found.extend(asked.err().map(|_| "no answer".to_owned()));
            assert_eq!(found.join(" "), expected, "{answers:?}");
        }
    }

    #[test]
    fn machine_with_one_disk_gets_a_pool_in_a_file_by_default() {
        for (free, expected) in [(Bytes(100 << 30), Some(Bytes(50 << 30))), (Bytes(1 << 30), None)]
        {
            let storage = Storage { pools: Vec::new(), disks: Vec::new(), free };
            let mut options = MachineOptions::default();
            let asked = dialog("\n\n").ask_storage(&storage, &mut options);
            assert_eq!((asked.is_ok(), options.pool_file), (expected.is_some(), expected));
        }
    }

    #[test]
    fn several_disks_get_a_layout_that_fits_their_number() {
        let disk = |path| json!({"path": path, "size": 1 << 30, "type": "disk", "ro": false});
        let disks = serde_json::from_value(json!(["a", "b", "c", "d"].map(disk))).unwrap();
        let storage = Storage { pools: Vec::new(), disks, free: Bytes(10 << 30) };
        for (answers, count, layout) in [
            ("1 1\n1 5\n1, 2\nerase\n", 2, Some(Layout::Mirror)),
            ("1 2 3\n3\n2\nerase\n", 3, Some(Layout::Raidz1)),
            ("1 2 3 4\n3\nerase\n", 4, Some(Layout::Raidz2)),
            ("1 2 3\n2\nno\n4\nerase\n", 1, None),
        ] {
            let mut options = MachineOptions::default();
            dialog(answers).ask_storage(&storage, &mut options).unwrap();
            assert_eq!((options.erase.len(), options.layout), (count, layout), "{answers:?}");
        }
    }

    #[test]
    fn wrong_addresses_are_asked_again() {
        let address = std::net::Ipv4Addr::new(10, 0, 0, 5);
        let lan = Lan { address, network: Cidr::around(address.into(), 24).unwrap() };
        for (answers, expected) in [
            ("\n", "10.0.0.220-10.0.0.249"),
            ("x\n10.0.0.0/24\n10.0.1.1-10.0.1.9\n10.0.0.50-10.0.0.60\n", "10.0.0.50-10.0.0.60"),
            ("none\n", "none"),
        ] {
            let chosen =
                dialog(answers).ask_addresses(lan, Some("10.0.0.220-10.0.0.249".to_owned()));
            assert_eq!(chosen.unwrap(), expected.parse().unwrap(), "{answers:?}");
        }
    }
}
