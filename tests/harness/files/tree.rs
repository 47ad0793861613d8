//! A tree with every kind of file and attribute, and a description of a tree that uses no code of the product.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, PermissionsExt as _, lchown, symlink};
use std::path::{Path, PathBuf};

use rustix::fs::{
    AtFlags, CWD, FileType, Mode, Timespec, Timestamps, XattrFlags, lgetxattr, llistxattr,
    lsetxattr, mknodat, utimensat,
};

const ACCESS: &str = "system.posix_acl_access";
const DEFAULT: &str = "system.posix_acl_default";
const CAPABILITY: &str = "security.capability";
/// Tag of the entry for a named user.
const USER: u16 = 2;

/// Returns a list that gives the owner and user 2000 these permissions, and the group none.
fn list(permissions: u16) -> Vec<u8> {
    let entries = [(1, permissions), (USER, permissions), (4, 0), (16, permissions), (32, 0)];
    let entry = |(tag, permissions): (u16, u16)| {
        let id = if tag == USER { 2000 } else { u32::MAX };
        [&tag.to_le_bytes()[..], &permissions.to_le_bytes(), &id.to_le_bytes()].concat()
    };
    [2_u32.to_le_bytes().to_vec(), entries.map(entry).concat()].concat()
}

/// Creates the tree. Only root creates files of other users, and capabilities.
pub(super) fn create(root: &Path) -> anyhow::Result<()> {
    let at = |name: &str| root.join(name);
    for folder in ["team/empty", "sealed", "odd"] {
        fs::create_dir_all(at(folder))?;
    }
    let long = format!("odd/{}", "long name ".repeat(20));
    let odd = ["odd/a*[b]?\\", "odd/ab", "odd/line\nbreak", "odd/-rf", &long];
    for name in ["letter", "photo", "program", "team/older", "sealed/inside"].iter().chain(&odd) {
        fs::write(at(name), name)?;
    }
    fs::write(root.join(OsStr::from_bytes(b"odd/latin\xe4")), "not UTF-8")?;
    let image = File::create(at("image"))?;
    image.write_all_at(b"middle", 4 << 20)?;
    image.set_len(8 << 20)?;
    fs::hard_link(at("photo"), at("team/same-photo"))?;
    mknodat(CWD, at("pipe"), FileType::Fifo, Mode::from(0o640), 0)?;
    for (link, target) in
        [("to-empty", "team//empty/."), ("absolute", "/srv/tree/team"), ("loop", "loop")]
    {
        symlink(target, at(link))?;
    }
    let is_root = rustix::process::geteuid().is_root();
    let mut paths: Vec<PathBuf> = describe(root, 0)?.into_keys().map(|it| root.join(it)).collect();
    for path in paths.iter().filter(|_| is_root) {
        lchown(path, Some(997), Some(998))?;
    }
    for (name, mode) in [("", 0o750), ("program", 0o4755), ("team", 0o3770), ("sealed", 0o550)] {
        fs::set_permissions(at(name), Permissions::from_mode(mode))?;
    }
    let capability = [0x0200_0001_u32, 1 << 10, 0, 0, 0].map(u32::to_le_bytes).concat();
    for (name, key, value) in [
        ("letter", ACCESS, list(6)),
        ("team", ACCESS, list(7)),
        ("team", DEFAULT, list(7)),
        ("team", "user.purpose", b"shared".to_vec()),
        ("photo", "user.rating", b"5".to_vec()),
        ("photo", "user.a=b", b"\0\xff\n17 path=elsewhere\n".to_vec()),
        ("program", CAPABILITY, capability),
    ] {
        if is_root || key != CAPABILITY {
            lsetxattr(at(name), key, &value, XattrFlags::empty())?;
        }
    }
    paths.reverse();
    for (tv_sec, path) in (1_700_000_000..).zip(paths) {
        let time = Timespec { tv_sec, tv_nsec: 123_456_789 };
        let times = Timestamps { last_access: time, last_modification: time };
        utimensat(CWD, path, &times, AtFlags::SYMLINK_NOFOLLOW)?;
    }
    Ok(())
}

/// All that a copy has to preserve of a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Description {
    pub(super) mode: u32,
    pub(super) owner: (u32, u32),
    pub(super) capability: Option<Vec<u8>>,
    pub(super) modified: (i64, i64),
    names: u64,
    /// The hash of a file, or the target of a link.
    content: String,
    pub(super) has_holes: bool,
    attributes: BTreeMap<String, Vec<u8>>,
}

/// The descriptions of a tree, by path.
pub(super) type Tree = BTreeMap<PathBuf, Description>;

/// Describes a file or a folder. `base` is the id that the root of its grain has on this machine.
pub(super) fn describe(root: &Path, base: u32) -> anyhow::Result<Tree> {
    let (mut tree, mut todo) = (Tree::new(), vec![root.to_owned()]);
    while let Some(path) = todo.pop() {
        let about = fs::symlink_metadata(&path)?;
        let mut content = String::new();
        if about.is_dir() {
            todo.extend(fs::read_dir(&path)?.flatten().map(|entry| entry.path()));
        } else if about.is_file() {
            content = blake3::hash(&fs::read(&path)?).to_string();
        } else if about.is_symlink() {
            content = fs::read_link(&path)?.display().to_string();
        }
        let mut attributes = attributes(&path, base)?;
        let description = Description {
            mode: about.mode(),
            owner: (about.uid().wrapping_sub(base), about.gid().wrapping_sub(base)),
            // In a container, they have another revision, and end with the id of its root.
            capability: attributes.remove(CAPABILITY).map(|it| it[4..20].to_vec()),
            modified: (about.mtime(), about.mtime_nsec()),
            names: if about.is_dir() { 0 } else { about.nlink() },
            content,
            has_holes: about.is_file() && about.blocks() * 512 < about.len() / 2,
            attributes,
        };
        tree.insert(path.strip_prefix(root)?.to_owned(), description);
    }
    Ok(tree)
}

fn attributes(path: &Path, base: u32) -> anyhow::Result<BTreeMap<String, Vec<u8>>> {
    let (mut names, mut all) = ([0; 1024], BTreeMap::new());
    let length = llistxattr(path, &mut names[..])?;
    for name in str::from_utf8(&names[..length])?.split_terminator('\0') {
        let mut value = vec![0; 1024];
        let length = lgetxattr(path, name, &mut value[..])?;
        value.truncate(length);
        if [ACCESS, DEFAULT].contains(&name) {
            for [tag, _, _, _, id @ ..] in value[4..].as_chunks_mut::<8>().0 {
                if u16::from(*tag) == USER {
                    *id = u32::from_le_bytes(*id).wrapping_sub(base).to_le_bytes();
                }
            }
        }
        all.insert(name.to_owned(), value);
    }
    all.remove("security.selinux");
    Ok(all)
}
