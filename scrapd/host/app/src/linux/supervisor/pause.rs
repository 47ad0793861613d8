//! Stops the services that an update touches, and replaces them while the others keep running. The node freezes the
//! container in between, and takes the snapshot for the undo.
//!
//! **Invariant:** a service keeps running only if this snapshot has all that it has acknowledged. So it writes to no
//! volume and no mounted file of the dataset, or is a database server.

use std::collections::{BTreeMap, BTreeSet};

use super::{Request, Setup, Supervisor};
use crate::linux::network::{self, namespace_owner};
use crate::linux::output::log;
use crate::linux::service::Unit;
use crate::linux::watcher::Watcher;
use crate::linux::{Result, layers, limits};
use crate::{NEXT_PLAN, PLAN};

impl Supervisor {
    /// Works on the request for a pause or for its end. Returns the result when it is known.
    pub(super) fn pause_or_resume(&mut self) -> Option<Result<()>> {
        let mut requests = self.clients.iter().map(|(_, request)| request);
        let result = match requests.find(|it| matches!(it, Request::Pause | Request::Resume))? {
            _ if self.is_ending => Err("the grain stops".to_owned()),
            _ if self.units.iter().any(|it| it.is_replaced) => {
                Err("a program runs in place of a service".to_owned())
            }
            Request::Pause => self.pause().transpose()?,
            _ => self.resume(),
        };
        Some(result.inspect_err(|why| log(format_args!("all services restart: {why}"))))
    }

    /// Returns `None` while services still have to stop.
    fn pause(&mut self) -> Result<Option<()>> {
        if self.pause.is_none() {
            self.pause = Some(self.kept_services(&self.setup.next(NEXT_PLAN)?)?);
            self.pauses = self.pauses.saturating_add(1);
            self.units.iter_mut().for_each(Unit::cancel_check);
        }
        if self.units.iter().any(|it| self.is_touched(it) && it.has_processes()) {
            return Ok(None);
        }
        network::cut_connections(self.pauses, false).map(Some)
    }

    /// Returns the services that keep running, and logs why the others do not.
    fn kept_services(&self, next: &Setup) -> Result<BTreeSet<String>> {
        let own_reason =
            |unit: &Unit| Some((unit.name.clone(), self.reason_to_stop(unit, next)?.to_owned()));
        let mut touched: BTreeMap<String, String> =
            self.units.iter().filter_map(own_reason).collect();
        let needs_touched = |unit: &Unit, touched: &BTreeMap<String, String>| {
            let mut needed = unit.depends_on.iter().map(|it| &it.0).chain(&unit.network_owner);
            let other =
                needed.find(|it| touched.contains_key(*it) && !touched.contains_key(&unit.name))?;
            Some((unit.name.clone(), format!("it depends on {other}")))
        };
        while let Some((name, why)) = self.units.iter().find_map(|it| needs_touched(it, &touched)) {
            touched.insert(name, why);
        }
        for (name, why) in &touched {
            log(format_args!("{name} stops for the update: {why}"));
        }
        let kept =
            self.units.iter().filter(|it| it.is_running() && !touched.contains_key(&it.name));
        let kept: BTreeSet<String> = kept.map(|it| it.name.clone()).collect();
        if kept.is_empty() && !self.lacks_data() {
            Err("none can keep running".to_owned())
        } else {
            Ok(kept)
        }
    }

    fn reason_to_stop(&self, unit: &Unit, next: &Setup) -> Option<&'static str> {
        let (name, setup) = (unit.name.as_str(), &self.setup);
        let service = setup.plan.app.services.get(name)?;
        if !setup.agrees_on(next, name) {
            Some("it changes")
        } else if !unit.has_processes() {
            None
        } else if !unit.is_running() {
            Some("it is starting or stopping")
        } else if setup.has_data(name) && !unit.is_database() {
            Some("it has to save its data before the snapshot for the undo")
        } else if namespace_owner(name, service).is_none() {
            Some("the connections of its clients have to end before the trial")
        } else {
            next.shares_empty_volume(name).then_some("another service can fill its volume")
        }
    }

    fn resume(&mut self) -> Result<()> {
        let (next, kept) =
            (self.setup.next(PLAN)?, self.pause.as_ref().ok_or("there is no pause")?);
        let is_kept =
            |unit: &Unit| kept.contains(&unit.name) && self.setup.agrees_on(&next, &unit.name);
        if let Some(unit) = self.units.iter().find(|it| it.has_processes() && !is_kept(it)) {
            return Err(format!("{} has changed during the update", unit.name));
        }
        for unit in self.units.extract_if(.., |it| !it.has_processes()) {
            layers::unmount(&unit.name)?;
            limits::remove(&unit.name);
        }
        self.units.iter().for_each(|it| log(format_args!("{} keeps running", it.name)));
        next.create_units(&mut self.units, &self.records)?;
        self.watcher = Watcher::new(&next.plan)?;
        network::cut_connections(self.pauses, true)?;
        (self.setup, self.pause) = (next, None);
        Ok(())
    }
}
