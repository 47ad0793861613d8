//! Small rules about the replicated state that `apply` and the planners share, such as whether a grain may still run,
//! which orphans are available, and which operations can be cancelled.
//!
//! **Invariant:** the result depends only on the replicated state. So `apply` can check a decision with the same rule
//! that the leader has used.
//!
//! **Never:** use reports or the time.

mod apps;
mod backups;
mod battery;
mod child_datasets;
mod devices;
mod failover;
mod keys;
mod labels;
mod lists;
mod network;
mod operations;
mod orphans;
mod pause;
mod restart;
mod templates;

pub use apps::conversion;
pub(crate) use apps::{
    BEFORE_UPDATE, architecture_obstacle, has_closed_ports, is_undoing, snapshot_before,
    undo_snapshot,
};
pub use backups::{
    CatalogEntry, adopting_node, awaited_backup, backup_settings, backup_targets, describe_grain,
    find_backup, grain_of_series, is_trial, isolated, may_open_target, node_of_target, origin,
    series_id, with_present_access,
};
pub(crate) use backups::{
    backup_nodes, backup_policy, data_without_backup, policy_for, restore_node, targets_of,
    volumes_with_data,
};
pub use battery::stop_duration;
pub(crate) use battery::{has_mains, is_on_mains, is_outage, next_order_to_resume};
pub use child_datasets::{data_left_behind, uncopied_data, uncopied_data_hint};
pub use devices::NodeDevices;
pub(crate) use devices::{failover_obstacle, lacks_offer, offer_hint, start_obstacle};
pub(crate) use failover::{
    UNKNOWN_LOSS, common_limit, failover_delay_note, failover_of, has_changed_owner,
    is_owner_confirmed_off, is_owner_confirmed_stopped, loss_text, may_run, requested_failover_of,
};
pub use failover::{sync_copy_after_stop, too_many_nodes_silent};
pub(crate) use keys::exposed_secrets;
pub use keys::{KEY_REPLACEMENT, data_only_on, describe_secrets};
pub(crate) use labels::{missing_label, missing_label_hint, no_place_hint, shared_hint};
pub(crate) use lists::{count, join_first};
pub(crate) use network::keeps_mac;
pub use network::{ReservedAddresses, reserved_addresses};
pub use operations::cancellable;
pub(crate) use operations::{is_free_to_move, stopped_since};
pub(crate) use orphans::{is_same_orphan, promotion};
pub use orphans::{orphan_gone_with, orphan_is_elsewhere, orphan_of};
pub(crate) use pause::pause;
pub use pause::{LONG_PAUSE, SHORT_PAUSE};
pub(crate) use restart::changes_needing_restart;
pub(crate) use templates::template_source;
