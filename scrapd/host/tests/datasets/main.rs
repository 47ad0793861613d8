//! Tests the contract of `Datasets` with every backend, and what only one backend guarantees.
//! The contract tests never read the files of a backend. `dir.rs` and `prepared.rs` do, to damage them.
#![expect(clippy::unwrap_used, reason = "a failed `unwrap` fails the test")]

mod bench;
mod contract;
mod dir;
mod prepared;
mod random;
mod zfs;

mod mem {
    crate::contract::suite!(crate::bench::MemBench);
}

mod pool {
    crate::contract::suite! { #[ignore = "needs zfs"] crate::zfs::ZfsBench }
    crate::contract::suite! { #[ignore = "needs zfs"] crate::zfs::ZfsBench:
        files_of_a_snapshot_are_read_from_its_view
    }
    // Only OpenZFS has the property `written`.
    crate::contract::suite! { #[ignore = "needs openzfs"] crate::zfs::ZfsBench:
        sizes_of_snapshots_are_those_of_the_writes
    }
}

mod pool_by_plain_tools {
    // zfs-fuse has only the plain features, so `pool` runs the same commands there.
    crate::contract::suite! { #[ignore = "needs openzfs"] crate::zfs::PlainZfsBench }
    crate::contract::suite! { #[ignore = "needs zfs"] crate::zfs::PlainZfsBench:
        sizes_of_snapshots_are_unknown
    }
}

mod directories {
    crate::contract::suite!(crate::bench::DirBench);
    crate::contract::suite! { crate::bench::DirBench: files_of_a_snapshot_are_read_from_its_view }
}
