//! The queue in which the kernel keeps the packets of grains until the daemon releases them (NFQUEUE). The daemon reads
//! only their headers.

use std::io;
use std::os::fd::OwnedFd;

use rustix::io::Errno;
use rustix::net::{RecvFlags, SendFlags};

use crate::hold::{HELD, QUEUE};

/// Types of messages of the subsystem `NFNL_SUBSYS_QUEUE`.
const PACKET: u16 = 0x300;
const VERDICT: u16 = 0x301;
const CONFIG: u16 = 0x302;
/// Length of the headers of netlink and of netfilter.
const HEADERS: usize = 20;
/// Bytes of each packet that the daemon gets: enough for the headers of IP and TCP.
const COPIED: u32 = 80;
/// The kernel drops packets beyond this number.
const QUEUE_MAX: u32 = 16_384;
/// Maximum number of packets that are read, or answered, together.
const BATCH: usize = 128;

/// A packet in the queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QueuedPacket {
    id: u32,
    mark: u32,
    /// Index of the interface from which it came.
    pub interface: u32,
    /// Whether it can tell a client that something is done. Only a TCP segment without data, FIN and RST cannot.
    pub is_answer: bool,
}

/// The queue of this network namespace. When it is closed, the kernel drops its packets.
#[derive(Debug)]
pub struct PacketQueue(OwnedFd);

impl PacketQueue {
    /// Becomes the reader of the queue.
    ///
    /// # Errors
    /// If the kernel has no NFQUEUE, or another process reads the queue.
    pub fn open() -> io::Result<Self> {
        let queue = Self(socket()?);
        let large_packets = 4_u32.to_be_bytes();
        let range = [&COPIED.to_be_bytes()[..], &[2]].concat();
        let bind = [1, 0, 0, 0];
        // `NFQA_CFG_CMD`, `NFQA_CFG_PARAMS`, `NFQA_CFG_QUEUE_MAXLEN`, `NFQA_CFG_MASK`, `NFQA_CFG_FLAGS`.
        let attributes: [(u16, &[u8]); 5] = [
            (1, &bind),
            (2, &range),
            (3, &QUEUE_MAX.to_be_bytes()),
            (4, &large_packets),
            (5, &large_packets),
        ];
        rustix::net::send(&queue.0, &message(CONFIG, &attributes), SendFlags::empty())?;
        // The kernel has answered by now, and only if it has rejected the request.
        let mut answer = [0_u8; 256];
        match rustix::net::recv(&queue.0, &mut answer[..], RecvFlags::DONTWAIT | RecvFlags::PEEK) {
            Ok(_) if answer.get(4..6) == Some(&2_u16.to_ne_bytes()) => {
                let code = answer.get(16..).and_then(<[u8]>::first_chunk).copied();
                Err(io::Error::from_raw_os_error(-code.map_or(0, i32::from_ne_bytes)))
            }
            Ok(_) | Err(Errno::AGAIN) => Ok(queue),
            Err(errno) => Err(errno.into()),
        }
    }

    /// Blocks until there are packets, and returns them in their order.
    ///
    /// # Errors
    /// If the socket cannot be read.
    pub fn receive(&self) -> io::Result<Vec<QueuedPacket>> {
        let (mut packets, mut buffer) = (Vec::new(), [0_u8; 1024]);
        while packets.len() < BATCH {
            let flags = if packets.is_empty() { RecvFlags::empty() } else { RecvFlags::DONTWAIT };
            match rustix::net::recv(&self.0, &mut buffer[..], flags) {
                Ok((length, _)) => packets.extend(buffer.get(..length).and_then(parse)),
                Err(Errno::AGAIN) => break,
                // The kernel has dropped packets that did not fit into the buffer of the socket.
                Err(Errno::NOBUFS | Errno::INTR) => (),
                Err(errno) => return Err(errno.into()),
            }
        }
        Ok(packets)
    }

    /// Lets packets continue in this order, or drops them. Ignores those that the kernel has dropped meanwhile.
    ///
    /// # Errors
    /// If the socket cannot be written.
    pub fn answer(&self, packets: &[QueuedPacket], releases: bool) -> io::Result<()> {
        let verdict = |packet: &QueuedPacket| {
            let header = [u32::from(releases).to_be_bytes(), packet.id.to_be_bytes()].concat();
            message(VERDICT, &[(2, &header), (3, &(packet.mark & !HELD).to_be_bytes())])
        };
        for batch in packets.chunks(BATCH) {
            let messages: Vec<Vec<u8>> = batch.iter().map(verdict).collect();
            rustix::net::send(&self.0, &messages.concat(), SendFlags::empty())?;
        }
        Ok(())
    }

    /// Returns the name of the interface with an index, if it exists.
    #[must_use]
    pub fn interface_name(index: u32) -> Option<String> {
        let name = nix::net::if_::if_indextoname(index).ok()?;
        name.into_string().ok()
    }
}

#[cfg(target_os = "linux")]
fn socket() -> io::Result<OwnedFd> {
    use rustix::net::{AddressFamily, SocketFlags, SocketType, netlink, sockopt};
    let (family, protocol) = (AddressFamily::NETLINK, Some(netlink::NETFILTER));
    let socket = rustix::net::socket_with(family, SocketType::RAW, SocketFlags::CLOEXEC, protocol)?;
    // With the default size, bursts lose packets.
    sockopt::set_socket_recv_buffer_size_force(&socket, 8 << 20).ok();
    Ok(socket)
}

#[cfg(not(target_os = "linux"))]
fn socket() -> io::Result<OwnedFd> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Returns a request to the queue.
fn message(kind: u16, attributes: &[(u16, &[u8])]) -> Vec<u8> {
    let mut body = [[0, 0], QUEUE.to_be_bytes()].concat();
    for (kind, value) in attributes {
        let length = u16::try_from(value.len() + 4).unwrap_or(u16::MAX);
        body.extend([&length.to_ne_bytes()[..], &kind.to_ne_bytes(), value].concat());
        body.resize(body.len().next_multiple_of(4), 0);
    }
    let length = u32::try_from(body.len() + 16).unwrap_or(u32::MAX);
    [&length.to_ne_bytes()[..], &kind.to_ne_bytes(), &1_u16.to_ne_bytes(), &[0; 8], &body].concat()
}

/// Parses a message of the kernel; `None`: it is not about a packet.
fn parse(message: &[u8]) -> Option<QueuedPacket> {
    if message.get(4..6)? != PACKET.to_ne_bytes() {
        return None;
    }
    let (mut id, mut mark, mut interface, mut headers, mut length) = (None, 0, 0, &[][..], None);
    let mut rest = message.get(HEADERS..)?;
    while let Some(&[a, b, c, d]) = rest.first_chunk() {
        let end = usize::from(u16::from_ne_bytes([a, b]));
        let value = rest.get(4..end)?;
        let number = value.first_chunk().copied().map(u32::from_be_bytes);
        match u16::from_ne_bytes([c, d]) {
            1 => id = number,
            3 => mark = number?,
            5 => interface = number?,
            10 => headers = value,
            // The length of the packet, if it was cut.
            13 => length = usize::try_from(number?).ok(),
            _ => (),
        }
        rest = rest.get(end.next_multiple_of(4)..).unwrap_or_default();
    }
    let is_answer = is_empty_segment(headers, length.unwrap_or(headers.len())) != Some(true);
    Some(QueuedPacket { id: id?, mark, interface, is_answer })
}

/// Returns whether an IP packet is a whole TCP segment without data, FIN and RST.
fn is_empty_segment(headers: &[u8], length: usize) -> Option<bool> {
    const TCP: u8 = 6;
    const FIN_OR_RST: u8 = 0x05;
    let start = match *headers.first_chunk::<10>()? {
        [0x45, _, _, _, _, _, 0 | 0x40, 0, _, TCP] => 20,
        [0x60..=0x6f, _, _, _, _, _, TCP, ..] => 40,
        _ => return None,
    };
    let [words, flags] = *headers.get(start + 12..)?.first_chunk()?;
    Some(length == start + usize::from(words >> 4) * 4 && flags & FIN_OR_RST == 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn packet(ip: &[u8], flags: u8, data: usize) -> Vec<u8> {
        let mut tcp = [0; 32];
        (tcp[12], tcp[13]) = (0x80, flags);
        [ip, &tcp, &vec![b'x'; data]].concat()
    }

    #[test]
    fn only_empty_tcp_segments_are_no_answers() {
        let v4 = |fragment: u8, protocol: u8| {
            [&[0x45, 0, 0, 0, 0, 0, fragment, 0, 64, protocol][..], &[0; 10]].concat()
        };
        let v6 = |next: u8| [&[0x60, 0, 0, 0, 0, 0, next][..], &[0; 33]].concat();
        for (case, bytes, is_answer) in [
            ("ACK", packet(&v4(0x40, 6), 0x10, 0), false),
            ("SYN and ACK", packet(&v4(0, 6), 0x12, 0), false),
            ("ACK with IPv6", packet(&v6(6), 0x10, 0), false),
            ("one byte", packet(&v4(0x40, 6), 0x10, 1), true),
            ("more than is copied", packet(&v6(6), 0x10, 9000), true),
            ("FIN", packet(&v4(0x40, 6), 0x11, 0), true),
            ("RST", packet(&v6(6), 0x04, 0), true),
            ("first fragment", packet(&v4(0x20, 6), 0x10, 0), true),
            ("UDP", packet(&v4(0x40, 17), 0x10, 0), true),
            ("extension header", packet(&v6(0), 0x10, 0), true),
            ("nothing", Vec::new(), true),
        ] {
            let length = u32::try_from(bytes.len()).unwrap().to_be_bytes();
            let cut = &bytes[..bytes.len().min(COPIED as usize)];
            let attributes: [(u16, &[u8]); 4] =
                [(1, &[0, 0, 0, 7, 8, 0, 2]), (5, &[0, 0, 0, 3]), (13, &length), (10, cut)];
            let expected = QueuedPacket { id: 7, mark: 0, interface: 3, is_answer };
            assert_eq!(parse(&message(PACKET, &attributes)), Some(expected), "{case}");
        }
    }
}
