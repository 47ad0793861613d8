//! Locks the mutexes of the standard library.
//!
//! **Invariant:** a panic in one thread does not make a mutex unusable for the others.

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Locks a mutex and ignores poisoning. The state must be plain data and valid after every statement, so that a panic
/// in another thread cannot have damaged it.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
