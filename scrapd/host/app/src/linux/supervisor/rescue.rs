//! Keeps a service down while a program runs in its place, with its root, its volumes and its addresses.
//!
//! **Invariant:** such a program ends with the connection of its client.

use std::io::Write as _;

use super::{Request, Supervisor};
use crate::linux::commands::{DONE, RUNS};

impl Supervisor {
    /// Answers the clients whose service has no processes, and releases the services without a client.
    pub(super) fn serve_rescues(&mut self) {
        let is_held = self.is_held();
        for unit in &mut self.units {
            let was_replaced = unit.is_replaced;
            unit.is_replaced =
                self.abandoned.iter().any(|it| it.in_place_of.as_ref() == Some(&unit.name));
            for (socket, request) in &mut self.clients {
                let client = match request {
                    Request::Rescue(client, name) if *name == unit.name => *client,
                    Request::InPlace(_, name) if *name == unit.name => {
                        unit.is_replaced = true;
                        continue;
                    }
                    _ => continue,
                };
                let result = if is_held {
                    Err("the grain stops, is being updated, or waits for its data".to_owned())
                } else if unit.is_replaced {
                    Err("another program runs in place of the service".to_owned())
                } else if unit.is_stable() {
                    Err(RUNS.to_owned())
                } else if unit.has_processes() {
                    unit.is_replaced = true;
                    continue;
                } else {
                    unit.renew_network()
                };
                unit.is_replaced |= result.is_ok();
                *request = match result {
                    Ok(()) => Request::InPlace(client, unit.name.clone()),
                    Err(_) => Request::Unread,
                };
                let _ = writeln!(socket, "{}", result.err().as_deref().unwrap_or(DONE));
            }
            if was_replaced && !unit.is_replaced {
                unit.retry();
            }
        }
    }
}
