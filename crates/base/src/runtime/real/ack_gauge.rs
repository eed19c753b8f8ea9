//! Asks the kernel for the unacknowledged bytes of a TCP connection, by `sock_diag(7)`. The `ioctl` for that number needs
//! unsafe code. `TCP_USER_TIMEOUT` does not give the number, and also ends connections whose receiver only pauses.

use std::io::Read;
use std::net::{IpAddr, SocketAddr};

use nix::libc;
use socket2::{Socket, Type};

use crate::runtime::net::AckGauge;

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const REQUEST_BYTES: u32 = 72;

/// Position of `idiag_wqueue` in an answer.
const WRITE_QUEUE_AT: usize = 76;

/// Returns `None` if the kernel does not report on this connection.
pub(super) fn open(local: SocketAddr, peer: SocketAddr) -> Option<AckGauge> {
    let protocol = Some(libc::NETLINK_SOCK_DIAG.into());
    let mut kernel = Socket::new(libc::AF_NETLINK.into(), Type::DGRAM.nonblocking(), protocol).ok()?;
    let request = encode_request(local, peer);
    let mut gauge = move || {
        // The kernel answers during the call, and discards the part of the answer that does not fit.
        kernel.send(&request).ok()?;
        let mut answer = [0; WRITE_QUEUE_AT + 4];
        let is_found =
            kernel.read(&mut answer).ok()? == answer.len() && answer[4..6] == SOCK_DIAG_BY_FAMILY.to_ne_bytes();
        let bytes = u32::from_ne_bytes(*answer.last_chunk().filter(|_| is_found)?);
        usize::try_from(bytes).ok()
    };
    gauge()?;
    Some(Box::new(gauge))
}

/// Returns a `nlmsghdr` and an `inet_diag_req_v2` for one connection.
fn encode_request(local: SocketAddr, peer: SocketAddr) -> Vec<u8> {
    let (family, interface) = match peer {
        SocketAddr::V4(_) => (libc::AF_INET, 0),
        SocketAddr::V6(peer) => (libc::AF_INET6, peer.scope_id()),
    };
    let octets = |address: SocketAddr| match address.ip() {
        IpAddr::V4(ip) => (u128::from(ip.to_bits()) << 96).to_be_bytes(),
        IpAddr::V6(ip) => ip.octets(),
    };
    let (sequence_and_sender, all_states, no_cookie) = ([0; 8], [0xff; 4], [0xff; 8]);
    [
        &REQUEST_BYTES.to_ne_bytes()[..],
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &(libc::NLM_F_REQUEST as u16).to_ne_bytes(),
        &sequence_and_sender,
        &[family as u8, libc::IPPROTO_TCP as u8, 0, 0],
        &all_states,
        &local.port().to_be_bytes(),
        &peer.port().to_be_bytes(),
        &octets(local),
        &octets(peer),
        &interface.to_ne_bytes(),
        &no_cookie,
    ]
    .concat()
}
