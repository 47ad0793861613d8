//! Faults and operator requests of random histories, and their script commands.

use proptest::prelude::*;

use super::{Case, POLICIES};

const UPS_EVENTS: [&str; 5] = ["online", "online", "onbatt", "onbatt 4m", "lowbatt"];

/// A fault or an operator request. Numbers are taken modulo the number of nodes, grains or policies.
#[derive(Debug, Clone)]
pub enum SimFault {
    /// `kill`: switches a node off.
    Kill(usize),
    /// `kill-daemon`: kills the daemon with `kill -9`.
    KillDaemon(usize),
    /// `start`.
    Start(usize),
    /// `shutdown`: shuts a node down cleanly.
    Shutdown(usize),
    /// `lose-power`: cuts the power of a node. Unsynced writes are lost.
    LosePower(usize),
    /// `kill-all` or `start-all`.
    Blackout(bool),
    /// `pause`: suspends a part of a node, in seconds.
    Pause(usize, usize, u64),
    /// `network off|on`.
    Network(usize, bool),
    /// `partition`: splits the nodes by the bits of a number.
    Partition(usize),
    /// `drop-from`: messages of the second node do not reach the first one.
    DropFrom(usize, usize, bool),
    /// `bridge`: splits the nodes into two halves. Only one node reaches both.
    Bridge(usize),
    /// `heal`.
    Heal,
    /// `elect`.
    Elect(usize),
    /// `flap`: changes the leader every 15 s.
    Flap(bool),
    /// `wall`: sets a wall clock ahead or back, in seconds.
    Wall(usize, i64),
    /// `clock`: changes the speed of a boot clock, in percent.
    Drift(usize, i64),
    /// `disk`: fills a disk, or frees it again.
    Disk(usize, bool),
    /// `slow-disk`: delays a disk, in milliseconds.
    SlowDisk(usize, u64),
    /// `rate`: limits the transfer rate of streams, in KiB per second.
    Rate(u64),
    /// `holds`: lets holds of snapshots fail.
    Holds(bool),
    /// `cut-streams`.
    CutStreams(usize, usize, bool),
    /// `new-disk`: replaces the disk with the datasets. The node stays a member.
    NewDisk(usize),
    /// `wipe`: replaces all disks of a node.
    Wipe(usize),
    /// `rejoin` or `rejoin-as-another`: joins a machine as a new node.
    Rejoin(usize),
    /// `rm-node`: removes a node from the cluster.
    RemoveNode(usize),
    /// `rejoin` of the witness.
    JoinWitness,
    /// `confirm-off`.
    ConfirmOff(usize),
    /// `disarm` or `arm` of a node.
    Disarm(usize, bool),
    /// `disarm` or `arm` of the cluster.
    DisarmAll(bool),
    /// `recover` from one node while the others are off.
    Recover(usize),
    /// `migrate`.
    Migrate(usize, usize),
    /// `cancel` of the operation of a grain.
    Cancel(usize),
    /// `cancel-all`.
    CancelAll,
    /// `drain`.
    Drain(usize),
    /// `cancel` of a drain.
    CancelDrain(usize),
    /// `undrain`.
    Undrain(usize),
    /// `stop`.
    Stop(usize),
    /// `run`.
    Run(usize),
    /// `restart`.
    Restart(usize),
    /// `failover` that accepts the loss of an hour.
    Failover(usize),
    /// `snapshot`.
    Snapshot(usize, usize),
    /// `restore`.
    Restore(usize, usize),
    /// `clone`.
    Clone(usize, usize),
    /// `never-ready`: a grain never becomes ready on a node.
    NeverReady(usize, usize, bool),
    /// `slow-stop`.
    SlowStop(usize, u64),
    /// `policy`.
    Policy(usize, usize),
    /// `create` of another grain.
    Create(usize, usize),
    /// `remove`.
    Remove(usize),
    /// `undelete`.
    Undelete(usize),
    /// `purge`.
    Purge(usize),
    /// `orphan`: promotes, forks or discards an orphan.
    Orphan(usize, usize),
    /// The UPS of a node, or of all nodes, reports one of `UPS_EVENTS`.
    Ups(Option<usize>, usize),
    /// A grain gets another `stop.order`.
    StopOrder(usize, i32),
    /// An application gets a new version, which may be broken.
    Update(usize, bool),
    /// The owner of a grain loses its power.
    KillOwner(usize),
    /// `mount` or `unmount` of one of the two volumes.
    Mount(usize, bool, bool),
    /// `plug` or `unplug`.
    Plug(Option<usize>),
    /// Any other command.
    Line(String),
}

/// Returns the faults of one way to lose a node, and the faults that end it.
pub(super) fn loss(node: usize, how: usize, away: u64) -> (Vec<SimFault>, Vec<SimFault>) {
    match how {
        0 | 1 => (vec![SimFault::Kill(node)], vec![SimFault::Start(node)]),
        2 => (vec![SimFault::LosePower(node)], vec![SimFault::Start(node)]),
        3 | 4 => (vec![SimFault::Network(node, false)], vec![SimFault::Network(node, true)]),
        5 => (vec![SimFault::KillDaemon(node)], vec![SimFault::Start(node)]),
        6 => (vec![SimFault::Pause(node, 0, away)], vec![]),
        // The owner fails together with the leader: two of five nodes.
        7 => (
            vec![SimFault::Elect(node), SimFault::Partition(1 << node | 1 << ((node + 1) % 5))],
            vec![SimFault::Heal],
        ),
        8 => (vec![SimFault::Elect(node), SimFault::Kill(node)], vec![SimFault::Start(node)]),
        _ => (vec![SimFault::Shutdown(node)], vec![SimFault::Start(node)]),
    }
}

fn n() -> std::ops::Range<usize> {
    0..5
}

/// Everyday faults of machines and networks, and requests of operators.
pub(super) fn mild() -> impl Strategy<Value = SimFault> {
    let faults = prop_oneof![
        4 => n().prop_map(SimFault::Kill),
        4 => n().prop_map(SimFault::KillDaemon),
        6 => n().prop_map(SimFault::Start),
        1 => n().prop_map(SimFault::Shutdown),
        4 => (n(), any::<bool>()).prop_map(|(a, on)| SimFault::Network(a, on)),
        4 => (1..31_usize).prop_map(SimFault::Partition),
        4 => Just(SimFault::Heal),
        3 => n().prop_map(SimFault::Elect),
        2 => (n(), n(), any::<bool>()).prop_map(|(a, b, cut)| SimFault::CutStreams(a, b, cut)),
        6 => (n(), n()).prop_map(|(g, a)| SimFault::Migrate(g, a)),
        2 => n().prop_map(SimFault::Cancel),
        3 => n().prop_map(SimFault::Drain),
        1 => n().prop_map(SimFault::CancelDrain),
        2 => n().prop_map(SimFault::Undrain),
        2 => n().prop_map(SimFault::Stop),
        2 => n().prop_map(SimFault::Run),
        1 => n().prop_map(SimFault::Restart),
    ];
    prop_oneof![3 => faults, 1 => operator_request()]
}

/// Requests of operators for grains.
fn operator_request() -> impl Strategy<Value = SimFault> {
    prop_oneof![
        3 => n().prop_map(SimFault::Failover),
        2 => (n(), n()).prop_map(|(g, s)| SimFault::Snapshot(g, s)),
        2 => (n(), n()).prop_map(|(g, s)| SimFault::Restore(g, s)),
        1 => (n(), n()).prop_map(|(g, s)| SimFault::Clone(g, s)),
        2 => (n(), n(), any::<bool>()).prop_map(|(g, a, s)| SimFault::NeverReady(g, a, s)),
        1 => (n(), 1..30_u64).prop_map(|(g, s)| SimFault::SlowStop(g, s)),
        1 => (n(), n()).prop_map(|(g, p)| SimFault::Policy(g, p)),
        1 => (n(), n()).prop_map(|(g, p)| SimFault::Create(g, p)),
        1 => n().prop_map(SimFault::Remove),
        1 => n().prop_map(SimFault::Undelete),
        1 => n().prop_map(SimFault::Purge),
        1 => Just(SimFault::CancelAll),
    ]
}

/// Changes of mounts and of the place of the device, and requests that make them matter.
pub(super) fn volumes() -> impl Strategy<Value = SimFault> {
    prop_oneof![
    3 => (n(), any::<bool>(), any::<bool>()).prop_map(|(g, first, on)| SimFault::Mount(g, first, on)),
    2 => prop::option::weighted(0.8, n()).prop_map(SimFault::Plug),
    2 => (n(), n()).prop_map(|(g, a)| SimFault::Migrate(g, a)),
    1 => n().prop_map(SimFault::Stop),
    1 => n().prop_map(SimFault::Run),
    2 => operator_request(),
    ]
}

/// Nodes fail and return all the time.
pub(super) fn hard() -> impl Strategy<Value = SimFault> {
    prop_oneof![
        6 => n().prop_map(SimFault::Kill),
        8 => n().prop_map(SimFault::Start),
        1 => n().prop_map(SimFault::KillDaemon),
        1 => n().prop_map(SimFault::Shutdown),
        4 => (n(), prop::bool::weighted(0.4)).prop_map(|(a, on)| SimFault::Network(a, on)),
        3 => (1..31_usize).prop_map(SimFault::Partition),
        5 => Just(SimFault::Heal),
        3 => n().prop_map(SimFault::Elect),
        3 => (n(), n()).prop_map(|(g, a)| SimFault::Migrate(g, a)),
        1 => (n(), n(), any::<bool>()).prop_map(|(a, b, cut)| SimFault::CutStreams(a, b, cut)),
        1 => any::<bool>().prop_map(SimFault::Holds),
    ]
}

/// As `hard`, with operations on orphans.
pub(super) fn orphans() -> impl Strategy<Value = SimFault> {
    let orphan = (n(), 0..3_usize).prop_map(|(g, choice)| SimFault::Orphan(g, choice));
    prop_oneof![4 => hard(), 1 => orphan]
}

/// Hanging processes, one-way connections, and wrong clocks.
pub(super) fn storm() -> impl Strategy<Value = SimFault> {
    let walls = prop_oneof![Just(3_600_i64), Just(-3_600), Just(0), Just(60), Just(-60)];
    prop_oneof![
        6 => (n(), n(), prop::bool::weighted(0.3)).prop_map(|(a, b, on)| SimFault::DropFrom(a, b, on)),
        3 => n().prop_map(SimFault::Bridge),
        4 => (1..31_usize).prop_map(SimFault::Partition),
        5 => Just(SimFault::Heal),
        6 => (n(), 0..8_usize, 1..120_u64).prop_map(|(a, part, s)| SimFault::Pause(a, part, s)),
        3 => (n(), walls).prop_map(|(a, s)| SimFault::Wall(a, s)),
        2 => (n(), -1..=1_i64).prop_map(|(a, p)| SimFault::Drift(a, p)),
        2 => prop::bool::weighted(0.6).prop_map(SimFault::Flap),
        3 => n().prop_map(SimFault::Elect),
        3 => n().prop_map(SimFault::KillDaemon),
        2 => n().prop_map(SimFault::LosePower),
        6 => n().prop_map(SimFault::Start),
        1 => (n(), any::<bool>()).prop_map(|(a, full)| SimFault::Disk(a, full)),
        1 => (n(), 50..5_000_u64).prop_map(|(a, ms)| SimFault::SlowDisk(a, ms)),
        1 => prop_oneof![Just(200_u64), Just(2_000), Just(100_000)].prop_map(SimFault::Rate),
        2 => (n(), n()).prop_map(|(g, a)| SimFault::Migrate(g, a)),
        1 => n().prop_map(SimFault::Restart),
        1 => n().prop_map(SimFault::Stop),
        2 => n().prop_map(SimFault::Run),
        1 => operator_request(),
    ]
}

/// Power cuts, arming, and the recovery of the cluster from one node.
pub(super) fn power() -> impl Strategy<Value = SimFault> {
    prop_oneof![
        4 => n().prop_map(SimFault::Kill),
        4 => n().prop_map(SimFault::LosePower),
        8 => n().prop_map(SimFault::Start),
        1 => n().prop_map(SimFault::NewDisk),
        2 => Just(SimFault::Blackout(true)),
        2 => Just(SimFault::Blackout(false)),
        3 => n().prop_map(SimFault::ConfirmOff),
        2 => (n(), any::<bool>()).prop_map(|(a, on)| SimFault::Disarm(a, on)),
        4 => any::<bool>().prop_map(SimFault::DisarmAll),
        3 => (1..31_usize).prop_map(SimFault::Partition),
        4 => Just(SimFault::Heal),
        3 => (n(), any::<bool>()).prop_map(|(a, on)| SimFault::Network(a, on)),
        2 => n().prop_map(SimFault::Elect),
        2 => (n(), n()).prop_map(|(g, p)| SimFault::Policy(g, p)),
        2 => n().prop_map(SimFault::Failover),
        2 => n().prop_map(SimFault::Recover),
        2 => n().prop_map(SimFault::Rejoin),
        2 => (n(), 0..8_usize, 1..60_u64).prop_map(|(a, part, s)| SimFault::Pause(a, part, s)),
        1 => Just(SimFault::CancelAll),
    ]
}

/// Changes of members.
pub(super) fn members() -> impl Strategy<Value = SimFault> {
    prop_oneof![
        3 => Just(SimFault::JoinWitness),
        3 => n().prop_map(SimFault::RemoveNode),
        3 => n().prop_map(SimFault::Wipe),
        2 => n().prop_map(SimFault::NewDisk),
        6 => n().prop_map(SimFault::Rejoin),
        4 => n().prop_map(SimFault::Drain),
        3 => n().prop_map(SimFault::Undrain),
        4 => n().prop_map(SimFault::Kill),
        6 => n().prop_map(SimFault::Start),
        2 => n().prop_map(SimFault::Shutdown),
        2 => (1..31_usize).prop_map(SimFault::Partition),
        4 => Just(SimFault::Heal),
        2 => n().prop_map(SimFault::Elect),
        2 => (n(), n()).prop_map(|(g, a)| SimFault::Migrate(g, a)),
        1 => n().prop_map(SimFault::Failover),
        1 => n().prop_map(SimFault::ConfirmOff),
        1 => Just(SimFault::CancelAll),
        1 => operator_request(),
    ]
}

/// Generates power failures of nodes with a UPS.
pub(super) fn battery() -> impl Strategy<Value = SimFault> {
    prop_oneof![
        6 => (prop::option::of(n()), n()).prop_map(|(a, event)| SimFault::Ups(a, event)),
        2 => (n(), -1..2_i32).prop_map(|(g, order)| SimFault::StopOrder(g, order)),
        1 => n().prop_map(SimFault::Shutdown),
        1 => prop::bool::weighted(0.3).prop_map(SimFault::Blackout),
        8 => mild(),
    ]
}

/// Generates updates of applications, and whatever replaces their data.
pub(super) fn updates() -> impl Strategy<Value = SimFault> {
    prop_oneof![
        12 => (n(), any::<bool>()).prop_map(|(g, is_broken)| SimFault::Update(g, is_broken)),
        14 => orphans(),
        1 => n().prop_map(SimFault::Cancel),
        1 => n().prop_map(SimFault::Stop),
        2 => n().prop_map(SimFault::Run),
        2 => n().prop_map(SimFault::Failover),
        1 => prop::bool::weighted(0.3).prop_map(SimFault::Blackout),
        2 => (n(), n()).prop_map(|(g, s)| SimFault::Snapshot(g, s)),
        2 => (n(), n()).prop_map(|(g, s)| SimFault::Restore(g, s)),
    ]
}

impl Case {
    /// Returns the script command that splits the nodes by the bits of a number.
    fn partition(&self, bits: usize) -> String {
        let side = |bit: usize| {
            let names = (0..self.nodes).filter(|at| (bits >> at) & 1 == bit);
            names.map(|at| self.node(at)).collect::<Vec<_>>().join(",")
        };
        match (side(0), side(1)) {
            (a, b) if a.is_empty() || b.is_empty() => "heal".to_owned(),
            (a, b) => format!("partition {a} | {b}"),
        }
    }

    /// Returns the script command of a fault.
    pub(super) fn command(&self, fault: &SimFault) -> String {
        let (n, g) = (|at: &usize| self.node(*at), |at: &usize| self.grain(*at));
        let on = |on: &bool| if *on { "on" } else { "off" };
        match fault {
            SimFault::Kill(a) => format!("kill {}", n(a)),
            SimFault::KillDaemon(a) => format!("kill-daemon {}", n(a)),
            SimFault::Start(a) => format!("start {}", n(a)),
            SimFault::Shutdown(a) => format!("shutdown {}", n(a)),
            SimFault::LosePower(a) => format!("lose-power {}", n(a)),
            SimFault::Blackout(off) => if *off { "kill-all" } else { "start-all" }.to_owned(),
            SimFault::Pause(a, part, seconds) => self.pause_command(*a, *part, *seconds),
            SimFault::Network(a, state) => format!("network {} {}", n(a), on(state)),
            SimFault::Partition(bits) => self.partition(*bits),
            SimFault::DropFrom(a, b, works) => {
                format!("drop-from {} {} {}", n(a), n(b), on(&!works))
            }
            SimFault::Bridge(a) => format!("bridge {}", n(a)),
            SimFault::Line(text) => text.clone(),
            SimFault::Heal => "heal".to_owned(),
            SimFault::Elect(a) => format!("elect {}", n(a)),
            SimFault::Flap(flaps) => format!("flap {}", if *flaps { "15s" } else { "off" }),
            SimFault::Wall(a, seconds) => format!("wall {} {seconds}", n(a)),
            SimFault::Drift(a, percent) => format!("clock {} drift {percent}%", n(a)),
            SimFault::Disk(a, full) => format!("disk {} {}GiB", n(a), 100 * u8::from(*full)),
            SimFault::SlowDisk(a, ms) => format!("slow-disk {} {ms}ms", n(a)),
            SimFault::Rate(kib) => format!("rate {kib}KiB"),
            SimFault::Holds(fail) => format!("holds {}", if *fail { "fail" } else { "work" }),
            SimFault::CutStreams(a, b, state) => {
                format!("cut-streams {} {} {}", n(a), n(b), on(state))
            }
            SimFault::NewDisk(a) => format!("new-disk {}", n(a)),
            SimFault::Wipe(a) => format!("wipe {}", n(a)),
            SimFault::Rejoin(a) if self.seed % 8 < 3 => format!("rejoin-as-another {}", n(a)),
            SimFault::Rejoin(a) => format!("rejoin {}", n(a)),
            SimFault::RemoveNode(a) => format!("rm-node {}", n(a)),
            SimFault::JoinWitness => "rejoin w1".to_owned(),
            SimFault::ConfirmOff(a) => format!("confirm-off {}", n(a)),
            SimFault::Disarm(a, true) => format!("disarm {}", n(a)),
            SimFault::Disarm(a, false) => format!("arm {}", n(a)),
            SimFault::DisarmAll(on) => if *on { "disarm for=60s" } else { "arm" }.to_owned(),
            SimFault::Recover(a) => format!("recover {}", n(a)),
            SimFault::Migrate(a, b) => format!("migrate {} to {}", g(a), n(b)),
            SimFault::Cancel(a) => format!("cancel {}", g(a)),
            SimFault::CancelAll => "cancel-all".to_owned(),
            SimFault::Drain(a) => format!("drain {}", n(a)),
            SimFault::CancelDrain(a) => format!("cancel {}", n(a)),
            SimFault::Undrain(a) => format!("undrain {}", n(a)),
            SimFault::Ups(a, event) => self.ups_command(*a, *event),
            SimFault::StopOrder(..)
            | SimFault::Update(..)
            | SimFault::KillOwner(_)
            | SimFault::Mount(..)
            | SimFault::Plug(_)
            | SimFault::Stop(_)
            | SimFault::Run(_)
            | SimFault::Restart(_)
            | SimFault::Failover(_)
            | SimFault::Snapshot(..)
            | SimFault::Restore(..)
            | SimFault::Clone(..)
            | SimFault::NeverReady(..)
            | SimFault::SlowStop(..)
            | SimFault::Policy(..)
            | SimFault::Create(..)
            | SimFault::Remove(_)
            | SimFault::Undelete(_)
            | SimFault::Purge(_)
            | SimFault::Orphan(..) => self.operator_command(fault),
        }
    }

    /// Returns the script command of an operator request.
    fn ups_command(&self, node: Option<usize>, event: usize) -> String {
        let node = node.map_or_else(|| "all".to_owned(), |at| self.node(at));
        format!("ups {node} {}", UPS_EVENTS[event])
    }

    fn pause_command(&self, node: usize, part: usize, seconds: u64) -> String {
        let parts = ["daemon", "daemon", "daemon", "daemon", "keepers", "guard", "all"];
        let part = parts.get(part).copied().unwrap_or("all");
        format!("pause {} {part} {seconds}s", self.node(node))
    }

    fn operator_command(&self, fault: &SimFault) -> String {
        let (n, g) = (|at: &usize| self.node(*at), |at: &usize| self.grain(*at));
        #[expect(clippy::wildcard_enum_match_arm, reason = "the other faults concern no grain")]
        match fault {
            SimFault::Stop(a) => format!("stop {}", g(a)),
            SimFault::StopOrder(a, order) => format!("stop-order {} {order}", g(a)),
            SimFault::Update(a, is_broken) => {
                format!("update {} {}", g(a), if *is_broken { "broken" } else { "good" })
            }
            SimFault::KillOwner(a) => format!("kill-owner {}", g(a)),
            SimFault::Mount(a, first, on) => format!(
                "{} {} g{}",
                if *on { "mount" } else { "unmount" },
                g(a),
                if *first { 1 } else { 4 }
            ),
            SimFault::Plug(a) => {
                a.as_ref().map_or_else(|| "unplug".to_owned(), |a| format!("plug {}", n(a)))
            }
            SimFault::Run(a) => format!("run {}", g(a)),
            SimFault::Restart(a) => format!("restart {}", g(a)),
            SimFault::Failover(a) => format!("failover {} accept-loss=1h", g(a)),
            SimFault::Snapshot(a, s) => format!("snapshot {} s{}", g(a), s % 2),
            SimFault::Restore(a, s) => format!("restore {} s{}", g(a), s % 2),
            SimFault::Clone(a, s) => format!("clone {} c{}", g(a), s % 2),
            SimFault::NeverReady(a, b, true) => format!("never-ready {} on {}", g(a), n(b)),
            SimFault::NeverReady(a, b, false) => {
                format!("never-ready {} on {} no more", g(a), n(b))
            }
            SimFault::SlowStop(a, s) => format!("slow-stop {} {s}s", g(a)),
            SimFault::Policy(a, p) => format!("policy {} {}", g(a), POLICIES[p % POLICIES.len()]),
            SimFault::Create(a, p) => {
                let name = self.grains.len() + 1;
                format!("create g{name} policy={} on={}", POLICIES[p % POLICIES.len()], n(a))
            }
            SimFault::Remove(a) => format!("remove {}", g(a)),
            SimFault::Undelete(a) => format!("undelete {}", g(a)),
            SimFault::Purge(a) => format!("purge {}", g(a)),
            SimFault::Orphan(a, choice) => {
                format!("orphan {} {}", g(a), ["promote", "fork", "discard"][choice % 3])
            }
            _ => "heal".to_owned(),
        }
    }
}
