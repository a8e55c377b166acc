//! Wraps a gateway's connection to the laboratory, to simulate a slow link or a planted bug.

use crate::bugs::{self, Bug};
use futures_util::{SinkExt, StreamExt};
use ordo_gateway::mllp::MllpCodec;
use ordo_gateway::seams::Io;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, copy, duplex, split};
use tokio_util::codec::Framed;
use turmoil::net::TcpStream;

/// The bandwidth of a slow link, in bytes per millisecond.
pub(super) const SLOW_BYTES_PER_MS: usize = 10;
const BUFFER_BYTES: usize = 1_000;

pub(super) fn wrap(stream: TcpStream, is_slow: bool) -> Box<dyn Io> {
    let planted = [
        Bug::OldOrderWrittenAgain,
        Bug::LateRejectionMisread,
        Bug::ConnectionOutlivesGrant,
    ];
    let (gateway, middle) = duplex(BUFFER_BYTES);
    if is_slow {
        tokio::spawn(throttle(middle, stream));
    } else if planted.into_iter().any(bugs::has) {
        tokio::spawn(tamper(middle, stream));
    } else {
        return Box::new(stream);
    }
    Box::new(gateway)
}

async fn throttle(gateway: DuplexStream, lab: TcpStream) -> io::Result<()> {
    let (mut orders, mut to_gateway) = split(gateway);
    let (mut replies, mut to_lab) = split(lab);
    let send = async {
        let mut buffer = [0; BUFFER_BYTES];
        while let read @ 1.. = orders.read(&mut buffer).await? {
            tokio::time::sleep(Duration::from_millis((read / SLOW_BYTES_PER_MS) as u64)).await;
            to_lab.write_all(&buffer[..read]).await?;
        }
        Ok(())
    };
    tokio::select! {
        sent = send => sent,
        received = copy(&mut replies, &mut to_gateway) => received.map(drop),
    }
}

async fn tamper(gateway: DuplexStream, lab: TcpStream) -> Option<()> {
    let mut gateway = Framed::new(gateway, MllpCodec::default());
    let mut lab = Framed::new(lab, MllpCodec::default());
    let mut first = None;
    let mut has_committed = false;
    loop {
        tokio::select! {
            order = gateway.next() => {
                if order.is_none() && bugs::has(Bug::ConnectionOutlivesGrant) {
                    std::future::pending::<()>().await;
                }
                let order = order?.ok()?;
                lab.send(order.clone()).await.ok()?;
                let first = first.get_or_insert_with(|| order.clone());
                if *first != order && bugs::has(Bug::OldOrderWrittenAgain) {
                    lab.send(first.clone()).await.ok()?;
                }
            }
            reply = lab.next() => {
                let mut reply = String::from_utf8(reply?.ok()?.to_vec()).ok()?;
                if has_committed && bugs::has(Bug::LateRejectionMisread) {
                    reply = reply.replace("MSA|AR", "MSA|AA");
                }
                has_committed |= reply.contains("MSA|CA");
                gateway.send(reply).await.ok()?;
            }
        }
    }
}
