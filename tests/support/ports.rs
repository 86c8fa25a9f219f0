//! Loopback ports for servers that a test starts later, or starts again.
//!
//! The ports are below the kernel's ephemeral range (from 32768 on Linux, 49152 on macOS), so no outgoing connection
//! and no listener on port 0 takes one. A process owns a block of ports while it holds a UDP socket on the block's
//! first port, and it holds that until it exits. `tests/go/harness/ports.go` follows the same rule.

use socket2::{Domain, Socket, Type};
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::ops::Range;
use std::sync::Mutex;

const FIRST_PORT: u16 = 10_000;
const BLOCK_PORTS: u16 = 50;
const BLOCKS: u16 = 400;

/// The blocks that one process owns.
#[derive(Default)]
pub struct Ports {
    claims: Vec<UdpSocket>,
    unused: Range<u16>,
}

impl Ports {
    /// The next port on which no other program listens.
    pub fn take(&mut self) -> u16 {
        // Ends, as `claim_block` panics when no block is left.
        loop {
            match self.unused.find(|port| can_bind(*port)) {
                Some(port) => return port,
                None => self.claim_block(),
            }
        }
    }

    fn claim_block(&mut self) {
        // A random start avoids the block of a test that has just exited, whose servers may still run.
        let start = rand::random_range(0..BLOCKS);
        for block in start..start + BLOCKS {
            let first = FIRST_PORT + block % BLOCKS * BLOCK_PORTS;
            if let Ok(claim) = UdpSocket::bind((Ipv4Addr::LOCALHOST, first)) {
                self.claims.push(claim);
                self.unused = first..first + BLOCK_PORTS;
                return;
            }
        }
        panic!("all {BLOCKS} blocks of test ports from {FIRST_PORT} are taken");
    }
}

/// Binds without listening. A child that another thread forks holds a copy of the socket until it calls exec, and a
/// copy that listens would make the server's bind fail.
fn can_bind(port: u16) -> bool {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.set_reuse_address(true).unwrap();
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    socket.bind(&address.into()).is_ok()
}

/// A port that no other call returns, in this process or in another, until this process exits.
pub fn free_port() -> u16 {
    static PORTS: Mutex<Option<Ports>> = Mutex::new(None);
    PORTS.lock().unwrap().get_or_insert_default().take()
}
