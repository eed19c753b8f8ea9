//! Ports for test servers. They are outside the range from which the kernel chooses ports, so a stopped server can use
//! its port again.

use std::fs::File;
use std::net::TcpListener;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

const FIRST: u16 = 22000;
/// The blocks end where the kernel's range begins. Plain `cargo test` needs many: it runs all tests in one process, and
/// a mock keeps its port until that process ends.
const BLOCKS: u16 = (32768 - FIRST) / PER_BLOCK;

/// Ports that the stored data of a release names. Only [`Ports::reserve_fixed`] gives out their blocks.
const FIXED: [u16; 2] = [22410, 22420];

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
        raise_file_limit();
        let free = (0..BLOCKS).filter(|block| !FIXED.map(block_of).contains(block)).find_map(Ports::try_block);
        free.unwrap_or_else(|| panic!("no block of {PER_BLOCK} free ports from {FIRST} on"))
    }

    /// Waits until the blocks of the fixed ports are free, and reserves them.
    pub fn reserve_fixed() -> [Ports; 2] {
        FIXED.map(|port| super::poll_until(&format!("port {port} is free"), 120, || Ports::try_block(block_of(port))))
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

/// Under plain `cargo test`, the sockets of all mocks exceed the usual soft limit of 1,024 open files.
fn raise_file_limit() {
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).expect("the soft limit may be the hard one");
}

fn block_of(port: u16) -> u16 {
    (port - FIRST) / PER_BLOCK
}

#[test]
fn many_blocks_are_in_use_at_once_and_leave_the_fixed_ports_free() {
    let blocks: Vec<Ports> = (0..100).map(|_| Ports::reserve()).collect();
    for port in FIXED {
        assert!(!blocks.iter().any(|block| (block.first..block.first + PER_BLOCK).contains(&port)), "{port}");
    }
}
