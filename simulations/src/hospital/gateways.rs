//! Runs the real HL7 gateway on the simulated network.

use super::link;
use super::plan::HospitalChange;
use super::{GATEWAYS, Hospital, Phase, until};
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use ordo_gateway::config::GatewayConfig;
use ordo_gateway::gateway::Gateway;
use ordo_gateway::seams::{DialedConnection, Incoming, Io, Sockets, TcpControl, Transmission};
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use turmoil::net::{TcpListener, TcpStream};

pub(super) async fn run(hospital: Rc<Hospital>, at: usize) -> turmoil::Result {
    until(|| hospital.phase.get() > Phase::Preparing).await;
    loop {
        let config = GatewayConfig::parse(&hospital.plan.configuration(hospital.change()))?;
        let sockets = Arc::new(SimSockets {
            descriptors: hospital.plan.descriptors,
            is_slow: matches!(hospital.change(), Some(HospitalChange::SlowLink)),
        });
        hospital.starts[at].update(|count| count + 1);
        let gateway = Gateway::start_with(config, &hospital.cluster(), sockets).await?;
        hospital.restarts[at].notified().await;
        hospital
            .notes
            .line(format_args!("FAULT {} is restarted", GATEWAYS[at]));
        gateway.shutdown().await;
    }
}

/// TCP controls for the simulated network. Turmoil's TCP has no acknowledgments or retransmissions, so all written data
/// is reported as acknowledged.
struct SimTcp;

impl TcpControl for SimTcp {
    fn discard_on_close(&self, _: bool) {}

    fn transmission(&self) -> Transmission {
        Transmission::Acknowledged
    }

    fn is_reset(&self) -> bool {
        false
    }
}

struct SimSockets {
    descriptors: usize,
    is_slow: bool,
}

impl Sockets for SimSockets {
    fn dial<'a>(
        &'a self,
        address: &'a str,
        limit: Duration,
    ) -> BoxFuture<'a, Result<DialedConnection, String>> {
        Box::pin(async move {
            match tokio::time::timeout(limit, TcpStream::connect(address)).await {
                Ok(Ok(stream)) => Ok(DialedConnection {
                    stream: link::wrap(stream, self.is_slow),
                    control: Box::new(SimTcp),
                }),
                _ => Err(format!("no connection to {address}")),
            }
        })
    }

    fn listen(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<(Incoming, SocketAddr)>> {
        Box::pin(async move {
            let incoming =
                futures_util::stream::unfold(TcpListener::bind(address).await?, |listener| async {
                    let accepted = listener
                        .accept()
                        .await
                        .map(|(stream, peer)| (Box::new(stream) as Box<dyn Io>, peer));
                    Some((accepted, listener))
                });
            Ok((incoming.boxed(), address))
        })
    }

    fn descriptors_max(&self) -> usize {
        self.descriptors
    }
}
