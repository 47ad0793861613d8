//! Names of datasets, mountpoints and properties. Only converts text, and runs no program.

use std::path::{Path, PathBuf};

use scrap_schema::id::GrainId;

use crate::datasets::{Cause, DatasetId};

/// The parent datasets below the root.
pub(super) const PARENTS: [&str; 6] =
    ["grains", "orphans", "templates", "incoming", "views", "trash"];
/// Prefix of temporary snapshots, which are destroyed after use or at the next start.
pub(super) const TEMPORARY: &str = "scrap-tmp-";
/// Role of a dataset: `owner`, `standby`, `orphan` or `template`.
pub(super) const ROLE: &str = "scrap:role";
/// Epoch of a dataset: a number.
pub(super) const EPOCH: &str = "scrap:epoch";
/// Base of an orphan: the guid of the newest snapshot that it has in common with its grain, or `none`.
pub(super) const BASE: &str = "scrap:base";
/// Limit of a grain: how many bytes its files may take, in every role. `0` means no limit.
pub(super) const LIMIT: &str = "scrap:limit";
/// Marks the dataset of a volume: `yes`.
pub(super) const SHARED: &str = "scrap:shared";
/// Former reservation of an orphan, which its clone gets.
pub(super) const RESERVED: &str = "scrap:reserved";
/// Origin of a clone: the guid of the first snapshot of its line.
pub(super) const ORIGIN: &str = "scrap:origin";
/// Time of a snapshot, in milliseconds since 1970.
pub(super) const CREATED: &str = "scrap:created";
/// Dataset that a view shows.
pub(super) const VIEW_OF: &str = "scrap:view-of";
/// Tag of the `zfs hold` on every snapshot that a tag of SCRAP holds. It protects the snapshot from operators.
pub(super) const POOL_TAG: &str = "scrap:held";
const HOLD: &str = "scrap:hold:";
const TEXT: &str = "scrap:text:";
/// Maximum length of a property's value. Longer ones are split, because old tools crash on a value of a kilobyte.
const PIECE_MAX: usize = 800;

/// Maximum length of the root's name. Names below it may have 255 bytes, including the name of a snapshot.
const ROOT_MAX: usize = 100;

/// Returns why a dataset of this name cannot be the root; `None` if it can.
#[must_use]
pub fn bad_root(name: &str) -> Option<&'static str> {
    let part_is_bad = |part: &str| !part.starts_with(|c: char| c.is_ascii_alphanumeric());
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.:/".contains(&byte);
    if name.len() > ROOT_MAX {
        Some("it is longer than 100 bytes")
    } else if !name.bytes().all(allowed) {
        Some("its name may contain only letters, digits and `-_.:/`")
    } else if name.split('/').any(part_is_bad) {
        Some("a part of its name is empty, or does not begin with a letter or digit")
    } else if !name.contains('/') {
        Some("it must be `pool/dataset`: SCRAP does not use the root dataset of a pool")
    } else {
        None
    }
}

/// The root dataset, and the folder below which datasets are mounted.
#[derive(Debug, Clone)]
pub(super) struct DatasetNames {
    root: String,
    mounts: PathBuf,
}

impl DatasetNames {
    /// Checks the name of the root: `pool/dataset` of plain characters.
    pub(super) fn new(root: &str, mounts: &Path) -> Result<Self, Cause> {
        let invalid_root = |why: &str| {
            let what = format!(
                "cannot store datasets in `{root}`, mounted below {}: {why}",
                mounts.display()
            );
            Cause::Io { what, source: std::io::ErrorKind::InvalidInput.into() }
        };
        if let Some(why) = bad_root(root) {
            return Err(invalid_root(why));
        }
        if !mounts.is_absolute() || mounts.to_str().is_none() {
            return Err(invalid_root("the path for mounts must be absolute and valid UTF-8"));
        }
        Ok(Self { root: root.to_owned(), mounts: mounts.to_owned() })
    }

    pub(super) fn root(&self) -> &str {
        &self.root
    }

    pub(super) fn pool(&self) -> &str {
        self.root.split('/').next().unwrap_or(&self.root)
    }

    pub(super) fn mounts(&self) -> &Path {
        &self.mounts
    }

    pub(super) fn parent(&self, name: &str) -> String {
        format!("{}/{name}", self.root)
    }

    pub(super) fn of(&self, id: DatasetId) -> String {
        format!("{}/{id}", self.root)
    }

    /// Returns the name of a dataset while it is being created.
    pub(super) fn incoming(&self, id: DatasetId) -> String {
        format!("{}/incoming/{}", self.root, name_component(id))
    }

    pub(super) fn trash(&self, id: DatasetId, number: u64) -> String {
        format!("{}{number:016x}", self.trash_of(id))
    }

    /// Returns the common prefix of all names that a dataset can have in `trash`.
    pub(super) fn trash_of(&self, id: DatasetId) -> String {
        format!("{}/trash/{}.", self.root, name_component(id))
    }

    /// Returns the name of a view and its mountpoint.
    pub(super) fn view(&self, id: DatasetId, state_name: &str) -> (String, PathBuf) {
        let name = format!("{}.{state_name}", name_component(id));
        (format!("{}/views/{name}", self.root), self.mounts.join("views").join(name))
    }

    pub(super) fn mountpoint(&self, id: DatasetId) -> PathBuf {
        self.mounts.join(id.to_string())
    }

    /// Returns the id of the dataset with this full name, if it is a grain, an orphan or a template.
    pub(super) fn parse(&self, name: &str) -> Option<DatasetId> {
        let (parent, rest) = name.strip_prefix(&self.root)?.strip_prefix('/')?.split_once('/')?;
        DatasetId::parse(parent, rest)
    }

    /// Returns the grain whose dataset has this full name while it is being created.
    pub(super) fn parse_incoming(&self, name: &str) -> Option<GrainId> {
        name.strip_prefix(&self.root)?.strip_prefix("/incoming/")?.parse().ok()
    }

    /// Returns a full name without the root, for messages.
    pub(super) fn short<'a>(&self, name: &'a str) -> &'a str {
        let short = name.strip_prefix(&self.root).and_then(|rest| rest.strip_prefix('/'));
        short.unwrap_or(name)
    }
}

/// Returns an id as a single component of a name.
fn name_component(id: DatasetId) -> String {
    match id {
        DatasetId::Grain(grain) => grain.to_string(),
        DatasetId::Orphan(grain, epoch) => format!("orphan-{grain}.{epoch}"),
        DatasetId::Template(template) => format!("template-{template}"),
    }
}

/// Returns the property that stores which snapshot a tag holds.
pub(super) fn hold_property(tag: &str) -> String {
    format!("{HOLD}{}", encode(tag))
}

/// Returns the tag that such a property belongs to.
pub(super) fn hold_tag(property: &str) -> Option<String> {
    decode(property.strip_prefix(HOLD)?, b'_')
}

/// Encodes a text for the name of a property. Everything but lowercase letters, digits, `:` and `-` becomes `_` and two
/// hex digits. The dot is reserved for the number of a piece.
fn encode(text: &str) -> String {
    let mut encoded = String::new();
    for byte in text.bytes() {
        if byte.is_ascii_lowercase() || byte.is_ascii_digit() || matches!(byte, b':' | b'-') {
            encoded.push(char::from(byte));
        } else {
            encoded.push_str(&format!("_{byte:02x}"));
        }
    }
    encoded
}

/// Replaces each `escape` and the two hexadecimal digits after it with the byte that they stand for.
fn decode(text: &str, escape: u8) -> Option<String> {
    let mut bytes = Vec::new();
    let mut rest = text.bytes();
    while let Some(byte) = rest.next() {
        if byte == escape {
            let digits = [rest.next()?, rest.next()?];
            bytes.push(u8::from_str_radix(std::str::from_utf8(&digits).ok()?, 16).ok()?);
        } else {
            bytes.push(byte);
        }
    }
    String::from_utf8(bytes).ok()
}

/// Splits a text into properties: short pieces without control characters. The first one contains their number and a
/// checksum, so that a partial update is not read as a text.
pub(super) fn encode_text(key: &str, value: &str) -> Vec<(String, String)> {
    let mut escaped = vec![String::new()];
    for c in value.chars() {
        let mut buffer = [0; 4];
        let shown = match c {
            '%' => "%25".to_owned(),
            c if c.is_control() => {
                c.encode_utf8(&mut buffer).bytes().map(|byte| format!("%{byte:02x}")).collect()
            }
            c => c.to_string(),
        };
        if escaped.last().is_some_and(|piece| piece.len() + shown.len() > PIECE_MAX) {
            escaped.push(String::new());
        }
        if let Some(piece) = escaped.last_mut() {
            piece.push_str(&shown);
        }
    }
    let name = format!("{TEXT}{}", encode(key));
    let count = escaped.len();
    let pieces = escaped.into_iter().enumerate().map(|(number, piece)| match number {
        0 => (name.clone(), format!("{count} {} {piece}.", checksum(value))),
        number => (format!("{name}.{number}"), format!("{piece}.")),
    });
    // The first piece is set last, because it makes the others valid.
    let mut pieces: Vec<_> = pieces.collect();
    pieces.rotate_left(1);
    pieces
}

fn checksum(value: &str) -> String {
    blake3::hash(value.as_bytes()).to_hex().chars().take(16).collect()
}

/// Returns the key and the text that a first piece belongs to. `piece` returns the values of further properties.
pub(super) fn decode_text<'a>(
    property: &str,
    first: &str,
    piece: impl Fn(&str) -> Option<&'a str>,
) -> Option<(String, String)> {
    let key = property.strip_prefix(TEXT).filter(|key| !key.contains('.'))?;
    let (count, rest) = first.split_once(' ')?;
    let (sum, begin) = rest.split_once(' ')?;
    let mut escaped = begin.strip_suffix('.')?.to_owned();
    for number in 1..count.parse::<usize>().ok()? {
        escaped.push_str(piece(&format!("{property}.{number}"))?.strip_suffix('.')?);
    }
    let value = decode(&escaped, b'%')?;
    (checksum(&value) == sum).then_some((decode(key, b'_')?, value))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use scrap_schema::id::{Epoch, TemplateId};

    use super::*;

    #[test]
    fn names_round_trip() {
        let names = DatasetNames::new("tank/scrap", Path::new("/srv/scrap")).unwrap();
        let grain = GrainId(u128::MAX);
        for id in [
            DatasetId::Grain(grain),
            DatasetId::Orphan(grain, Epoch(u64::MAX)),
            DatasetId::Template(TemplateId(3)),
        ] {
            assert_eq!(names.parse(&names.of(id)), Some(id));
            // Leaves room for the longest name of a snapshot.
            assert!(names.incoming(id).len() + 109 < 200);
        }
        for foreign in
            ["tank/scrap", "tank/scrap/grains", "tank/scrap/grains/x", "tank/scrap/views/a"]
        {
            assert_eq!(names.parse(foreign), None, "{foreign}");
        }
        assert_eq!((names.pool(), names.short("tank/scrap/grains/x")), ("tank", "grains/x"));
        assert_eq!(names.parse_incoming(&names.incoming(DatasetId::Grain(grain))), Some(grain));
        assert_eq!(names.parse_incoming(&names.of(DatasetId::Grain(grain))), None);
    }

    #[test]
    fn invalid_root_dataset_names_are_rejected() {
        let new = |root: &str, mounts: &str| DatasetNames::new(root, Path::new(mounts)).is_ok();
        assert!(new("tank/scrap", "/srv"));
        for bad in [
            "",
            "tank",
            "/tank/a",
            "tank/",
            "tank//a",
            "tank/-r",
            "-r/a",
            "tank/a@b",
            "tank/a b",
            "tank/%recv",
        ] {
            assert!(!new(bad, "/srv"), "{bad}");
        }
        assert!(!new("tank/scrap", "srv"));
    }

    #[test]
    fn texts_and_tags_round_trip() {
        let long = "ä%\n".repeat(2000);
        for value in ["", "-", "web", "a: ü\nb: \"x\"\t%25", "=", " ", &long] {
            let pieces: BTreeMap<_, _> =
                encode_text("scrap:manifest.V1", value).into_iter().collect();
            let good = |name: &str| {
                name.bytes()
                    .all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || b":-._".contains(&c))
            };
            assert!(pieces.iter().all(|(name, value)| good(name) && value.len() < 1000), "{value}");
            let piece = |name: &str| pieces.get(name).map(String::as_str);
            let read: Vec<_> =
                pieces.iter().filter_map(|(name, value)| decode_text(name, value, piece)).collect();
            assert_eq!(read, [("scrap:manifest.V1".to_owned(), value.to_owned())]);
        }
        let mut torn: BTreeMap<_, _> = encode_text("k", &long).into_iter().collect();
        torn.extend(encode_text("k", &long.replace('ä', "ö")).into_iter().take(1));
        let piece = |name: &str| torn.get(name).map(String::as_str);
        assert_eq!(decode_text("scrap:text:k", &torn["scrap:text:k"], piece), None);
        for tag in ["last:3", "A b_c", "ü", ""] {
            assert_eq!(hold_tag(&hold_property(tag)).as_deref(), Some(tag));
        }
    }
}
