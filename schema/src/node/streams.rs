//! The limits that an operator sets for the streams between nodes.

use serde::{Deserialize, Serialize};

use crate::strict::{Faults, Validate};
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
    fn find_faults(&self, faults: &mut Faults) {
        let Self { max_rate, max_zone_rate } = *self;
        for (at, rate) in [("/maxRate", max_rate), ("/maxZoneRate", max_zone_rate)] {
            if let Some(rate) = rate.filter(|rate| *rate < RATE_MIN) {
                let detail = format!("{rate} per second is too low for streams");
                let hint = format!("use at least {RATE_MIN}, or remove the key for no limit");
                faults.add_with_hint(at, detail, hint);
            }
        }
    }
}
