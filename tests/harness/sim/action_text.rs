//! Describes host actions for the log of a simulation, with names instead of ids. Skips actions that do not matter to
//! an operator.

use scrap_decide::node::HostAction;
use scrap_schema::id::GrainId;

/// Returns the description of an action, or `None` if it is not logged.
#[must_use]
pub fn action(name: impl Fn(GrainId) -> String, action: &HostAction) -> Option<String> {
    match action {
        HostAction::Start { grain, epoch, deadline } => {
            let how = if deadline.is_some() { "under the lease" } else { "without a lease" };
            Some(format!("start {}, epoch {epoch}, {how}", name(*grain)))
        }
        HostAction::Stop { grain, why, .. } => Some(format!("stop {}: {why}", name(*grain))),
        HostAction::Pause { grain, .. } => Some(format!("pause {}", name(*grain))),
        HostAction::Resume { grain, .. } => Some(format!("resume {}", name(*grain))),
        HostAction::RestartService { grain, service } => {
            Some(format!("restart service {service} in {}", name(*grain)))
        }
        HostAction::Arm { grain, .. } => Some(format!("enable the lease of {}", name(*grain))),
        HostAction::Disarm { grain } => Some(format!("disable the lease of {}", name(*grain))),
        HostAction::SetLimits { grain, .. } => {
            Some(format!("change the limits of {}", name(*grain)))
        }
        HostAction::Promote { grain, epoch } => {
            Some(format!("promote the copy of {}, epoch {epoch}", name(*grain)))
        }
        HostAction::Demote { grain, .. } => {
            Some(format!("demote the data of {} to a copy", name(*grain)))
        }
        HostAction::Orphan { grain, base, .. } => {
            let all = if base.is_some() { "the diverged" } else { "all" };
            Some(format!("create an orphan from {all} data of {}", name(*grain)))
        }
        HostAction::RestoreOrphan { grain, epoch } => {
            Some(format!("restore the orphan of {} from epoch {epoch}", name(*grain)))
        }
        HostAction::Discard { grain, epoch } => {
            Some(format!("remove the orphan of {} from epoch {epoch}", name(*grain)))
        }
        HostAction::CloneFrom { grain, from, orphan: None, .. } => {
            Some(format!("clone {} from {}", name(*grain), name(*from)))
        }
        HostAction::CloneFrom { grain, from, orphan: Some(_), .. } => {
            Some(format!("clone {} from an orphan of {}", name(*grain), name(*from)))
        }
        HostAction::CloneTemplate { grain, .. } => {
            Some(format!("create {} from its template", name(*grain)))
        }
        HostAction::Fetch { from, .. } => Some(format!("fetch a template from node {from}")),
        HostAction::DropTemplate { .. } => Some("remove a template".to_owned()),
        HostAction::Restore { grain, snapshot, .. } => {
            Some(format!("restore {} to snapshot {snapshot}", name(*grain)))
        }
        HostAction::LoadBackup { grain, .. } => {
            Some(format!("restore a backup into {}", name(*grain)))
        }
        HostAction::PrepareUpdate { grain, .. } => {
            Some(format!("unpack the new images of {}", name(*grain)))
        }
        HostAction::Destroy { grain } => Some(format!("remove the dataset of {}", name(*grain))),
        HostAction::Create { .. }
        | HostAction::Snapshot { .. }
        | HostAction::MeasureWrites { .. }
        | HostAction::Prune { .. }
        | HostAction::Hold { .. }
        | HostAction::Release { .. }
        | HostAction::WriteMetadata { .. }
        | HostAction::QueryCopy { .. }
        | HostAction::CheckVolumes { .. }
        | HostAction::Send { .. }
        | HostAction::ExtendDeadlines { .. }
        | HostAction::Report { .. } => None,
    }
}
