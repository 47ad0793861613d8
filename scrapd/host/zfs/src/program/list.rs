//! Lists of names and values that the library takes and returns. Each is owned by one [`List`] and freed with it.

use std::ffi::{CStr, CString, c_char, c_int};
use std::ptr::{NonNull, null_mut};

use nvpair_sys as nvpair;

use super::error::LzcErrorCode;

/// A value in a list. Has only the types that are needed here.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum NvlistValue {
    /// No value: only the name counts.
    Flag,
    /// A number. OpenZFS also uses numbers for properties with a fixed set of words.
    Number(u64),
    /// A text.
    Text(String),
    /// An error number.
    Error(i32),
    /// Another list.
    List(Vec<(String, NvlistValue)>),
    /// A value of another type.
    Other,
}

impl NvlistValue {
    /// Returns the number, if it is one.
    pub(super) fn number(&self) -> Option<u64> {
        if let Self::Number(number) = self { Some(*number) } else { None }
    }
}

/// A list of the library.
#[derive(Debug)]
pub(super) struct List(NonNull<nvpair::nvlist_t>);

impl List {
    /// Creates an empty list with unique names.
    pub(super) fn new() -> Result<Self, LzcErrorCode> {
        let mut raw = null_mut();
        // SAFETY: the pointer is a local variable, and nothing else owns the list that it then points to.
        let number = unsafe { nvpair::nvlist_alloc(&raw mut raw, nvpair::NV_UNIQUE_NAME, 0) };
        check_result(number)?;
        NonNull::new(raw).map(Self).ok_or(LzcErrorCode::Lost)
    }

    /// Takes the ownership of a list that the library has created; `None` if it created none.
    ///
    /// # Safety
    /// The pointer must be null, or point to a list that nothing else frees.
    pub(super) unsafe fn from_raw(raw: *mut nvpair::nvlist_t) -> Option<Self> {
        NonNull::new(raw).map(Self)
    }

    /// Decodes a list from its packed bytes.
    pub(super) fn unpack(packed: &mut [u8]) -> Result<Self, LzcErrorCode> {
        let mut raw = null_mut();
        let length = packed.len().try_into().map_err(|_| LzcErrorCode::Invalid)?;
        let bytes = packed.as_mut_ptr().cast::<c_char>();
        // SAFETY: the library reads at most `length` bytes, checks their format, and copies what it keeps.
        let number = unsafe { nvpair::nvlist_unpack(bytes, length, &raw mut raw, 0) };
        check_result(number)?;
        NonNull::new(raw).map(Self).ok_or(LzcErrorCode::Lost)
    }

    /// Returns the pointer for a call that reads the list, or adds errors to it, and does not keep it.
    pub(super) fn as_ptr(&self) -> *mut nvpair::nvlist_t {
        self.0.as_ptr()
    }

    /// Adds a value, or replaces the one with this name.
    pub(super) fn add(&mut self, name: &str, value: &NvlistValue) -> Result<(), LzcErrorCode> {
        let name = text(name)?;
        let (list, name) = (self.as_ptr(), name.as_ptr());
        let number = match value {
            // SAFETY: list and name live until the call returns, and the call copies the name.
            NvlistValue::Flag => unsafe { nvpair::nvlist_add_boolean(list, name) },
            // SAFETY: as above.
            NvlistValue::Number(number) => unsafe {
                nvpair::nvlist_add_uint64(list, name, *number)
            },
            // SAFETY: as above.
            NvlistValue::Error(number) => unsafe { nvpair::nvlist_add_int32(list, name, *number) },
            NvlistValue::Text(value) => {
                let value = text(value)?;
                // SAFETY: as above; the call copies the text, too.
                unsafe { nvpair::nvlist_add_string(list, name, value.as_ptr()) }
            }
            NvlistValue::List(values) => {
                let mut inner = Self::new()?;
                for (name, value) in values {
                    inner.add(name, value)?;
                }
                // SAFETY: as above; the call copies the inner list, which is freed here.
                unsafe { nvpair::nvlist_add_nvlist(list, name, inner.as_ptr()) }
            }
            NvlistValue::Other => return Err(LzcErrorCode::Invalid),
        };
        check_result(number)
    }

    /// Returns all entries, in order.
    pub(super) fn entries(&self) -> Vec<(String, NvlistValue)> {
        // SAFETY: this value owns the list, which is valid.
        unsafe { entries(self.as_ptr()) }
    }
}

impl Drop for List {
    fn drop(&mut self) {
        // SAFETY: this value is the only owner of the list, which is not used after this.
        unsafe { nvpair::nvlist_free(self.as_ptr()) }
    }
}

/// Converts a text for the library.
pub(super) fn text(text: &str) -> Result<CString, LzcErrorCode> {
    CString::new(text).map_err(|_| LzcErrorCode::NoText)
}

fn check_result(number: c_int) -> Result<(), LzcErrorCode> {
    if number == 0 { Ok(()) } else { Err(LzcErrorCode::of(number)) }
}

/// Returns all entries of a list.
///
/// # Safety
/// The pointer must point to a valid list that does not change meanwhile.
unsafe fn entries(list: *mut nvpair::nvlist_t) -> Vec<(String, NvlistValue)> {
    let mut found = Vec::new();
    // SAFETY: the caller guarantees that the list is valid, and null requests the first pair.
    let mut pair = unsafe { nvpair::nvlist_next_nvpair(list, null_mut()) };
    while !pair.is_null() {
        // SAFETY: the pair belongs to this list. Its name ends with a zero byte and lives as long as the list.
        let name = unsafe { CStr::from_ptr(nvpair::nvpair_name(pair)) };
        // SAFETY: the pair belongs to this list.
        found.push((name.to_string_lossy().into_owned(), unsafe { value(pair) }));
        // SAFETY: as for the first pair, and the pair belongs to this list.
        pair = unsafe { nvpair::nvlist_next_nvpair(list, pair) };
    }
    found
}

/// Returns the value of a pair.
///
/// # Safety
/// The pointer must point to a pair of a valid list that does not change meanwhile.
unsafe fn value(pair: *mut nvpair::nvpair_t) -> NvlistValue {
    // SAFETY: guaranteed by the caller.
    let kind = unsafe { nvpair::nvpair_type(pair) };
    let found = match kind {
        nvpair::data_type_t::DATA_TYPE_BOOLEAN => Some(NvlistValue::Flag),
        nvpair::data_type_t::DATA_TYPE_INT32 => {
            let mut found = 0;
            // SAFETY: the pair is valid, and the place for its value is a local variable.
            let number = unsafe { nvpair::nvpair_value_int32(pair, &raw mut found) };
            (number == 0).then_some(NvlistValue::Error(found))
        }
        nvpair::data_type_t::DATA_TYPE_UINT64 => {
            let mut found = 0;
            // SAFETY: as above.
            let number = unsafe { nvpair::nvpair_value_uint64(pair, &raw mut found) };
            (number == 0).then_some(NvlistValue::Number(found))
        }
        nvpair::data_type_t::DATA_TYPE_STRING => {
            let mut found = null_mut();
            // SAFETY: as above.
            let number = unsafe { nvpair::nvpair_value_string(pair, &raw mut found) };
            // SAFETY: the text ends with a zero byte and lives as long as the pair.
            let read = || unsafe { CStr::from_ptr(found) }.to_string_lossy().into_owned();
            (number == 0).then(|| NvlistValue::Text(read()))
        }
        nvpair::data_type_t::DATA_TYPE_NVLIST => {
            let mut found = null_mut();
            // SAFETY: as above.
            let number = unsafe { nvpair::nvpair_value_nvlist(pair, &raw mut found) };
            // SAFETY: the inner list is part of the pair.
            (number == 0).then(|| NvlistValue::List(unsafe { entries(found) }))
        }
        _ => None,
    };
    found.unwrap_or(NvlistValue::Other)
}
