//! In-memory implementations of `Datasets` and `Runtime` for tests and witnesses. They have helpers to write data,
//! inspect it and inject failures.
//!
//! **Invariant:** the in-memory backends pass the same contract tests as the real ones, so they reject what a real
//! backend rejects.
//!
//! **Never:** access a disk, or start a program except for `exec` and `copy`.

mod datasets;
mod runtime;

pub use datasets::MemDatasets;
pub use runtime::MemRuntime;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Locks a mutex and ignores poisoning. The state is plain data and valid after every statement, so a panic in another
/// thread cannot have damaged it.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
