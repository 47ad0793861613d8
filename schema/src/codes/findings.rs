//! The reasons and notices of `scrapctl status` as data.

use serde::{Deserialize, Serialize};

use super::Values;
use crate::event::Severity;
use crate::time::Timestamp;

/// Something that makes the cluster unhealthy, or a notice about it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Finding {
    /// What it is, such as `node-down`. Newer versions add codes.
    #[schema(value_type = String)]
    pub code: FindingCode,
    /// `critical` makes the cluster critical, `warning` makes it degraded, and `info` is a notice.
    pub severity: Severity,
    /// The objects concerned, such as `nodes/ada` and `grains/web`. Empty for the whole cluster.
    pub subjects: Vec<String>,
    /// When it began, if the cluster has recorded this.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<Timestamp>,
    /// Further facts.
    #[serde(skip_serializing_if = "crate::is_default", default)]
    pub values: Values,
    /// The sentence in `reasons` or `notices`.
    pub message: String,
    /// The suggested action.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
}

impl Finding {
    /// Returns a finding with the usual severity and action of its code. The action concerns the first subject.
    #[must_use]
    pub fn new(code: FindingCode, subjects: Vec<String>, message: String) -> Self {
        let hint = code.hint(subjects.first().map_or("", String::as_str));
        let severity = code.group().unwrap_or(Severity::Warning);
        Self { code, severity, subjects, since: None, values: Values::default(), message, hint }
    }

    /// Adds when it began.
    #[must_use]
    pub fn since(self, since: impl Into<Option<Timestamp>>) -> Self {
        Self { since: since.into(), ..self }
    }
}

code_list! {
    /// What a [`Finding`] is.
    #[serde(rename_all = "kebab-case")]
    FindingCode by Severity {
        Critical {
            NoLeader: "This node has no contact with a leader." => "check that more than half of the voters are on and reach each other",
            NodeUnreachable: "A node is unreachable from this one." => "check that node {} is on and connected",
            OwnerDown: "A node is not online, and its grains do not run elsewhere." => "scrapctl node info {}",
            GrainUnhealthy: "A grain fails. During its maintenance, this is a warning." => "scrapctl logs {}",
            GrainBlocked: "A grain cannot start." => "scrapctl info {}",
            SyncSilent: "A grain does not respond, because it waits for a synchronous copy." => "bring back a node for its copy, or let it respond without one by setting `policy: standard`: scrapctl edit grain {}",
            MigrationDowntime: "A move has stopped a grain for a long time." => "scrapctl op ls",
            GrainsSuspended: "A power failure has stopped grains." => "restore mains power",
            PowerFailure: "No node that runs grains has mains power." => "restore mains power",
        }
        Warning {
            AwaitingReports: "A new leader lacks the reports of nodes.",
            NodeDown: "A node without running grains is not online." => "scrapctl node info {}",
            NodeLocked: "An encrypted node cannot get its disk key." => "start its Tang server, or run `scrapd unlock` on node {}",
            KeySourceFailing: "An encrypted node may stay locked after a reboot." => "start its Tang server. If the server or the TPM has new keys, run `scrapd encrypt SOURCE` on node {}",
            NodeFlapping: "A node is drained because it kept losing its lease." => "check its cable, its Wi-Fi and its load: scrapctl node info {}",
            NodeOnBattery: "A node runs on its battery." => "restore mains power",
            StorageFault: "The storage of a node is not healthy." => "scrapctl node info {}",
            DiskFailing: "ZFS or SMART reports a problem of a disk. The hint has the command that replaces it.",
            StorageFull: "The storage of a node is full." => "free space on node {}, or move grains away",
            RuntimeFault: "A node cannot start grains." => "scrapctl node logs {}",
            NetworkFault: "The grain network of a node has a problem." => "scrapctl node logs {}",
            GrainStarting: "A grain does not run yet." => "scrapctl info {}",
            DataIncomplete: "The services of an application wait for its first data." => "unless its `apply` or `import` still runs, repeat it, or remove the grain: scrapctl rm {} --purge",
            MigrationBlocked: "A grain cannot move." => "scrapctl op ls",
            OperationStalled: "An operation makes no progress." => "scrapctl op attach {}",
            DeviceMissing: "A grain runs without a device that it requires." => "scrapctl node devices",
            GrainDiskFull: "A grain is near or above its disk limit." => "raise `resources.disk`: scrapctl edit grain {}",
            GrainMemoryFull: "An application with automatic memory uses nearly all that its node can spare." => "move it or another grain to a node with more memory: scrapctl place {} --explain",
            GrainAboveMemoryLimit: "A grain uses more than its new memory limit." => "raise `resources.memory`: scrapctl edit grain {}",
            Disarmed: "Automatic failover is switched off.",
            QuorumAtRisk: "The cluster cannot lose another voter." => "scrapctl node ls",
            PolicyNotMet: "Copies of grains are missing or too old." => "scrapctl info {}",
            SyncSlow: "A grain's responses wait for a long transfer to its synchronous copy." => "wait for its end, or raise the limits in `streams` of the nodes: scrapctl info {}",
            SyncSuspended: "A grain acknowledges writes without a synchronous copy." => "scrapctl info {}",
            DowntimeBudgetLow: "A grain has used 80 % of its downtime budget in this month." => "scrapctl availability {}",
            DowntimeBudgetExceeded: "A grain was down for longer than its budget in this month." => "scrapctl availability {}",
            CertificateMissing: "Names have no certificate." => "the log of the proxy has the reason: docs/ingress.md#if-a-certificate-is-missing",
            CertificateExpiring: "Certificates end soon, or have ended." => "the log of the proxy has the reason: docs/ingress.md#if-a-certificate-is-missing",
            ProxyStopped: "Grains have names, but the proxy is stopped." => "scrapctl start {}",
            RouteFailing: "A grain runs, but does not respond through the proxy." => "compare `port` and `scheme` of its name with the service: scrapctl info {}",
            TunnelDown: "A grain runs, but its tunnel to a VPS does not work." => "see docs/tunnel.md#if-the-tunnel-is-down; for the file of the VPS: scrapctl network tunnel {}",
            GrainUnreachable: "A grain runs in a subnet or a house where its clients cannot reach it." => "see what keeps it from the other nodes: scrapctl place {} --explain",
            DataInOneZone: "All grain data is in one zone, although another zone has a node for data." => "scrapctl info {}",
            GitFailed: "A commit of the followed git branch cannot be applied." => "correct the cause, and push a commit, which can be empty",
            GitUndone: "An update from the followed git branch was undone." => "correct or revert the commit; for the cause: scrapctl logs {}",
            GitOverdue: "The followed git branch is not fetched." => "read `journalctl -u scrap-git` on the leader; to stop following: scrapctl cluster unfollow",
            RecoveryIncomplete: "A recovery has not created all grains." => "repeat `scrapd recover --from`",
            RecoveryDuplicate: "The original of this cluster still ran when it was recovered.",
            RestoreRunning: "Grains wait for their backups." => "scrapctl op ls --state running",
            BackupsFailing: "Backups to a target fail." => "scrapctl target info {}",
            BackupsOverdue: "Backups on a target are too old." => "scrapctl backup ls",
            BackupIncomplete: "The last backup of a grain may be incomplete." => "scrapctl backup ls",
            RestoreTestFailed: "The last restore test of a grain has failed." => "scrapctl backup ls",
            TargetFailing: "A target cannot be pruned or verified." => "scrapctl target info {}",
            TargetDamaged: "A target has damaged data." => "scrapctl target info {}",
            TargetNotAppendOnly: "The server of a target with `appendOnly` lets nodes delete backups." => "start the server in append-only mode, and run `scrapctl target verify {}`",
            BackupsStopped: "The keys of the cluster were replaced, and no target accepts new backups." => "scrapctl target create NAME LOCATION",
        }
        Info {
            TooFewVoters: "Automatic failover needs more voters." => "add a node; a witness is enough",
            FailoverAtRisk: "The loss of a node or a zone would break the policy of a grain." => "scrapctl forecast",
            VotersInOneZone: "One zone has the majority of the voters." => "add voters in further zones; witnesses are enough",
            GrainInMaintenance: "Failed health checks do not restart a grain.",
            StorageFilling: "The storage of a node will be full soon." => "free space on node {}, or move grains away",
            DiskWorn: "A disk is near the end of its rated endurance, or has defects that do not grow." => "scrapctl node info {}",
            Resilvering: "ZFS copies data to a disk that is new or was absent.",
            NoCopiesWanted: "The policy of grains requires no copies.",
            TooFewNodes: "Too few nodes store data for the copies of grains." => "add a node that stores data",
            NoOtherNodeCanRun: "The other nodes can only store the copies of grains." => "scrapctl info {}",
            DataNotCopied: "A grain has a dataset that SCRAP does not copy." => "scrapctl info {}",
            NoBackups: "The cluster has grains, but no target that gets their backups." => "scrapctl target create NAME LOCATION",
            UpdatesFailing: "The nightly update of services fails." => "correct their images, or see the reason with `scrapctl update {}`",
            TargetUnused: "No policy uses a target, so it gets no backups." => "add {} to `backup.targets` of a policy: `scrapctl edit policy NAME`",
            TargetOnOwnDisk: "A target is on a disk with the system or the data of a node." => "mount another disk for its directory, and run `scrapctl target init {}`",
            BackupsErasable: "A compromised node could erase all backups." => "protect a target, or add removable disks: docs/protect-backups.md",
            NodeNotEncrypted: "A node of an encrypted cluster has data or keys in plain text.",
            SecretsExposed: "Secrets have not been changed since the keys of the cluster were replaced." => "change each of them where it is valid, and then set it again: docs/reference/after-a-theft.md#5-change-the-secrets",
            GitDrift: "The cluster differed from the last commit of the followed git branch.",
            NoProxy: "Grains have names, but the cluster has no proxy." => "scrapctl proxy create --domain DOMAIN",
            NotifierFailing: "A notifier cannot deliver its messages." => "scrapctl notify test {}",
            NotifierGrainMissing: "A notifier names a grain that does not exist." => "scrapctl edit notifier {}",
            NoPing: "No notifier can report that all nodes are off." => "scrapctl notify add alive ping URL",
        }
    }
}
