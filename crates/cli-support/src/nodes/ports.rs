//! Chooses ports for servers that start later.
//!
//! Nothing here listens. A child that another thread is starting has a copy of every socket until its `exec`, so a
//! listener can outlive its `drop`, and the server then fails with "Address already in use".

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

/// Finds `count` different loopback addresses that nobody listens on, among `ports`.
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

/// Keeps two demos from choosing the same port, which looks free before its node starts and while it is down. The UDP
/// port of the same number serves as the lock.
#[derive(Debug, Default)]
pub(super) struct Claims(Vec<UdpSocket>);

impl Claims {
    /// Returns true if nobody had claimed the port. The claim lasts until this is dropped.
    pub(super) fn claim(&mut self, port: u16) -> bool {
        let lock = UdpSocket::bind((Ipv4Addr::LOCALHOST, port));
        lock.map(|lock| self.0.push(lock)).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::nodes::{Nodes, Setup};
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
        let nodes = Nodes::configure(Setup::default()).unwrap();
        let mut others = Claims::default();
        for node in &nodes.nodes {
            for address in [node.public, node.peer, node.http] {
                assert!(!others.claim(address.port()), "{address}");
            }
        }
    }
}
