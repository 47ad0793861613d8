//! The content types of copied files, with their permission bits as a parameter. Nodes of all versions forward this
//! header.

/// Content type of a file.
const FILE: &str = "application/octet-stream";
/// Content type of a tar archive with one file and its attributes. Nodes send it only to clients that accept it.
pub const PACKED_FILE: &str = "application/vnd.scrap.file+tar";
/// Name of the parameter.
const MODE: &str = "mode";
/// The bits that are copied: not set-user-ID, set-group-ID and sticky.
const BITS: u32 = 0o777;

/// Returns the content type of a file with these permission bits, such as `application/octet-stream; mode=600`.
#[must_use]
pub fn file_type(mode: Option<u32>) -> String {
    match mode {
        Some(mode) => format!("{FILE}; {MODE}={:o}", mode & BITS),
        None => FILE.to_owned(),
    }
}

/// Returns the permission bits in a content type. `None`: it has no such parameter.
///
/// # Errors
/// Returns the value of the parameter if it is not an octal number up to `777`.
pub fn file_mode(content_type: &str) -> Result<Option<u32>, String> {
    let parameters = content_type.split(';').skip(1);
    let mut parameters = parameters.filter_map(|parameter| parameter.trim().split_once('='));
    let Some((_, text)) = parameters.find(|(name, _)| *name == MODE) else { return Ok(None) };
    let mode = u32::from_str_radix(text, 8).ok().filter(|mode| *mode <= BITS);
    mode.map(Some).ok_or_else(|| text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn content_type_contains_only_permission_bits() {
        for (mode, expected) in
            [(Some(0o600), Some(0o600)), (Some(0o4755), Some(0o755)), (None, None)]
        {
            assert_eq!(file_mode(&file_type(mode)), Ok(expected));
        }
        assert_eq!(file_type(Some(0o600)), "application/octet-stream; mode=600");
    }

    #[test]
    fn invalid_permission_bits_are_rejected() {
        for text in ["4755", "rw", "", "8"] {
            assert_eq!(file_mode(&format!("{FILE};mode={text}")), Err(text.to_owned()));
        }
        assert_eq!(file_mode("application/x-tar; charset=x"), Ok(None));
    }
}
