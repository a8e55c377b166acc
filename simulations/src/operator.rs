//! The simulated operator, who does the equivalent of the `ordo cluster …` commands from a separate host.

use crate::network::{self, PEER, PUBLIC};
use crate::run::Notes;
use ordo_client::{CallError, Cluster, Secret, proto};
use ordo_operations::attention::{self, CheckState, MonitoringCheck, Severity};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::{Instant, sleep};

/// The time after which the operator gives up on a job.
const PATIENCE: Duration = Duration::from_secs(12);
/// The timeout of each of the operator's calls.
const CALL_WITHIN: Duration = Duration::from_secs(2);
/// The pause before the operator retries a call.
const AGAIN: Duration = Duration::from_millis(200);

/// A job for the operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Job {
    /// Initialize the cluster on node 1.
    Init,
    /// Transfer leadership to another node.
    Transfer,
    /// Add a node as a learner, and make it a voter.
    Join(u64),
    /// Add a node as a learner.
    Learn(u64),
    /// Remove a node.
    Remove(u64),
    /// Replace a member that lost its disk with the now empty node, and make that node a voter again.
    Rejoin(u64),
    /// Request a membership change for a node once, whether or not the change makes sense.
    Ask(MembershipRequestKind, u64),
    /// Request once that the member `node_id` be replaced by the node with the same id on another machine.
    ReplaceBy { node_id: u64, machine: u64 },
    /// Run `ordo status --check` for the interface of the canary, the client whose steady traffic shows whether the
    /// cluster works.
    Status,
}

/// A membership change that the operator can request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MembershipRequestKind {
    /// Add or replace a node.
    Add,
    /// Add or replace a node, and then make it a voter.
    Promote,
    /// Remove a node.
    Remove,
}

impl MembershipRequestKind {
    pub(crate) const ACCEPTED: &str = "membership changes accepted";
    pub(crate) const REFUSED: &str = "membership changes refused";
}

/// A handle that queues jobs for the simulated operator, who does them one at a time.
#[derive(Clone)]
pub struct SimOperator {
    jobs: UnboundedSender<Job>,
    queue: Arc<Mutex<Option<UnboundedReceiver<Job>>>>,
    changing: Arc<AtomicBool>,
    idle: Arc<AtomicBool>,
    saw_ok: Arc<AtomicBool>,
    saw_two_histories: Arc<AtomicBool>,
    left: Arc<Mutex<Vec<Job>>>,
    notes: Notes,
    nodes: Vec<String>,
    seed: u64,
    token: Option<Secret>,
}

impl SimOperator {
    /// Creates an operator who knows the host names in `nodes`.
    #[must_use]
    pub fn new(nodes: &[String], seed: u64, token: Option<Secret>, notes: Notes) -> Self {
        let (jobs, queue) = unbounded_channel();
        Self {
            jobs,
            queue: Arc::new(Mutex::new(Some(queue))),
            changing: Arc::default(),
            idle: Arc::new(AtomicBool::new(true)),
            saw_ok: Arc::default(),
            saw_two_histories: Arc::default(),
            left: Arc::default(),
            notes,
            nodes: nodes.to_vec(),
            seed,
            token,
        }
    }

    /// Gives the operator a job.
    pub fn send(&self, job: Job) {
        self.idle.store(false, Ordering::Release);
        // The send cannot fail, because the operator's host never crashes.
        let _ = self.jobs.send(job);
    }

    /// Returns true if the operator is idle and no abandoned job is waiting for a retry.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.is_idle() && self.left.lock().is_empty()
    }

    /// Queues again the jobs that the operator abandoned during the faults.
    pub fn try_again(&self) {
        let left = std::mem::take(&mut *self.left.lock());
        for job in left {
            self.send(job);
        }
    }

    /// Returns true while the membership is being changed.
    #[must_use]
    pub fn is_changing(&self) -> bool {
        self.changing.load(Ordering::Acquire)
    }

    /// Returns true if no job is waiting or in progress.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.idle.load(Ordering::Acquire)
    }

    /// Returns true if the last [`Job::Status`] reported OK.
    #[must_use]
    pub fn saw_ok(&self) -> bool {
        self.saw_ok.load(Ordering::Acquire)
    }

    /// Returns true if the last `Job::Status` was critical because the nodes have two conflicting histories.
    #[must_use]
    pub fn saw_two_histories(&self) -> bool {
        self.saw_two_histories.load(Ordering::Acquire)
    }

    /// Executes queued jobs. Must run on the operator's host.
    pub async fn run(self) -> turmoil::Result {
        let queue = self.queue.lock().take();
        let mut queue = queue.expect("the operator's host never crashes");
        let addresses: Vec<String> = self
            .nodes
            .iter()
            .map(|name| format!("{name}:{PUBLIC}"))
            .collect();
        let cluster = network::cluster(&addresses, self.seed, self.token.clone());
        while let Some(job) = queue.recv().await {
            self.changing.store(
                !matches!(job, Job::Init | Job::Transfer | Job::Status),
                Ordering::Release,
            );
            self.notes.line(format_args!("operator begins: {job:?}"));
            let done = self.job(&cluster, job).await;
            self.notes
                .line(format_args!("operator ends: {job:?}: {done}"));
            if !done && job != Job::Transfer {
                self.left.lock().push(job);
            }
            self.changing.store(false, Ordering::Release);
            self.idle.store(queue.is_empty(), Ordering::Release);
        }
        Ok(())
    }

    async fn job(&self, cluster: &Cluster, job: Job) -> bool {
        let admin = cluster.admin().timeout(CALL_WITHIN);
        let first = format!("n1:{PUBLIC}");
        let until = Instant::now() + PATIENCE;
        match job {
            Job::Init => {
                // Retry without a time limit, because nothing else can happen until the cluster exists.
                while admin.init_cluster(&first).await.is_err() {
                    sleep(AGAIN).await;
                }
                true
            }
            Job::Transfer => admin.transfer_leadership(None).await.is_ok(),
            Job::Remove(id) => self.remove(&admin, id, until).await,
            Job::Join(id) | Job::Rejoin(id) => self.join(&admin, id, true, until).await,
            Job::Learn(id) => self.join(&admin, id, false, until).await,
            Job::Ask(change, node_id) => {
                let result = ask(&admin.timeout(PATIENCE), change, node_id).await;
                self.notes.count(if result.is_ok() {
                    MembershipRequestKind::ACCEPTED
                } else {
                    MembershipRequestKind::REFUSED
                });
                self.notes.line(format_args!(
                    "operator: {:?}",
                    result.as_ref().map_err(short)
                ));
                true
            }
            Job::ReplaceBy { node_id, machine } => {
                let result = admin.add_node(replacement(node_id, machine)).await;
                self.notes.line(format_args!(
                    "operator: {:?}",
                    result.as_ref().map_err(short)
                ));
                true
            }
            Job::Status => {
                let status = attention::fetch(&admin, crate::canary::NAME).await;
                let problems = status.iter().flat_map(|it| &it.problems);
                let has_two = problems.clone().any(|problem| {
                    problem.kind == "history_conflict" && problem.severity == Severity::Critical
                });
                self.saw_two_histories.store(has_two, Ordering::Release);
                for problem in problems {
                    self.notes.line(format_args!("status: {}", problem.kind));
                }
                // Ignore the warning about expiring tokens. The actor that tests access control uses tokens that expire
                // within seconds, so the warning appears in a healthy cluster too.
                let status = status.map(|mut status| {
                    status.problems.retain(|it| it.kind != "token_expires");
                    status.severity = status.problems.first().map(|worst| worst.severity);
                    status
                });
                let is_ok = status
                    .is_ok_and(|it| matches!(MonitoringCheck::from(&it).state, CheckState::Ok));
                self.saw_ok.store(is_ok, Ordering::Release);
                true
            }
        }
    }

    async fn remove(&self, admin: &ordo_client::Admin, node_id: u64, until: Instant) -> bool {
        loop {
            match admin.remove_node(node_id).await {
                Ok(()) => return true,
                // An earlier attempt timed out, but took effect after all.
                Err(error) if short(&error).contains("not a member") => return true,
                Err(error) => self.notes.line(format_args!("operator: {}", short(&error))),
            }
            if Instant::now() >= until {
                return false;
            }
            sleep(AGAIN).await;
        }
    }

    async fn join(
        &self,
        admin: &ordo_client::Admin,
        node_id: u64,
        votes: bool,
        until: Instant,
    ) -> bool {
        let mut added = false;
        loop {
            let result = if added {
                admin.promote_node(node_id).await
            } else {
                ask(admin, MembershipRequestKind::Add, node_id).await
            };
            match result {
                Ok(()) if added || !votes => return true,
                Ok(()) => added = true,
                // An earlier attempt timed out, but took effect after all.
                Err(error) if added && short(&error).contains("votes already") => return true,
                Err(error) => {
                    self.notes.line(format_args!("operator: {}", short(&error)));
                    // A new leader that never saw the addition may have undone it. In that case, add the node again.
                    added &= !short(&error).contains("not a member");
                }
            }
            if Instant::now() >= until {
                return false;
            }
            sleep(AGAIN).await;
        }
    }
}

async fn ask(
    admin: &ordo_client::Admin,
    change: MembershipRequestKind,
    node_id: u64,
) -> Result<(), CallError> {
    if change == MembershipRequestKind::Remove {
        return admin.remove_node(node_id).await;
    }
    admin.add_node(replacement(node_id, node_id)).await?;
    if change == MembershipRequestKind::Promote {
        admin.promote_node(node_id).await?;
    }
    Ok(())
}

fn replacement(node_id: u64, machine: u64) -> proto::AddNodeRequest {
    proto::AddNodeRequest {
        node_id,
        peer_address: format!("n{machine}:{PEER}"),
        public_address: format!("n{machine}:{PUBLIC}"),
        replace: true,
    }
}

fn short(error: &CallError) -> String {
    let mut text = error.to_string();
    text.truncate(160);
    text
}
