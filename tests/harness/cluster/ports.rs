//! Reserves a block of ports for one cluster, which no other test process uses. Never uses the ephemeral port range.

use std::net::{Ipv4Addr, TcpListener};

use anyhow::bail;

/// First port of the first block. All blocks are below the ephemeral port range of Linux and FreeBSD.
const FIRST_PORT: u16 = 10_000;
/// Number of ports in a block.
const BLOCK_SIZE: u16 = 64;
const BLOCK_COUNT: u16 = 340;

/// A block of ports. The first port stays open, which keeps other test processes from using the block.
pub struct PortBlock {
    _guard: TcpListener,
    next: u16,
    end: u16,
}

impl PortBlock {
    /// Reserves a free block.
    ///
    /// # Errors
    /// All blocks are in use.
    pub fn reserve() -> anyhow::Result<Self> {
        let start = first_block();
        for step in 0..BLOCK_COUNT {
            let base = FIRST_PORT + (start + step) % BLOCK_COUNT * BLOCK_SIZE;
            if let Ok(guard) = TcpListener::bind((Ipv4Addr::LOCALHOST, base)) {
                return Ok(Self { _guard: guard, next: base + 1, end: base + BLOCK_SIZE });
            }
        }
        bail!("all {BLOCK_COUNT} blocks of test ports are in use")
    }

    /// Returns a port of the block on which no program listens.
    ///
    /// # Errors
    /// The block is used up.
    pub fn next_port(&mut self) -> anyhow::Result<u16> {
        while self.next < self.end {
            let port = self.next;
            self.next += 1;
            if TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok() {
                return Ok(port);
            }
        }
        bail!("the block of test ports that ends at {} is used up", self.end)
    }
}

/// Returns the first block to try, which differs between test processes.
fn first_block() -> u16 {
    let pid = u64::from(std::process::id());
    let block = pid.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
    u16::try_from(block % u64::from(BLOCK_COUNT)).unwrap_or_default()
}
