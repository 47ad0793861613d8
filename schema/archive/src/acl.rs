//! POSIX access control lists: as extended attributes of Linux, and as text in archives.

/// Version of the format of the extended attribute. Entries of 8 bytes follow: tag, permissions and id.
const VERSION: [u8; 4] = 2_u32.to_le_bytes();
/// The id of an entry that names no user or group, or an unknown one.
const NO_ID: u32 = u32::MAX;

const OWNER: u16 = 0x01;
const USER: u16 = 0x02;
const OWNING_GROUP: u16 = 0x04;
const GROUP: u16 = 0x08;
const MASK: u16 = 0x10;
const OTHER: u16 = 0x20;
/// The word of each tag.
const WORDS: [(u16, &str); 6] = [
    (OWNER, "user"),
    (USER, "user"),
    (OWNING_GROUP, "group"),
    (GROUP, "group"),
    (MASK, "mask"),
    (OTHER, "other"),
];
const LETTERS: [(u16, char); 3] = [(4, 'r'), (2, 'w'), (1, 'x')];

/// An access control list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Acl(Vec<Entry>);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    tag: u16,
    id: u32,
    permissions: u16,
}

impl Entry {
    fn is_named(self) -> bool {
        [USER, GROUP].contains(&self.tag)
    }

    /// Parses `user:1000:rw-`, or `user:ana:rw-:1000` of bsdtar. A name without a number gives [`NO_ID`].
    fn parse(text: &str) -> Option<Self> {
        let mut fields = text.split(':');
        let (word, name, letters) = (fields.next()?, fields.next()?, fields.next()?);
        let id = fields.next().unwrap_or(name).parse().unwrap_or(NO_ID);
        let granted = LETTERS.iter().filter(|(_, letter)| letters.contains(*letter));
        let permissions = granted.map(|(bit, _)| bit).sum();
        let entries = WORDS.iter().filter(|(_, known)| *known == word);
        let mut entries = entries.map(|(tag, _)| Self { tag: *tag, id, permissions });
        entries.find(|entry| entry.is_named() != name.is_empty())
    }

    fn text(self) -> String {
        let word = WORDS.iter().find(|(tag, _)| *tag == self.tag).map_or("", |(_, word)| word);
        let id = if self.is_named() { self.id.to_string() } else { String::new() };
        let letter = |(bit, letter)| if self.permissions & bit == 0 { '-' } else { letter };
        format!("{word}:{id}:{}", String::from_iter(LETTERS.map(letter)))
    }
}

impl Acl {
    /// Returns the list that grants the same as permission bits.
    pub(crate) fn of_mode(mode: u32) -> Self {
        let entry = |(tag, shift): (u16, u32)| {
            let permissions = u16::try_from(mode >> shift & 0o7).unwrap_or(0);
            Entry { tag, id: NO_ID, permissions }
        };
        Self([(OWNER, 6), (OWNING_GROUP, 3), (OTHER, 0)].map(entry).into())
    }

    pub(crate) fn from_xattr(value: &[u8]) -> Option<Self> {
        let (entries, []) = value.strip_prefix(&VERSION)?.as_chunks::<8>() else { return None };
        let entry = |&[tag, tag_high, low, high, ref id @ ..]: &[u8; 8]| Entry {
            tag: u16::from_le_bytes([tag, tag_high]),
            permissions: u16::from_le_bytes([low, high]),
            id: u32::from_le_bytes(*id),
        };
        Some(Self(entries.iter().map(entry).collect()))
    }

    /// Returns `None` if a user or a group is unknown.
    pub(crate) fn to_xattr(&self) -> Option<Vec<u8>> {
        let (mut entries, mut value) = (self.0.clone(), VERSION.to_vec());
        entries.sort();
        for entry in entries {
            if entry.is_named() && entry.id == NO_ID {
                return None;
            }
            value.extend(entry.tag.to_le_bytes());
            value.extend(entry.permissions.to_le_bytes());
            value.extend(entry.id.to_le_bytes());
        }
        Some(value)
    }

    pub(crate) fn parse(text: &[u8]) -> Option<Self> {
        let entries = str::from_utf8(text).ok()?.split([',', '\n']);
        let entries = entries.filter_map(|entry| entry.split('#').next()).map(str::trim);
        entries.filter(|entry| !entry.is_empty()).map(Entry::parse).collect::<Option<_>>().map(Self)
    }

    pub(crate) fn text(&self) -> String {
        self.0.iter().map(|entry| entry.text()).collect::<Vec<_>>().join(",")
    }

    /// Returns the list with other ids. Drops the entries of users and groups that have no other id.
    pub(crate) fn map(self, ids: impl Fn(u32) -> Option<u32>) -> Self {
        let map = |entry: Entry| match entry.is_named() {
            true => ids(entry.id).filter(|id| *id != NO_ID).map(|id| Entry { id, ..entry }),
            false => Some(entry),
        };
        Self(self.0.into_iter().filter_map(map).collect())
    }

    /// Returns whether permission bits cannot express the list.
    pub(crate) fn is_extended(&self) -> bool {
        self.0.iter().any(|entry| entry.is_named() || entry.tag == MASK)
    }

    /// Returns a mode that grants no user more than this list, for a copy that loses the list. The mode of a file with
    /// a list is not suitable: it shows the mask in the place of the group, and hides that a user is denied access.
    pub(crate) fn safe_mode(&self, mode: u32) -> u32 {
        let common = |tag: u16, mask: u16| {
            let entries = self.0.iter().filter(|entry| entry.tag == tag);
            entries.fold(0o7, |common, entry| common & entry.permissions & mask)
        };
        let mask = common(MASK, 0o7);
        let group = common(OWNING_GROUP, mask) & common(USER, mask);
        let other = common(OTHER, 0o7) & common(USER, mask) & common(GROUP, mask);
        mode & (0o7700 | u32::from(group << 3 | other))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mode_without_the_list_grants_no_user_more() {
        for (list, mode, expected) in [
            ("user::rw-,user:2000:rw-,group::---,mask::rw-,other::---", 0o660, 0o600),
            ("user::rw-,user:2000:rw-,group::r--,mask::rw-,other::r--", 0o4664, 0o4644),
            ("user::rw-,user:2000:---,group::r--,mask::r--,other::r--", 0o644, 0o600),
            ("user::rw-,group::r--,group:7:---,mask::r--,other::r--", 0o644, 0o640),
            ("user::rw-\ngroup::rw-\t#effective:r--\nmask::r--\nother::---\n", 0o640, 0o640),
            ("user::rwx,group::r-x,other::r-x", 0o755, 0o755),
        ] {
            assert_eq!(Acl::parse(list.as_bytes()).unwrap().safe_mode(mode), expected, "{list}");
        }
    }

    #[test]
    fn list_is_stored_only_if_all_its_ids_are_known() {
        let list = |user: &str| format!("user::rw-,{user},group::---,mask::rw-,other::---");
        let stored = |user| Acl::parse(list(user).as_bytes()).unwrap().to_xattr();
        let read = Acl::from_xattr(&stored("user:ana:rw-:2000").unwrap()).unwrap();
        assert_eq!(read.text(), list("user:2000:rw-"));
        assert_eq!(stored("user:ana:rw-"), None);
    }
}
