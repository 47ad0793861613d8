//! Records the size of a grain whose resources are `auto`.

use scrap_schema::id::{Epoch, GrainId};
use scrap_schema::spec::Amounts;
use scrap_schema::unit::Bytes;

use super::change::StateChange;
use crate::state::cluster::{AutoSize, Key, Outcome};
use crate::state::refusal::Refusal;

/// Changes nothing but the size. So the requests of users and the reports of nodes that are under way stay valid.
pub(super) fn resize(
    change: &mut StateChange<'_>,
    (id, epoch): (GrainId, Epoch),
    reserved: Amounts,
    disk_limit: Bytes,
) -> Result<Outcome, Refusal> {
    let present = change.grain_in_epoch(id, epoch)?.size;
    let disk_changes =
        present.disk_changes.saturating_add((disk_limit != present.disk_limit).into());
    let size = AutoSize { reserved, disk_limit, disk_changes };
    if size == present {
        return Ok(Outcome::Unchanged);
    }
    change.cluster.grains.entry(id).and_modify(|grain| grain.size = size);
    change.touch(Key::Grain(id));
    Ok(Outcome::Done)
}
