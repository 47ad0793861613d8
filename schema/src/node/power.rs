//! The power supply of a node, and the address under which it can be woken.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::text::{InvalidText, serde_as_text};
use crate::time::Timestamp;

/// The power supply of a node, as its UPS reports it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum PowerSupply {
    /// The node has mains power.
    Mains,
    /// The node runs on a battery.
    Battery,
    /// The battery is nearly empty, and the node is about to shut down.
    LowBattery,
}

impl fmt::Display for PowerSupply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Mains => "mains power",
            Self::Battery => "battery",
            Self::LowBattery => "a low battery",
        })
    }
}

/// The battery on which a node runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Battery {
    /// When the node reported that mains power has failed.
    pub since: Timestamp,
    /// When the battery will be empty. `null` if the UPS has not reported it.
    pub empty_at: Option<Timestamp>,
    /// Whether the node is about to shut down.
    pub low: bool,
}

/// The hardware address of an Ethernet interface.
#[derive(Debug, Clone, Copy, PartialEq, Eq, utoipa::ToSchema)]
#[schema(value_type = String, example = "52:54:00:12:34:56")]
pub struct MacAddress(pub [u8; 6]);

impl FromStr for MacAddress {
    type Err = InvalidText;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let byte = |pair: &str| {
            let is_pair = pair.len() == 2 && pair.bytes().all(|digit| digit.is_ascii_hexdigit());
            u8::from_str_radix(pair, 16).ok().filter(|_| is_pair)
        };
        let bytes: Option<Vec<u8>> = text.split([':', '-']).map(byte).collect();
        let bytes = bytes.and_then(|bytes| bytes.try_into().ok());
        let reason = "write six pairs of hexadecimal digits, such as 52:54:00:12:34:56";
        bytes.map(Self).ok_or_else(|| InvalidText::new(text.to_owned(), "a MAC address", reason))
    }
}

impl fmt::Display for MacAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.map(|byte| format!("{byte:02x}")).join(":"))
    }
}

serde_as_text!(MacAddress);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mac_address_has_six_pairs_of_digits() {
        for (text, expected) in [
            ("52:54:00:0a:34:56", Some("52:54:00:0a:34:56")),
            ("52-54-00-0A-34-56", Some("52:54:00:0a:34:56")),
            ("52:54:00:0a:34", None),
            ("52:54:00:0a:34:56:78", None),
            ("52:54:00:+a:34:56", None),
            ("52:54:0:0a:34:56", None),
            ("", None),
        ] {
            let parsed = text.parse::<MacAddress>().ok().map(|it| it.to_string());
            assert_eq!(parsed.as_deref(), expected, "{text}");
        }
    }
}
