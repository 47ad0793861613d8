//! The devices, the directories and the network that a node offers to grains.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::id::Name;
use crate::spec::{Cidr, DeviceSource, UsbId};

/// What a node can attach to grains. It changes while the daemon runs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeOffer {
    /// Its devices.
    pub devices: Vec<NodeDevice>,
    /// The names under `[directories]` whose directories exist.
    pub directories: BTreeSet<Name>,
    /// Why its containers cannot write to volumes, as a predicate. `None`: they can.
    pub lacks_idmap: Option<String>,
    /// The network at its uplink.
    #[serde(skip_serializing_if = "crate::is_default")]
    pub lan: Lan,
    /// Why it cannot create tunnels, as a predicate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lacks_tunnel: Option<String>,
}

/// The network at the uplink of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Lan {
    /// The subnets in which the node has an address.
    pub subnets: BTreeSet<Cidr>,
    /// The MAC address of its IPv4 router.
    pub router: Option<String>,
}

impl Lan {
    /// Returns the subnets that both have.
    pub fn shared_with<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a Cidr> {
        self.subnets.intersection(&other.subnets)
    }

    /// Fills in what is missing while the cable is out, or while the router does not respond.
    #[must_use]
    pub fn or(self, before: &Self) -> Self {
        if self == Self::default() {
            return before.clone();
        }
        let is_same = self.shared_with(before).next().is_some();
        Self { router: self.router.or_else(|| before.router.clone().filter(|_| is_same)), ..self }
    }
}

/// A device of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeDevice {
    /// What it is.
    pub kind: DeviceKind,
    /// Its paths on the node. The first one is the device itself.
    pub files: Vec<String>,
    /// Its identity, if it is a USB device.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub usb: Option<UsbId>,
    /// Its name under `[devices]` in the configuration of the node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<Name>,
    /// Manufacturer and product, as the device states them.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// Why no grain can have it, such as `it is a disk`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refused: Option<String>,
}

/// A kind of device.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum DeviceKind {
    /// A serial port, also of a USB device. It belongs to one grain at a time.
    Serial,
    /// Another USB device. It belongs to one grain at a time.
    Usb,
    /// The GPUs.
    Gpu,
    /// Any other device.
    Other,
}

crate::text::display_as_serialized!(DeviceKind);

impl NodeDevice {
    /// Returns whether a request means this device.
    #[must_use]
    pub fn matches(&self, source: &DeviceSource) -> bool {
        match source {
            DeviceSource::Usb(wanted) => self.usb.as_ref().is_some_and(|id| {
                (id.vendor, id.product) == (wanted.vendor, wanted.product)
                    && (wanted.serial.is_none() || wanted.serial == id.serial)
            }),
            DeviceSource::Path(path) => self.files.contains(path),
            DeviceSource::Named(name) => self.name.as_ref() == Some(name),
        }
    }

    /// Returns whether only one grain can have it.
    #[must_use]
    pub fn is_exclusive(&self) -> bool {
        self.usb.is_some() || self.kind == DeviceKind::Serial
    }

    /// Returns the text that selects it best.
    #[must_use]
    pub fn source(&self) -> String {
        let by_id = self.files.iter().find(|path| path.starts_with("/dev/serial/"));
        let path = by_id.or(self.files.first()).cloned();
        let usb = self.usb.as_ref().map(UsbId::to_string);
        self.name.as_ref().map(Name::to_string).or(usb).or(path).unwrap_or_default()
    }
}
