//! The limits that an operator sets for the streams between nodes.

use serde::{Deserialize, Serialize};

use crate::problem::FieldError;
use crate::strict::Validate;
use crate::unit::Bytes;

/// Lowest limit. Several streams share it, and a stream without progress ends.
const RATE_MIN: Bytes = Bytes(16 << 10);

/// Limits for the streams of copies, moves, templates and images, in bytes per second and for each direction.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase", default)]
pub struct StreamRates {
    /// Limit for all streams of this node together.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_rate: Option<Bytes>,
    /// Limit for all streams between the zone of this node and other nodes together. The lowest value in a zone counts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_zone_rate: Option<Bytes>,
}

impl Validate for StreamRates {
    fn validate(&self) -> Vec<FieldError> {
        let Self { max_rate, max_zone_rate } = *self;
        let too_low = |(at, rate): (&str, Option<Bytes>)| {
            let rate = rate.filter(|rate| *rate < RATE_MIN)?;
            let detail = format!("{rate} per second is too low for streams");
            let hint = format!("use at least {RATE_MIN}, or remove the key for no limit");
            Some(FieldError::new(at, detail).with_hint(hint))
        };
        let rates = [("/maxRate", max_rate), ("/maxZoneRate", max_zone_rate)];
        rates.into_iter().filter_map(too_low).collect()
    }
}
