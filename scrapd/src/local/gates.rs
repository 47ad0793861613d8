//! The gates at which the answers of grains wait for their synchronous copy: packets, and the responses of the API.
//! Each answer gets a ticket (see [`GateFacts`]), and leaves when the limit of its gate has reached it.
//!
//! **Invariant:** the ticket of an answer is determined after the answer has arrived. A new gate is closed.
//!
//! **Never:** decide the limit. `scrap_decide::node::release_limit` does that.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::sync::{Arc, Condvar, Mutex, OnceLock};
use std::time::Duration;

use scrap_decide::node::GateFacts;
use scrap_host::net::{PacketQueue, QueuedPacket, host_name};
use scrap_host::os::clock;
use scrap_host::os::sync::lock;
use scrap_host::storage::zfs::{Flush, WriteWatch};
use scrap_schema::id::GrainId;
use scrap_schema::node::SyncReport;
use scrap_schema::time::BootTime;
use scrap_schema::unit::Span;
use tokio::sync::{Notify, oneshot};

/// A gate drops packets beyond this number. TCP repeats them.
const HELD_MAX: usize = 2048;
/// A round waits at most this long for the clients of the last one.
const GATHER_MAX: Span = Span::from_ms(30);
/// The pause after several packets. The next ones then share one wake-up and one check for writes.
const BURST_PAUSE: Duration = Duration::from_micros(20);
/// The reports cover this time.
const REPORTED: Span = Span::from_secs(60);

/// The watches of one run of a grain, for each dataset for which its answers wait. Empty until they are open.
pub(crate) type SharedWatch = Arc<Mutex<BTreeMap<GrainId, WriteWatch>>>;

/// The gates of this node.
#[derive(Default)]
pub(crate) struct Gates {
    state: Mutex<State>,
    queue: OnceLock<PacketQueue>,
    /// Notified when a gate holds the answers that it expects.
    gathered: Condvar,
}

#[derive(Default)]
struct State {
    /// Number of snapshots that were begun.
    begun: u64,
    gates: BTreeMap<GrainId, Gate>,
}

#[derive(Default)]
struct Gate {
    /// Its lock comes before that of the state, and is kept until `ticket` is up to date.
    watch: SharedWatch,
    links: BTreeSet<GrainId>,
    /// The ticket of an answer that arrives now, unless the grain has written again.
    ticket: u64,
    limit: u64,
    awaited: u64,
    released: Option<u64>,
    held: VecDeque<(u64, BootTime, Answer)>,
    /// How many answers the next round expects, and until when it waits for them.
    expected: (usize, BootTime),
    /// The bytes of the streams to its copy, and when they have last changed.
    progress: (u64, BootTime),
    /// When answers were released, and the longest wait among them.
    rounds: VecDeque<(BootTime, Span)>,
}

enum Answer {
    Packet(QueuedPacket),
    Response(oneshot::Sender<()>),
}

/// What the agent knows about a gate.
#[derive(Debug)]
pub(crate) struct GateInput {
    /// See `scrap_decide::node::gate_links`.
    pub(crate) links: BTreeSet<GrainId>,
    pub(crate) limit: u64,
    /// Whether the kernel holds the packets of the grain.
    pub(crate) is_enforced: bool,
    /// Bytes of the streams for which answers wait.
    pub(crate) sent: u64,
}

impl Gates {
    /// Becomes the reader of the queue of packets, in a thread that ends with the daemon. `news` is notified when an
    /// answer needs a round.
    pub(crate) fn read_packets(self: &Arc<Self>, news: Arc<Notify>) -> io::Result<()> {
        if self.queue.get().is_some() {
            return Ok(());
        }
        let (queue, gates) = (PacketQueue::open()?, self.clone());
        std::thread::Builder::new().name("gate".to_owned()).spawn(move || {
            let Err(error) = gates.serve(gates.queue.wait(), &news);
            tracing::error!(%error, "cannot read the packets of grains with synchronous replication");
        })?;
        self.queue.set(queue).ok();
        Ok(())
    }

    fn serve(&self, queue: &PacketQueue, news: &Notify) -> io::Result<std::convert::Infallible> {
        let mut names = BTreeMap::new();
        loop {
            let (mut answers, others): (Vec<_>, Vec<_>) =
                queue.receive()?.into_iter().partition(|packet| packet.is_answer);
            queue.answer(&others, true)?;
            answers.sort_by_key(|packet| packet.interface);
            for packets in answers.chunk_by(|a, b| a.interface == b.interface) {
                let grain = packets.first().and_then(|it| self.grain_of(it.interface, &mut names));
                let Some(grain) = grain else {
                    queue.answer(packets, false)?;
                    continue;
                };
                if self.admit(grain, packets.iter().copied().map(Answer::Packet), false) {
                    news.notify_one();
                }
            }
            #[expect(clippy::disallowed_methods, reason = "this thread belongs to no runtime")]
            if answers.len() > 1 {
                std::thread::sleep(BURST_PAUSE);
            }
        }
    }

    /// Returns the grain with a gate to which an interface belongs.
    fn grain_of(&self, interface: u32, known: &mut BTreeMap<u32, GrainId>) -> Option<GrainId> {
        if !known.contains_key(&interface) {
            let name = PacketQueue::interface_name(interface)?;
            let grain =
                lock(&self.state).gates.keys().copied().find(|it| host_name(*it) == name)?;
            known.retain(|_, other| *other != grain);
            known.insert(interface, grain);
        }
        known.get(&interface).copied()
    }

    /// Checks for writes, and then works on the state. Can block for a moment.
    fn after_check<R>(
        &self,
        grain: GrainId,
        is_written: bool,
        work: impl FnOnce(&mut State) -> R,
    ) -> R {
        let watch = self.watch(grain).unwrap_or_default();
        let mut watch = lock(&watch);
        let mut has_written = is_written || watch.is_empty();
        watch.values_mut().for_each(|watch| has_written |= watch.has_written());
        let mut state = lock(&self.state);
        let next = state.begun + 1;
        if let Some(gate) = state.gates.get_mut(&grain).filter(|_| has_written) {
            gate.ticket = next;
        }
        work(&mut state)
    }

    /// Gives answers their ticket, and releases or holds them. Returns whether they need another round.
    fn admit(
        &self,
        grain: GrainId,
        answers: impl Iterator<Item = Answer>,
        is_written: bool,
    ) -> bool {
        self.after_check(grain, is_written, |state| {
            let Some(gate) = state.gates.get_mut(&grain) else {
                self.answer(answers, false);
                return false;
            };
            let (ticket, now) = (gate.ticket, clock::boot_time());
            let is_new = std::mem::replace(&mut gate.awaited, ticket) < ticket;
            if ticket <= gate.limit && gate.held.is_empty() {
                gate.released = gate.released.map(|released| released.max(ticket));
                self.answer(answers, true);
                return false;
            }
            let wakes = is_new || gate.held.is_empty();
            for answer in answers {
                match answer {
                    Answer::Packet(_) if gate.held.len() >= HELD_MAX => {
                        self.answer([answer], false)
                    }
                    Answer::Packet(_) | Answer::Response(_) => {
                        gate.held.push_back((ticket, now, answer))
                    }
                }
            }
            if gate.held.len() >= gate.expected.0 {
                self.gathered.notify_all();
            }
            wakes
        })
    }

    fn answer(&self, answers: impl IntoIterator<Item = Answer>, releases: bool) {
        let mut packets = Vec::new();
        for answer in answers {
            match answer {
                Answer::Packet(packet) => packets.push(packet),
                Answer::Response(response) if releases => drop(response.send(())),
                Answer::Response(_) => (),
            }
        }
        if let Some(Err(error)) = self.queue.get().map(|queue| queue.answer(&packets, releases)) {
            tracing::warn!(%error, "cannot release packets");
        }
    }

    /// Holds a response of the API. The result fails if the gate is removed first. `is_written`: the response also
    /// covers writes that were not made durable. Can block for a moment.
    pub(crate) fn hold_response(&self, grain: GrainId, is_written: bool) -> oneshot::Receiver<()> {
        let (response, released) = oneshot::channel();
        self.admit(grain, [Answer::Response(response)].into_iter(), is_written);
        released
    }

    /// Returns the ticket of the snapshots that begin after this call. Can block for a moment.
    pub(crate) fn begin_snapshots(&self, datasets: &[GrainId]) -> u64 {
        for grain in self.linked_to(datasets) {
            self.gather(grain);
            self.after_check(grain, false, |_| ());
        }
        let mut state = lock(&self.state);
        state.begun += 1;
        state.begun
    }

    /// Waits a moment for the next writes of the clients that have just got their answers. Otherwise they would miss
    /// this round, and two halves of the clients would take turns.
    fn gather(&self, grain: GrainId) {
        let state = lock(&self.state);
        let Some((count, until)) = state.gates.get(&grain).map(|gate| gate.expected) else {
            return;
        };
        let limit = Duration::from_millis(until.since(clock::boot_time()).ms());
        let lacks =
            |state: &mut State| state.gates.get(&grain).is_some_and(|it| it.held.len() < count);
        drop(self.gathered.wait_timeout_while(state, limit, lacks));
    }

    fn linked_to(&self, datasets: &[GrainId]) -> Vec<GrainId> {
        let is_linked = |gate: &Gate| datasets.iter().any(|it| gate.links.contains(it));
        let state = lock(&self.state);
        state.gates.iter().filter(|(_, gate)| is_linked(gate)).map(|(id, _)| *id).collect()
    }

    /// Records that the snapshot with this ticket has all writes up to a flush. Can block for a moment.
    pub(crate) fn cover(&self, dataset: GrainId, flush: Flush, ticket: u64) {
        for grain in self.linked_to(&[dataset]) {
            let watch = self.watch(grain).unwrap_or_default();
            let mut watch = lock(&watch);
            if watch.get_mut(&dataset).is_some_and(|watch| watch.skip_to(flush))
                && let Some(gate) = lock(&self.state).gates.get_mut(&grain)
            {
                gate.ticket = gate.ticket.max(ticket);
            }
        }
    }

    /// Returns the watch of a grain if it is not open yet, with the datasets that it has to cover.
    pub(crate) fn unopened_watch(
        &self,
        grain: GrainId,
    ) -> Option<(SharedWatch, BTreeSet<GrainId>)> {
        let found =
            lock(&self.state).gates.get(&grain).map(|it| (it.watch.clone(), it.links.clone()));
        found.filter(|(watch, _)| watch.try_lock().is_ok_and(|watch| watch.is_empty()))
    }

    /// Returns the watch of the present run of a grain, if the grain has a gate.
    pub(crate) fn watch(&self, grain: GrainId) -> Option<SharedWatch> {
        lock(&self.state).gates.get(&grain).map(|gate| gate.watch.clone())
    }

    /// Ends the watch and drops the packets of a run. The data can be replaced until the next one, which therefore
    /// begins with a round.
    pub(crate) fn reset(&self, grain: GrainId, starts: bool) {
        let mut state = lock(&self.state);
        let next = state.begun + 1;
        let Some(gate) = state.gates.get_mut(&grain) else { return };
        (gate.watch, gate.ticket) = (SharedWatch::default(), next);
        gate.awaited = if starts { next } else { gate.awaited };
        self.answer(gate.held.drain(..).map(|(.., answer)| answer), false);
    }

    /// Removes the gates of all other grains.
    pub(crate) fn retain(&self, grains: &[GrainId]) {
        lock(&self.state).gates.retain(|grain, gate| {
            let stays = grains.contains(grain);
            if !stays {
                self.answer(gate.held.drain(..).map(|(.., answer)| answer), false);
            }
            stays
        });
    }

    /// Sets the limit of a gate, which is created if necessary. Releases what it permits, and updates the facts.
    pub(crate) fn update(&self, grain: GrainId, input: GateInput, facts: &mut GateFacts) {
        let (mut state, now) = (lock(&self.state), clock::boot_time());
        let next = state.begun + 1;
        let gate = state.gates.entry(grain).or_default();
        if gate.links != input.links {
            (gate.links, gate.watch) = (input.links, SharedWatch::default());
            (gate.ticket, gate.released) = (next, None);
            // Their tickets do not cover a dataset that was not watched.
            for (ticket, ..) in &mut gate.held {
                (*ticket, gate.awaited) = (next, next);
            }
        }
        gate.limit = input.limit;
        gate.released = input.is_enforced.then(|| gate.released.unwrap_or(next));
        gate.held.retain(|(.., answer)| !matches!(answer, Answer::Response(it) if it.is_closed()));
        let count = gate.held.partition_point(|(ticket, ..)| *ticket <= input.limit);
        if let Some((first, last)) = gate.held.front().zip(gate.held.range(..count).next_back()) {
            gate.released = gate.released.map(|released| released.max(last.0));
            gate.rounds.push_back((now, now.since(first.1)));
            let pause = Span::from_ms(now.since(last.1).ms() / 3).min(GATHER_MAX);
            gate.expected = (gate.held.len(), now + pause);
            gate.progress.1 = now;
            self.answer(gate.held.drain(..count).map(|(.., answer)| answer), true);
        }
        gate.rounds.retain(|(at, _)| now.since(*at) < REPORTED);
        if input.sent > gate.progress.0 {
            gate.progress.1 = now;
        }
        gate.progress.0 = input.sent;
        (facts.awaited, facts.released) = (gate.awaited, gate.released);
        facts.stalled_since = gate.held.front().map(|(_, since, _)| gate.progress.1.max(*since));
        facts.first_held = gate.held.front().map_or(0, |(ticket, ..)| *ticket);
        facts.waiting_since = gate.held.front().map(|(_, since, _)| *since);
    }

    /// Returns the measurements of a gate, if there is one.
    pub(crate) fn report(&self, grain: GrainId) -> Option<SyncReport> {
        let state = lock(&self.state);
        let gate = state.gates.get(&grain)?;
        let waiting = gate.held.front().map(|(_, since, _)| clock::boot_time().since(*since));
        // The answers that wait for a volume are at the gates of its writers.
        let linked = state.gates.values().filter(|it| it.links.contains(&grain));
        let mut waits: Vec<Span> = linked.flat_map(|it| &it.rounds).map(|it| it.1).collect();
        waits.sort_unstable();
        Some(SyncReport {
            after_stop: None,
            rounds_per_minute: u32::try_from(waits.len()).unwrap_or(u32::MAX),
            delay_ms: waits.get(waits.len() / 2).map_or(0, |wait| wait.ms()),
            waiting_secs: waiting.map_or(0, |wait| wait.ms() / 1000),
        })
    }
}
