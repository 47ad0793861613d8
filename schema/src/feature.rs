//! The functions that need a certain version of the daemon on all nodes.
//!
//! **Invariant:** the version that rejects a command and the text that `scrapctl cluster` prints come from one row.

use crate::version::DaemonVersion;

macro_rules! features {
    ($($version:ident { $($feature:ident: $text:literal,)* })*) => {
        /// A function that the first release lacks. Those of later versions are greater.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Feature {
            $($(#[doc = $text] $feature,)*)*
        }

        impl Feature {
            /// All features, oldest first.
            pub const ALL: &[Self] = &[$($(Self::$feature,)*)*];

            /// Returns the first version that has it.
            #[must_use]
            pub fn since(self) -> DaemonVersion {
                match self {
                    $($(Self::$feature)|* => DaemonVersion::$version,)*
                }
            }

            /// Returns its name for operators.
            #[must_use]
            pub fn text(self) -> &'static str {
                match self {
                    $($(Self::$feature => $text,)*)*
                }
            }
        }
    };
}

features! {
    V0_1_1 {
        Rename: "new names for grains and nodes",
        Maintenance: "maintenance of grains",
        SecondNetwork: "a second network",
        MoreUserIds: "more than 65,536 user ids",
        ServiceChecks: "health checks with `listen`, `service` or `restart`",
        LiveLimits: "new limits without a restart",
        RemoveSnapshot: "deleting single snapshots",
        ExtendedFiles: "extended attributes and pipes in copies without ZFS",
        FileAccess: "push, pull, forward, snapshots, files and node logs, if one of these nodes has to handle them",
    }
    V0_1_2 {
        NodePower: "`node power`",
        StopOrder: "`stop.order`",
        WakeWithoutMac: "`node wake` without `--mac`",
    }
    V0_1_3 {
        Backups: "backups",
    }
    V0_1_6 {
        TargetAddresses: "`restic.region`, `sftp://` and the output of `ssh-keyscan` in targets",
        KeptBackups: "kept backups, `timeZone`, `appendOnly` and `readOnly`",
        Verification: "verification of targets, `target init` and `scrapd recover --from`",
        StreamRates: "`streams` of nodes",
        Apps: "applications from OCI images and compose files",
        Synchronous: "`replicate.mode: sync`",
        Availability: "downtime budgets and the records of outages",
        Objects: "the kinds of objects that were added after 0.1.5",
        Notifiers: "notifications",
        Routes: "host names and the proxy",
        LinkOptions: "`keepMac` and `discovery`",
        Volumes: "volumes",
        Devices: "devices",
    }
    V0_1_7 {
        OwnDisks: "the warning about a backup target on a node's own disk",
        ServiceIsolation: "separate networks, devices and secrets for the services of an application",
        ServiceOptions: "`start_interval`, `tty`, `stdin_open`, options of `tmpfs` and `name` of volumes in compose files",
        MoveIn: "`import`, `export`, `compose run`, `files rm`, large bound directories and the conversion of PostgreSQL",
        Git: "`cluster follow`",
        ServiceStop: "`stop` and `start` of single services",
        AutoSizes: "`auto` for the CPU, the memory and the disk of applications",
        TimingChange: "`cluster timing`",
        AbsentVoter: "the end of a `node confirm-off` at a restart of the only voter",
        SyncVolumes: "`replicate.mode: sync` for volumes",
        GroupBackups: "backups of a grain and its volumes from one moment",
        ChildVolumes: "copies and backups of the children of an adopted dataset",
        ProtectedTargets: "`protected` and `password` of targets, and the test of append-only servers",
        VolumePools: "`pool` of volumes",
        Tunnels: "tunnels, a name for the dashboard, and placement by the subnets of nodes",
        NotifierFilters: "`severity` and `grains` of notifiers",
        Passkeys: "passkeys, and the names and the last use of devices",
        Sources: "editing compose projects in the dashboard",
    }
    V0_1_8 {
        UmaskAndIpv6: "`umask` and `enable_ipv6` in compose files",
        DefaultBackups: "backups of grains whose policy names no target, and `optIn` of targets",
        NarrowRestores: "restores that keep removed ports, secrets and volumes removed",
        UpdateErrors: "the notice about nightly updates that fail",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn features_are_ordered_by_version_and_exist_in_this_one() {
        let present = DaemonVersion::parse(env!("CARGO_PKG_VERSION"));
        let versions = Feature::ALL.iter().map(|feature| Some(feature.since()));
        assert!(versions.chain([present]).is_sorted());
    }
}
