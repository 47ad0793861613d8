//! Runs random operations on two nodes. A real backend must behave like the in-memory one, including every error.

use std::collections::BTreeMap;
use std::mem::discriminant;

use proptest::prelude::*;
use scrap_host::storage::datasets::{
    Cause, Dataset, DatasetError, DatasetId, DatasetOptions, DatasetRole, Datasets, Incoming,
};
use scrap_schema::id::{Epoch, GrainId};
use scrap_schema::snapshot::{Guid, SnapshotName};
use scrap_schema::time::Timestamp;

use crate::bench::{Bench, DirBench, MemBench};
use crate::contract::{ID, WEB, check_reported, holds, name, orphan_name};
use crate::zfs::ZfsBench;

const PATHS: [&str; 3] = ["a", "b", "d/c"];

#[derive(Debug, Clone)]
enum Op {
    Create,
    Write(usize, usize),
    Remove(usize),
    Snapshot,
    /// Sends the newest snapshot to the other node, as an increment to that node's newest one or in full.
    Send {
        full: bool,
    },
    Prune(usize),
    Hold(usize, bool),
    Prepare(bool),
    Promote,
    Demote,
    Orphan(Option<usize>),
    Restore(usize),
    CloneAndLook(usize),
    Reopen,
}

fn op() -> impl Strategy<Value = Op> {
    prop_oneof![
        1 => Just(Op::Create),
        6 => (0..PATHS.len(), prop_oneof![0..50_usize, Just(1_100_000)]).prop_map(|(path, size)| Op::Write(path, size)),
        2 => (0..PATHS.len()).prop_map(Op::Remove),
        6 => Just(Op::Snapshot),
        6 => prop::bool::weighted(0.3).prop_map(|full| Op::Send { full }),
        2 => (0..6_usize).prop_map(Op::Prune),
        1 => (0..6_usize, any::<bool>()).prop_map(|(number, on)| Op::Hold(number, on)),
        3 => prop::bool::weighted(0.8).prop_map(Op::Prepare),
        2 => Just(Op::Promote),
        2 => Just(Op::Demote),
        2 => prop::option::of(0..6_usize).prop_map(Op::Orphan),
        1 => (0..6_usize).prop_map(Op::Restore),
        1 => (0..6_usize).prop_map(Op::CloneAndLook),
        1 => Just(Op::Reopen),
    ]
}

/// A dataset with snapshot names instead of guids, because guids differ between the backends.
type ComparableDataset = (DatasetId, DatasetRole, Epoch, Vec<SnapshotName>, Option<SnapshotName>);

fn comparable(dataset: &Dataset) -> ComparableDataset {
    let base = dataset
        .base
        .and_then(|base| dataset.snapshots.iter().position(|snapshot| snapshot.guid == base));
    // Skip the snapshots that an orphan shares with its grain, because they can be pruned there.
    let own = dataset.snapshots.iter().skip(base.unwrap_or(0));
    let names = own.map(|snapshot| snapshot.name.clone()).collect();
    let named = |guid: Guid| {
        let found = dataset.snapshots.iter().find(|snapshot| snapshot.guid == guid);
        found.map(|snapshot| snapshot.name.clone())
    };
    (dataset.id, dataset.role, dataset.epoch, names, dataset.base.and_then(named))
}

/// Runs an operation and checks that the returned dataset equals the result of the next read.
async fn run_and_check<D: Datasets>(
    datasets: &D,
    work: impl Future<Output = Result<Dataset, DatasetError>>,
) -> Result<(), DatasetError> {
    check_reported(datasets, work.await?).await;
    Ok(())
}

struct TestNodes<B> {
    nodes: [B; 2],
}

impl<B: Bench> TestNodes<B> {
    fn new() -> Self {
        Self { nodes: [B::new(1), B::new(2)] }
    }

    async fn guids(&self, node: usize) -> Vec<Guid> {
        let found = self.nodes[node].datasets().get(ID).await.unwrap();
        found.map(|d| d.snapshots.iter().map(|s| s.guid).collect()).unwrap_or_default()
    }

    /// Runs one operation on one node. `step` makes contents, names and times unique.
    async fn run(&mut self, node: usize, op: &Op, step: u64) -> Result<(), Cause> {
        let guids = self.guids(node).await;
        let pick = |number: usize| guids.get(number).copied().unwrap_or(Guid(1));
        let now = Timestamp(i64::try_from(step).unwrap());
        let bench = &self.nodes[node];
        let d = bench.datasets();
        let owner = d.get(ID).await.unwrap().is_some_and(|found| found.role == DatasetRole::Owner);
        let result = match op {
            Op::Create => d.create(WEB, Epoch(step), DatasetOptions::default()).await,
            Op::Write(path, size) => {
                if owner {
                    let mut contents = step.to_be_bytes().to_vec();
                    contents.resize(8 + size, 7);
                    bench.write(WEB, PATHS[*path], &contents);
                }
                Ok(())
            }
            Op::Remove(path) => {
                if owner && bench.read(WEB, PATHS[*path]).is_some() {
                    bench.remove(WEB, PATHS[*path]);
                }
                Ok(())
            }
            Op::Snapshot => d.snapshot(WEB, &name(1, step), now).await.map(|_| ()),
            Op::Send { full } => {
                let other = self.nodes[1 - node].datasets();
                let base = self.guids(1 - node).await.last().copied().filter(|_| !*full);
                let to = guids.last().copied().unwrap_or(Guid(1));
                let mut bytes = Vec::new();
                match d.send(ID, base, to, &mut bytes).await {
                    Ok(_) => {
                        let input = &mut bytes.as_slice();
                        run_and_check(
                            other,
                            other.receive(WEB, Incoming::new(Epoch(step), base), input),
                        )
                        .await
                    }
                    Err(error) => Err(error),
                }
            }
            Op::Prune(number) => run_and_check(d, d.prune(WEB, &[pick(*number)])).await,
            Op::Hold(number, true) => run_and_check(d, d.hold(WEB, pick(*number), "tag")).await,
            Op::Hold(_, false) => d.release(WEB, "tag").await,
            Op::Prepare(prepared) => d.set_prepared(WEB, *prepared).await,
            Op::Promote => run_and_check(d, d.set_role(WEB, DatasetRole::Owner, Epoch(step))).await,
            Op::Demote => {
                run_and_check(d, d.set_role(WEB, DatasetRole::Standby, Epoch(step))).await
            }
            Op::Orphan(number) => {
                d.orphan_head(WEB, number.map(pick), &orphan_name(1, step), now).await.map(|_| ())
            }
            Op::Restore(number) => d.restore(WEB, pick(*number)).await,
            Op::CloneAndLook(number) => {
                let copy = GrainId(9);
                let cloned = d
                    .clone_from(ID, pick(*number), copy, Epoch(step), DatasetOptions::default())
                    .await;
                if cloned.is_ok() {
                    d.destroy(DatasetId::Grain(copy)).await.unwrap();
                }
                cloned
            }
            Op::Reopen => {
                self.nodes[node].reopen();
                Ok(())
            }
        };
        result.map_err(|error| error.cause)
    }

    async fn read_state(
        &self,
    ) -> Vec<(Vec<ComparableDataset>, BTreeMap<String, SnapshotName>, Vec<Option<Vec<u8>>>)> {
        let mut seen = Vec::new();
        for bench in &self.nodes {
            let list = bench.datasets().list().await.unwrap();
            let found = list.iter().find(|dataset| dataset.id == ID);
            let named = |guid: Guid| {
                let snapshots = &found.unwrap().snapshots;
                snapshots.iter().find(|snapshot| snapshot.guid == guid).unwrap().name.clone()
            };
            let holds = match found {
                Some(_) => holds(bench.datasets(), WEB).await,
                None => BTreeMap::new(),
            };
            let holds = holds.into_iter().map(|(tag, guid)| (tag, named(guid))).collect();
            let is_owner = found.is_some_and(|found| found.role == DatasetRole::Owner);
            // Without a head, the in-memory backend would return the files of its newest snapshot.
            let heads = PATHS.iter().filter(|_| is_owner).map(|path| bench.read(WEB, path));
            seen.push((list.iter().map(comparable).collect(), holds, heads.collect()));
        }
        seen
    }

    async fn written(&self, node: usize) -> u64 {
        self.nodes[node].datasets().written(ID).await.map_or(0, |written| written.bytes.0)
    }
}

async fn run_history<B: Bench>(ops: Vec<(usize, Op)>) {
    let (mut mem, mut real) = (TestNodes::<MemBench>::new(), TestNodes::<B>::new());
    for (step, (node, op)) in ops.into_iter().enumerate() {
        let step = step as u64 + 1;
        let (in_mem, in_real) = (mem.written(node).await, real.written(node).await);
        assert!(in_mem == 0 || in_real > 0, "step {step}: the real backend missed a write");
        // A file that was created and deleted changes the time of its directory. The in-memory backend does not have
        // such times.
        if matches!(op, Op::Demote) && (in_mem == 0) != (in_real == 0) {
            continue;
        }
        let got = real.run(node, &op, step).await;
        // A snapshot that an orphan shares is held. The in-memory backend shares nothing.
        if B::CLONES_SHARE_DATA && matches!((&op, &got), (Op::Prune(_), Err(Cause::Held(_)))) {
            continue;
        }
        let expected = mem.run(node, &op, step).await;
        match (&expected, &got) {
            (Ok(()), Ok(())) => (),
            (Err(a), Err(b)) if discriminant(a) == discriminant(b) => (),
            _ => panic!(
                "step {step}, {op:?} at {node}: {expected:?} in memory, {got:?} in the real backend"
            ),
        }
        assert_eq!(
            mem.read_state().await,
            real.read_state().await,
            "after step {step}, {op:?} at {node}"
        );
    }
}

fn run<B: Bench>(ops: Vec<(usize, Op)>) {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    let first = std::iter::once((0, Op::Create));
    runtime.unwrap().block_on(run_history::<B>(first.chain(ops).collect()));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, failure_persistence: None, ..ProptestConfig::default() })]
    #[test]
    fn dir_backend_matches_memory_backend(ops in prop::collection::vec((0..2_usize, op()), 1..60)) {
        run::<DirBench>(ops);
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 6, failure_persistence: None, max_shrink_iters: 24, ..ProptestConfig::default()
    })]
    #[test]
    #[ignore = "needs zfs"]
    fn zfs_backend_matches_memory_backend(ops in prop::collection::vec((0..2_usize, op()), 20..45)) {
        run::<ZfsBench>(ops);
    }
}
