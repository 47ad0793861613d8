//! Finds the hint for a request that the state of a grain does not permit.

use scrap_decide::state::refusal::{HAS_FIXED_IDS, IS_RENAMED};
use scrap_schema::problem::Code;

use super::ApiError;

/// Creates a failure for a grain that `is` in a state which does not permit the request.
pub(super) fn wrong_state(detail: String, name: &str, is: &str) -> ApiError {
    // The stored text means the target of a migration. Users take it for the node on which they work.
    let detail = detail.replace("already on this node", "already on the target node");
    let (code, hint) = match is {
        "in the trash" => (Code::WrongState, format!("restore it: `scrapctl undelete {name}`")),
        "not in the trash" => (Code::InUse, format!("remove it first: `scrapctl rm {name}`")),
        is if is.starts_with("running: an address") => {
            (Code::WrongState, format!("stop it first: `scrapctl stop {name}`"))
        }
        is if is.starts_with(HAS_FIXED_IDS) => {
            let clone = format!("`scrapctl clone {name} NEW --ids NUMBER`");
            let hint = format!("keep `resources.ids`, or create a clone with more ids: {clone}");
            (Code::WrongState, hint)
        }
        is if is.starts_with(IS_RENAMED) => {
            let hint = format!(
                "write the new name into the manifest. To create another grain `{name}`, use `scrapctl launch TEMPLATE {name}`"
            );
            (Code::WrongState, hint)
        }
        "stopped" => (Code::NotRunning, format!("start it: `scrapctl start {name}`")),
        _ => (Code::WrongState, format!("`scrapctl info {name}` shows its state")),
    };
    ApiError::new(code, detail).hint(hint)
}
