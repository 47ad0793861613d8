//! Announces the addresses of grains on the LAN, and checks whether an address is in use. Builds complete frames,
//! because the device adds no headers.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Instant;

use super::machine::no_uplink;
use super::system::{FrameDevice, System};
use crate::error::NetError;
use crate::frames::{
    ALL_NODES, ANSWER_TIMEOUTS, Arp, is_advertisement_of, neighbour_advertisement,
    neighbour_solicitation, solicited_node_address,
};
use crate::interfaces::Interfaces;
use crate::link_local_address;

const IPV6_TYPE: [u8; 2] = [0x86, 0xdd];
const ICMP6: u8 = 58;
/// Length of the Ethernet and the IPv6 header.
const HEADERS: usize = 54;

/// Access to a LAN through an interface of this node.
pub(super) struct LanProbe<D> {
    device: D,
    uplink: String,
    mac: [u8; 6],
    v4: Option<Ipv4Addr>,
    link_local: Ipv6Addr,
}

impl<D: FrameDevice> LanProbe<D> {
    /// Opens an interface, which must exist and have a MAC address.
    pub(super) fn open(
        system: &impl System<Device = D>,
        uplink: &str,
        interfaces: &Interfaces,
    ) -> Result<Self, NetError> {
        let link = interfaces.all.get(uplink).ok_or_else(|| no_uplink(uplink))?;
        let mac = link.mac.ok_or_else(|| no_uplink(uplink))?;
        Ok(Self {
            device: system.open_device(uplink).map_err(failed("use /dev/bpf", uplink))?,
            uplink: uplink.to_owned(),
            mac,
            v4: link.addresses.keys().find_map(|address| match address {
                IpAddr::V4(v4) => Some(*v4),
                IpAddr::V6(_) => None,
            }),
            link_local: interfaces.link_local(uplink).unwrap_or(link_local_address(mac)),
        })
    }

    /// Announces that the address of a grain is on this node.
    pub(super) fn announce(&mut self, address: IpAddr) -> Result<(), NetError> {
        let frames = match address {
            IpAddr::V4(v4) => Arp::announcements(v4, self.mac).into(),
            IpAddr::V6(v6) => vec![self.frame6(ALL_NODES, neighbour_advertisement(v6, self.mac))],
        };
        self.send(&frames).map_err(failed("announce an address", &self.uplink))
    }

    /// Returns whether another machine uses the address. Blocks for up to the sum of [`ANSWER_TIMEOUTS`].
    pub(super) fn in_use(&mut self, address: IpAddr) -> Result<bool, NetError> {
        self.ask(address).map_err(failed("check whether an address is in use", &self.uplink))
    }

    fn ask(&mut self, address: IpAddr) -> io::Result<bool> {
        let questions = match address {
            IpAddr::V4(v4) => Arp::probes(v4, self.mac, self.v4),
            IpAddr::V6(v6) => {
                vec![self.frame6(solicited_node_address(v6), neighbour_solicitation(v6, self.mac))]
            }
        };
        for timeout in ANSWER_TIMEOUTS {
            self.send(&questions)?;
            let until = Instant::now() + timeout;
            while let Some(left) = until.checked_duration_since(Instant::now()) {
                if self.device.receive(left)?.iter().any(|frame| self.is_claim(frame, address)) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    fn send(&mut self, frames: &[Vec<u8>]) -> io::Result<()> {
        frames.iter().try_for_each(|frame| self.device.send(frame))
    }

    /// Returns whether a frame shows that another machine uses the address.
    fn is_claim(&self, frame: &[u8], address: IpAddr) -> bool {
        match address {
            IpAddr::V4(v4) => {
                Arp::parse(frame).is_some_and(|it| it.is_claimed_by_other(v4, self.mac))
            }
            IpAddr::V6(v6) => {
                frame.get(6..12) != Some(&self.mac[..])
                    && frame.get(12..14) == Some(&IPV6_TYPE[..])
                    && frame.get(20) == Some(&ICMP6)
                    && frame.get(HEADERS..).is_some_and(|message| is_advertisement_of(message, v6))
            }
        }
    }

    /// Encodes an ICMPv6 message to a multicast address, and adds its checksum.
    fn frame6(&self, to: Ipv6Addr, mut message: Vec<u8>) -> Vec<u8> {
        let addresses = [self.link_local.octets(), to.octets()].concat();
        let length = u16::try_from(message.len()).unwrap_or(0).to_be_bytes();
        let sum = checksum(&[&addresses[..], &length, &[0, ICMP6], &message].concat());
        if let Some(field) = message.get_mut(2..4) {
            field.copy_from_slice(&sum.to_be_bytes());
        }
        let [.., a, b, c, d] = to.octets();
        let ethernet = [&[0x33, 0x33, a, b, c, d][..], &self.mac, &IPV6_TYPE].concat();
        // Neighbours accept only the hop limit 255, which shows that the packet has passed no router.
        [&ethernet[..], &[0x60, 0, 0, 0], &length, &[ICMP6, 255], &addresses, &message].concat()
    }
}

/// Returns the checksum of RFC 1071 for an even number of bytes.
fn checksum(bytes: &[u8]) -> u16 {
    let words = bytes.as_chunks::<2>().0.iter().map(|word| u16::from_be_bytes(*word));
    !words.fold(0_u16, |sum, word| {
        let (sum, carry) = sum.overflowing_add(word);
        sum + u16::from(carry)
    })
}

fn failed(work: &'static str, uplink: &str) -> impl FnOnce(io::Error) -> NetError + use<> {
    let uplink = uplink.to_owned();
    move |source| NetError::Wire { work, uplink, source }
}
