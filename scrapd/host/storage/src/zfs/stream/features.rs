//! Compares the features that a ZFS stream needs with those of the pool that is to receive it. The first record of a
//! stream contains the former as flags (`DMU_BACKUP_FEATURE_*` in `zfs_ioctl.h` of OpenZFS).

use std::collections::BTreeSet;

use scrap_schema::snapshot::Guid;

use crate::datasets::Cause;

/// Stands for pool version 24, which has no feature flag. File systems of version 5 need it.
const SYSTEM_ATTRIBUTES: &str = "system_attributes";
const SYSTEM_ATTRIBUTES_VERSION: u32 = 24;
const LZ4: &str = "lz4_compress";
const ZSTD: &str = "zstd_compress";
/// The number in the first record of a stream, in the byte order of the sender.
const MAGIC: u64 = 0x2_f5ba_cbac;

/// The flags of a stream, each with the pool feature that the receiver needs for it.
const FLAGS: [(u32, &str); 9] = [
    (2, SYSTEM_ATTRIBUTES),
    (16, "embedded_data"),
    (17, LZ4),
    (19, "large_blocks"),
    // Compressed blocks. They need no feature of their own, but a pool without LZ4 may be too old for them.
    (22, LZ4),
    (23, "large_dnode"),
    (25, ZSTD),
    (28, "longname"),
    (29, "large_microzap"),
];

/// Returns the features for streams that a pool has, from the output of `zpool get all`. `None`: the output is not such
/// a table.
pub(in crate::zfs) fn parse_pool(out: &str) -> Option<BTreeSet<String>> {
    let value = |property: &str| {
        out.lines().find_map(|line| {
            // The name of a pool can contain spaces.
            let mut words = line.split_whitespace().skip(1).skip_while(|word| *word != property);
            words.nth(1)
        })
    };
    // A pool with feature flags has no version number.
    let version = value("version")?.parse().unwrap_or(u32::MAX);
    let has = |feature: &&str| match *feature {
        SYSTEM_ATTRIBUTES => version >= SYSTEM_ATTRIBUTES_VERSION,
        _ => matches!(value(&format!("feature@{feature}")), Some("enabled" | "active")),
    };
    Some(FLAGS.into_iter().map(|(_, feature)| feature).filter(has).map(str::to_owned).collect())
}

/// Returns the flags of the stream that begins with these bytes, or `None` if they are not a ZFS stream.
fn flags(head: &[u8]) -> Option<u64> {
    // The two lowest bits are the type of the header.
    number_at(head, 16).map(|version| version >> 2)
}

/// Returns the guid of the snapshot that the stream with this beginning creates.
pub(in crate::zfs) fn guid(head: &[u8]) -> Option<Guid> {
    number_at(head, 40).map(Guid)
}

/// Returns a field of the first record of a stream.
fn number_at(head: &[u8], offset: usize) -> Option<u64> {
    let field = |at: usize| <[u8; 8]>::try_from(head.get(at..at + 8)?).ok();
    let (magic, number) = (field(8)?, field(offset)?);
    let orders: [fn([u8; 8]) -> u64; 2] = [u64::from_le_bytes, u64::from_be_bytes];
    orders.into_iter().find(|read| read(magic) == MAGIC).map(|read| read(number))
}

/// Whether a pool can receive a stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::zfs) enum Compatibility {
    Full,
    /// It can receive the same snapshot without compressed blocks.
    Uncompressed,
    /// It lacks these features, which every stream of the snapshot needs. Large blocks are among them: a copy that has
    /// received them in parts could not send increments back.
    Lacks(Vec<&'static str>),
}

/// Compares the stream that begins with `head` with the features of a pool. Unknown flags are left to the pool.
pub(in crate::zfs) fn compare(head: &[u8], pool: &BTreeSet<String>) -> Compatibility {
    let flags = flags(head).unwrap_or(0);
    let used = FLAGS.into_iter().filter(|(bit, _)| flags >> bit & 1 == 1);
    let missing = used.map(|(_, feature)| feature).filter(|feature| !pool.contains(*feature));
    let (compression, needed): (Vec<_>, Vec<_>) = missing.partition(|it| [LZ4, ZSTD].contains(it));
    match (needed.is_empty(), compression.is_empty()) {
        (true, true) => Compatibility::Full,
        (true, false) => Compatibility::Uncompressed,
        (false, _) => Compatibility::Lacks(needed),
    }
}

/// Returns the error for a receiver that lacks features.
pub(in crate::zfs) fn unsupported(missing: &[&str]) -> Cause {
    let message = if missing.contains(&SYSTEM_ATTRIBUTES) {
        format!(
            "its version is below {SYSTEM_ATTRIBUTES_VERSION}, as with zfs-fuse; hint: use OpenZFS on that node, and run `zpool upgrade POOL` there"
        )
    } else {
        let commands = missing.iter().map(|it| format!("`zpool set feature@{it}=enabled POOL`"));
        format!(
            "it lacks {}, which the dataset uses; hint: run {} on that node, after an update of OpenZFS if necessary",
            missing.join(" and "),
            commands.collect::<Vec<_>>().join(" and ")
        )
    };
    let source = std::io::Error::new(std::io::ErrorKind::Unsupported, message);
    Cause::Io { what: "the pool of the receiver cannot store the data".to_owned(), source }
}

#[cfg(test)]
mod tests {
    use super::Compatibility::{Full, Lacks, Uncompressed};
    use super::*;

    /// Returns the output of `zpool get all` for a pool with this version and these enabled features.
    fn table(version: &str, enabled: &str) -> String {
        let mut out =
            format!("NAME  PROPERTY  VALUE  SOURCE\nmy tank  version  {version}  default\n");
        for feature in enabled.split_whitespace() {
            let (feature, state) = feature.split_once('=').unwrap_or((feature, "enabled"));
            out.push_str(&format!("my tank  feature@{feature}  {state}  local\n"));
        }
        out
    }

    fn head(bits: &[u32], order: fn(u64) -> [u8; 8]) -> Vec<u8> {
        let flags: u64 = bits.iter().map(|bit| 1 << bit).sum();
        [[0; 8], order(MAGIC), order(flags << 2 | 1)].concat()
    }

    #[test]
    fn stream_is_compared_with_the_features_of_the_pool() {
        let old = "lz4_compress=active embedded_data large_blocks large_dnode";
        let (v0_8, v2_2) = (table("-", old), table("-", &format!("{old} zstd_compress")));
        let v2_3 = table("-", &format!("{old} zstd_compress longname large_microzap"));
        let not_upgraded = table("-", &format!("{old} zstd_compress=disabled longname=disabled"));
        let (fuse, legacy) = (table("23", ""), table("28", "lz4_compress=disabled"));
        let cases: [(&str, &[u32], &str, Compatibility); 13] = [
            ("usual stream", &[2, 17, 22], &v0_8, Full),
            ("zstd", &[2, 17, 22, 25], &v2_2, Full),
            ("zstd to an old pool", &[2, 17, 22, 25], &v0_8, Uncompressed),
            ("zstd is disabled", &[2, 17, 22, 25], &not_upgraded, Uncompressed),
            ("no feature flags", &[2, 22], &legacy, Uncompressed),
            ("all features", &[2, 16, 17, 19, 22, 23, 25, 28, 29], &v2_3, Full),
            ("long names", &[2, 17, 22, 25, 28], &not_upgraded, Lacks(vec!["longname"])),
            ("large folders", &[2, 19, 29], &v2_2, Lacks(vec!["large_microzap"])),
            ("large records", &[19, 23], &legacy, Lacks(vec!["large_blocks", "large_dnode"])),
            ("embedded blocks", &[16], &legacy, Lacks(vec!["embedded_data"])),
            ("to zfs-fuse", &[2, 17, 22], &fuse, Lacks(vec![SYSTEM_ATTRIBUTES])),
            ("back to zfs-fuse", &[17, 22], &fuse, Uncompressed),
            ("from zfs-fuse", &[], &fuse, Full),
        ];
        for (case, bits, pool, expected) in cases {
            let pool = parse_pool(pool).unwrap();
            for order in [u64::to_le_bytes, u64::to_be_bytes] {
                assert_eq!(compare(&head(bits, order), &pool), expected, "{case}");
            }
        }
    }

    #[test]
    fn flags_of_real_streams_are_recognized() {
        // Written by OpenZFS 2.3.2 with `-L -c`.
        let pool = parse_pool(&table("28", "lz4_compress")).unwrap();
        for (case, version, expected) in [
            ("a name of 300 bytes", 0x4108_0011_u64, Lacks(vec!["longname"])),
            ("records of 1 MiB", 0x0928_0011, Lacks(vec!["large_blocks"])),
            ("zstd, received from zfs-fuse", 0x0908_0001, Uncompressed),
        ] {
            let head = [[0; 8], MAGIC.to_le_bytes(), version.to_le_bytes()].concat();
            assert_eq!(compare(&head, &pool), expected, "{case}");
        }
    }

    #[test]
    fn unreadable_input_restricts_nothing() {
        assert_eq!(parse_pool("no pools available\n"), None);
        for head in [&[][..], &[0xff; 23], &[0xff; 64]] {
            assert_eq!(compare(head, &BTreeSet::new()), Full);
        }
    }
}
