//! The runtime of a witness.
//!
//! **Invariant:** it has no instances, and rejects every start.
//!
//! **Never:** start a program.

use std::net::IpAddr;
use std::path::Path;

use scrap_host_os::ids::IdRange;
use scrap_host_os::processes::Usage;
use scrap_schema::id::GrainId;
use scrap_schema::spec::Limits;
use scrap_schema::time::BootTime;
use scrap_schema::unit::Span;
use tokio::net::TcpStream;

use crate::file_copy::FileCopy;
use crate::{
    CauseResult, Exec, ExecChild, Listener, Listing, LogChunk, Result, Runtime, RuntimeCause,
    RuntimeError, ServiceState, Start, StopOutcome, Window,
};

/// Implementation of [`Runtime`] that runs no grains.
#[derive(Debug, Clone, Copy)]
pub struct NoRuntime;

fn not_running<T>(work: &'static str, grain: GrainId) -> Result<T> {
    Err(RuntimeError { work, grain, cause: RuntimeCause::NotRunning })
}

impl Runtime for NoRuntime {
    async fn list(&self) -> CauseResult<Listing> {
        Ok(Listing::default())
    }

    async fn start(&self, order: Start) -> Result<()> {
        let cause = RuntimeCause::NotPossible {
            what: "a witness runs no grains",
            hint: "use a node with the `data` role",
        };
        Err(RuntimeError { work: "start", grain: order.grain, cause })
    }

    async fn stop(&self, _: GrainId, _: Span) -> Result<StopOutcome> {
        Ok(StopOutcome::Ended)
    }

    async fn extend(&self, _: BootTime) -> CauseResult<Vec<RuntimeError>> {
        Ok(Vec::new())
    }

    async fn arm(&self, grain: GrainId, _: BootTime) -> Result<()> {
        not_running("set the deadline of", grain)
    }

    async fn disarm(&self, grain: GrainId) -> Result<()> {
        not_running("remove the deadline of", grain)
    }

    async fn set_limits(&self, _: GrainId, _: Limits) -> Result<()> {
        Ok(())
    }

    async fn usage(&self, grain: GrainId) -> Result<Usage> {
        not_running("read the usage of", grain)
    }

    async fn logs(&self, grain: GrainId, _: u64, _: Option<u32>, _: usize) -> Result<LogChunk> {
        not_running("read the log of", grain)
    }

    async fn prepare(&self, _: GrainId, _: &Path, _: IdRange) -> CauseResult<()> {
        Ok(())
    }

    async fn exec(&self, exec: Exec) -> Result<ExecChild> {
        not_running("run a program in", exec.grain)
    }

    async fn copy(&self, grain: GrainId, _: &FileCopy) -> Result<ExecChild> {
        not_running("copy files of", grain)
    }

    async fn copy_at_rest(&self, grain: GrainId, _: &Path, _: &FileCopy) -> Result<ExecChild> {
        not_running("copy files of", grain)
    }

    async fn console(&self, grain: GrainId, _: Window) -> Result<ExecChild> {
        not_running("open the console of", grain)
    }

    async fn freeze(&self, grain: GrainId) -> Result<()> {
        not_running("freeze", grain)
    }

    async fn thaw(&self, grain: GrainId) -> Result<()> {
        not_running("thaw", grain)
    }

    async fn services(&self, grain: GrainId) -> Result<Vec<ServiceState>> {
        not_running("list the services of", grain)
    }

    async fn listener(&self, grain: GrainId, _: u16, _: Option<IpAddr>) -> Result<Listener> {
        not_running("read the sockets of", grain)
    }

    async fn connect(&self, grain: GrainId, _: u16, _: Vec<IpAddr>) -> Result<TcpStream> {
        not_running("connect to", grain)
    }

    async fn forget(&self, _: GrainId) -> Result<()> {
        Ok(())
    }
}
