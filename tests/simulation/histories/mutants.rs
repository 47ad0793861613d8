//! Plants one bug after another and searches for a history that violates an invariant because of it.

use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Result, ensure};
use scrap_decide::mutant::{Mutant, plant};

use super::{HistoryKind, generate, kind_of, play};

/// Number of histories that are played before the results are checked.
const BATCH: u64 = 32;

/// A seed, with its kind unless that follows from the seed.
type History = (u64, Option<HistoryKind>);

/// Returns the invariant that a history violates, if any.
fn violation((seed, kind): History) -> Option<String> {
    let played = generate(seed, kind_of(seed, kind)).and_then(|tree| play(&tree.current()));
    played.err().map(|error| error.root_cause().to_string())
}

/// Returns the first history of a batch that violates an invariant. With `kind`, skips the seeds of other kinds.
fn first_of(from: u64, kind: Option<HistoryKind>, jobs: usize) -> Option<u64> {
    let next = AtomicU64::new(from);
    std::thread::scope(|scope| {
        let worker = || {
            let mut first = None;
            loop {
                let seed = next.fetch_add(1, Ordering::Relaxed);
                if seed >= from + BATCH {
                    return first;
                }
                if first.is_none()
                    && kind_of(seed, None) == kind_of(seed, kind)
                    && violation((seed, None)).is_some()
                {
                    first = Some(seed);
                }
            }
        };
        let workers: Vec<_> = (0..jobs).map(|_| scope.spawn(worker)).collect();
        workers.into_iter().filter_map(|worker| worker.join().ok().flatten()).min()
    })
}

/// Prints a row for each planted bug. Returns the number of bugs, and how many of them no history has found.
pub(crate) fn table(
    only: Option<&str>,
    kind: Option<HistoryKind>,
    limit: u64,
    jobs: usize,
) -> Result<(usize, usize)> {
    println!("{:<20} {:<8} {:>6}  VIOLATION", "PLANTED BUG", "CAUGHT", "SEED");
    let all = Mutant::ALL.map(|mutant| (format!("{mutant:?}"), mutant));
    let all: Vec<_> = all.into_iter().filter(|it| only.is_none_or(|only| only == it.0)).collect();
    ensure!(!all.is_empty(), "unknown planted bug");
    let mut escaped = 0;
    for (name, mutant) in &all {
        plant(Some(*mutant));
        // The history that found the bug last is tried first.
        let with_error = |history| violation(history).map(|error| (history, error));
        let mut found = known_history(name).and_then(with_error);
        let mut from = 0;
        while found.is_none() && from < limit {
            found = first_of(from, kind, jobs).and_then(|seed| with_error((seed, None)));
            from += BATCH;
        }
        plant(None);
        match found {
            // A history that also fails without the bug has not found it.
            Some((history @ (seed, _), error)) => match violation(history) {
                None => println!("{name:<20} {:<8} {seed:>6}  {error}", "caught"),
                Some(other_error) => {
                    println!(
                        "{name:<20} {:<8} {seed:>6}  also fails without the bug: {other_error}",
                        "no"
                    );
                    escaped += 1;
                }
            },
            None => {
                println!("{name:<20} {:<8} {:>6}  not found in {from} histories", "no", "-");
                escaped += 1;
            }
        }
    }
    let all = all.len();
    println!("{} of {all} planted bugs were found", all - escaped);
    Ok((all, escaped))
}

/// Returns the history that found a bug last. A rare one states its kind, because new kinds take over seeds.
fn known_history(name: &str) -> Option<History> {
    let mut lines = include_str!("known.txt").lines().filter_map(|line| line.split_once(' '));
    let mut words = lines.find(|(of, _)| *of == name)?.1.split(' ');
    Some((words.next()?.parse().ok()?, words.next().and_then(|it| it.parse().ok())))
}

/// Returns success if all bugs were found.
pub(crate) fn run(
    only: Option<&str>,
    kind: Option<HistoryKind>,
    limit: u64,
    jobs: usize,
) -> Result<ExitCode> {
    let (_, escaped) = table(only, kind, limit, jobs)?;
    Ok(if escaped == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
