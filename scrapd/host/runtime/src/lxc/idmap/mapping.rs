//! Maps the ids of a tree to those of a grain, in owners, file capabilities and access control lists. An id that is
//! mapped already stays the same, so an interrupted change can be repeated.

use scrap_host_os::ids::IdRange;

use super::TEMPLATE_IDS;

/// Revision and size of file capabilities, without and with the id of a root user.
const CAPS_PLAIN: (u32, usize) = (0x0200_0000, 20);
const CAPS_ROOTED: (u32, usize) = (0x0300_0000, 24);
const CAPS_KIND: u32 = 0xff00_0000;

/// Size of the header of an access control list. Entries of 8 bytes follow: tag, permissions and id.
const ACL_HEADER: usize = 4;
/// Tags of the entries for a named user and a named group. Only these contain an id.
const ACL_NAMED: [u16; 2] = [0x02, 0x08];

/// The ids that the files of a tree can have, and those that they get.
#[derive(Debug, Clone)]
pub(super) struct IdMapping {
    from: Vec<IdRange>,
    to: IdRange,
}

impl IdMapping {
    /// Creates a mapping from these ranges. It also maps the ids of a template.
    pub(super) fn new(from: impl IntoIterator<Item = IdRange>, to: IdRange) -> Self {
        Self { from: from.into_iter().chain([TEMPLATE_IDS]).collect(), to }
    }

    /// Returns the new id for an old one. Returns `None` if the old one is neither a new id nor one to map.
    pub(super) fn map(&self, id: u32) -> Option<u32> {
        if self.to.contains(id) {
            return Some(id);
        }
        let from = self.from.iter().find(|from| from.contains(id))?;
        self.to.base.checked_add(id - from.base).filter(|new| self.to.contains(*new))
    }

    /// Returns the capabilities of a file as if the grain's root had set them.
    pub(super) fn map_capability(&self, capability: &[u8]) -> Option<Vec<u8>> {
        let kind = u32::from_le_bytes(capability.get(..4)?.try_into().ok()?);
        let (bare, body) = (kind & !CAPS_KIND, capability.get(4..20)?);
        let root = match (kind & CAPS_KIND, capability.len()) {
            CAPS_PLAIN => 0,
            CAPS_ROOTED => u32::from_le_bytes(capability.get(20..24)?.try_into().ok()?),
            _ => return None,
        };
        let mut new = (CAPS_ROOTED.0 | bare).to_le_bytes().to_vec();
        new.extend_from_slice(body);
        new.extend_from_slice(&self.map(root)?.to_le_bytes());
        Some(new)
    }

    /// Returns an access control list with new ids. Foreign ids stay, because they give no user of the grain access.
    pub(super) fn map_access_list(&self, list: &[u8]) -> Vec<u8> {
        let mut new = list.to_vec();
        let (entries, _) = new.get_mut(ACL_HEADER..).unwrap_or_default().as_chunks_mut::<8>();
        for entry in entries {
            let [tag, tag_high, _, _, id @ ..] = entry;
            if ACL_NAMED.contains(&u16::from_le_bytes([*tag, *tag_high])) {
                let old = u32::from_le_bytes(*id);
                *id = self.map(old).unwrap_or(old).to_le_bytes();
            }
        }
        new
    }
}
