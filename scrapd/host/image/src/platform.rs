//! Detects the operating system and the processor architecture of an unpacked system from the ELF headers of a program
//! in it. Never runs the program.

use std::io::Read as _;
use std::path::Path;

use super::paths::open_file;

/// Programs to inspect. Every usual system has at least one of them.
const PROGRAMS: [&str; 9] = [
    "bin/busybox",
    "usr/bin/busybox",
    "usr/bin/dash",
    "bin/dash",
    "usr/bin/bash",
    "bin/bash",
    "bin/sh",
    "sbin/init",
    "libexec/ld-elf.so.1",
];
/// Number of bytes of a program that are read. Linkers put the program headers and the notes at the beginning.
const HEAD: u64 = 64 << 10;
/// `ELFOSABI_FREEBSD`.
const ABI_FREEBSD: u8 = 9;
/// `PT_NOTE`.
const NOTE_SEGMENT: usize = 4;

/// The operating system and the processor for which a template was built, as far as they are known.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Platform {
    /// `linux` or `freebsd`.
    pub os: Option<String>,
    /// The result of [`architecture_name`].
    pub arch: Option<String>,
}

/// Returns the name that Linux has for an architecture. FreeBSD and OCI images use other names for the same ones.
#[must_use]
pub fn architecture_name(name: &str) -> &str {
    match name {
        "amd64" => "x86_64",
        "arm64" => "aarch64",
        "i386" | "386" => "i686",
        "arm" | "armv7" => "armv7l",
        "riscv" => "riscv64",
        other => other,
    }
}

/// Returns the platform of the system in `tree`. Follows symbolic links inside the tree only.
#[must_use]
pub fn detect(tree: &Path) -> Platform {
    let of_program = PROGRAMS.iter().find_map(|program| {
        let mut head = Vec::new();
        open_file(tree, program)?.take(HEAD).read_to_end(&mut head).ok()?;
        Elf::parse(&head)?.platform()
    });
    // A system for static programs has no others. Only BSD has this file.
    of_program.unwrap_or_else(|| Platform {
        os: open_file(tree, "etc/master.passwd").map(|_| "freebsd".to_owned()),
        arch: None,
    })
}

/// The beginning of an ELF file.
struct Elf<'a> {
    bytes: &'a [u8],
    is_64_bit: bool,
    is_big_endian: bool,
    abi: u8,
}

impl<'a> Elf<'a> {
    fn parse(bytes: &'a [u8]) -> Option<Self> {
        let [0x7f, b'E', b'L', b'F', class @ (1 | 2), order @ (1 | 2), _, abi, ..] = *bytes else {
            return None;
        };
        Some(Self { bytes, is_64_bit: class == 2, is_big_endian: order == 2, abi })
    }

    fn number(&self, at: usize, length: usize) -> Option<usize> {
        let bytes = self.bytes.get(at..at.checked_add(length)?)?.iter();
        let append = |number: u64, byte: &u8| number << 8 | u64::from(*byte);
        let number =
            if self.is_big_endian { bytes.fold(0, append) } else { bytes.rfold(0, append) };
        usize::try_from(number).ok()
    }

    fn platform(&self) -> Option<Platform> {
        let arch = match (self.number(18, 2)?, self.is_64_bit) {
            (3, false) => Some("i686"),
            (62, true) => Some("x86_64"),
            (40, false) => Some("armv7l"),
            (183, true) => Some("aarch64"),
            (243, true) => Some("riscv64"),
            _ => None,
        };
        // FreeBSD also runs programs that only have its note, and not its number in the header.
        let is_freebsd = self.abi == ABI_FREEBSD || self.has_note_of(b"FreeBSD\0").unwrap_or(false);
        let os = if is_freebsd { "freebsd" } else { "linux" };
        Some(Platform { os: Some(os.to_owned()), arch: arch.map(str::to_owned) })
    }

    /// Returns whether a segment of notes contains the name of a vendor. `None`: the headers are invalid.
    fn has_note_of(&self, vendor: &[u8]) -> Option<bool> {
        // The positions of `e_phoff`, `e_phentsize`, `p_offset` and `p_filesz`, and the length of an offset.
        let (table, entry, offset, size, word) =
            if self.is_64_bit { (32, 54, 8, 32, 8) } else { (28, 42, 4, 16, 4) };
        let table = self.number(table, word).filter(|table| *table < self.bytes.len())?;
        let (length, count) = (self.number(entry, 2)?, self.number(entry + 2, 2)?);
        let notes = |index: usize| {
            let header = table.checked_add(index.checked_mul(length)?)?;
            self.number(header, 4).filter(|kind| *kind == NOTE_SEGMENT)?;
            let rest = self.bytes.get(self.number(header + offset, word)?..)?;
            rest.get(..self.number(header + size, word)?)
        };
        let mut segments = (0..count.min(256)).filter_map(notes);
        Some(segments.any(|notes| notes.windows(vendor.len()).any(|name| name == vendor)))
    }
}
