//! Versions of the daemon.
//!
//! **Invariant:** texts are checked when they are parsed, so every value is valid.

/// A version of the daemon: major, minor, patch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct DaemonVersion(u32, u32, u32);

impl DaemonVersion {
    /// The oldest version that can be in a cluster with this one.
    pub const OLDEST_PEER: Self = Self(0, 1, 7);
    /// The oldest release whose stored state needs no completion.
    pub const V0_1_6: Self = Self(0, 1, 6);
    /// The ninth release.
    pub const V0_1_8: Self = Self(0, 1, 8);

    /// Parses `1.2.3` and ignores anything after it.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split(['.', '-', '+']).map(|part| part.parse().ok());
        Some(Self(parts.next()??, parts.next()??, parts.next()??))
    }
}

impl std::fmt::Display for DaemonVersion {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}.{}.{}", self.0, self.1, self.2)
    }
}
