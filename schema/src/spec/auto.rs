//! The value `auto` for the CPU, the memory and the disk of an application.
//!
//! Only manifests contain the word. The log and the API contain zero, so the fields keep their types for older clients.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::GrainSpec;
use crate::unit::{Bytes, MilliCpu, Quantity, QuantityVisitor};

/// The word in manifests.
pub const AUTO: &str = "auto";

/// An amount of each resource.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Amounts {
    /// CPU cores.
    pub cpu: MilliCpu,
    /// Memory.
    pub memory: Bytes,
    /// Disk space for files.
    pub disk: Bytes,
}

impl Amounts {
    /// The smallest reservations for resources that are `auto`. A new application starts with them.
    pub const AUTO_MIN: Self =
        Self { cpu: MilliCpu(100), memory: Bytes(128 << 20), disk: Bytes(256 << 20) };
}

impl GrainSpec {
    /// Returns whether `resources.cpu` is `auto`.
    #[must_use]
    pub fn has_auto_cpu(&self) -> bool {
        self.app().is_some() && self.resources.cpu.0 == 0
    }

    /// Returns whether `resources.memory` is `auto`.
    #[must_use]
    pub fn has_auto_memory(&self) -> bool {
        self.app().is_some() && self.resources.memory.0 == 0
    }

    /// Returns whether `resources.disk` is `auto`.
    #[must_use]
    pub fn has_auto_disk(&self) -> bool {
        self.app().is_some() && self.resources.disk.0 == 0
    }

    /// Returns whether any resource is `auto`.
    #[must_use]
    pub fn has_auto_size(&self) -> bool {
        self.has_auto_cpu() || self.has_auto_memory() || self.has_auto_disk()
    }

    /// Returns the amounts in `resources`, with those of `auto` for the resources that are `auto`.
    #[must_use]
    pub fn amounts_or(&self, auto: Amounts) -> Amounts {
        Amounts {
            cpu: if self.has_auto_cpu() { auto.cpu } else { self.resources.cpu },
            memory: if self.has_auto_memory() { auto.memory } else { self.resources.memory },
            disk: if self.has_auto_disk() { auto.disk } else { self.resources.disk },
        }
    }

    /// Returns what a grain with this spec reserves. `granted` is what the leader has derived from its use.
    #[must_use]
    pub fn reserved(&self, granted: Amounts) -> Amounts {
        let (least, kept_free) = (Amounts::AUTO_MIN, self.resources.reserve.unwrap_or_default());
        let incoming = self.incoming().map(|it| it.size).unwrap_or_default();
        self.amounts_or(Amounts {
            cpu: granted.cpu.max(least.cpu),
            memory: granted.memory.max(least.memory),
            disk: granted.disk.max(least.disk).max(kept_free).max(incoming),
        })
    }
}

/// Marks zero with the name [`AUTO`], which only the serializer of manifests writes.
pub(super) fn serialize<T, S>(value: &T, serializer: S) -> Result<S::Ok, S::Error>
where
    T: Serialize + Default + PartialEq,
    S: Serializer,
{
    match *value == T::default() {
        true => serializer.serialize_newtype_struct(AUTO, value),
        false => value.serialize(serializer),
    }
}

pub(super) fn deserialize<'de, T, D>(deserializer: D) -> Result<T, D::Error>
where
    T: Quantity + Default,
    D: Deserializer<'de>,
{
    let parse = |text: &str| if text == AUTO { Ok(T::default()) } else { text.parse() };
    deserializer.deserialize_any(QuantityVisitor::<T>(parse))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::manifest::{ManifestForm, parse};

    const HEAD: &str = "apiVersion: scrap/v1\nkind: Grain\nmetadata: {name: a}\nspec:\n  ";
    const RESOURCES: &str = "resources: {cpu: auto, memory: 1GiB, disk: auto, reserve: 2GiB}";

    #[test]
    fn auto_is_a_word_in_manifests_and_zero_in_the_api() {
        let text = format!("{HEAD}{RESOURCES}\n  app: {{services: {{a: {{image: x}}}}}}");
        let manifest = parse("-", &text).unwrap().remove(0);
        let resources =
            |cpu, disk| json!({"cpu": cpu, "memory": "1GiB", "disk": disk, "reserve": "2GiB"});
        assert_eq!(json!(manifest)["spec"]["resources"], resources(json!(0), "0B"));
        let written = json!(ManifestForm(&manifest));
        assert_eq!(written["spec"]["resources"], resources(json!("auto"), "auto"));
        assert_eq!(parse("-", &json!(manifest).to_string()).unwrap()[0].kind, manifest.kind);
    }

    #[test]
    fn auto_is_rejected_without_an_application() {
        let errors = parse("-", &format!("{HEAD}{RESOURCES}\n  template: debian")).unwrap_err();
        let hinted = errors
            .field_errors()
            .into_iter()
            .filter(|it| it.hint.as_ref().is_some_and(|hint| hint.contains("only an application")));
        let pointers: Vec<_> = hinted.map(|it| it.pointer).collect();
        assert_eq!(pointers, ["/spec/resources/cpu", "/spec/resources/disk"]);
    }
}
