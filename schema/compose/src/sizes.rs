//! The sizes of the grain of a project, and the notices about limits of the grain that affect its services.
//!
//! **Invariant:** an existing grain keeps each size that `x-scrap` does not set.

use scrap_schema::manifest::{Manifest, ManifestKind};
use scrap_schema::spec::GrainSpec;
use scrap_schema::unit::Bytes;

use crate::{Project, Remark};

pub(crate) fn spec_of(manifest: &Manifest) -> Option<&GrainSpec> {
    if let ManifestKind::Grain(spec) = &manifest.kind { Some(spec) } else { None }
}

impl Project {
    /// Adds the notices about fixed limits. `manifest` is what the project makes of `present`.
    pub fn note_sizes(&mut self, present: Option<&Manifest>, manifest: &Manifest) {
        let Some(spec) = spec_of(manifest) else { return };
        let (cpu, memory, pids) = (spec.resources.cpu, spec.resources.memory, spec.pids());
        let mut low = Vec::new();
        for (name, service) in &self.app.services {
            let process = &service.process;
            let mut add = |key, asked: String, limit: String| {
                low.push((
                    key,
                    format!(
                        "service `{name}` asks for {asked}, but the grain is limited to {limit}"
                    ),
                ));
            };
            if let Some(asked) = process.cpu.filter(|it| !spec.has_auto_cpu() && *it > cpu) {
                add("cpu", format!("{asked} cores"), cpu.to_string());
            }
            if let Some(asked) = process.memory.filter(|it| !spec.has_auto_memory() && *it > memory)
            {
                add("memory", format!("{asked} of memory"), memory.to_string());
            }
            if let Some(asked) = process.pids.filter(|it| *it > pids) {
                add("pids", format!("{asked} processes"), pids.to_string());
            }
        }
        if !spec.has_auto_memory() && low.iter().all(|(key, _)| *key != "memory") {
            low.extend(
                self.shared_memory(present.and_then(spec_of), memory).map(|it| ("memory", it)),
            );
        }
        for (key, message) in low {
            let hint = match key {
                "pids" => format!("raise `{key}` in `x-scrap.resources`"),
                _ => format!("set `x-scrap: {{resources: {{{key}: auto}}}}`, or a higher limit"),
            };
            self.notices.push(Remark::about(format!("grain {}", self.name), message, &hint));
        }
    }

    /// Describes a fixed memory limit that suffices for each service, but maybe not for all of them.
    fn shared_memory(&self, present: Option<&GrainSpec>, limit: Bytes) -> Option<String> {
        let limits = self.app.services.values().filter_map(|it| it.process.memory);
        let sum = Bytes(limits.map(Bytes::get).fold(0, u64::saturating_add));
        if sum > limit {
            return Some(format!(
                "the services ask for {sum} of memory together, but the grain is limited to {limit}"
            ));
        }
        let has_more = self.app.services.len() > present?.app()?.services.len();
        (has_more && !self.sets("memory"))
            .then(|| format!("further services add no memory: the grain stays limited to {limit}"))
    }

    /// Returns whether `x-scrap` sets a key of `resources`.
    fn sets(&self, key: &str) -> bool {
        self.extension.get("resources").and_then(|it| it.get(key)).is_some_and(|it| !it.is_null())
    }
}
