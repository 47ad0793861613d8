//! What differs between containers, jails and processes. [`crate::Runtime`] has the contract of the methods with the same
//! names.
//!
//! **Invariant:** [`crate::supervised`] takes the lock of a grain. Only `after_listing` may try to take it.

use std::future::ready;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use scrap_host_os::ids::IdRange;
use scrap_host_os::processes::Usage;
use scrap_schema::id::GrainId;
use scrap_schema::spec::Limits;
use scrap_schema::unit::Bytes;
use tokio::net::TcpStream;

use crate::file_copy::FileCopy;
use crate::keepers::Keepers;
use crate::{
    CauseResult, Device, Exec, ExecChild, Listener, Listing, RuntimeCause, ServiceAction,
    ServiceState, Start, Window,
};

/// The future of a method of [`Sandbox`].
pub(crate) trait Work<T>: Future<Output = CauseResult<T>> + Send {}

impl<T, F: Future<Output = CauseResult<T>> + Send> Work<T> for F {}

/// A way to run the programs of a grain.
pub(crate) trait Sandbox: Clone + Send + Sync + 'static {
    fn keepers(&self) -> &Arc<Keepers>;

    fn start(&self, order: Start) -> impl Work<()>;

    /// Releases what a grain had on the node, after its stop was verified.
    fn after_stop(&self, _grain: GrainId) -> impl Work<()> {
        ready(Ok(()))
    }

    /// Does the same for the grains that a keeper or the guard has stopped. It is called without a lock.
    fn after_listing(&self, _listing: &Listing) -> impl Future<Output = ()> + Send {
        ready(())
    }

    fn forget(&self, grain: GrainId) -> impl Work<()>;

    fn set_limits(&self, grain: GrainId, limits: Limits) -> impl Work<()>;

    fn set_devices(&self, _grain: GrainId, _devices: &[Device]) -> impl Work<()> {
        ready(Ok(()))
    }

    fn set_images(
        &self,
        _grain: GrainId,
        _images: &[crate::Mount],
        _ids: IdRange,
    ) -> impl Work<()> {
        ready(Err(crate::no_services()))
    }

    fn shrink_memory(&self, _grain: GrainId, _size: Bytes) -> impl Work<()> {
        ready(Ok(()))
    }

    fn usage(&self, grain: GrainId) -> impl Work<Usage>;

    fn usage_of_all(
        &self,
        grains: &[GrainId],
    ) -> impl Future<Output = Vec<(GrainId, Usage)>> + Send {
        async move {
            let mut all = Vec::new();
            for &grain in grains {
                all.extend(self.usage(grain).await.ok().map(|usage| (grain, usage)));
            }
            all
        }
    }

    fn prepare(&self, _grain: GrainId, _data: &Path, _ids: IdRange) -> impl Work<()> {
        ready(Ok(()))
    }

    fn prepare_template(&self, _template: &Path, _may_share: bool) -> impl Work<()> {
        ready(Ok(()))
    }

    fn exec(&self, exec: &Exec) -> impl Work<ExecChild>;

    fn copy(&self, grain: GrainId, copy: &FileCopy) -> impl Work<ExecChild>;

    fn copy_at_rest(&self, _: GrainId, _data: &Path, _: &FileCopy) -> impl Work<ExecChild> {
        ready(Err(RuntimeCause::NotRunning))
    }

    fn console(&self, grain: GrainId, window: Window) -> impl Work<ExecChild>;

    fn freeze(&self, grain: GrainId) -> impl Work<()>;

    fn thaw(&self, grain: GrainId) -> impl Work<()> {
        self.if_running(grain, Ok(()))
    }

    fn services(&self, grain: GrainId) -> impl Work<Vec<ServiceState>>;

    fn control_service(
        &self,
        grain: GrainId,
        service: &str,
        action: ServiceAction,
        limit: Duration,
    ) -> impl Work<()>;

    fn listener(&self, grain: GrainId, port: u16, to: Option<IpAddr>) -> impl Work<Listener>;

    fn connect(&self, grain: GrainId, port: u16, addresses: Vec<IpAddr>) -> impl Work<TcpStream>;

    fn is_installing(&self, _grain: GrainId) -> impl Work<bool> {
        ready(Ok(false))
    }

    /// Returns `result` if the grain runs, and [`RuntimeCause::NotRunning`] otherwise.
    fn if_running<T: Send>(&self, grain: GrainId, result: CauseResult<T>) -> impl Work<T> {
        async move { self.keepers().running_record(grain).await.and(result) }
    }
}
