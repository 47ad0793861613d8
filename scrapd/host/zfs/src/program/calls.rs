//! The calls of libzfs_core. Each blocks until it is done. They take names as texts, and errors contain the rejected
//! name.

use std::ffi::{CString, c_char, c_int};
use std::os::fd::{AsFd, AsRawFd};
use std::ptr::{null, null_mut};

use nvpair_sys::{boolean_t, nvlist_t};
use scrap_zfs::{ReceiveDestination, StreamRange};
use zfs_core_sys as core;

use super::error::{LzcError, LzcErrorCode, Result};
use super::list::{List, NvlistValue, text};
use super::token::StreamStart;

/// Entry of a truncated list of errors. It is not the name of a snapshot.
const MORE_ERRORS: &str = "n_more_errors";

/// The open library. It stays open until the process ends.
#[derive(Debug)]
pub(super) struct LibzfsCore(());

impl LibzfsCore {
    /// Opens the library. Fails if the kernel has no OpenZFS.
    pub(super) fn open() -> Result<Self> {
        // SAFETY: may be called at any time.
        check("open", "/dev/zfs", unsafe { core::libzfs_core_init() }).map(Self)
    }

    pub(super) fn find(&self, name: &str) -> Result<()> {
        let raw = to_c_string("find", name)?;
        // SAFETY: the library is open, and the name lives until the call returns.
        let exists = unsafe { core::lzc_exists(raw.as_ptr()) } != boolean_t::B_FALSE;
        exists.then_some(()).ok_or_else(|| LzcError::new("find", name, LzcErrorCode::Missing))
    }

    pub(super) fn snapshot(
        &self,
        names: &[String],
        (property, value): &(String, String),
    ) -> Result<()> {
        let list = flag_list("snapshot", names)?;
        let properties = build_list("snapshot", [(property, NvlistValue::Text(value.clone()))])?;
        // SAFETY: both lists live until the call returns, and `call_with_names` provides the place for errors.
        call_with_names("snapshot", &names.join(", "), |errors| unsafe {
            core::lzc_snapshot(list.as_ptr(), properties.as_ptr(), errors)
        })
    }

    pub(super) fn destroy_snapshots(&self, names: &[String]) -> Result<()> {
        let list = flag_list("destroy", names)?;
        // SAFETY: as for `snapshot`. False: held or cloned snapshots are rejected instead of being destroyed later.
        call_with_names("destroy", &names.join(", "), |errors| unsafe {
            core::lzc_destroy_snaps(list.as_ptr(), boolean_t::B_FALSE, errors)
        })
    }

    pub(super) fn bookmark(&self, snapshot: &str, bookmark: &str) -> Result<()> {
        let list = build_list("bookmark", [(bookmark, NvlistValue::Text(snapshot.to_owned()))])?;
        // SAFETY: as for `snapshot`.
        call_with_names("bookmark", bookmark, |errors| unsafe {
            core::lzc_bookmark(list.as_ptr(), errors)
        })
    }

    pub(super) fn destroy_bookmark(&self, name: &str) -> Result<()> {
        let list = build_list("destroy", [(name, NvlistValue::Flag)])?;
        // SAFETY: as for `snapshot`.
        call_with_names("destroy", name, |errors| unsafe {
            core::lzc_destroy_bookmarks(list.as_ptr(), errors)
        })
    }

    pub(super) fn hold(&self, snapshot: &str, tag: &str) -> Result<()> {
        let list = build_list("hold", [(snapshot, NvlistValue::Text(tag.to_owned()))])?;
        // SAFETY: as for `snapshot`. With -1, the hold stays when this process ends.
        call_with_names("hold", snapshot, |errors| unsafe {
            core::lzc_hold(list.as_ptr(), -1, errors)
        })
    }

    pub(super) fn release(&self, snapshot: &str, tag: &str) -> Result<()> {
        let tags = NvlistValue::List(vec![(tag.to_owned(), NvlistValue::Flag)]);
        let list = build_list("release", [(snapshot, tags)])?;
        // SAFETY: as for `snapshot`.
        call_with_names("release", snapshot, |errors| unsafe {
            core::lzc_release(list.as_ptr(), errors)
        })
    }

    /// Returns the tags of a snapshot.
    pub(super) fn holds(&self, snapshot: &str) -> Result<Vec<String>> {
        let raw = to_c_string("list the holds of", snapshot)?;
        let mut found = null_mut();
        // SAFETY: the name lives until the call returns, and the place for the list is a local variable.
        let number = unsafe { core::lzc_get_holds(raw.as_ptr(), &raw mut found) };
        // SAFETY: the library passes on the ownership of the list.
        let found = unsafe { List::from_raw(found) };
        check("list the holds of", snapshot, number)?;
        Ok(found.iter().flat_map(List::entries).map(|(tag, _)| tag).collect())
    }

    pub(super) fn send_space(&self, range: &StreamRange) -> Result<u64> {
        let work = "estimate a stream of";
        let (snapshot, from) = endpoint_names(work, range)?;
        let mut bytes = 0;
        // SAFETY: the names live until the call returns, null means a full stream, and the place for the number is a
        // local variable.
        let number = unsafe {
            core::lzc_send_space(
                snapshot.as_ptr(),
                or_null(&from),
                StreamStart::BEGINNING.flags,
                &raw mut bytes,
            )
        };
        check(work, &range.to, number)?;
        Ok(bytes)
    }

    pub(super) fn send(&self, range: &StreamRange, out: &impl AsFd) -> Result<()> {
        let (snapshot, from) = endpoint_names("send", range)?;
        let StreamStart { object, offset, flags } =
            range.token.as_deref().map_or(Ok(StreamStart::BEGINNING), StreamStart::parse)?;
        let fd = out.as_fd().as_raw_fd();
        // SAFETY: names and descriptor live until the call returns.
        let number = unsafe {
            core::lzc_send_resume(snapshot.as_ptr(), or_null(&from), fd, flags, object, offset)
        };
        check("send", &range.to, number)
    }

    pub(super) fn receive(&self, request: &ReceiveDestination, input: &impl AsFd) -> Result<()> {
        let snapshot = to_c_string("receive", &request.to)?;
        let origin =
            request.origin.as_deref().map(|name| to_c_string("receive", name)).transpose()?;
        let properties = build_list(
            "receive",
            request.properties.iter().map(|(name, value)| (name, property_value(name, value))),
        )?;
        let fd = input.as_fd().as_raw_fd();
        let (mut bytes, mut flags, mut action, mut errors) = (0, 0, 0, null_mut());
        // SAFETY: names, list and descriptor live until the call returns, and the places for results are local
        // variables. Null means: no received properties, no key, and the header of the stream is still to be read.
        // The three flags are `force`, `resumable` and `raw`.
        let number = unsafe {
            core::lzc_receive_with_cmdprops(
                snapshot.as_ptr(),
                null_mut(),
                properties.as_ptr(),
                null_mut(),
                0,
                or_null(&origin),
                boolean_t::B_FALSE,
                boolean_t::B_TRUE,
                boolean_t::B_FALSE,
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
        check("receive", &request.to, number)?;
        first_refused("set a property of", errors.as_ref())
    }
}

/// Runs a call with several names that accepts all of them or none, and returns a list of those that it rejects.
fn call_with_names(
    work: &'static str,
    names: &str,
    call: impl FnOnce(*mut *mut nvlist_t) -> c_int,
) -> Result<()> {
    let mut errors = null_mut();
    let number = call(&raw mut errors);
    // SAFETY: the library passes on the ownership of the list, if it created one.
    let errors = unsafe { List::from_raw(errors) };
    // Some calls return zero and still list names that they skipped.
    first_refused(work, errors.as_ref())?;
    check(work, names, number)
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

fn endpoint_names(work: &'static str, range: &StreamRange) -> Result<(CString, Option<CString>)> {
    let from = range.from.as_deref().map(|name| to_c_string(work, name)).transpose()?;
    Ok((to_c_string(work, &range.to)?, from))
}

fn or_null(text: &Option<CString>) -> *const c_char {
    text.as_ref().map_or(null(), |text| text.as_ptr())
}

fn flag_list(work: &'static str, names: &[String]) -> Result<List> {
    build_list(work, names.iter().map(|name| (name, NvlistValue::Flag)))
}

fn build_list(
    work: &'static str,
    values: impl IntoIterator<Item = (impl AsRef<str>, NvlistValue)>,
) -> Result<List> {
    let mut list = List::new().map_err(|code| LzcError::new(work, "a list of names", code))?;
    for (name, value) in values {
        let name = name.as_ref();
        list.add(name, &value).map_err(|code| LzcError::new(work, name, code))?;
    }
    Ok(list)
}

/// Converts the text of a property to the value that the library expects. Fixed words are numbers, and `noauto` is one
/// of `canmount` only. Sharing properties are texts, even if they are `off`.
fn property_value(name: &str, value: &str) -> NvlistValue {
    match (name, value) {
        ("sharenfs" | "sharesmb", text) => NvlistValue::Text(text.to_owned()),
        (_, "off") => NvlistValue::Number(0),
        (_, "on") => NvlistValue::Number(1),
        (_, "noauto") => NvlistValue::Number(2),
        (_, text) => NvlistValue::Text(text.to_owned()),
    }
}
