//! Publishes the states of the services in a file. The runtime of the node reads it without a program in the grain.

use std::net::Ipv4Addr;
use std::path::Path;

pub(super) use scrap_schema::api::ServiceActivity as Activity;
use scrap_schema::api::ServiceRestarts;
use scrap_schema::spec::app::ALL_SERVICES;
use serde::Serialize;

use super::{RUN, write};

/// An entry of the file. `lxc::supervisor` of the runtime parses it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct State {
    pub(super) name: String,
    /// `Inactive`: a user has stopped it.
    pub(super) activity: Activity,
    pub(super) words: String,
    /// The first process, if the service runs.
    pub(super) pid: Option<i32>,
    pub(super) address: Option<Ipv4Addr>,
    /// The published TCP ports: that of the grain, and that of the service.
    pub(super) ports: Vec<(u16, u16)>,
    pub(super) restarts: Option<ServiceRestarts>,
}

impl State {
    pub(super) fn of_all(activity: Activity, words: String) -> Self {
        let name = ALL_SERVICES.to_owned();
        Self { name, activity, words, pid: None, address: None, ports: Vec::new(), restarts: None }
    }
}

/// Returns the state of the whole application. Its words name failed services first.
pub(super) fn combine(states: &[State]) -> State {
    let with = |activity| states.iter().filter(move |state| state.activity == activity);
    let others: Vec<_> = with(Activity::Failed).chain(with(Activity::Changing)).collect();
    let Some(first) = others.first() else {
        return State::of_all(Activity::Active, "up".to_owned());
    };
    let each: Vec<_> = others.iter().map(|it| format!("{} is {}", it.name, it.words)).collect();
    State::of_all(first.activity, format!("not up: {}", each.join("; ")))
}

/// Replaces the file in one step. Returns whether this has succeeded.
pub(super) fn publish(states: &[State]) -> bool {
    let (new, path) = (Path::new(RUN).join("status.new"), Path::new(RUN).join("status.json"));
    let json = serde_json::to_vec(states).unwrap_or_default();
    write(&new, json).is_ok() && std::fs::rename(new, path).is_ok()
}
