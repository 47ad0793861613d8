//! Extended attributes of files, with file capabilities and access control lists. Never follows a symbolic link.

use std::collections::BTreeMap;
use std::os::fd::OwnedFd;

use rustix::io::{Errno, Result};
use scrap_host_os::sys::xattr;

use super::path::{escape, unescape};

/// Extended attributes by name. Names and values are escaped like a path.
pub(super) type ExtendedAttributes = BTreeMap<String, String>;

const ACCESS_LISTS: [&str; 2] = ["system.posix_acl_access", "system.posix_acl_default"];
/// Prefixes of the attributes that every user can set for own files.
const OF_ALL_USERS: [&str; 3] = ["user.", ACCESS_LISTS[0], ACCESS_LISTS[1]];
/// Prefixes of the attributes that only root can set. Others describe the machine, such as the labels of SELinux.
const OF_ROOT: [&str; 2] = ["security.capability", "trusted."];

/// Returns whether this process can set owners and all attributes.
pub(super) fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// Returns whether snapshots contain an attribute. For `is_root`, also those that only root can set.
pub(super) fn is_kept(name: &str, is_root: bool) -> bool {
    let begins = |prefixes: &[&str]| prefixes.iter().any(|prefix| name.starts_with(prefix));
    begins(&OF_ALL_USERS) || is_root && begins(&OF_ROOT)
}

/// Returns the attributes of an entry that snapshots contain.
pub(super) fn read(folder: &OwnedFd, name: &[u8], is_root: bool) -> Result<ExtendedAttributes> {
    let names = match xattr::list(folder, name) {
        Err(Errno::OPNOTSUPP) => return Ok(ExtendedAttributes::new()),
        names => names?,
    };
    let mut attributes = ExtendedAttributes::new();
    for key in &names {
        let text = escape(key);
        if !is_kept(&text, is_root) {
            continue;
        }
        match xattr::get(folder, name, key) {
            Ok(value) => drop(attributes.insert(text, escape(&value))),
            // It was removed meanwhile.
            Err(xattr::MISSING) => (),
            Err(error) => return Err(error),
        }
    }
    Ok(attributes)
}

/// Sets the attributes of a new entry.
pub(super) fn write(
    folder: &OwnedFd,
    name: &[u8],
    attributes: &ExtendedAttributes,
    is_root: bool,
) -> Result<()> {
    for (key, value) in attributes.iter().filter(|(key, _)| is_kept(key, is_root)) {
        let (Some(raw_key), Some(value)) = (unescape(key), unescape(value)) else { continue };
        match xattr::set(folder, name, &raw_key, &value) {
            Ok(()) => (),
            // This system stores fewer attributes than that of the other node. The files are worth more.
            Err(Errno::OPNOTSUPP | Errno::TOOBIG | Errno::NOSPC | Errno::PERM | Errno::INVAL) => {
                let name = escape(name);
                tracing::warn!(file = name, attribute = key, "cannot set an extended attribute");
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Removes the attributes of an entry that are in `old` and not in `new`.
pub(super) fn remove(
    folder: &OwnedFd,
    name: &[u8],
    old: &ExtendedAttributes,
    new: &ExtendedAttributes,
    is_root: bool,
) -> Result<()> {
    for key in old.keys().filter(|key| !new.contains_key(*key) && is_kept(key, is_root)) {
        let Some(raw_key) = unescape(key) else { continue };
        match xattr::remove(folder, name, &raw_key) {
            // `write` could not set it, or a change of the owner has removed it.
            Ok(()) | Err(xattr::MISSING | Errno::OPNOTSUPP) => (),
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Removes the access control lists of a folder. Otherwise new files in it would inherit them.
pub(super) fn remove_access_lists(folder: &OwnedFd) {
    for list in ACCESS_LISTS {
        // Most folders have none, and some file systems support none.
        let _ = xattr::remove(folder, b".", list.as_bytes());
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{File, create_dir, write as write_file};

    use super::*;

    #[test]
    fn attributes_of_the_machine_are_not_kept() {
        for (name, of_user, of_root) in [
            ("user.note", true, true),
            ("system.posix_acl_default", true, true),
            ("security.capability", false, true),
            ("security.selinux", false, false),
            ("system.nfs4_acl", false, false),
        ] {
            assert_eq!((is_kept(name, false), is_kept(name, true)), (of_user, of_root), "{name}");
        }
    }

    #[test]
    #[ignore = "needs xattrs"]
    fn attributes_are_read_as_they_were_written() {
        let folder = tempfile::tempdir().unwrap();
        let fd = OwnedFd::from(File::open(folder.path()).unwrap());
        write_file(folder.path().join("a"), "").unwrap();
        create_dir(folder.path().join("b")).unwrap();
        let long = "%00".repeat(2_000);
        let written = [("user.%ff", "a%00%25b"), ("user.long", long.as_str()), ("user.none", "")];
        let written: ExtendedAttributes =
            written.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        for name in [b"a", b"b"] {
            write(&fd, name, &written, false).unwrap();
            assert_eq!(read(&fd, name, false).unwrap(), written);
        }
    }
}
