//! Gives the backend for pf access to this FreeBSD machine: its programs, and its interfaces through bpf(4). Also
//! sets the socket options for broadcasts.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::mem::offset_of;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::{AsFd, AsRawFd as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use scrap_host_os::sys::machine::broadcast_address;

use super::error::NetError;
use super::name_servers;
use super::pf::{Command, FrameDevice, PfNet, System};
use super::program::NetProgram;

/// The network backend of this platform.
pub type PlatformNet = PfNet<FreeBsd>;

/// Socket option of ip(4) that the crate `libc` lacks.
const IP_ONESBCAST: libc::c_int = 23;
/// Number of bytes that the filter keeps of a frame. The target of a neighbour advertisement ends at 78.
const CAPTURED: u32 = 128;
/// Classic BPF program that keeps ARP and ICMPv6: code, jump if true, jump if false, operand.
const FILTER: [(u16, u8, u8, u32); 7] = [
    (40, 0, 0, 12),     // A = type of the frame
    (21, 3, 0, 0x0806), // ARP: keep
    (21, 0, 3, 0x86dd), // IPv6: continue, else drop
    (48, 0, 0, 20),     // A = next header
    (21, 0, 1, 58),     // ICMPv6: keep, else drop
    (6, 0, 0, CAPTURED),
    (6, 0, 0, 0),
];

/// This machine.
#[derive(Debug, Default)]
pub struct FreeBsd;

impl System for FreeBsd {
    type Device = Bpf;

    async fn run(&self, command: &Command) -> Result<String, NetError> {
        let program = NetProgram { name: command.program, package: "base" };
        let arguments: Vec<&str> = command.arguments.iter().map(String::as_str).collect();
        program.run(&arguments, &command.input).await.map_err(|error| match error {
            NetError::Program { program, source, .. } => NetError::Host {
                problem: format!("cannot start the program `{program}`: {source}"),
                hint: "start scrapd with /sbin, /usr/sbin and /usr/bin in `PATH`".to_owned(),
            },
            error => error,
        })
    }

    fn open_device(&self, interface: &str) -> io::Result<Bpf> {
        Bpf::open(interface)
    }

    fn resolver_lists(&self) -> Vec<String> {
        name_servers::read_lists()
    }
}

/// A bpf device that is attached to an interface.
#[derive(Debug)]
pub struct Bpf {
    file: File,
    /// The kernel rejects a read whose size differs from that of its buffer.
    buffer: Vec<u8>,
}

/// The layout of `struct ifreq`: a name, and a union that `BIOCSETIF` does not use.
#[repr(C, align(8))]
struct InterfaceRequest([u8; size_of::<libc::ifreq>()]);

impl Bpf {
    #[expect(unsafe_code, reason = "no dependency has the requests of bpf")]
    fn open(interface: &str) -> io::Result<Self> {
        if interface.len() >= libc::IFNAMSIZ {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        let mut request = InterfaceRequest([0; size_of::<libc::ifreq>()]);
        request.0.iter_mut().zip(interface.bytes()).for_each(|(to, byte)| *to = byte);
        let mut steps = FILTER.map(|(code, jt, jf, k)| libc::bpf_insn { code, jt, jf, k });
        let bf_len = steps.len().try_into().map_err(io::Error::other)?;
        let mut filter = libc::bpf_program { bf_len, bf_insns: steps.as_mut_ptr() };
        let (mut immediate, mut size): (libc::c_uint, libc::c_uint) = (1, 0);
        let mut options = File::options();
        let file =
            options.read(true).write(true).custom_flags(libc::O_NONBLOCK).open("/dev/bpf")?;
        // SAFETY: each value has the type that bpf(4) gives for its request. `steps` outlives the call that copies it.
        unsafe {
            control(&file, libc::BIOCSETF, &mut filter)?;
            control(&file, libc::BIOCSETIF, &mut request)?;
            control(&file, libc::BIOCIMMEDIATE, &mut immediate)?;
            control(&file, libc::BIOCGBLEN, &mut size)?;
        }
        Ok(Self { file, buffer: vec![0; size.try_into().map_err(io::Error::other)?] })
    }
}

/// Calls `ioctl`.
///
/// # Safety
/// `T` must be the type of the argument of `request`, and the pointers in it must be valid.
#[expect(unsafe_code, reason = "no dependency has the requests of bpf")]
unsafe fn control<T>(file: &File, request: libc::c_ulong, value: &mut T) -> io::Result<()> {
    // SAFETY: the descriptor is open, and the caller guarantees the type of the value.
    match unsafe { libc::ioctl(file.as_raw_fd(), request, std::ptr::from_mut(value)) } {
        -1 => Err(io::Error::last_os_error()),
        _ => Ok(()),
    }
}

impl FrameDevice for Bpf {
    fn send(&mut self, frame: &[u8]) -> io::Result<()> {
        self.file.write_all(frame)
    }

    fn receive(&mut self, timeout: Duration) -> io::Result<Vec<Vec<u8>>> {
        let timeout = Timespec::try_from(timeout).map_err(io::Error::other)?;
        match poll(&mut [PollFd::new(&self.file, PollFlags::IN)], Some(&timeout)) {
            Ok(0) | Err(Errno::INTR) => return Ok(Vec::new()),
            Ok(_) => (),
            Err(errno) => return Err(errno.into()),
        }
        let length = match self.file.read(&mut self.buffer) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => 0,
            result => result?,
        };
        let mut rest = self.buffer.get(..length).unwrap_or_default();
        let mut frames = Vec::new();
        while let Some(frame) = next_frame(&mut rest) {
            frames.push(frame.to_vec());
        }
        Ok(frames)
    }
}

/// Takes a record from the data of a read: a `struct bpf_hdr`, the frame, and padding.
fn next_frame<'a>(data: &mut &'a [u8]) -> Option<&'a [u8]> {
    let captured = data.get(offset_of!(libc::bpf_hdr, bh_caplen)..)?.first_chunk()?;
    let header = data.get(offset_of!(libc::bpf_hdr, bh_hdrlen)..)?.first_chunk()?;
    let start = usize::from(u16::from_ne_bytes(*header));
    let end = start + usize::try_from(u32::from_ne_bytes(*captured)).ok()?;
    let frame = data.get(start..end).filter(|_| start > 0)?;
    *data = data.get(end.next_multiple_of(libc::BPF_ALIGNMENT)..).unwrap_or_default();
    Some(frame)
}

/// Lets a socket bind to an address that no interface has. 255.255.255.255 is such an address.
pub(super) fn allow_any_address(socket: impl AsFd) -> io::Result<()> {
    enable_option(socket, libc::IP_BINDANY)
}

/// Prepares a socket for a broadcast from `source`, and returns the destination for the call. For 255.255.255.255, the
/// kernel does not select the interface by the source. The call therefore uses the broadcast address of the source's
/// network, and the kernel writes 255.255.255.255 into the datagram.
pub(super) fn direct_broadcast(
    socket: impl AsFd,
    source: Ipv4Addr,
    to: SocketAddrV4,
) -> io::Result<SocketAddrV4> {
    if !to.ip().is_broadcast() {
        return Ok(to);
    }
    enable_option(socket, IP_ONESBCAST)?;
    Ok(SocketAddrV4::new(broadcast_address(source)?, to.port()))
}

#[expect(unsafe_code, reason = "no dependency has `IP_ONESBCAST`")]
fn enable_option(socket: impl AsFd, option: libc::c_int) -> io::Result<()> {
    let on: libc::c_int = 1;
    let size = size_of_val(&on).try_into().map_err(io::Error::other)?;
    let (socket, value) = (socket.as_fd().as_raw_fd(), std::ptr::from_ref(&on).cast());
    // SAFETY: the descriptor is open, and the kernel reads only `size` bytes of `on`.
    match unsafe { libc::setsockopt(socket, libc::IPPROTO_IP, option, value, size) } {
        -1 => Err(io::Error::last_os_error()),
        _ => Ok(()),
    }
}
