//! The devices that a grain requests.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::id::Name;
use crate::strict::truncate;
use crate::text::{InvalidText, as_text};

/// The folder with the devices of all GPUs.
pub const GPUS: &str = "/dev/dri";
const BY_ID: &str = "/dev/serial/by-id/";
/// The beginnings of the paths of serial ports. The terminals of the node, such as `/dev/tty1`, have a digit there.
const PORTS: [&str; 2] = ["/dev/tty", "/dev/cua"];

/// A device of the node in a grain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct GrainDevice {
    /// The device, as `scrapctl node devices` lists it.
    pub source: DeviceSource,
    /// Its path in the grain, below `/dev`. The default is that of `source`, `/dev/usb-VENDOR-PRODUCT` or `/dev/NAME`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// Whether the grain also runs on nodes without the device.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub optional: bool,
}

impl GrainDevice {
    /// Returns its path in the grain.
    #[must_use]
    pub fn target(&self) -> String {
        self.path.clone().unwrap_or_else(|| match &self.source {
            DeviceSource::Usb(id) => format!("/dev/usb-{:04x}-{:04x}", id.vendor, id.product),
            DeviceSource::Path(path) => path.clone(),
            DeviceSource::Named(name) => format!("/dev/{name}"),
        })
    }
}

/// Selects a device of a node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum DeviceSource {
    /// A USB device, wherever it is plugged in.
    Usb(UsbId),
    /// A path on the node.
    Path(String),
    /// A name under `[devices]` in the configuration of nodes.
    Named(Name),
}

/// Identifies a USB device: `usb:VENDOR:PRODUCT`, optionally with `:SERIAL`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct UsbId {
    /// Number of the vendor.
    pub vendor: u16,
    /// Number of the product.
    pub product: u16,
    /// Serial number.
    pub serial: Option<String>,
}

impl DeviceSource {
    /// Returns whether the text means the same device on every node. A port such as `/dev/ttyUSB0` does not.
    #[must_use]
    pub fn is_portable(&self) -> bool {
        !matches!(self, Self::Path(path) if PORTS.iter().any(|port| path.starts_with(port)))
    }
}

/// Returns whether a path is absolute, and has only characters that need no quoting in any configuration.
#[must_use]
pub fn is_plain_path(path: &str) -> bool {
    let is_letter = |letter: char| letter.is_ascii_alphanumeric() || "._-+@:".contains(letter);
    let is_name = |name: &str| !matches!(name, "" | "." | "..") && name.chars().all(is_letter);
    path.len() <= 200 && path.strip_prefix('/').is_some_and(|rest| rest.split('/').all(is_name))
}

fn bad_device(text: &str, why: &str) -> InvalidText {
    InvalidText::new(truncate(text), "a device for grains", why)
}

impl FromStr for UsbId {
    type Err = InvalidText;

    fn from_str(text: &str) -> Result<Self, InvalidText> {
        let parse = || {
            let mut parts = text.strip_prefix("usb:")?.splitn(3, ':');
            let mut number = || {
                let is_hex = |it: &&str| it.len() == 4 && it.bytes().all(|b| b.is_ascii_hexdigit());
                u16::from_str_radix(parts.next().filter(is_hex)?, 16).ok()
            };
            let (vendor, product) = (number()?, number()?);
            let serial = parts.next().map(str::to_owned);
            let is_serial = |it: &String| !it.contains('/') && is_plain_path(&format!("/{it}"));
            serial.as_ref().is_none_or(is_serial).then_some(Self { vendor, product, serial })
        };
        let why = "write `usb:VENDOR:PRODUCT` or `usb:VENDOR:PRODUCT:SERIAL`, as `scrapctl node devices` lists it";
        parse().ok_or_else(|| bad_device(text, why))
    }
}

impl FromStr for DeviceSource {
    type Err = InvalidText;

    fn from_str(text: &str) -> Result<Self, InvalidText> {
        let invalid = |why| bad_device(text, why);
        if text.starts_with("usb:") {
            return text.parse().map(Self::Usb);
        }
        if !text.starts_with('/') {
            let why = "write `usb:VENDOR:PRODUCT`, a path such as `/dev/dri`, or a name, as `scrapctl node devices` lists them";
            return text.parse().map(Self::Named).map_err(|_| invalid(why));
        }
        let path = text.strip_suffix('/').unwrap_or(text);
        let is_port = |port: &&str| {
            path.strip_prefix(port).is_some_and(|rest| rest.starts_with(char::is_alphabetic))
        };
        let is_known = [GPUS, "/dev/net/tun", "/dev/fuse"].contains(&path)
            || [BY_ID, "/dev/dri/"].iter().any(|folder| path.starts_with(folder))
            || PORTS.iter().any(is_port);
        if is_known && is_plain_path(path) {
            return Ok(Self::Path(path.to_owned()));
        }
        Err(invalid(if path.starts_with("/dev/bus/usb") {
            "it would include the disks of the node; name one device as `usb:VENDOR:PRODUCT`, as `scrapctl node devices` lists it"
        } else {
            "disks and other devices that give control of the node are refused; grains can have USB devices, serial ports, `/dev/dri`, `/dev/net/tun`, `/dev/fuse`, and what a node names under `[devices]` (docs/devices.md)"
        }))
    }
}

impl fmt::Display for UsbId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "usb:{:04x}:{:04x}", self.vendor, self.product)?;
        self.serial.iter().try_for_each(|serial| write!(f, ":{serial}"))
    }
}

impl fmt::Display for DeviceSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Usb(id) => id.fmt(f),
            Self::Path(path) => f.write_str(path),
            Self::Named(name) => name.fmt(f),
        }
    }
}

as_text!(UsbId, "`usb:VENDOR:PRODUCT`, optionally with `:SERIAL`.", "usb:1a86:55d4");
as_text!(
    DeviceSource,
    "`usb:VENDOR:PRODUCT`, optionally with `:SERIAL`; a serial port, `/dev/dri`, `/dev/net/tun` or `/dev/fuse`; or a name from the configuration of nodes.",
    "usb:1a86:55d4"
);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sources_round_trip_and_disks_are_refused() {
        for text in [
            "usb:1a86:55d4",
            "usb:303a:1001:F4:12:FA",
            "/dev/ttyUSB0",
            "/dev/serial/by-id/usb-ITead_Sonoff_3.0-if00-port0",
            "/dev/dri/renderD128",
            "zigbee",
        ] {
            assert_eq!(text.parse::<DeviceSource>().unwrap().to_string(), text);
        }
        for text in [
            "/dev/sda",
            "/dev/zfs",
            "/dev/mem",
            "/dev/tty",
            "/dev/tty1",
            "/dev",
            "/dev/bus/usb",
            "/dev/dri/../sda",
            "/dev/ttyUSB0 x",
            "usb:1a86",
            "usb:+a86:55d4",
            "usb:1a86:55d4:",
            "",
        ] {
            text.parse::<DeviceSource>().expect_err(text);
        }
    }
}
