//! A kernel without jails.

use std::io;

use rustix::io::Errno;

use super::Jail;

pub const IS_EMULATED: bool = false;

pub fn run(_command: &[String]) -> io::Result<String> {
    Err(Errno::NOSYS.into())
}

pub fn attach(_name: &str) -> io::Result<()> {
    Err(Errno::NOSYS.into())
}

pub fn remove(_name: &str) -> Result<(), Errno> {
    Err(Errno::NOSYS)
}

pub fn has_name(_id: u64, _name: &str) -> Result<bool, Errno> {
    Err(Errno::NOSYS)
}

pub fn list() -> io::Result<Vec<Jail>> {
    Ok(Vec::new())
}
