//! Adapts a project to a cluster that has a node before version 0.1.7.
//!
//! **Invariant:** a project that version 0.1.6 accepts results in a spec that it can decode.

use scrap_schema::spec::Amounts;
use scrap_schema::spec::app::App;
use scrap_schema::unit::{Bytes, MilliCpu};

use crate::network::merge_networks;
use crate::{Project, Remark};

/// Memory for a service without a limit of its own.
const SERVICE_MEMORY: Bytes = Bytes(512 << 20);

/// The hint for [`fixed_sizes_note`].
pub const FIXED_SIZES_HINT: &str =
    "after the upgrade of all nodes, set `cpu`, `memory` and `disk` in its `resources` to `auto`";

impl Project {
    /// Leaves out what older nodes cannot decode. Call it before [`Project::document`].
    pub fn for_older_nodes(&mut self) {
        self.has_older_nodes = true;
        let before = self.app.clone();
        merge_networks(&mut self.app);
        for service in self.app.services.values_mut() {
            service.devices.clear();
            (service.process.tty, service.process.stdin_open) = (false, false);
            service.network.ipv6 = None;
            service.health.iter_mut().for_each(|it| it.start_every = None);
            service.mounts.iter_mut().for_each(|it| (it.options, it.name) = (Vec::new(), None));
        }
        if self.app != before {
            let message = "a node is older than version 0.1.7, so all services share one network and all devices, and \
                `start_interval`, `tty`, `stdin_open` and the options of `tmpfs` have no effect";
            let file = self.notices.first().map(|it| it.file.clone()).unwrap_or_default();
            let hint = "apply the project again after the upgrade of all nodes";
            self.notices.push(Remark::about(file, message, hint));
        }
    }
}

/// Returns the sizes of a new application while they cannot be `auto`.
#[must_use]
pub fn fixed_sizes(app: &App) -> Amounts {
    let memory = app.services.values().map(|it| it.process.memory.unwrap_or(SERVICE_MEMORY).0);
    let memory = Bytes(memory.fold(0, u64::saturating_add));
    Amounts { cpu: MilliCpu(1000), memory, disk: Bytes(20 << 30) }
}

/// Describes the sizes that a new application has got.
#[must_use]
pub fn fixed_sizes_note(Amounts { cpu, memory, disk }: Amounts) -> String {
    let cores = if cpu == MilliCpu(1000) { "core" } else { "cores" };
    format!(
        "a node is older than version 0.1.7, so the application gets fixed limits: {cpu} {cores}, {memory} of memory and {disk} of disk"
    )
}
