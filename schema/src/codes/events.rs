//! The codes of events, by topic.

use crate::event::Topic;

code_list! {
    /// What has happened.
    #[serde(rename_all = "kebab-case")]
    EventCode by Topic {
        Cluster {
            ClusterFormed: "The first node has created the cluster.",
            ClusterRecovered: "The cluster was recovered without some nodes." => "scrapctl status",
            ClusterDisarmed: "Automatic failover is off for all nodes.",
            ClusterArmed: "Automatic failover is on again.",
            TimingChanged: "The cluster has other lease timeouts.",
            SecretChanged: "A secret was created, changed or removed.",
            TokenCreated: "A token or an invitation was created.",
            TokenRevoked: "A token was revoked.",
            InvitationRevoked: "An invitation was used too often with a wrong secret." => "scrapctl audit",
            GitReported: "A commit of the followed git branch was applied, or has failed.",
            ObjectPut: "An object of a kind without codes of its own was created or changed.",
            ObjectRemoved: "Such an object was removed.",
        }
        Node {
            NodeJoined: "A node has become a member.",
            NodeOnline: "A node is online, for the first time or again.",
            NodeChanged: "The labels or the spec of a node were changed.",
            NodeRenamed: "A node has a new name.",
            NodeDevicesChanged: "A device was plugged into a node, or removed from it.",
            NodeCordoned: "A node takes no new grains or copies.",
            NodeUncordoned: "A node takes grains and copies again.",
            NodeUndrained: "The drain of a node was ended.",
            NodeDisarmed: "The grains of a node do not fail over automatically.",
            NodeArmed: "They fail over automatically again.",
            NodeUnresponsive: "A node does not renew its lease." => "scrapctl node info {}",
            NodeFlapping: "A node keeps losing its lease, and is drained." => "scrapctl node info {}",
            NodeFenced: "Nothing runs under the lease of a node any more." => "scrapctl status",
            NodeConfirmedOff: "An operator or a fence agent has confirmed that a node is off.",
            NodeAwaited: "After a start of all nodes, grains wait for this one." => "scrapctl node info {}",
            NodeShutDown: "A node has shut down cleanly.",
            NodeRemoved: "A node is no longer a member.",
            NodeOnBattery: "A node has lost mains power." => "scrapctl node info {}",
            NodeBatteryLow: "The battery of a node is low." => "scrapctl node info {}",
            NodeOnMains: "A node has mains power again.",
            HostProblem: "A node has found a problem on its host." => "scrapctl node logs {}",
            HostNotice: "A node reports the end of a problem, or something harmless.",
        }
        Grain {
            GrainCreated: "A grain was created.",
            GrainChanged: "The spec, labels or annotations of a grain were changed.",
            GrainRenamed: "A grain has a new name.",
            GrainPlaced: "A grain has its first node.",
            GrainStarted: "A grain runs.",
            GrainStopped: "A grain is stopped.",
            GrainCrashed: "The program of a grain has ended by itself, or a service of an application is restarted." => "scrapctl logs {}",
            GrainOutOfMemory: "The kernel has killed a process of a grain for lack of memory." => "raise `resources.memory`, or the limit of its service: scrapctl edit grain {}",
            GrainUnhealthy: "The health check of a grain fails." => "scrapctl logs {}",
            GrainHealthy: "The health check of a grain passes again.",
            GrainRestarting: "A grain or one of its services restarts, because a check fails." => "scrapctl logs {}",
            GrainRestored: "A grain has the data of a snapshot or of a backup.",
            GrainUpdated: "A new version of an application is healthy, and its ports are open.",
            UpdateUndone: "A new version of an application has failed, and goes back with its data." => "scrapctl logs {}",
            VersionRestored: "An application has other data, and runs the version that wrote it.",
            GrainSuspended: "A power failure has stopped a grain.",
            GrainResumed: "A grain may run again after a power failure.",
            GrainTrashed: "A grain is in the trash.",
            GrainUndeleted: "A grain is back from the trash.",
            GrainPurged: "A grain and its data are deleted.",
            GrainsStranded: "A recovery has excluded the nodes of grains." => "scrapctl status",
            MaintenanceStarted: "Failed health checks do not restart a grain.",
            MaintenanceEnded: "They restart it again.",
            MigrationStarted: "A grain begins to move.",
            MigrationAborted: "A grain stays on its node." => "scrapctl info {}",
            MigrationRolledBack: "A grain did not start on its new node, and moves back." => "scrapctl logs {}",
            GrainMoved: "A grain has another node, without loss of data.",
            SnapshotRemoved: "A snapshot was removed on request.",
        }
        Failover {
            GrainFailedOver: "A copy has replaced the owner of a grain." => "scrapctl info {}",
            EpochRejected: "The owner of a grain lacks its data." => "scrapctl info {}",
        }
        Replication {
            CopiesChanged: "Other nodes keep the copies of a grain.",
            SyncActive: "Every acknowledged write of a grain is on its synchronous copy.",
            SyncSuspended: "A grain acknowledges writes without a synchronous copy." => "scrapctl info {}",
            SyncSilent: "A grain does not respond, because it waits for a synchronous copy." => "scrapctl info {}",
            DataNotCopied: "A grain has a dataset that SCRAP does not copy." => "scrapctl info {}",
            AllDataCopied: "It has no such dataset on a node any more.",
        }
        Orphan {
            OrphanCreated: "A node keeps diverged data of a grain." => "scrapctl orphan ls",
            OrphanPromoted: "An orphan becomes the data of its grain.",
            OrphanReused: "An orphan has become the data of its grain again.",
            OrphanDiscarded: "An operator has requested the deletion of an orphan.",
            OrphanDeleted: "An orphan was deleted.",
            OrphanForgotten: "An orphan is no longer listed, but its data may exist.",
        }
        Operation {
            OperationStarted: "An operation begins.",
            OperationCancelling: "An operation is being cancelled.",
            OperationStalled: "An operation makes no progress." => "scrapctl op attach {}",
            OperationSucceeded: "An operation has succeeded.",
            OperationFailed: "An operation has failed." => "scrapctl op attach {}",
            OperationCancelled: "An operation was cancelled.",
        }
        Policy {
            PolicyPut: "A policy was created or changed.",
            PolicyRemoved: "A policy was removed.",
        }
        Network {
            NetworkPut: "A network was created or changed.",
            NetworkRemoved: "A network was removed.",
        }
        Template {
            TemplateImported: "A template was imported.",
            TemplateCopied: "Another node has a template.",
            TemplateLost: "A node no longer has a template.",
            TemplateRemoved: "A template was removed.",
        }
        Backup {
            BackupSucceeded: "A grain is backed up.",
            BackupFailed: "The backup of a grain has failed." => "scrapctl backup ls",
            BackupsMissing: "A target lacks backups that SCRAP has not deleted." => "scrapctl target info {}",
            BackupsDeleted: "An operator has deleted backups.",
            RestoreTestPassed: "A restore test has passed.",
            RestoreTestFailed: "A restore test has failed." => "scrapctl backup ls",
            TargetPut: "A target was created or changed.",
            TargetRecovered: "A recovery has added a target.",
            TargetRemoved: "A target was removed.",
            TargetFailed: "A target cannot be pruned or verified." => "scrapctl target info {}",
            TargetDamaged: "A target has damaged data." => "scrapctl target info {}",
            TargetRepaired: "A target has no damaged data any more.",
            DiskPluggedIn: "A disk of a target is in use.",
            DiskReleased: "A disk of a target can be unplugged.",
            DiskUnplugged: "A disk of a target was unplugged.",
            RecoveryKeyReplaced: "The recovery key was replaced.",
        }
    }
}
