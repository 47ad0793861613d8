//! Extended attributes of open files. Their names begin with the namespace, such as `user.`. A file system without
//! attributes causes the error `EOPNOTSUPP`.

#[cfg(target_os = "freebsd")]
mod freebsd;
#[cfg(target_os = "linux")]
mod linux;
#[cfg(target_os = "macos")]
mod macos;

#[cfg(target_os = "freebsd")]
pub use freebsd::{MISSING, get, list, remove, set};
#[cfg(target_os = "linux")]
pub use linux::{MISSING, get, list, read_all, remove, set, split_names};
#[cfg(target_os = "macos")]
pub use macos::{MISSING, get, list, remove, set};

/// Splits a result of extattr_list_fd(2) of FreeBSD, in which each name follows its length.
#[cfg(any(test, target_os = "freebsd"))]
fn attribute_names(mut list: &[u8]) -> Option<Vec<&[u8]>> {
    let mut names = Vec::new();
    while let Some((length, rest)) = list.split_first() {
        let (name, rest) = rest.split_at_checked(usize::from(*length))?;
        names.push(name);
        list = rest;
    }
    Some(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attribute_names_follow_their_lengths() {
        assert_eq!(attribute_names(b"\x04note\x01a"), Some(vec![&b"note"[..], b"a"]));
        assert_eq!(attribute_names(b""), Some(vec![]));
        assert_eq!(attribute_names(b"\x04not"), None);
    }
}
