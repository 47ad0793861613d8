//! Sends notifications. `scrap_decide::explain::notify` decides their content. Each notifier has a task of its own, so
//! one that fails delays no other.
//!
//! **Invariant:** the leader commits a message before it sends it, and removes it after the service has accepted it.
//! So it arrives at least once. Only the message about a missing majority is not in the log.
//!
//! **Never:** put the URL of a service, or its response, into an error or the log. Both can contain tokens.

mod address;
mod mail;
mod web;

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::tz::TimeZone;
use scrap_decide::explain::health::ViewInput;
use scrap_decide::explain::notify::{self, Origin, Recipient, Watch};
use scrap_decide::state::cluster::NotifierRecord;
use scrap_decide::state::routes::dashboard_host;
use scrap_host::os::clock;
use scrap_schema::command::{Command, Proposal};
use scrap_schema::id::Name;
use scrap_schema::kind::{
    Kind as _, Notification, NotifierService, NotifierSpec, NotifierStatus, Notifiers, ObjectStatus,
};
use scrap_schema::spec::HostName;
use scrap_schema::time::{BootTime, Timestamp};
use scrap_schema::unit::Span;
use scrap_wire::dashboard::ROOT;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use self::address::Address;
use crate::leader::LeaderState;
use crate::peer::certificates::CertificateManager;

/// Interval in which a notifier looks for changes.
const ROUND: Duration = Duration::from_secs(5);
/// Time limit of a delivery.
const DELIVERY: Duration = Duration::from_secs(15);
/// Interval of pings, and longest pause after failures, which begins with one round and doubles.
const PAUSE_ROUNDS: u32 = 12;
/// How long a voter has no leader before it sends a message itself.
const WITHOUT_LEADER: Span = Span::from_secs(120);

/// The handles that notifiers need.
#[derive(Clone)]
pub struct Sender {
    /// The replicated state, and the key of the secrets.
    pub certificates: CertificateManager,
    /// The reports of the nodes.
    pub leader: LeaderState,
    /// The address at which browsers reach this node.
    pub browser_address: String,
}

/// Keeps a task for each notifier until `ends` is cancelled. Without notifiers, it wakes only for log entries.
pub async fn run(sender: Sender, ends: CancellationToken) {
    let consensus = sender.certificates.consensus.clone();
    let (mut tasks, mut changes) = (BTreeMap::<Name, JoinHandle<()>>::new(), consensus.changes());
    loop {
        let names: Vec<Name> =
            consensus.read(|cluster| cluster.notifier_names().cloned().collect());
        tasks.extract_if(.., |name, _| !names.contains(name)).for_each(|(_, task)| task.abort());
        for name in names {
            let channel = Channel::new(sender.clone(), name.clone());
            tasks.entry(name).or_insert_with(|| tokio::spawn(channel.run()));
        }
        if !matches!(ends.run_until_cancelled(changes.changed()).await, Some(Ok(()))) {
            return tasks.values().for_each(JoinHandle::abort);
        }
    }
}

impl Sender {
    fn with_input<R>(&self, f: impl FnOnce(&ViewInput<'_>, &Origin<'_>) -> R) -> R {
        let zone = TimeZone::system();
        let local_time = &|at: Timestamp| match jiff::Timestamp::from_millisecond(at.0) {
            Ok(at) => at.to_zoned_datetime(zone.clone()).strftime("%-d %b %H:%M:%S %Z").to_string(),
            Err(_) => at.to_string(),
        };
        self.leader.with_view_input(&self.certificates.consensus, |input| {
            // Without a leader, the proxy stops.
            let at_proxy = dashboard_host(input.cluster).filter(|_| input.raft.leader.is_some());
            let address = at_proxy.map_or(self.browser_address.as_str(), HostName::as_str);
            f(input, &Origin { dashboard: format!("https://{address}{ROOT}"), local_time })
        })
    }

    /// Returns a message that names this node.
    fn own_message(
        &self,
        text: fn(&ViewInput<'_>, &Origin<'_>, &Name) -> Notification,
    ) -> Option<Notification> {
        self.with_input(|input, origin| {
            Some(text(input, origin, &input.cluster.nodes.get(&self.certificates.me)?.name))
        })
    }

    /// Delivers a message. The error is a text for operators.
    async fn deliver(&self, spec: &NotifierSpec, message: &Notification) -> Result<(), String> {
        let address = Address::parse(spec, &self.secret(&spec.secret)?)?;
        let sending = async {
            match spec.service {
                NotifierService::Mail => mail::send(spec, &address, message).await,
                _ => web::send(spec, address, message).await,
            }
        };
        let silent = |_| format!("the service did not answer within {} s", DELIVERY.as_secs());
        tokio::time::timeout(DELIVERY, sending).await.map_err(silent)?
    }

    /// Sends a test message. The leader records the result, unless messages wait: their attempts are recorded.
    pub(crate) async fn test(&self, name: &Name) -> Option<Result<(), String>> {
        let (spec, ..) = self.read(name)?;
        let result = self.deliver(&spec, &self.own_message(notify::test_message)?).await;
        let (_, mut record, index) = self.read(name)?;
        let leads = self.certificates.consensus.live_leader() == Some(self.certificates.me);
        if leads && record.status.outbox.is_empty() {
            set_result(&mut record.status, result.clone(), spec.service);
            self.commit(name, &record, index).await;
        }
        Some(result)
    }

    /// Returns a notifier, and the log index of this state.
    fn read(&self, name: &Name) -> Option<(NotifierSpec, NotifierRecord, u64)> {
        self.certificates.consensus.read(|cluster| {
            cluster.notifier(name).map(|(spec, record)| (spec, record, cluster.index))
        })
    }

    /// Stores a record. If this fails, the next round or the next leader comes to the same result.
    async fn commit(&self, notifier: &Name, record: &NotifierRecord, after: u64) {
        let (kind, name, status) =
            (Notifiers::NAME.to_owned(), notifier.clone(), ObjectStatus::new(record));
        let proposal =
            Proposal::own(clock::wall(), Command::SetObjectStatus { kind, name, after, status });
        if let Err(error) = self.certificates.consensus.decide(proposal).await {
            debug!(%notifier, %error, "cannot store the status of a notifier");
        }
    }

    fn secret(&self, name: &Name) -> Result<Vec<u8>, String> {
        let sealed = self
            .certificates
            .consensus
            .read(|cluster| Some(cluster.secrets.get(name)?.sealed.clone()));
        let sealed = sealed.ok_or_else(|| {
            format!("there is no secret {name}: store the URL with `scrapctl secret set {name}`")
        })?;
        let cipher = self.certificates.files.sealer().ok().flatten();
        let cipher = cipher
            .ok_or("this node cannot read secrets, because it lacks the key of the voters")?;
        cipher.open(name, &sealed).ok_or_else(|| {
            format!(
                "the key of secret {name} is lost: set it again with `scrapctl secret set {name}`"
            )
        })
    }
}

/// One notifier on this node.
struct Channel {
    sender: Sender,
    name: Name,
    watch: Watch,
    /// Number of attempts in a row that have failed.
    failures: u32,
    /// Number of rounds until the next attempt.
    pause: u32,
    /// When this node last had a leader, or when the notifier began to run here.
    had_leader: BootTime,
    /// Whether this node has reported that it has no leader.
    has_raised_alarm: bool,
}

impl Channel {
    fn new(sender: Sender, name: Name) -> Self {
        let (watch, now) = (Watch::default(), clock::boot_time());
        Self {
            sender,
            name,
            watch,
            failures: 0,
            pause: 0,
            had_leader: now,
            has_raised_alarm: false,
        }
    }

    async fn run(mut self) {
        let (consensus, me) =
            (self.sender.certificates.consensus.clone(), self.sender.certificates.me);
        loop {
            clock::sleep_aligned(ROUND).await;
            self.pause = self.pause.saturating_sub(1);
            let leader = consensus.live_leader();
            if leader.is_some() || !consensus.members().voters.contains(&me) {
                self.had_leader = clock::boot_time();
            }
            self.report_majority(leader.is_some()).await;
            if leader == Some(me) {
                self.lead().await;
            } else {
                self.watch = Watch::default();
            }
        }
    }

    /// Reports that this voter has no leader, and later that it has one again.
    async fn report_majority(&mut self, has_leader: bool) -> Option<()> {
        let text = match self.has_raised_alarm {
            false if clock::boot_time().since(self.had_leader) >= WITHOUT_LEADER => {
                notify::without_majority
            }
            true if has_leader => notify::majority_is_back,
            false | true => return None,
        };
        let (spec, ..) = self
            .sender
            .read(&self.name)
            .filter(|(spec, ..)| spec.service != NotifierService::Ping)?;
        self.attempt(&spec, &self.sender.own_message(text)?).await?.ok()?;
        self.has_raised_alarm = !self.has_raised_alarm;
        Some(())
    }

    /// Commits the next message if one is due, and delivers the oldest one.
    async fn lead(&mut self) -> Option<()> {
        let (spec, record, index) = self.sender.read(&self.name)?;
        let is_ping = spec.service == NotifierService::Ping;
        let to = Recipient { name: &self.name, spec: &spec, record: &record };
        let next = |input: &ViewInput<'_>, origin: &Origin<'_>| {
            self.watch.next_record(input, origin, &notify::problems(input)?, to)
        };
        if !is_ping && let Some(next) = self.sender.with_input(next) {
            self.sender.commit(&self.name, &next, index).await;
        }
        let (spec, record, index) = self.sender.read(&self.name)?;
        let message = match is_ping {
            true => self.sender.own_message(notify::test_message)?,
            false => record.status.outbox.first()?.clone(),
        };
        let (result, mut next) = (self.attempt(&spec, &message).await?, record.clone());
        if result.is_ok() && !is_ping {
            next.status.outbox.remove(0);
        }
        set_result(&mut next.status, result, spec.service);
        if next != record {
            self.sender.commit(&self.name, &next, index).await;
        }
        Some(())
    }

    /// Tries to deliver a message. Returns `None` during a pause.
    async fn attempt(
        &mut self,
        spec: &NotifierSpec,
        message: &Notification,
    ) -> Option<Result<(), String>> {
        if self.pause > 0 {
            return None;
        }
        let (result, is_ping) =
            (self.sender.deliver(spec, message).await, spec.service == NotifierService::Ping);
        match &result {
            Ok(()) if is_ping => (),
            Ok(()) => info!(notifier = %self.name, id = message.id, "message delivered"),
            Err(error) => warn!(notifier = %self.name, error, "cannot deliver a message"),
        }
        self.failures = if result.is_ok() { 0 } else { self.failures.saturating_add(1) };
        self.pause = match self.failures.checked_sub(1) {
            Some(doublings) => 2_u32.saturating_pow(doublings).min(PAUSE_ROUNDS),
            None if is_ping => PAUSE_ROUNDS,
            None => 0,
        };
        Some(result)
    }
}

/// Records the result of an attempt. A ping that succeeds changes nothing, so that an idle cluster writes nothing.
fn set_result(status: &mut NotifierStatus, result: Result<(), String>, service: NotifierService) {
    if result.is_ok() && service != NotifierService::Ping {
        status.delivered = Some(clock::wall());
    }
    status.failing_since =
        result.is_err().then(|| status.failing_since.unwrap_or_else(clock::wall));
    status.error = result.err();
}
