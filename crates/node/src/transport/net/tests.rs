use super::{
    ConnectionSource, ConnectionTracker, Io, LimitedConnection, PortSecurity, READ_IN_A_ROW_BYTES,
};
use futures_util::{Stream, StreamExt};
use ordo_server::tls::TlsPort;
use ordo_tls::issue::{CertificateSubject, IssuedCertificate, valid_for};
use ordo_tls::{
    Acceptor, Connector, HANDSHAKE_TIMEOUT, HandshakeFailureCause, Mode, Protocol, Settings,
};
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio::sync::mpsc::UnboundedSender;
use tokio::time::{Instant, timeout};

type Dial = UnboundedSender<DuplexStream>;

fn acceptor(
    connections: u32,
    hello_bytes: usize,
) -> (
    Dial,
    impl Stream<Item = io::Result<LimitedConnection>> + Unpin,
    ConnectionTracker,
) {
    secured_acceptor(connections, hello_bytes, PortSecurity::default())
}

fn secured_acceptor(
    connections: u32,
    hello_bytes: usize,
    security: PortSecurity,
) -> (
    Dial,
    impl Stream<Item = io::Result<LimitedConnection>> + Unpin,
    ConnectionTracker,
) {
    let (sender, receiver) = tokio::sync::mpsc::unbounded_channel();
    let incoming = tokio_stream::wrappers::UnboundedReceiverStream::new(receiver);
    let incoming = incoming.map(|io: DuplexStream| Ok((Box::new(io) as Box<dyn Io>, None)));
    let listening = ConnectionSource {
        address: ([127, 0, 0, 1], 1).into(),
        incoming: Box::pin(incoming),
    };
    let (accepted, open) = listening.with_limits(connections, hello_bytes, security);
    (sender, accepted, open)
}

async fn connect(
    dial: &Dial,
    accepted: &mut (impl Stream<Item = io::Result<LimitedConnection>> + Unpin),
) -> (DuplexStream, LimitedConnection) {
    let (client, server) = duplex(64);
    dial.send(server).unwrap();
    (client, accepted.next().await.unwrap().unwrap())
}

/// Waits for the connection to be closed. Returns the kind of error and the seconds that it took.
async fn closed(connection: &mut LimitedConnection) -> (ErrorKind, u64) {
    let started = Instant::now();
    let error = connection.read_u8().await.unwrap_err();
    (error.kind(), started.elapsed().as_secs())
}

#[tokio::test(start_paused = true)]
async fn one_connection_too_many_waits_for_another_to_close() {
    let (dial, mut accepted, _open) = acceptor(1, 1);
    let _clients = [duplex(64), duplex(64)].map(|(client, server)| {
        dial.send(server).unwrap();
        client
    });
    let first = accepted.next().await.unwrap().unwrap();
    assert!(
        timeout(Duration::from_secs(60), accepted.next())
            .await
            .is_err()
    );
    drop(first);
    accepted.next().await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_connection_whose_greeting_does_not_come_is_closed() {
    let (dial, mut accepted, _open) = acceptor(10, 3);
    let (mut client, mut connection) = connect(&dial, &mut accepted).await;
    client.write_all(b"ab").await.unwrap();
    assert_eq!(connection.read_u8().await.unwrap(), b'a');
    assert_eq!(connection.read_u8().await.unwrap(), b'b');
    assert_eq!(closed(&mut connection).await, (ErrorKind::TimedOut, 10));
}

#[tokio::test(start_paused = true)]
async fn a_connection_without_a_call_is_closed_sooner_when_others_wait() {
    let (dial, mut accepted, _open) = acceptor(2, 1);
    let (mut client, mut connection) = connect(&dial, &mut accepted).await;
    client.write_all(b"a").await.unwrap();
    assert_eq!(connection.read_u8().await.unwrap(), b'a');
    let call = connection.remote().activity.clone();
    call.begin();
    let hour = Duration::from_secs(3_600);
    assert!(
        timeout(hour, connection.read_u8()).await.is_err(),
        "a call is open"
    );
    call.end();
    let (kind, seconds) = closed(&mut connection).await;
    assert!(
        kind == ErrorKind::TimedOut && (300..=310).contains(&seconds),
        "{seconds}"
    );

    let (mut client, mut second) = connect(&dial, &mut accepted).await;
    client.write_all(b"a").await.unwrap();
    assert_eq!(second.read_u8().await.unwrap(), b'a');
    let third = tokio::spawn(async move { accepted.next().await.unwrap().unwrap() });
    let (_waiting, server) = duplex(64);
    dial.send(server).unwrap();
    let (kind, seconds) = closed(&mut second).await;
    assert!(
        kind == ErrorKind::TimedOut && seconds <= 20,
        "{seconds}: all are taken"
    );
    drop(second);
    third.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_client_that_takes_nothing_is_closed_whatever_it_says() {
    let (dial, mut accepted, _open) = acceptor(2, 1);
    let (mut client, mut connection) = connect(&dial, &mut accepted).await;
    connection.remote().activity.begin();
    client.write_all(b"a").await.unwrap();
    assert_eq!(connection.read_u8().await.unwrap(), b'a');
    let started = Instant::now();
    let error = connection.write_all(&[0; 100]).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::TimedOut);
    assert!((30..=40).contains(&started.elapsed().as_secs()));
}

#[tokio::test(start_paused = true)]
async fn all_connections_can_be_closed() {
    let (dial, mut accepted, open) = acceptor(2, 1);
    let (mut client, mut connection) = connect(&dial, &mut accepted).await;
    client.write_all(b"a").await.unwrap();
    assert_eq!(connection.read_u8().await.unwrap(), b'a');
    let serving = tokio::spawn(async move { connection.read_u8().await.unwrap_err().kind() });
    drop(accepted);
    let started = Instant::now();
    open.close_all(Duration::from_secs(60)).await;
    assert_eq!(
        started.elapsed(),
        Duration::ZERO,
        "it waits for the connection, not for the limit"
    );
    assert_eq!(serving.await.unwrap(), ErrorKind::ConnectionAborted);
}

#[tokio::test(start_paused = true)]
async fn others_run_while_a_connection_has_much_to_read() {
    let (dial, mut accepted, _open) = acceptor(1, 1);
    let (mut client, server) = duplex(2 * READ_IN_A_ROW_BYTES);
    dial.send(server).unwrap();
    let mut connection = accepted.next().await.unwrap().unwrap();
    let mut half = vec![7; READ_IN_A_ROW_BYTES];
    client.write_all(&half.repeat(2)).await.unwrap();

    let other = tokio::spawn(async {});
    let begun = Instant::now();
    connection.read_exact(&mut half).await.unwrap();
    assert!(!other.is_finished());
    connection.read_exact(&mut half).await.unwrap();
    assert!(other.is_finished());
    assert_eq!(begun.elapsed(), Duration::ZERO, "no timer had to wake it");
}

#[tokio::test(start_paused = true)]
async fn a_stalled_handshake_delays_nobody_and_holds_one_place_for_ten_seconds() {
    let directory = tempfile::tempdir().unwrap();
    let validity = valid_for(Duration::from_secs(86_400));
    let issued =
        IssuedCertificate::self_signed(&CertificateSubject::client("own"), validity).unwrap();
    issued.write(directory.path(), "own").unwrap();
    let settings = Settings {
        mode: Mode::Required,
        certificate: Some(directory.path().join("own.crt")),
        key: Some(directory.path().join("own.key")),
        fingerprints: vec![issued.certificate.fingerprint],
        ..Settings::default()
    };
    let connector = Connector::new(settings.clone(), Protocol::Http).unwrap();
    let server = Arc::new(Acceptor::new(settings, Protocol::Http).unwrap());
    let (report, causes) = std::sync::mpsc::channel();
    let security = PortSecurity {
        tls: Some(TlsPort::new("test", server, move |cause| {
            report.send(cause).unwrap()
        })),
        ..PortSecurity::default()
    };
    let (dial, mut accepted, _open) = secured_acceptor(2, 1, security);
    let open = || {
        let (client, server) = duplex(64 * 1024);
        dial.send(server).unwrap();
        client
    };
    let began = Instant::now();
    let mut stalled = open();
    stalled.write_all(b"\x16\x03").await.unwrap();
    // A probe of the port.
    drop(open());
    let (first, _client) = tokio::join!(accepted.next(), connector.connect(open(), "own"));
    let first = first.unwrap().unwrap();
    assert!(first.remote().session.is_tls && began.elapsed().is_zero());

    // This client begins late, so that its own time limit is not the first to pass.
    let late = async {
        tokio::time::sleep(HANDSHAKE_TIMEOUT / 2).await;
        connector.connect(open(), "own").await
    };
    let (second, _client) = tokio::join!(accepted.next(), late);
    assert_ne!(second.unwrap().unwrap().remote().id, first.remote().id);
    assert_eq!(began.elapsed(), HANDSHAKE_TIMEOUT, "both places were taken");
    assert_eq!(
        causes.try_iter().collect::<Vec<_>>(),
        [HandshakeFailureCause::Timeout]
    );
}
