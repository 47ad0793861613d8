//! The history of resource usage.

use serde::{Deserialize, Serialize};

use crate::time::Timestamp;

/// Average usage in equal steps until now. The lists have the same length. `null`: nothing was measured in this step,
/// or the node that measured it is unreachable.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct UsageView {
    /// Begin of the first step.
    pub start: Timestamp,
    /// Length of a step.
    pub step_ms: u64,
    /// CPU usage in thousandths of a core.
    pub cpu_millis: Vec<Option<u64>>,
    /// Used memory.
    pub memory_bytes: Vec<Option<u64>>,
    /// Used storage.
    pub storage_bytes: Vec<Option<u64>>,
}

impl UsageView {
    /// Fills the steps without values from the history of another node. Its clock can be in another step.
    pub fn fill_from(&mut self, other: &Self) {
        let step = i64::try_from(self.step_ms).unwrap_or(i64::MAX).max(1);
        let ahead = self.start.0.saturating_sub(other.start.0) / step;
        let lists = [
            (&mut self.cpu_millis, &other.cpu_millis),
            (&mut self.memory_bytes, &other.memory_bytes),
            (&mut self.storage_bytes, &other.storage_bytes),
        ];
        for (own, others) in lists {
            for (place, value) in (ahead..).zip(own) {
                *value = value.or_else(|| *others.get(usize::try_from(place).ok()?)?);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn histories_are_joined_by_time() {
        let view = |start, values: [Option<u64>; 3]| UsageView {
            start: Timestamp(start),
            step_ms: 10,
            cpu_millis: values.to_vec(),
            memory_bytes: values.to_vec(),
            storage_bytes: values.to_vec(),
        };
        for (start, expected) in
            [(100, [Some(1), Some(2)]), (90, [Some(2), Some(3)]), (110, [None, Some(1)])]
        {
            let mut own = view(100, [None, None, Some(9)]);
            own.fill_from(&view(start, [Some(1), Some(2), Some(3)]));
            assert_eq!(own, view(100, [expected[0], expected[1], Some(9)]), "{start}");
        }
    }
}
