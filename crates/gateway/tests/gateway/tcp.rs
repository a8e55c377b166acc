//! Packet loss, full windows and resets on real sockets, with and without TLS.

use std::net::Shutdown;

use ordo_gateway::config::ReplyPolicy;
use ordo_test_support::waiting::until;
use ordo_tls::{Acceptor, Io, Protocol, Settings};
use socket2::{SockFilter, SockRef, Socket};

use super::security::{Mllp, Site, acknowledge_next, sending_with};
use super::*;

const ACK: Duration = Duration::from_millis(200);
/// The BPF instruction that returns the number of bytes to keep.
const RETURN: u16 = 6;

/// A gateway that delivers to a listener of the test.
struct Link {
    gateway: Gateway,
    side: Side,
    receiver: Receiver,
    _node: ScriptedNode,
}

struct Receiver {
    listener: TcpListener,
    tls: Option<Settings>,
    _site: Site,
}

impl Link {
    async fn start(is_tls: bool, change: impl FnOnce(&mut GatewayConfig)) -> Self {
        let site = Site::new();
        let mut node = ScriptedNode::start().await;
        let (own, partner) = site.pair(false);
        let listener = TcpListener::bind(FREE).await.unwrap();
        SockRef::from(&listener)
            .set_recv_buffer_size(2_048)
            .unwrap();
        let mut config = sending_with(&listener, own, None);
        config.send[0].tls.take_if(|_| !is_tls);
        config.outbound.ack = ACK;
        config.outbound.silence = ACK / 10;
        change(&mut config);
        Self {
            gateway: start(config, &node).await,
            side: Side::open(&mut node).await,
            receiver: Receiver {
                listener,
                tls: is_tls.then_some(partner),
                _site: site,
            },
            _node: node,
        }
    }

    /// Delivers a first order, and drops every packet to the receiver from then on. The second order is on its way.
    async fn lose_second_order(&mut self) -> (Mllp, Socket) {
        self.side.deliver(1, 0, messages(&orders(2)));
        let (mut frames, socket) = self.receiver.accept().await;
        acknowledge_next(&mut frames).await;
        let drop_all = SockFilter::new(RETURN, 0, 0, 0);
        socket.attach_filter(&[drop_all]).unwrap();
        assert!(matches!(self.side.answer(1, 1).await, Kind::Ack(_)));
        (frames, socket)
    }
}

impl Receiver {
    /// The frames of the next connection, and a second handle of its socket.
    async fn accept(&self) -> (Mllp, Socket) {
        let (stream, _) = within(self.listener.accept()).await.unwrap();
        let socket = SockRef::from(&stream).try_clone().unwrap();
        let mut stream: Box<dyn Io> = Box::new(stream);
        if let Some(settings) = &self.tls {
            let acceptor = Acceptor::new(settings.clone(), Protocol::Mllp).unwrap();
            stream = acceptor.accept(stream).await.unwrap().0;
        }
        (Framed::new(stream, MllpCodec::default()), socket)
    }
}

/// The ports of the gateway's end of a connection, as the kernel lists them.
fn ports_of_peer(socket: &Socket) -> String {
    let [own, peer] = [socket.local_addr(), socket.peer_addr()]
        .map(|address| address.unwrap().as_socket().unwrap().port());
    format!(":{peer:04X} 0100007F:{own:04X} ")
}

/// Returns true if the kernel has bytes that it will send again on a connection.
fn retransmits(ports: &str) -> bool {
    let sockets = std::fs::read_to_string("/proc/net/tcp").unwrap();
    let queues = sockets
        .split_once(ports)
        .and_then(|(_, row)| row.split(' ').nth(1));
    queues.is_some_and(|queues| !queues.starts_with("00000000:"))
}

#[tokio::test]
async fn a_lost_message_is_not_settled_by_silence_and_its_connection_ends_for_good() {
    for is_tls in [false, true] {
        for replies in [ReplyPolicy::Always, ReplyPolicy::Never] {
            let mut link =
                Link::start(is_tls, |config| config.send[0].replies = Some(replies)).await;
            let (_frames, socket) = link.lose_second_order().await;
            let ports = ports_of_peer(&socket);
            let answer = link.side.answer(1, 2).await;
            let Kind::Unavailable(unavailable) = &answer else {
                panic!("{answer:?}")
            };
            assert!(
                unavailable.reason.contains("TCP got no acknowledgement"),
                "{answer:?}"
            );
            assert!(!retransmits(&ports));

            let second = &orders(2)[1..];
            link.side.deliver(2, 1, messages(second));
            let (mut frames, _) = link.receiver.accept().await;
            assert_eq!(acknowledge_next(&mut frames).await, second[0].payload);
        }
    }
}

#[tokio::test]
async fn a_gateway_that_stops_at_once_leaves_nothing_to_retransmit() {
    for is_tls in [false, true] {
        let mut link = Link::start(is_tls, |config| {
            config.outbound.ack = config.outbound.ack_max
        })
        .await;
        let (_frames, socket) = link.lose_second_order().await;
        let ports = ports_of_peer(&socket);
        until("the second order's write", || retransmits(&ports)).await;
        drop(link.gateway);
        until("the end of the retransmissions", || !retransmits(&ports)).await;
    }
}

#[tokio::test]
async fn a_receiver_with_a_full_window_keeps_its_connection() {
    for is_tls in [false, true] {
        let mut link = Link::start(is_tls, |_| {}).await;
        let order = [&orders(1)[0].payload[..], b"NTE|1||", &[b'x'; 12_000]].concat();
        link.side.deliver(1, 0, vec![message(order.clone())]);
        let read_late = async {
            let (mut frames, socket) = link.receiver.accept().await;
            let ports = ports_of_peer(&socket);
            tokio::time::sleep(4 * ACK).await;
            until("a full window", || retransmits(&ports)).await;
            assert_eq!(acknowledge_next(&mut frames).await, order);
            frames
        };
        let (answer, _frames) = tokio::join!(link.side.answer(1, 1), read_late);
        assert!(matches!(answer, Kind::Ack(_)), "{answer:?}");
    }
}

#[tokio::test]
async fn a_message_that_needs_no_reply_is_repeated_if_the_receiver_closes_without_reading_it() {
    for is_tls in [false, true] {
        let mut link = Link::start(is_tls, |config| {
            config.send[0].replies = Some(ReplyPolicy::Never);
            config.outbound.silence = Duration::from_secs(60);
        })
        .await;
        // TLS reads ahead during its handshake, but not this much.
        let order = [&orders(1)[0].payload[..], b"NTE|1||", &[b'x'; 12_000]].concat();
        SockRef::from(&link.receiver.listener)
            .set_recv_buffer_size(65_536)
            .unwrap();
        link.side.deliver(1, 0, vec![message(order)]);
        let (frames, socket) = link.receiver.accept().await;
        let ports = ports_of_peer(&socket);
        until("the order's arrival", || {
            socket.peek(&mut [std::mem::MaybeUninit::uninit()]).is_ok() && !retransmits(&ports)
        })
        .await;
        socket.shutdown(Shutdown::Write).unwrap();
        drop((frames, socket));
        let answer = link.side.answer(1, 1).await;
        assert!(matches!(answer, Kind::Unavailable(_)), "{answer:?}");
    }
}
