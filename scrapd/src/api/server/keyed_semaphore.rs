//! A semaphore with a limit for each key. It counts the connections and the running requests of an account.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use scrap_host::os::sync::lock;

/// The number of permits in use for each key. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct KeyedSemaphore(Arc<Mutex<HashMap<String, usize>>>);

/// A permit, which is released when it is dropped.
#[derive(Debug)]
pub(crate) struct Permit {
    all: Arc<Mutex<HashMap<String, usize>>>,
    key: String,
}

impl KeyedSemaphore {
    /// Returns a permit for a key, or `None` if `most` permits are in use.
    pub(crate) fn try_acquire(&self, key: &str, most: usize) -> Option<Permit> {
        let mut all = lock(&self.0);
        let count = all.get(key).copied().unwrap_or_default();
        if count >= most {
            return None;
        }
        all.insert(key.to_owned(), count.saturating_add(1));
        Some(Permit { all: self.0.clone(), key: key.to_owned() })
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut all = lock(&self.all);
        if let Some(count) = all.get_mut(&self.key) {
            *count = count.saturating_sub(1);
            if *count == 0 {
                all.remove(&self.key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dropped_permit_can_be_acquired_again_for_its_key() {
        let present = KeyedSemaphore::default();
        let mut here: Vec<_> = (0..2).map(|_| present.try_acquire("ana", 2)).collect();
        assert!(here.iter().all(Option::is_some));
        assert!(present.try_acquire("ana", 2).is_none() && present.try_acquire("bo", 2).is_some());
        here.pop();
        assert!(present.try_acquire("ana", 2).is_some());
        drop(here);
        assert!(present.0.lock().unwrap().is_empty());
    }
}
