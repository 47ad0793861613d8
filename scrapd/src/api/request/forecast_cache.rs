//! The last forecasts of all failures, which requests share. Contains no logic.

use std::sync::{Arc, Mutex};

use scrap_decide::explain::forecast::Forecast;
use scrap_schema::time::BootTime;

/// The last result, and the turn of the next calculation.
#[derive(Default)]
pub(crate) struct ForecastCache {
    /// Held during a calculation.
    pub(crate) turn: Arc<tokio::sync::Mutex<()>>,
    pub(crate) last: Mutex<Option<Calculated>>,
}

/// The forecasts of all failures, the worst one first.
#[derive(Clone)]
pub(crate) struct Calculated {
    pub(crate) forecasts: Arc<[Forecast]>,
    /// When the leadership began in which they were calculated.
    pub(crate) leads_since: BootTime,
    pub(crate) expires: BootTime,
}
