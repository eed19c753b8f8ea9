//! Ports for test servers. They are outside the range from which the kernel chooses ports, so a stopped server can use
//! its port again.

use std::fs::File;
use std::net::TcpListener;

const FIRST: u16 = 22000;
const BLOCKS: u16 = 60;

/// Number of ports in a block.
pub const PER_BLOCK: u16 = 16;

/// A block of ports that belongs to this process while it has the block's lock file open.
#[derive(Debug)]
pub struct Ports {
    first: u16,
    next: u16,
    _lock: File,
}

impl Ports {
    /// Reserves a block whose ports are all free.
    pub fn reserve() -> Ports {
        let free = (0..BLOCKS).find_map(Ports::try_block);
        free.unwrap_or_else(|| panic!("no block of {PER_BLOCK} free ports from {FIRST} on"))
    }

    /// Waits until the block with this port is free, and reserves it.
    pub fn reserve_around(port: u16) -> Ports {
        super::poll_until(&format!("port {port} is free"), 120, || Ports::try_block((port - FIRST) / PER_BLOCK))
    }

    fn try_block(block: u16) -> Option<Ports> {
        let first = FIRST + block * PER_BLOCK;
        let path = std::env::temp_dir().join(format!("holdfast-it-{first}.lock"));
        let lock = File::options().create(true).append(true).open(path).ok()?;
        lock.try_lock().ok()?;
        let is_free = (first..first + PER_BLOCK).all(|port| TcpListener::bind(("127.0.0.1", port)).is_ok());
        is_free.then_some(Ports { first, next: first, _lock: lock })
    }

    /// Returns the next port of the block.
    pub fn next(&mut self) -> u16 {
        let port = self.next;
        assert!(port < self.first + PER_BLOCK, "a block has {PER_BLOCK} ports");
        self.next += 1;
        port
    }
}
