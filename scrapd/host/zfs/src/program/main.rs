//! The program `scrap-zfs`: runs one request with libzfs_core. It is started only by the daemon.
//!
//! **Never:** decide anything, or force a receive.

#[expect(unsafe_code, reason = "calls a C library, each call with a SAFETY comment")]
mod calls;
mod error;
#[expect(unsafe_code, reason = "calls a C library, each call with a SAFETY comment")]
mod list;
#[cfg(test)]
mod tests;
mod token;

use std::io::{Write, stderr, stdin, stdout};
use std::os::fd::AsFd;
use std::process::ExitCode;

use scrap_zfs::{ZfsFailure, ZfsRequest};

use calls::LibzfsCore;
use error::{LzcError, LzcErrorCode};

fn main() -> ExitCode {
    let argument = std::env::args_os().nth(1).unwrap_or_default();
    let result = serde_json::from_slice(argument.as_encoded_bytes())
        .map_err(|it| ZfsFailure::Other(format!("only scrapd starts this program: {it}")))
        .and_then(|request| run(&request, &stdin(), &mut stdout()));
    let Err(failure) = result else { return ExitCode::SUCCESS };
    // Without stderr, the status still reports the failure.
    serde_json::to_writer(stderr(), &failure).ok();
    ExitCode::FAILURE
}

fn run(
    request: &ZfsRequest,
    input: &impl AsFd,
    output: &mut (impl AsFd + Write),
) -> Result<(), ZfsFailure> {
    let zfs = LibzfsCore::open()?;
    match request {
        ZfsRequest::Find(name) => zfs.find(name)?,
        ZfsRequest::Snapshot(names, property) => zfs.snapshot(names, property)?,
        ZfsRequest::Destroy(names) => {
            zfs.destroy_snapshots(names).map_err(|error| explain_kept_snapshot(&zfs, error))?;
        }
        ZfsRequest::Hold(snapshot, tag) => zfs.hold(snapshot, tag)?,
        ZfsRequest::Release(snapshot, tag) => zfs.release(snapshot, tag)?,
        ZfsRequest::Bookmark(snapshot, bookmark) => zfs.bookmark(snapshot, bookmark)?,
        ZfsRequest::DestroyBookmark(name) => zfs.destroy_bookmark(name)?,
        ZfsRequest::Estimate(range) => writeln!(output, "{}", zfs.send_space(range)?)
            .map_err(|error| ZfsFailure::Other(error.to_string()))?,
        ZfsRequest::Send(range) => zfs.send(range, output)?,
        ZfsRequest::Receive(destination) => zfs.receive(destination, input)?,
    }
    Ok(())
}

/// Distinguishes a hold or a clone from a snapshot that is only busy for a moment.
fn explain_kept_snapshot(zfs: &LibzfsCore, error: LzcError) -> ZfsFailure {
    let (name, tags) = (&error.on, zfs.holds(&error.on).unwrap_or_default());
    if error.code == LzcErrorCode::Exists {
        ZfsFailure::Held(format!("a clone depends on the snapshot {name}"))
    } else if error.code == LzcErrorCode::Busy && !tags.is_empty() {
        ZfsFailure::Held(format!("snapshot {name} is held by `{}`", tags.join("`, `")))
    } else {
        error.into()
    }
}
