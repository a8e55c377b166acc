//! Chooses ports for servers that start later.
//!
//! This module never listens on a port to test it. A child process that another thread is spawning holds a copy of
//! every socket until its `exec`, so a listener could outlive its `drop`, and the server would then fail with "Address
//! already in use".

use std::io;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};

use tokio::net::TcpSocket;

/// Binds a socket without listening, which fails if something listens on the address.
///
/// While the socket is open, Linux gives its port to no outgoing connection and to no server that asks for port 0. A
/// server that names the port can still listen on it if it sets `SO_REUSEADDR`, as Rust's listeners do.
pub fn reserve(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    Ok(socket)
}

/// Finds `count` distinct loopback addresses that nobody listens on, among `ports`. Returns `None` if there are too
/// few.
pub fn free_addresses(ports: impl Iterator<Item = u16>, count: usize) -> Option<Vec<SocketAddr>> {
    let mut candidates = ports.map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
    let mut found = Vec::new();
    while found.len() < count {
        let address =
            candidates.find(|address| !found.contains(address) && reserve(*address).is_ok())?;
        found.push(address);
    }
    Some(found)
}

/// Locks that keep two local clusters from choosing the same TCP port, which looks free before its node starts and
/// while the node is down. A socket bound to the UDP port of the same number serves as the lock.
#[derive(Debug, Default)]
pub(super) struct PortClaims(Vec<UdpSocket>);

impl PortClaims {
    /// Tries to claim a port, and returns false if it is already claimed. The claim lasts until `self` is dropped.
    pub(super) fn claim(&mut self, port: u16) -> bool {
        let lock = UdpSocket::bind((Ipv4Addr::LOCALHOST, port));
        lock.map(|lock| self.0.push(lock)).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::nodes::{LocalNodesOptions, Nodes};
    use std::net::TcpListener;

    /// The probe stays open, as it does in a child that has not reached its `exec`.
    #[test]
    fn a_probe_that_is_still_open_does_not_keep_a_server_from_its_port() {
        let probe = reserve((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
        let address = probe.local_addr().unwrap();
        let find = || free_addresses([address.port()].into_iter(), 1);
        assert_eq!(find(), Some(vec![address]));
        let _server = TcpListener::bind(address).unwrap();
        assert_eq!(find(), None);
    }

    #[test]
    fn the_ports_of_nodes_that_do_not_run_cannot_be_claimed() {
        let nodes = Nodes::configure(LocalNodesOptions::default()).unwrap();
        let mut others = PortClaims::default();
        for node in &nodes.nodes {
            for address in [node.public, node.peer, node.http] {
                assert!(!others.claim(address.port()), "{address}");
            }
        }
    }
}
