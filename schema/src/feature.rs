//! The functions that need a certain version of the daemon on all nodes.
//!
//! **Invariant:** the version that rejects a command and the text that `scrapctl cluster` prints come from one row.

use crate::version::DaemonVersion;

macro_rules! features {
    ($($version:ident { $($feature:ident: $text:literal,)* })*) => {
        /// A function that [`DaemonVersion::OLDEST_PEER`] lacks. Those of later versions are greater.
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
