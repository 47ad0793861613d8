//! What an operator can do with one service of a grain.
//!
//! **Invariant:** the supervisor of an application and all inits accept the same verbs.

use std::time::Duration;

use scrap_schema::unit::Span;

/// An action on one service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServiceAction {
    /// Starts it, unless it runs.
    Start,
    /// Stops it.
    Stop,
    /// Stops it, and starts it again.
    Restart,
}

impl ServiceAction {
    /// Returns the word for it in commands.
    #[must_use]
    pub fn verb(self) -> &'static str {
        match self {
            Self::Start => "start",
            Self::Stop => "stop",
            Self::Restart => "restart",
        }
    }

    pub(crate) fn work(self) -> &'static str {
        match self {
            Self::Start => "start a service of",
            Self::Stop => "stop a service of",
            Self::Restart => "restart a service of",
        }
    }
}

/// Returns the time limit for an action. systemd gives a service 90 s to stop, and 90 s to start.
pub(crate) fn time_limit(stop_timeout: Span) -> Duration {
    Duration::from_secs(200).saturating_add(Duration::from_millis(stop_timeout.ms()))
}
