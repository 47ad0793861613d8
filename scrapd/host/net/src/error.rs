//! Errors and problems of the network of grains. The messages state how to fix them.

use std::net::IpAddr;
use std::path::PathBuf;

use scrap_schema::id::{GrainId, Name};
use thiserror::Error;

/// Error of an operation on the network.
#[derive(Debug, Error)]
pub enum NetError {
    /// A program is not installed or cannot be started.
    #[error("the program `{program}` cannot be started: install the package `{package}`")]
    Program {
        /// The program.
        program: &'static str,
        /// Debian package that contains the program.
        package: &'static str,
        /// Error of the operating system.
        #[source]
        source: std::io::Error,
    },
    /// A program has failed.
    #[error("`{program}` failed: {message}")]
    Refused {
        /// The program.
        program: &'static str,
        /// Its error message.
        message: String,
    },
    /// The daemon lacks the permission.
    #[error("`{program}` may not change the network: run the daemon as root or with CAP_NET_ADMIN")]
    Permission {
        /// The program that has failed.
        program: &'static str,
    },
    /// The output of a program is invalid.
    #[error("the output of `{program}` is invalid")]
    Answer {
        /// The program.
        program: &'static str,
        /// Position and reason of the error.
        #[source]
        source: serde_json::Error,
    },
    /// The interface to the LAN does not exist.
    #[error(
        "the uplink `{uplink}` does not exist: set `uplink` under `[network]` to the LAN interface of this node (`ip link` lists them)"
    )]
    NoUplink {
        /// Name of the interface.
        uplink: String,
    },
    /// A setting of the machine prevents the network of grains.
    #[error("{problem}\n  hint: {hint}")]
    Host {
        /// What fails, and why.
        problem: String,
        /// How the operator fixes it.
        hint: String,
    },
    /// A setting is invalid.
    #[error("`{value}` is not a valid {what}: {why}")]
    Setting {
        /// Name of the setting.
        what: &'static str,
        /// Its value.
        value: String,
        /// Reason why it is invalid.
        why: &'static str,
    },
    /// The network configuration of a grain is invalid.
    #[error("the network configuration of grain {grain} is invalid: {why}")]
    Attachment {
        /// The grain.
        grain: GrainId,
        /// The problem, and how to fix it.
        why: String,
    },
    /// Two grains use the same value.
    #[error("grains {first} and {second} have the same {what} {value}: change one of them")]
    Same {
        /// The kind of the value.
        what: &'static str,
        /// The value as text.
        value: String,
        /// The first grain.
        first: GrainId,
        /// The second grain.
        second: GrainId,
    },
    /// A grain has an IPv6 address, but this machine does not support IPv6.
    #[error("grain {grain} has the address {address}, but this machine has no IPv6")]
    NoFamily {
        /// The grain.
        grain: GrainId,
        /// Its address.
        address: IpAddr,
    },
    /// A grain cannot use its second network. It still has the first one.
    #[error("grain {grain} cannot use its second network `{network}`: {why}")]
    SecondNetwork {
        /// The grain.
        grain: GrainId,
        /// Name of the network.
        network: Name,
        /// The problem, and how to fix it.
        why: String,
    },
    /// A step for a tunnel has failed.
    #[error("cannot {work}")]
    Tunnel {
        /// The step.
        work: String,
        /// Error of the operating system.
        #[source]
        source: std::io::Error,
    },
    /// A setting of the kernel cannot be read or written.
    #[error("cannot set {} to `{value}`", path.display())]
    Kernel {
        /// Path of the setting.
        path: PathBuf,
        /// The new value.
        value: String,
        /// Error of the operating system.
        #[source]
        source: std::io::Error,
    },
    /// The file with the original settings of the kernel cannot be read or written.
    #[error("cannot use {}, which contains the original kernel settings", path.display())]
    Memory {
        /// Path of the file.
        path: PathBuf,
        /// Error of the operating system.
        #[source]
        source: std::io::Error,
    },
    /// ARP or neighbour discovery packets cannot be sent or received.
    #[error("cannot {work} on `{uplink}`")]
    Wire {
        /// The failed operation.
        work: &'static str,
        /// The interface.
        uplink: String,
        /// Error of the operating system.
        #[source]
        source: std::io::Error,
    },
    /// The interfaces of this machine cannot be listed.
    #[error("the interfaces of this machine cannot be listed")]
    Interfaces(#[source] std::io::Error),
    /// There are still grains with an interface on this node.
    #[error("grains still use the interfaces {}: stop them first, because without these rules they can reach every address", interfaces.join(", "))]
    Attached {
        /// These interfaces on the host.
        interfaces: Vec<String>,
    },
}

impl NetError {
    /// Returns whether this error affects the network of the given grain. An error that concerns only other grains does
    /// not.
    #[must_use]
    pub fn affects(&self, grain: GrainId) -> bool {
        match self {
            Self::Attachment { grain: of, .. }
            | Self::NoFamily { grain: of, .. }
            | Self::SecondNetwork { grain: of, .. } => *of == grain,
            Self::Same { first, second, .. } => *first == grain || *second == grain,
            Self::Program { .. }
            | Self::Refused { .. }
            | Self::Permission { .. }
            | Self::Answer { .. }
            | Self::NoUplink { .. }
            | Self::Host { .. }
            | Self::Setting { .. }
            | Self::Kernel { .. }
            | Self::Memory { .. }
            | Self::Wire { .. }
            | Self::Tunnel { .. }
            | Self::Interfaces(_)
            | Self::Attached { .. } => true,
        }
    }
}

/// Severity of a network problem.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NetSeverity {
    /// Another program or user has removed a protection, or has cut grains off. This is repaired, but can happen again.
    Tampered,
    /// The problem remains until the operator fixes it.
    Lasting,
    /// The problem is repaired automatically, or disappears by itself.
    Passing,
}

impl NetProblem {
    /// Returns the severity.
    #[must_use]
    pub fn severity(&self) -> NetSeverity {
        match self {
            Self::NoTable(_)
            | Self::TableChanged(_)
            | Self::NoFilter(_)
            | Self::AnchorChanged(_) => NetSeverity::Tampered,
            Self::NoUplink(_)
            | Self::UplinkDown(_)
            | Self::OtherFirewall(_)
            | Self::Host(_)
            | Self::Refused(_) => NetSeverity::Lasting,
            Self::NotLoaded(_)
            | Self::Missing(_)
            | Self::Unwanted(_)
            | Self::Pending(_)
            | Self::Kernel { .. }
            | Self::Unclear(_) => NetSeverity::Passing,
        }
    }
}

/// A difference between the present and the required state of the network.
#[derive(Debug, Error)]
pub enum NetProblem {
    /// The interface to the LAN does not exist.
    #[error("the uplink `{0}` does not exist: no grain can be reached")]
    NoUplink(String),
    /// The interface to the LAN is down.
    #[error("the uplink `{0}` is down: no grain can be reached")]
    UplinkDown(String),
    /// A chain of another firewall drops packets of grains.
    #[error(
        "the firewall chain `{0}` drops packets of grains, so other machines cannot reach them: let it accept packets with the mark 0x2000000, as docs/networking.md shows"
    )]
    OtherFirewall(String),
    /// The nftables table was deleted. Packets of grains are dropped until it is restored.
    #[error("the nftables table `{0}` is missing: grains have no network until it is restored")]
    NoTable(String),
    /// The nftables table was changed.
    #[error("the nftables table `{0}` was changed by another program")]
    TableChanged(String),
    /// The nftables table exists, but the daemon has not loaded its current version yet, or has failed to do so.
    #[error("scrapd has not loaded the nftables table `{0}` yet")]
    NotLoaded(String),
    /// A policy, route, address or proxy entry is missing.
    #[error("missing: `ip {0}`")]
    Missing(String),
    /// An entry of SCRAP exists that is not needed any more.
    #[error("obsolete: `ip {0}`")]
    Unwanted(String),
    /// A setting of the kernel has another value.
    #[error("{path} is `{is}` and should be `{should}`")]
    Kernel {
        /// Path below `/proc/sys`.
        path: String,
        /// Present value.
        is: String,
        /// Required value.
        should: String,
    },
    /// An interface has no filter. Without the nftables table, the grain could send packets with a false source.
    #[error("the interface `{0}` has no `tc` filter")]
    NoFilter(String),
    /// The rules in the anchor of pf were flushed or changed.
    #[error("the pf anchor `{0}` was flushed or changed by another program")]
    AnchorChanged(String),
    /// The daemon has to run this command on FreeBSD.
    #[error("pending: `{0}`")]
    Pending(String),
    /// The operator has to correct a setting of the machine.
    #[error(transparent)]
    Host(NetError),
    /// A grain lacks one or both of its networks.
    #[error("the network of a grain is incomplete")]
    Refused(#[source] NetError),
    /// The state of the network could not be read.
    #[error("cannot check the network of grains")]
    Unclear(#[source] NetError),
}
