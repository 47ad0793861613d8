//! Closes the oldest evictable connection when a limit is reached, so that idle clients cannot block new ones. A
//! connection is evictable if it is unauthenticated or exceeds the share of its account.
//!
//! **Invariant:** at most three quarters of all connections are protected from this, so a new client can always
//! connect, whatever other clients do.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, OnceLock};

use scrap_host::os::sync::lock;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

use super::keyed_semaphore::{KeyedSemaphore, Permit};

/// The evictable connections, sorted by age, and the number of protected ones.
#[derive(Debug, Clone)]
pub(crate) struct ConnectionLimiter {
    waiting: Arc<Mutex<EvictableConnections>>,
    kept: KeyedSemaphore,
    all_kept: Arc<Semaphore>,
}

#[derive(Debug, Default)]
struct EvictableConnections {
    next: u64,
    all: BTreeMap<u64, (Option<ClientKey>, CancellationToken)>,
    /// The keys of `all` for each client. In a flood, there is no time to search them all.
    by_client: BTreeMap<ClientKey, BTreeSet<u64>>,
}

impl EvictableConnections {
    fn remove(&mut self, number: u64) -> Option<CancellationToken> {
        let (client_key, shown_out) = self.all.remove(&number)?;
        if let Some(Entry::Occupied(mut numbers)) = client_key.map(|key| self.by_client.entry(key))
        {
            numbers.get_mut().remove(&number);
            if numbers.get().is_empty() {
                numbers.remove();
            }
        }
        Some(shown_out)
    }

    fn evict(&mut self, number: Option<u64>) {
        if let Some(shown_out) = number.and_then(|number| self.remove(number)) {
            shown_out.cancel();
        }
    }
}

/// Clients that share a limit for evictable connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ClientKey {
    /// All clients with this address.
    Address(IpAddr),
    /// A local user.
    User(u32),
}

/// A connection. Clones refer to the same one. It is removed when the last clone is dropped.
#[derive(Debug, Clone)]
pub(crate) struct ConnectionSlot(Arc<SlotInner>);

#[derive(Debug)]
struct SlotInner {
    limiter: ConnectionLimiter,
    number: u64,
    shown_out: CancellationToken,
    kept: OnceLock<(Permit, OwnedSemaphorePermit)>,
}

impl ConnectionLimiter {
    /// Creates a limiter for this number of connections. Accounts can protect three quarters of them.
    pub(crate) fn with_capacity(capacity: usize) -> Self {
        let all_kept = Arc::new(Semaphore::new(capacity - capacity.div_ceil(4)));
        Self { waiting: Arc::default(), kept: KeyedSemaphore::default(), all_kept }
    }

    fn with<R>(&self, f: impl FnOnce(&mut EvictableConnections) -> R) -> R {
        f(&mut lock(&self.waiting))
    }

    /// Adds a connection. If its client then has more than `most` evictable connections, the oldest one is closed.
    /// Connections without a client key have no such limit.
    pub(crate) fn add(&self, client_key: Option<ClientKey>, most: usize) -> ConnectionSlot {
        let shown_out = CancellationToken::new();
        let number = self.with(|waiting| {
            waiting.next = waiting.next.saturating_add(1);
            waiting.all.insert(waiting.next, (client_key, shown_out.clone()));
            if let Some(client_key) = client_key {
                let numbers = waiting.by_client.entry(client_key).or_default();
                numbers.insert(waiting.next);
                let surplus = numbers.first().copied().filter(|_| numbers.len() > most);
                waiting.evict(surplus);
            }
            waiting.next
        });
        ConnectionSlot(Arc::new(SlotInner {
            limiter: self.clone(),
            number,
            shown_out,
            kept: OnceLock::new(),
        }))
    }

    /// Closes the oldest evictable connection, if there is one.
    pub(crate) fn evict_oldest(&self) {
        self.with(|waiting| waiting.evict(waiting.all.keys().next().copied()));
    }
}

impl ConnectionSlot {
    /// Protects the connection, unless the account has `most` protected ones, or all accounts together three quarters
    /// of all connections.
    pub(crate) fn assign_to_account(&self, account: &str, most: usize) {
        let limiter = &self.0.limiter;
        if self.0.kept.get().is_none()
            && let Some(permit) = limiter.kept.try_acquire(account, most)
            && let Ok(one) = Arc::clone(&limiter.all_kept).try_acquire_owned()
            && self.0.kept.set((permit, one)).is_ok()
        {
            self.exempt_from_eviction();
        }
    }

    /// Protects the connection from eviction.
    pub(crate) fn exempt_from_eviction(&self) {
        self.0.limiter.with(|waiting| waiting.remove(self.0.number));
    }

    /// Waits until the connection has to be closed.
    pub(crate) async fn evicted(&self) {
        self.0.shown_out.cancelled().await;
    }
}

impl Drop for SlotInner {
    fn drop(&mut self) {
        self.limiter.with(|waiting| waiting.remove(self.number));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_without_evictable_connections_is_forgotten() {
        let limiter = ConnectionLimiter::with_capacity(8);
        let [_evicted, exempt, closed] =
            [1, 2, 3].map(|user| limiter.add(Some(ClientKey::User(user)), 1));
        assert_eq!(limiter.with(|waiting| waiting.by_client.len()), 3);
        limiter.evict_oldest();
        exempt.exempt_from_eviction();
        drop(closed);
        assert_eq!(limiter.with(|waiting| waiting.by_client.len()), 0);
    }

    #[test]
    fn oldest_unauthenticated_connection_is_evicted_first() {
        let limiter = ConnectionLimiter::with_capacity(8);
        let slots: Vec<ConnectionSlot> = (0..4).map(|_| limiter.add(None, 0)).collect();
        slots[0].exempt_from_eviction();
        let mut slots = slots.into_iter();
        let (known, gone) = (slots.next().unwrap(), slots.next().unwrap());
        drop(gone);
        limiter.evict_oldest();
        let [third, last] = [slots.next().unwrap(), slots.next().unwrap()];
        let out = |slot: &ConnectionSlot| slot.0.shown_out.is_cancelled();
        assert_eq!([&known, &third, &last].map(out), [false, true, false]);
        limiter.evict_oldest();
        limiter.evict_oldest();
        assert_eq!([&known, &third, &last].map(out), [false, true, true]);
    }

    #[test]
    fn new_connection_evicts_the_oldest_one_of_its_address() {
        let limiter = ConnectionLimiter::with_capacity(8);
        let at = |last| Some(ClientKey::Address([10, 0, 0, last].into()));
        let slots: Vec<ConnectionSlot> =
            [1, 2, 1, 1].into_iter().map(|last| limiter.add(at(last), 2)).collect();
        let out = |slot: &ConnectionSlot| slot.0.shown_out.is_cancelled();
        assert_eq!(slots.iter().map(out).collect::<Vec<_>>(), [true, false, false, false]);
        // A protected connection does not count for its address.
        slots[2].exempt_from_eviction();
        let next = limiter.add(at(1), 2);
        let users: Vec<ConnectionSlot> = (0..4).map(|_| limiter.add(None, 1)).collect();
        assert!(!slots[3..].iter().chain([&next]).chain(&users).any(out));
    }

    #[test]
    fn connections_above_the_account_limit_are_evictable() {
        let limiter = ConnectionLimiter::with_capacity(8);
        let slots: Vec<ConnectionSlot> = (0..4).map(|_| limiter.add(None, 0)).collect();
        for _ in 0..2 {
            slots.iter().for_each(|slot| slot.assign_to_account("ana", 2));
        }
        let other = limiter.add(None, 0);
        other.assign_to_account("bo", 2);
        (0..4).for_each(|_| limiter.evict_oldest());
        let out: Vec<bool> = slots.iter().map(|slot| slot.0.shown_out.is_cancelled()).collect();
        assert_eq!(out, [false, false, true, true]);
        assert!(!other.0.shown_out.is_cancelled());
        // A closed connection makes room for another one of the same account.
        drop(slots);
        let next = limiter.add(None, 0);
        next.assign_to_account("ana", 2);
        limiter.evict_oldest();
        assert!(!next.0.shown_out.is_cancelled());
    }

    #[test]
    fn at_most_three_quarters_of_connections_are_protected() {
        let limiter = ConnectionLimiter::with_capacity(8);
        let slots: Vec<ConnectionSlot> = (0..8).map(|_| limiter.add(None, 0)).collect();
        slots
            .iter()
            .enumerate()
            .for_each(|(number, slot)| slot.assign_to_account(&number.to_string(), 1));
        (0..8).for_each(|_| limiter.evict_oldest());
        let out = slots.iter().filter(|slot| slot.0.shown_out.is_cancelled()).count();
        assert_eq!(out, 2);
    }
}
