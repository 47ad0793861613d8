//! The titles of problems and events. They follow the names of the services, and contain no output of other programs.

use scrap_schema::codes::{EventCode, FindingCode};

/// The events that are reported, with their titles. They leave no reason in the status.
pub(super) const EVENTS: [(EventCode, &str); 8] = [
    (EventCode::GrainFailedOver, "is back after a failover"),
    (EventCode::OrphanCreated, "a node has kept data that the running version lacks"),
    (EventCode::UpdateUndone, "the update has failed, and is rolled back"),
    (EventCode::MigrationRolledBack, "the move has failed, and is rolled back"),
    (EventCode::BackupsMissing, "backups have disappeared"),
    (EventCode::DiskReleased, "the backup disk can be unplugged"),
    (EventCode::InvitationRevoked, "an invitation was tried with wrong secrets"),
    (EventCode::RecoveryKeyReplaced, "there is a new recovery key"),
];

/// Returns the title of a problem.
#[expect(clippy::wildcard_enum_match_arm, reason = "a test checks that the others are not sent")]
pub(super) fn of(code: &FindingCode) -> Option<&'static str> {
    use FindingCode as Code;
    Some(match code {
        Code::NoLeader => "the cluster has no leader",
        Code::NodeUnreachable | Code::NodeDown => "is offline",
        Code::OwnerDown => "is down",
        Code::GrainUnhealthy => "is unhealthy",
        Code::GrainBlocked => "cannot start",
        Code::SyncSilent => "is not responding without a synchronous copy",
        Code::MigrationDowntime => "is down during a move",
        Code::GrainsSuspended => "stopped because of a power failure",
        Code::PowerFailure => "the mains power has failed",
        Code::NodeLocked => "is locked",
        Code::KeySourceFailing => "may stay locked after a reboot",
        Code::NodeFlapping => "keeps losing its connection",
        Code::NodeOnBattery => "is on battery",
        Code::StorageFault => "the storage has a fault",
        Code::DiskFailing => "a disk is failing",
        Code::StorageFull => "the storage is full",
        Code::StorageFilling => "the storage will be full soon",
        Code::RuntimeFault => "cannot start grains",
        Code::NetworkFault => "the grain network has a fault",
        Code::GrainStarting => "is not running yet",
        Code::DataIncomplete => "is waiting for data",
        Code::MigrationBlocked => "cannot move",
        Code::OperationStalled => "an operation makes no progress",
        Code::DeviceMissing => "a device is missing",
        Code::GrainDiskFull => "is running out of disk space",
        Code::GrainMemoryFull => "is running out of memory",
        Code::GrainAboveMemoryLimit => "is above the memory limit",
        Code::Disarmed => "automatic failover is off",
        Code::QuorumAtRisk => "the cluster cannot lose another node",
        Code::PolicyNotMet => "copies are missing or too old",
        Code::SyncSlow => "is responding slowly",
        Code::SyncSuspended => "is running without a synchronous copy",
        Code::DowntimeBudgetLow => "the downtime budget is nearly used up",
        Code::DowntimeBudgetExceeded => "the downtime budget is exceeded",
        Code::CertificateMissing => "a certificate is missing",
        Code::CertificateExpiring => "a certificate is not renewed",
        Code::ProxyStopped => "is stopped, so no host name works",
        Code::RouteFailing => "is not reachable by name",
        Code::TunnelDown => "the tunnel is down",
        Code::GrainUnreachable => "is not reachable for clients",
        Code::DataInOneZone => "all copies are in one zone",
        Code::GitFailed => "a commit cannot be applied",
        Code::GitOverdue => "the git branch is not fetched",
        Code::RecoveryIncomplete => "the recovery is incomplete",
        Code::RecoveryDuplicate => "the original of this cluster still ran at its recovery",
        Code::RestoreRunning => "is waiting for a restore",
        Code::BackupsFailing => "backups fail",
        Code::BackupsOverdue => "the last backup is too old",
        Code::BackupIncomplete => "the last backup may be incomplete",
        Code::RestoreTestFailed => "the restore test has failed",
        Code::TargetFailing => "maintenance fails",
        Code::TargetDamaged => "backups are damaged",
        Code::TargetNotAppendOnly => "nodes can delete backups",
        Code::BackupsStopped => "no target accepts new backups",
        Code::NotifierFailing => "messages are not delivered",
        _ => return None,
    })
}
