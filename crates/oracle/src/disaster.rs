//! A disaster drill: clients that keep running while their cluster is destroyed and restored, the operator's procedure
//! after the restore, and a check of the result.
//!
//! The other checks of this crate assume that a sequence always refers to the same message, which is no longer true
//! after a restore. A drill therefore has its own [`DrillEvent`]s and its own [`check`]. The caller destroys and
//! restores the cluster, and reports those steps to the [`Drill`].

mod check;
mod error;
mod event;
mod loss;
mod operator;
mod receiver;
mod sender;
mod worker;

use std::time::Duration;

use ordo_client::{Admin, Cluster, Worker, proto};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::actors::with_exact_attempts;
use crate::name::Name;
use event::DrillJournal;
use sender::DrillSender;

pub use check::{DrillFindings, DrillRule, DrillViolation, check};
pub use error::DrillError;
pub use event::{DrillEvent, InterfaceEvent};
pub use loss::{InterfaceLoss, Loss, ProducerLoss};

/// The stages of every drill interface.
const STAGES: [&str; 2] = ["book", "label"];
/// Pause before a call is retried or a condition is polled again.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// The workload and timeouts of a disaster drill.
#[derive(Clone, Debug)]
pub struct DrillPlan {
    /// Seed for all random choices.
    pub seed: u64,
    /// Number of interfaces, named `drill/0` and so on. Each has one sender and one receiver. Four interfaces cover all
    /// sender variants: with and without producer sequences, and with and without new messages that overtake the resent
    /// ones.
    pub interfaces: usize,
    /// Number of workers.
    pub workers: usize,
    /// Payload size. A payload is never shorter than the message id that it contains.
    pub payload_bytes: usize,
    /// Mean pause between two sends of a sender, and also the mean processing time of a stage.
    pub pace: Duration,
    /// Timeout for each step of the drill.
    pub patience: Duration,
}

/// A snapshot of the highest accepted sequence of each interface.
#[derive(Clone, Debug)]
pub struct AcceptedSnapshot(Vec<(Name, u64)>);

/// A running disaster drill, with its senders, workers and receivers. Dropping the drill stops them.
#[derive(Debug)]
pub struct Drill {
    plan: DrillPlan,
    admin: Admin,
    journal: DrillJournal,
    interfaces: Vec<Name>,
    /// The sender tasks. Each returns its sender once `stop_sending` is cancelled.
    senders: JoinSet<DrillSender>,
    stop_sending: CancellationToken,
    _workers: Vec<Worker>,
    work_held: watch::Sender<bool>,
    _receivers: JoinSet<()>,
    restarts: watch::Sender<()>,
}

impl Drill {
    /// Creates the interfaces and starts the clients. `cluster` must also list the addresses that the restored cluster
    /// will have.
    ///
    /// # Errors
    /// The interfaces cannot be created, or the client library rejects the plan's settings.
    pub async fn start(cluster: &Cluster, plan: DrillPlan) -> Result<Self, DrillError> {
        let journal = DrillJournal::default();
        let work_held = watch::Sender::new(false);
        let restarts = watch::Sender::new(());
        let names = (0..plan.interfaces).map(|index| Name::from(format!("drill/{index}")));
        let interfaces: Vec<_> = names.collect();
        let admin = cluster.admin().on_behalf_of("drill", "");
        let mut senders = Vec::new();
        let mut receivers = JoinSet::new();
        for (index, name) in interfaces.iter().enumerate() {
            retry(&plan, "creating an interface", || async {
                // Check for the interface first, because an earlier create call may have succeeded without a response.
                match admin.get_interface(name).await {
                    Ok(interface) => Ok(interface),
                    Err(_) => admin.create_interface(name, config()).await,
                }
            })
            .await?;
            senders.push(DrillSender::new(cluster, &journal, &plan, index, name)?);
            let restarts = (index % 3 == 0).then(|| restarts.subscribe());
            let cluster = cluster.clone();
            let journal = journal.clone();
            receivers.spawn(receiver::receive(cluster, journal, name.clone(), restarts));
        }
        let workers =
            (0..plan.workers).map(|_| worker::start(cluster, &journal, &plan, &work_held));
        let mut drill = Self {
            _workers: workers.collect::<Result<_, _>>()?,
            plan,
            admin,
            journal,
            interfaces,
            senders: JoinSet::new(),
            stop_sending: CancellationToken::new(),
            work_held,
            _receivers: receivers,
            restarts,
        };
        drill.start_senders(senders);
        Ok(drill)
    }

    /// Waits until every receiver has advanced `count` sequences beyond the last one accepted so far.
    ///
    /// # Errors
    /// The plan's timeout expires.
    pub async fn wait_for_deliveries(&self, count: u64) -> Result<(), DrillError> {
        let wanted = self.mark().0;
        retry(&self.plan, "waiting for deliveries", || async {
            let stored = self.journal.progress();
            let mut wanted = wanted.iter();
            match wanted.find(|(name, from)| stored.of(name).delivered < from + count) {
                Some((name, _)) => Err(format!("{name} is at {:?}", stored.of(name))),
                None => Ok(()),
            }
        })
        .await
    }

    /// Returns the highest accepted sequence of each interface, for a later call to [`Drill::archived`].
    #[must_use]
    pub fn mark(&self) -> AcceptedSnapshot {
        let progress = self.journal.progress();
        let accepted = |name: &Name| (name.clone(), progress.of(name).accepted);
        AcceptedSnapshot(self.interfaces.iter().map(accepted).collect())
    }

    /// Records that all messages up to the sequences in `mark` are archived, so the next restore must keep those
    /// messages.
    pub fn archived(&self, mark: AcceptedSnapshot) {
        for (interface, sequence) in mark.0 {
            let event = InterfaceEvent::Archived { sequence };
            self.journal.record(&interface, event);
        }
    }

    /// Makes the workers withhold their reports, and waits until they have performed a side effect for a new message of
    /// every interface. Reports stay withheld until [`Drill::resume_work`] or [`Drill::release`].
    ///
    /// # Errors
    /// The plan's timeout expires.
    pub async fn hold_work(&self) -> Result<(), DrillError> {
        self.work_held.send_replace(true);
        let before = self.journal.progress();
        retry(&self.plan, "waiting for assignments", || async {
            let now = self.journal.progress();
            let mut names = self.interfaces.iter();
            match names.find(|name| now.of(name).assigned <= before.of(name).assigned) {
                Some(name) => Err(format!("{name} is at {:?}", now.of(name))),
                None => Ok(()),
            }
        })
        .await
    }

    /// Lets the workers report again.
    pub fn resume_work(&self) {
        self.work_held.send_replace(false);
    }

    /// Restarts every third receiver. Each of those presents its stored position and gets a higher epoch.
    pub fn restart_receivers(&self) {
        self.restarts.send_replace(());
    }

    /// Records a restore or a recovery. Call this once nothing from the old nodes can reach a client any more, and
    /// before the restored node starts. Then call [`Drill::release`].
    pub fn restored(&self, loss: &Loss) {
        self.journal.restored(loss);
    }

    /// Stops sending, waits until the receivers have acknowledged every message, and returns the events for [`check`].
    ///
    /// # Errors
    /// The plan's timeout expires.
    pub async fn finish(mut self) -> Result<Vec<DrillEvent>, DrillError> {
        self.resume_work();
        let senders = self.stop_senders().await?;
        self.catch_up(senders).await?;
        for name in &self.interfaces {
            retry(&self.plan, "waiting for the last delivery", || async {
                let interface = self.interface(name).await?;
                let mut destinations = interface.destinations.iter();
                if destinations.all(|it| it.checkpoint == interface.last_sequence) {
                    Ok(())
                } else {
                    Err(format!("{interface:?}"))
                }
            })
            .await?;
        }
        Ok(self.journal.events())
    }

    async fn interface(&self, name: &str) -> Result<proto::Interface, String> {
        let interface = self.admin.get_interface(name).await;
        interface.map_err(|error| error.to_string())
    }

    fn start_senders(&mut self, senders: Vec<DrillSender>) {
        self.stop_sending = CancellationToken::new();
        for sender in senders {
            self.senders.spawn(sender.run(self.stop_sending.clone()));
        }
    }

    /// Stops the sender tasks, and returns the senders once none has a message in flight.
    async fn stop_senders(&mut self) -> Result<Vec<DrillSender>, DrillError> {
        self.stop_sending.cancel();
        let stopping = std::mem::take(&mut self.senders).join_all();
        within(&self.plan, "stopping the senders", stopping).await
    }

    /// Lets each sender resend until all of its messages are accepted, and returns the senders.
    async fn catch_up(&self, senders: Vec<DrillSender>) -> Result<Vec<DrillSender>, DrillError> {
        let sending: JoinSet<_> = senders.into_iter().map(DrillSender::catch_up).collect();
        within(&self.plan, "resending", sending.join_all()).await
    }
}

/// Returns the configuration of a drill interface. `max_losses` is high so that no message fails when workers and
/// leaders are lost.
fn config() -> proto::InterfaceConfig {
    let stages = STAGES.map(|name| proto::StageConfig {
        name: name.to_owned(),
        max_losses: 100,
        lease_ms: 5_000,
        ..Default::default()
    });
    with_exact_attempts(proto::InterfaceConfig {
        stages: stages.into(),
        ..Default::default()
    })
}

async fn within<T>(
    plan: &DrillPlan,
    step: &'static str,
    future: impl Future<Output = T>,
) -> Result<T, DrillError> {
    let result = timeout(plan.patience, future).await;
    result.map_err(|_| DrillError::TimedOut {
        step,
        last: "no response".to_owned(),
    })
}

/// Retries `attempt` until it succeeds or the plan's timeout expires. `step` names the step in the error.
async fn retry<T, E: ToString, F: Future<Output = Result<T, E>>>(
    plan: &DrillPlan,
    step: &'static str,
    attempt: impl Fn() -> F,
) -> Result<T, DrillError> {
    let mut last = "no response".to_owned();
    let attempts = async {
        loop {
            match attempt().await {
                Ok(value) => return value,
                Err(error) => last = error.to_string(),
            }
            sleep(RETRY_PAUSE).await;
        }
    };
    let result = timeout(plan.patience, attempts).await;
    result.map_err(|_| DrillError::TimedOut { step, last })
}
