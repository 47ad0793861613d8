//! Owner, mode, time, access control lists and extended attributes: of a file, and of its entry in an archive.
//!
//! The mode in a header is safe without the list, so a tar that ignores lists never opens a file to other users.

use std::collections::BTreeMap;
use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use percent_encoding::percent_decode;
use rustix::fs::{Gid, Mode, RawMode, Timespec, Timestamps, Uid, fchmod, fchown, futimens};
use rustix::io::Errno;
use tar::Header;

use crate::acl::Acl;
use crate::pax::Records;
use crate::{invalid, xattr};

/// The keywords of the access list and the default list in archives, and the names of their attributes.
const ACCESS: (&[u8], &[u8]) = (b"SCHILY.acl.access", b"system.posix_acl_access");
const DEFAULT: (&[u8], &[u8]) = (b"SCHILY.acl.default", b"system.posix_acl_default");
/// Prefix of the keywords of attributes.
const PLAIN: &[u8] = b"SCHILY.xattr.";
/// Prefix of the keywords of attributes with an escaped name and a value in base64.
const ENCODED: &[u8] = b"LIBARCHIVE.xattr.";
const CAPABILITY: &[u8] = b"security.capability";
/// The id that a container sees for all ids that it does not have.
const NOBODY: u32 = 65_534;
const SETID_BITS: u32 = 0o6000;
const NANOSECONDS: i128 = 1_000_000_000;

/// Returns the id in an archive for an id of this machine. `None`: the grain has no such user or group.
pub type IdMap<'a> = &'a dyn Fn(u32) -> Option<u32>;

/// The place where an archive is unpacked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Destination {
    /// A new template. It gets no access control lists, because their ids are not changed for its grains.
    Template,
    /// The files of a grain.
    Grain,
    /// An exact copy that no program uses yet. A file gets its modification time last, when it is complete.
    Mirror,
    /// The machine of a user. Programs of a grain get neither setuid bits nor capabilities there.
    Client,
}

/// The attributes of a file.
#[derive(Debug, Clone)]
pub(crate) struct Attributes {
    /// The mode for a file without its access control list.
    pub(crate) mode: u32,
    pub(crate) owner: (u32, u32),
    /// Nanoseconds since 1970.
    pub(crate) modified: i128,
    /// If there is a list, the archive describes the file completely: the copy keeps no other list or attribute.
    pub(crate) access: Option<Acl>,
    pub(crate) default: Option<Acl>,
    pub(crate) extended: BTreeMap<Vec<u8>, Vec<u8>>,
}

/// Returns the permission bits for a copy of a file that loses its access control list.
///
/// # Errors
/// Returns an error if the attributes cannot be read.
pub fn safe_mode(file: &File) -> io::Result<u32> {
    Ok(Attributes::of_file(file, &file.metadata()?, None)?.mode)
}

/// Returns the time of the last change of the content, in nanoseconds since 1970.
pub(crate) fn modified(about: &Metadata) -> i128 {
    i128::from(about.mtime()) * NANOSECONDS + i128::from(about.mtime_nsec())
}

#[allow(clippy::unnecessary_cast, reason = "modes have 16 bits on FreeBSD")]
pub(crate) fn permissions(mode: u32) -> Mode {
    Mode::from_raw_mode((mode & 0o7777) as RawMode)
}

/// Returns whether an attribute belongs to the file. Others describe the machine, such as the labels of SELinux.
fn is_copied(name: &[u8], with_privileges: bool) -> bool {
    name.starts_with(b"user.")
        || with_privileges && (name == CAPABILITY || name.starts_with(b"trusted."))
}

fn list(file: &File) -> io::Result<Vec<Vec<u8>>> {
    match xattr::list(file) {
        // The last two are for a pipe, which is not opened, on a system that cannot read its attributes then.
        Err(Errno::OPNOTSUPP | Errno::NOSYS | Errno::BADF | Errno::NOENT) => Ok(Vec::new()),
        listed => Ok(listed?),
    }
}

impl Attributes {
    /// Reads the attributes of a file. Without `ids`, the file belongs to root and has no privileges.
    pub(crate) fn of_file(
        file: &File,
        about: &Metadata,
        ids: Option<IdMap<'_>>,
    ) -> io::Result<Self> {
        let mut extended = BTreeMap::new();
        for name in if about.is_symlink() { Vec::new() } else { list(file)? } {
            if is_copied(&name, ids.is_some()) || [ACCESS.1, DEFAULT.1].contains(&&*name) {
                match xattr::get(file, &name) {
                    Err(xattr::MISSING) => None,
                    value => extended.insert(name, value?),
                };
            }
        }
        let mut take = |name| {
            let list = Acl::from_xattr(&extended.remove(name)?)?;
            Some(list.map(ids.unwrap_or(&Some)))
        };
        let (access, default) = (take(ACCESS.1), take(DEFAULT.1));
        let mode = about.mode() & if ids.is_some() { 0o7777 } else { 0o777 };
        let mode = access.as_ref().map_or(mode, |list| list.safe_mode(mode));
        let id = |id| ids.map_or(0, |ids| ids(id).unwrap_or(NOBODY));
        if let Some((ids, capability)) = ids.zip(extended.remove(CAPABILITY)) {
            extended.extend(map_capability(capability, ids).map(|it| (CAPABILITY.into(), it)));
        }
        let is_complete = ids.is_some() && !about.is_symlink();
        let access = access.or_else(|| is_complete.then(|| Acl::of_mode(mode)));
        let owner = (id(about.uid()), id(about.gid()));
        Ok(Self { mode, owner, modified: modified(about), access, default, extended })
    }

    /// Writes the attributes to the headers of an entry. No record contains a line break, which some readers reject.
    pub(crate) fn describe(&self, header: &mut Header, records: &mut Records) {
        header.set_mode(self.mode);
        header.set_uid(self.owner.0.into());
        header.set_gid(self.owner.1.into());
        header.set_mtime(u64::try_from(self.modified / NANOSECONDS).unwrap_or(0));
        let (sign, time) = (if self.modified < 0 { "-" } else { "" }, self.modified.abs());
        let time = format!("{sign}{}.{:09}", time / NANOSECONDS, time % NANOSECONDS);
        records.insert(b"mtime".into(), time.into());
        for (key, list) in [(ACCESS.0, &self.access), (DEFAULT.0, &self.default)] {
            records.extend(list.as_ref().map(|list| (key.into(), list.text().into())));
        }
        let is_plain = |byte: &u8| byte.is_ascii_graphic() && !b"=%".contains(byte);
        for (name, value) in &self.extended {
            if name.iter().all(is_plain) && !value.contains(&b'\n') {
                records.insert([PLAIN, name].concat(), value.clone());
            } else {
                let name: String = name.iter().map(|byte| format!("%{byte:02X}")).collect();
                let value = STANDARD_NO_PAD.encode(value);
                records.insert([ENCODED, name.as_bytes()].concat(), value.into());
            }
        }
    }

    /// Reads the attributes of an entry.
    pub(crate) fn of_entry(header: &Header, records: &Records) -> io::Result<Self> {
        let mut extended = BTreeMap::new();
        for (key, value) in records {
            if let Some(name) = key.strip_prefix(PLAIN) {
                extended.insert(percent_decode(name).collect(), value.clone());
            } else if let Some(name) = key.strip_prefix(ENCODED) {
                let digits = value.split(|byte| *byte == b'=').next().unwrap_or_default();
                let value = STANDARD_NO_PAD.decode(digits).map_err(io::Error::other)?;
                extended.insert(percent_decode(name).collect(), value);
            }
        }
        let mut take = |(key, name): (&[u8], &[u8])| {
            let text = || records.get(key).filter(|it| !it.is_empty()).map(|it| Acl::parse(it));
            let list = extended.remove(name).map(|value| Acl::from_xattr(&value)).or_else(text);
            list.map(|list| list.ok_or(invalid("an access control list is malformed"))).transpose()
        };
        let (access, default) = (take(ACCESS)?, take(DEFAULT)?);
        let mode = header.mode()? & 0o7777;
        let mode = access.as_ref().map_or(mode, |list| list.safe_mode(mode));
        // Some programs leave the ids empty.
        let id = |field: &[u8], id: io::Result<u64>| match field.iter().all(|byte| *byte == 0) {
            true => Ok(0),
            false => u32::try_from(id?).map_err(io::Error::other),
        };
        let fields = header.as_old();
        let owner = (id(&fields.uid, header.uid())?, id(&fields.gid, header.gid())?);
        if owner.0 == u32::MAX || owner.1 == u32::MAX {
            return Err(invalid("an owner is invalid"));
        }
        let seconds = i128::from(header.mtime().unwrap_or(0).cast_signed());
        let exact = records.get(&b"mtime"[..]).and_then(|text| parse_time(text));
        let modified = exact.unwrap_or(seconds * NANOSECONDS);
        Ok(Self { mode, owner, modified, access, default, extended })
    }

    /// Gives a file, a folder or a pipe these attributes. Returns whether it has got all that this user can set.
    pub(crate) fn apply(&self, file: &File, destination: Destination) -> io::Result<bool> {
        // The owner comes first, because a change of it clears setuid bits and capabilities.
        let has_owner =
            self.set_owner(destination, |user, group| fchown(file, user, Some(group)))?;
        let is_root = rustix::process::geteuid().is_root();
        let with_privileges = has_owner && destination != Destination::Client;
        let is_wanted = |name: &[u8]| is_copied(name, with_privileges && is_root);
        let mut is_complete = has_owner || !is_root;
        if self.access.is_some() {
            let is_list = |name: &[u8]| [ACCESS.1, DEFAULT.1].contains(&name);
            for name in list(file)?.iter().filter(|name| is_list(name) || is_wanted(name)) {
                xattr::remove(file, name)?;
            }
        }
        for (name, value) in self.extended.iter().filter(|(name, _)| is_wanted(name)) {
            is_complete &= set_if_supported(file, name, value)?;
        }
        let keeps_bits = with_privileges || file.metadata()?.is_dir();
        let mode = if keeps_bits { self.mode } else { self.mode & !SETID_BITS };
        match fchmod(file, permissions(mode)) {
            // Some file systems have no permission bits, such as those of memory cards.
            Err(_) if destination == Destination::Client => is_complete = false,
            changed => changed?,
        }
        let access = self.access.as_ref().filter(|list| list.is_extended());
        for (name, list) in [(ACCESS.1, access), (DEFAULT.1, self.default.as_ref())] {
            if let Some(list) = list.filter(|_| destination != Destination::Template) {
                let set = list.to_xattr().map(|value| set_if_supported(file, name, &value));
                is_complete &= set.transpose()?.unwrap_or(false);
            }
        }
        futimens(file, &self.times())?;
        Ok(is_complete)
    }

    /// Changes the owner with a function, and returns whether this was possible. Ordinary users can change at most the
    /// group.
    pub(crate) fn set_owner(
        &self,
        destination: Destination,
        change: impl Fn(Option<Uid>, Gid) -> rustix::io::Result<()>,
    ) -> io::Result<bool> {
        let is_required = match destination {
            Destination::Template => true,
            Destination::Grain | Destination::Mirror => rustix::process::geteuid().is_root(),
            Destination::Client => false,
        };
        let (user, group) = (Uid::from_raw(self.owner.0), Gid::from_raw(self.owner.1));
        match change(Some(user), group) {
            Err(_) if !is_required => {
                let _is_member = change(None, group);
                Ok(false)
            }
            changed => Ok(changed.map(|()| true)?),
        }
    }

    pub(crate) fn times(&self) -> Timestamps {
        let time = Timespec {
            tv_sec: self.modified.div_euclid(NANOSECONDS).try_into().unwrap_or(0),
            tv_nsec: self.modified.rem_euclid(NANOSECONDS).try_into().unwrap_or(0),
        };
        Timestamps { last_access: time, last_modification: time }
    }
}

/// Sets an attribute. Returns `false` if this user or this file system cannot store it.
fn set_if_supported(file: &File, name: &[u8], value: &[u8]) -> io::Result<bool> {
    match xattr::set(file, name, value) {
        Err(Errno::OPNOTSUPP | Errno::NOSYS | Errno::PERM | Errno::INVAL | Errno::TOOBIG) => {
            Ok(false)
        }
        set => Ok(set.map(|()| true)?),
    }
}

/// Returns file capabilities as the root of the grain reads them. In a container, they end with the id of this user.
fn map_capability(value: Vec<u8>, ids: IdMap<'_>) -> Option<Vec<u8>> {
    let Some(([flags @ .., 3], rest)) = value.split_first_chunk::<4>() else { return Some(value) };
    let (sets, root) = rest.split_last_chunk::<4>()?;
    (ids(u32::from_le_bytes(*root))? == 0).then(|| [flags, &[2][..], sets].concat())
}

/// Parses seconds with a fraction.
fn parse_time(text: &[u8]) -> Option<i128> {
    let text = str::from_utf8(text).ok()?;
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
    format!("{seconds}{fraction:0<9.9}").parse().ok()
}
