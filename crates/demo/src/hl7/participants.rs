//! The demo's participants other than the nodes: the workers, the gateway and the laboratories. The workers and the
//! gateway are clients of the cluster; the laboratories only speak MLLP.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use ordo_cli_support::nodes::create_interface;
use ordo_client::{Admin, proto};
use ordo_gateway::config::{
    GatewayConfig, KeyField, ListenConfig, OutboundConfig, SendConfig, SendTls,
};
use ordo_gateway::gateway::Gateway;
use ordo_hl7::msh::Msh;
use ordo_tls::Settings;
use tokio::sync::mpsc::UnboundedSender;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::follower::DemoEvent;
use super::identities::{MllpTls, ParticipantIdentities};
use super::messages::DemoMessages;
use super::outage::RoutingDirectory;
use super::routing::LABS;
use super::workers::{WorkerSupervisor, worker_name};
use super::{Args, INTERFACES, SURGERY, WARDS};
use crate::lab::{Lab, LabAnswer, LabConfig};
use crate::stages::DEMO_STAGES;

/// How long a failed order holds later messages, unless an operator resolves it sooner.
const HOLD_MS: u64 = 10 * 60 * 1_000;
/// The HL7 field with the patient id, which serves as the message key.
const PATIENT_FIELD: &str = "PID-3.1";
/// The stage whose rejections are final.
const VALIDATE: &str = DEMO_STAGES[0];
/// Minimum backoff before the gateway retries a laboratory. `PAUSE_MAX` is the maximum.
const PAUSE_MIN: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Timeout for the gateway to obtain the grants of all destinations.
const GRANT_MAX: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The running laboratories, gateway and workers of the demo.
pub struct Participants {
    /// The laboratories, each with one listener per interface.
    pub labs: [Vec<Lab>; LABS.len()],
    gateway: Gateway,
    /// The tasks that run the workers, one for each worker.
    pub workers: JoinSet<Result<()>>,
    stop_workers: CancellationToken,
}

impl Participants {
    /// Starts the laboratories, the gateway and the workers, and waits until the gateway holds every grant.
    pub async fn start(
        identities: &ParticipantIdentities,
        admin: &Admin,
        args: &Args,
        messages: &DemoMessages,
        directory: &RoutingDirectory,
        events: &UnboundedSender<DemoEvent>,
    ) -> Result<Self> {
        let mllp = identities.mllp.as_ref();
        let mut labs = <[Vec<Lab>; LABS.len()]>::default();
        for (lab, addresses) in labs.iter_mut().enumerate() {
            for index in 0..INTERFACES.len() {
                let tls = mllp.map(|mllp| mllp.labs[lab].clone());
                let opened = open_lab(lab, index, tls, events.clone()).await;
                addresses.push(opened.with_context(|| format!("starting {}", LABS[lab]))?);
            }
        }
        let gateway = Gateway::start(gateway_config(&labs, mllp), &identities.gateway)
            .await
            .context("starting the gateway")?;
        let mut workers = JoinSet::new();
        let stop_workers = CancellationToken::new();
        for (stage, name) in DEMO_STAGES.iter().enumerate() {
            for (cluster, number) in identities.workers[stage].iter().zip(1..) {
                let post = WorkerSupervisor {
                    cluster: cluster.clone(),
                    stage,
                    name: worker_name(name, number),
                    pace: (!args.no_faults).then_some(args.seed),
                    poison_id: messages.poison_id(),
                    directory: directory.clone(),
                    events: events.clone(),
                };
                workers.spawn(post.work(stop_workers.clone()));
            }
        }
        wait_for_consumers(admin).await?;
        Ok(Self {
            labs,
            gateway,
            workers,
            stop_workers,
        })
    }

    /// Returns the gateway's listening address for each interface.
    pub fn endpoints(&self) -> Vec<SocketAddr> {
        self.gateway.listening().to_vec()
    }

    /// Stops all participants.
    pub async fn stop(self) {
        self.gateway.shutdown().await;
        self.stop_workers.cancel();
        for ended in self.workers.join_all().await {
            if let Err(error) = ended {
                tracing::warn!(%error, "a worker stopped with an error");
            }
        }
        for mut lab in self.labs.into_iter().flatten() {
            lab.down().await;
        }
    }
}

/// Creates the interfaces.
pub async fn create_interfaces(admin: &Admin, args: &Args, messages: &DemoMessages) -> Result<()> {
    // With `--no-faults`, no reply waits for a stage, because that run measures the latency from acceptance to delivery.
    let has_verdicts = messages.are_generated && !args.no_faults;
    for (index, (name, _)) in INTERFACES.iter().enumerate() {
        create_interface(admin, name, interface_config(index, messages, has_verdicts)).await?;
    }
    Ok(())
}

/// The HL7 fields that become message headers, for searching and listing orders: control id, message type and patient
/// id.
const HEADER_FIELDS: [&str; 3] = ["MSH-10", "MSH-9", PATIENT_FIELD];
/// Builds the configuration of interface `index`. In a run with scripted failures, a failed order holds the whole
/// `surgery` interface, and on the wards' interface only the same patient's orders. Elsewhere it is skipped.
fn interface_config(
    index: usize,
    messages: &DemoMessages,
    has_verdicts: bool,
) -> proto::InterfaceConfig {
    let stages = DEMO_STAGES.map(|stage| proto::StageConfig {
        name: stage.to_owned(),
        on_reject: (has_verdicts && stage == VALIDATE).then_some(proto::OnReject::Final.into()),
        ..Default::default()
    });
    let destinations = LABS.map(|lab| proto::DestinationConfig {
        name: lab.to_owned(),
        ..Default::default()
    });
    let hold = proto::FailurePolicy {
        action: proto::FailureAction::Hold.into(),
        hold_ms: HOLD_MS,
    };
    let names = Vec::from(HEADER_FIELDS.map(str::to_owned));
    proto::InterfaceConfig {
        stages: stages.into(),
        destinations: destinations.into(),
        on_failure: (messages.have_scripted_failures() && index == SURGERY).then_some(hold),
        indexed_headers: names.clone(),
        kept_headers: Some(proto::KeptHeaders { names }),
        hold_key: messages.have_scripted_failures() && index == WARDS,
        ..Default::default()
    }
}

/// Waits until the gateway holds the grant of every destination, so that the first delivery's latency does not include
/// that wait.
async fn wait_for_consumers(admin: &Admin) -> Result<()> {
    let granted = async {
        for (name, _) in INTERFACES {
            loop {
                let interface = admin.get_interface(name).await?;
                if interface
                    .destinations
                    .iter()
                    .all(|destination| !destination.holder.is_empty())
                {
                    break;
                }
                sleep(POLL_INTERVAL).await;
            }
        }
        anyhow::Ok(())
    };
    timeout(GRANT_MAX, granted)
        .await
        .context("the destinations were not assigned to the gateway in time")?
}

fn gateway_config(labs: &[Vec<Lab>], mllp: Option<&MllpTls>) -> GatewayConfig {
    let free = SocketAddr::from(([127, 0, 0, 1], 0));
    let mut listen = INTERFACES.map(|(name, _)| ListenConfig {
        tls: mllp.map(|mllp| mllp.listen.clone()).unwrap_or_default(),
        ..ListenConfig::new(free, name)
    });
    for listen in &mut listen {
        listen
            .messages
            .headers
            .extend(HEADER_FIELDS.into_iter().filter_map(KeyField::parse));
    }
    let mut send = Vec::new();
    for (index, (destination, addresses)) in LABS.iter().zip(labs).enumerate() {
        for ((interface, _), lab) in INTERFACES.iter().zip(addresses) {
            send.push(SendConfig {
                interface: (*interface).to_owned(),
                destination: (*destination).to_owned(),
                address: lab.address().to_string(),
                tls: mllp.map(|mllp| SendTls {
                    settings: mllp.send[index].clone(),
                    server_name: None,
                }),
                ..SendConfig::default()
            });
        }
    }
    GatewayConfig {
        listen: listen.into(),
        send,
        outbound: OutboundConfig {
            pause_min: PAUSE_MIN,
            pause_max: PAUSE_MAX,
            ..OutboundConfig::default()
        },
        ..GatewayConfig::default()
    }
}

async fn open_lab(
    lab: usize,
    index: usize,
    tls: Option<Settings>,
    events: UnboundedSender<DemoEvent>,
) -> std::io::Result<Lab> {
    let opened = Lab::start(LabConfig {
        interface: Some(INTERFACES[index].0.to_owned()),
        tls,
        ..LabConfig::default()
    })
    .await?;
    opened.answer_with(move |message| {
        let at = Instant::now();
        if let Ok(id) = Msh::scan(message.payload).and_then(|msh| msh.message_id()) {
            // Sending fails only after the demo has ended and dropped the receiver.
            let _ = events.send(DemoEvent::Arrived { index, lab, id, at });
        }
        LabAnswer::Accept
    });
    Ok(opened)
}
