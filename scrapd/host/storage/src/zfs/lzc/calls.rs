//! The calls of libzfs_core. Each blocks until it is done. They take names as texts, and errors contain the rejected
//! name.

use std::collections::BTreeMap;
use std::ffi::{CString, c_char, c_int};
use std::os::fd::{AsFd, AsRawFd};
use std::ptr::{null, null_mut};

use nvpair_sys::{boolean_t, nvlist_t};
use zfs_core_sys as core;

use super::error::{LzcError, LzcErrorCode, Result};
use super::list::{List, NvlistValue, text};
use super::{LzcSendFlags, Outgoing, ReceiveRequest};

/// Entry of a truncated list of errors. It is not the name of a snapshot.
const MORE_ERRORS: &str = "n_more_errors";

/// The library while it is open. It counts how often it was opened, and any thread may call it.
#[derive(Debug)]
pub(super) struct LibzfsCore(());

impl LibzfsCore {
    /// Opens the library; `None` if the kernel has no OpenZFS.
    pub(super) fn open() -> Option<Self> {
        // SAFETY: may be called at any time; the matching `fini` is in `drop`.
        let number = unsafe { core::libzfs_core_init() };
        (number == 0).then_some(Self(()))
    }

    pub(super) fn exists(&self, name: &str) -> Result<bool> {
        let raw = to_c_string("find", name)?;
        // SAFETY: the library is open, and the name lives until the call returns.
        Ok(unsafe { core::lzc_exists(raw.as_ptr()) } != boolean_t::B_FALSE)
    }

    pub(super) fn snapshot(
        &self,
        names: &[String],
        properties: &[(String, NvlistValue)],
    ) -> Result<()> {
        let list = flag_list("snapshot", names)?;
        let properties = build_list("snapshot", to_pairs(properties))?;
        // SAFETY: both lists live until the call returns, and `call_with_names` provides the place for errors.
        call_with_names("snapshot", names, |errors| unsafe {
            core::lzc_snapshot(list.as_ptr(), properties.as_ptr(), errors)
        })
    }

    pub(super) fn destroy_snapshots(&self, names: &[String]) -> Result<()> {
        let list = flag_list("destroy", names)?;
        // SAFETY: as for `snapshot`. False: held or cloned snapshots are rejected instead of being destroyed later.
        call_with_names("destroy", names, |errors| unsafe {
            core::lzc_destroy_snaps(list.as_ptr(), boolean_t::B_FALSE, errors)
        })
    }

    pub(super) fn bookmark(&self, pairs: &[(String, String)]) -> Result<()> {
        let names: Vec<String> = pairs.iter().map(|(bookmark, _)| bookmark.clone()).collect();
        let values = pairs.iter().map(|(bookmark, of)| (bookmark, NvlistValue::Text(of.clone())));
        let list = build_list("bookmark", values)?;
        // SAFETY: as for `snapshot`.
        call_with_names("bookmark", &names, |errors| unsafe {
            core::lzc_bookmark(list.as_ptr(), errors)
        })
    }

    pub(super) fn destroy_bookmarks(&self, names: &[String]) -> Result<()> {
        let list = flag_list("destroy", names)?;
        // SAFETY: as for `snapshot`.
        call_with_names("destroy", names, |errors| unsafe {
            core::lzc_destroy_bookmarks(list.as_ptr(), errors)
        })
    }

    pub(super) fn hold(&self, pairs: &[(String, String)]) -> Result<()> {
        // A list has one tag per snapshot, so several tags of one snapshot need several calls.
        let names: Vec<String> = pairs.iter().map(|(snapshot, _)| snapshot.clone()).collect();
        let values = pairs.iter().map(|(snapshot, tag)| (snapshot, NvlistValue::Text(tag.clone())));
        let list = build_list("hold", values)?;
        // SAFETY: as for `snapshot`. With -1, the holds stay when this process ends.
        call_with_names("hold", &names, |errors| unsafe {
            core::lzc_hold(list.as_ptr(), -1, errors)
        })
    }

    pub(super) fn release(&self, pairs: &[(String, String)]) -> Result<()> {
        let mut tags: BTreeMap<&String, Vec<(String, NvlistValue)>> = BTreeMap::new();
        for (snapshot, tag) in pairs {
            tags.entry(snapshot).or_default().push((tag.clone(), NvlistValue::Flag));
        }
        let names: Vec<String> = tags.keys().map(|name| (*name).clone()).collect();
        let list = build_list(
            "release",
            tags.into_iter().map(|(name, of)| (name, NvlistValue::List(of))),
        )?;
        // SAFETY: as for `snapshot`.
        call_with_names("release", &names, |errors| unsafe {
            core::lzc_release(list.as_ptr(), errors)
        })
    }

    pub(super) fn holds(&self, snapshot: &str) -> Result<BTreeMap<String, u64>> {
        let raw = to_c_string("list the holds of", snapshot)?;
        let mut found = null_mut();
        // SAFETY: the name lives until the call returns, and the place for the list is a local variable.
        let number = unsafe { core::lzc_get_holds(raw.as_ptr(), &raw mut found) };
        // SAFETY: the library passes on the ownership of the list.
        let found = unsafe { List::from_raw(found) };
        check("list the holds of", snapshot, number)?;
        let entries = found.map(|list| list.entries()).unwrap_or_default();
        let tags = entries.into_iter().filter_map(|(tag, value)| Some((tag, value.number()?)));
        Ok(tags.collect())
    }

    pub(super) fn send_space(&self, outgoing: &Outgoing) -> Result<u64> {
        let work = "estimate a stream of";
        let (snapshot, from) = endpoint_names(work, outgoing)?;
        let mut bytes = 0;
        // SAFETY: the names live until the call returns, null means a full stream, and the place for the number is a
        // local variable.
        let number = unsafe {
            core::lzc_send_space(
                snapshot.as_ptr(),
                or_null(&from),
                send_flags(outgoing.flags),
                &raw mut bytes,
            )
        };
        check(work, &outgoing.snapshot, number)?;
        Ok(bytes)
    }

    pub(super) fn send(&self, outgoing: &Outgoing, out: &impl AsFd) -> Result<()> {
        let (snapshot, from) = endpoint_names("send", outgoing)?;
        let (object, offset) = outgoing.at.unwrap_or_default();
        let fd = out.as_fd().as_raw_fd();
        // SAFETY: names and descriptor live until the call returns. Two zeros mean the beginning of the stream.
        let number = unsafe {
            core::lzc_send_resume(
                snapshot.as_ptr(),
                or_null(&from),
                fd,
                send_flags(outgoing.flags),
                object,
                offset,
            )
        };
        check("send", &outgoing.snapshot, number)
    }

    pub(super) fn receive(&self, request: &ReceiveRequest, input: &impl AsFd) -> Result<()> {
        let snapshot = to_c_string("receive", &request.snapshot)?;
        let origin =
            request.origin.as_deref().map(|name| to_c_string("receive", name)).transpose()?;
        let properties = build_list("receive", to_pairs(&request.properties))?;
        let fd = input.as_fd().as_raw_fd();
        let (mut bytes, mut flags, mut action, mut errors) = (0, 0, 0, null_mut());
        // SAFETY: names, list and descriptor live until the call returns, and the places for results are local
        // variables. Null means: no received properties, no key, and the header of the stream is still to be read.
        // Never forced.
        let number = unsafe {
            core::lzc_receive_with_cmdprops(
                snapshot.as_ptr(),
                null_mut(),
                properties.as_ptr(),
                null_mut(),
                0,
                or_null(&origin),
                boolean_t::B_FALSE,
                boolean(request.resumable),
                boolean(request.raw),
                fd,
                null(),
                -1,
                &raw mut bytes,
                &raw mut flags,
                &raw mut action,
                &raw mut errors,
            )
        };
        // SAFETY: the library passes on the ownership of the list, if it created one. It contains properties that could
        // not be set, which does not stop the stream.
        let errors = unsafe { List::from_raw(errors) };
        check("receive", &request.snapshot, number)?;
        first_refused("set a property of", errors.as_ref())
    }
}

impl Drop for LibzfsCore {
    fn drop(&mut self) {
        // SAFETY: this matches the one `init` that created this value, and no call of it is running any more.
        unsafe { core::libzfs_core_fini() }
    }
}

/// Runs a call with several names that accepts all of them or none, and returns a list of those that it rejects.
fn call_with_names(
    work: &'static str,
    names: &[String],
    call: impl FnOnce(*mut *mut nvlist_t) -> c_int,
) -> Result<()> {
    let mut errors = null_mut();
    let number = call(&raw mut errors);
    // SAFETY: the library passes on the ownership of the list, if it created one.
    let errors = unsafe { List::from_raw(errors) };
    // Some calls return zero and still list names that they skipped.
    first_refused(work, errors.as_ref())?;
    check(work, &names.join(", "), number)
}

/// Returns the first error of a list.
fn first_refused(work: &'static str, errors: Option<&List>) -> Result<()> {
    for (name, value) in errors.map(List::entries).unwrap_or_default() {
        if let NvlistValue::Error(number) = value
            && name != MORE_ERRORS
        {
            check(work, &name, number)?;
        }
    }
    Ok(())
}

fn check(work: &'static str, on: &str, number: c_int) -> Result<()> {
    if number == 0 { Ok(()) } else { Err(LzcError::new(work, on, LzcErrorCode::of(number))) }
}

fn to_c_string(work: &'static str, name: &str) -> Result<CString> {
    text(name).map_err(|code| LzcError::new(work, name, code))
}

fn endpoint_names(work: &'static str, outgoing: &Outgoing) -> Result<(CString, Option<CString>)> {
    let from = outgoing.from.as_deref().map(|name| to_c_string(work, name)).transpose()?;
    Ok((to_c_string(work, &outgoing.snapshot)?, from))
}

fn or_null(text: &Option<CString>) -> *const c_char {
    text.as_ref().map_or(null(), |text| text.as_ptr())
}

fn flag_list(work: &'static str, names: &[String]) -> Result<List> {
    build_list(work, names.iter().map(|name| (name, NvlistValue::Flag)))
}

fn build_list<'a>(
    work: &'static str,
    values: impl IntoIterator<Item = (&'a String, NvlistValue)>,
) -> Result<List> {
    let mut list = List::new().map_err(|code| LzcError::new(work, "a list of names", code))?;
    for (name, value) in values {
        list.add(name, &value).map_err(|code| LzcError::new(work, name, code))?;
    }
    Ok(list)
}

fn to_pairs(values: &[(String, NvlistValue)]) -> impl Iterator<Item = (&String, NvlistValue)> {
    values.iter().map(|(name, value)| (name, value.clone()))
}

fn boolean(yes: bool) -> boolean_t::Type {
    if yes { boolean_t::B_TRUE } else { boolean_t::B_FALSE }
}

fn send_flags(flags: LzcSendFlags) -> core::lzc_send_flags::Type {
    [
        (flags.large, core::lzc_send_flags::LZC_SEND_FLAG_LARGE_BLOCK),
        (flags.compressed, core::lzc_send_flags::LZC_SEND_FLAG_COMPRESS),
        (flags.embedded, core::lzc_send_flags::LZC_SEND_FLAG_EMBED_DATA),
        (flags.raw, core::lzc_send_flags::LZC_SEND_FLAG_RAW),
    ]
    .into_iter()
    .filter(|(is_set, _)| *is_set)
    .fold(0, |flags, (_, flag)| flags | flag)
}
