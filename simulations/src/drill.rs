//! Runs the disaster drill of `ordo-oracle`, which provides the clients of the disaster scenario, on a host that never
//! crashes.

use crate::checker::ClusterChecker;
use crate::network;
use crate::run::Notes;
use crate::workload::ScenarioClients;
use ordo_oracle::disaster::{
    AcceptedSnapshot, Drill, DrillError, DrillEvent, DrillPlan, Loss, check,
};
use std::cell::Cell;
use std::future::pending;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::timeout;
use turmoil::Sim;

/// The name of the counter for runs in which a restore lost a message.
pub const LOSSES: &str = "runs with lost messages";
/// The name of the counter for runs in which a stage ran both before and after a restore with the same idempotency key.
pub const KEYS_KEPT: &str = "runs with keys kept over a restore";
/// The name of the counter for runs in which a destination was held because its receiver was ahead of the restored
/// cluster.
pub const RECEIVERS_AHEAD: &str = "runs with receivers ahead";
const HOST: &str = "drill";
/// The interval at which the drill records which messages have been accepted.
const MARK_EVERY: Duration = Duration::from_millis(50);
/// The number of new messages that every receiver must store after the restore holds are released.
const FRESH: u64 = 3;

/// An instruction from the disaster scenario to the drill.
pub enum DrillInstruction {
    /// Restart some receivers.
    RestartReceivers,
    /// Withhold the workers' reports until the next `Release`.
    HoldWork,
    /// Record a restore that kept the committed log through `kept_index`. `watch` is the checker of the new cluster.
    Restored {
        loss: Loss,
        kept_index: u64,
        watch: ClusterChecker,
    },
    /// Follow the operator's procedure for releasing the restore holds.
    Release(Loss),
    /// Wait until new messages have reached all receivers.
    GoOn,
    /// Stop the load, and check the recorded events.
    Finish,
}

/// A handle that sends instructions to the drill, which executes them one at a time.
pub struct DrillHost {
    hosts: [String; 1],
    steps: UnboundedSender<DrillInstruction>,
    /// The number of unfinished instructions. Starting the drill counts as one.
    unfinished: Rc<Cell<u32>>,
}

impl DrillHost {
    /// Starts the disaster drill against `nodes`. `watch` checks the original cluster, before any restore.
    pub fn begin(
        sim: &mut Sim<'_>,
        nodes: Vec<String>,
        plan: DrillPlan,
        watch: ClusterChecker,
        notes: &Notes,
    ) -> Self {
        let (steps, queue) = unbounded_channel();
        let unfinished = Rc::new(Cell::new(1));
        let once = Cell::new(Some(Runner {
            nodes,
            plan,
            watch,
            notes: notes.clone(),
            queue,
            unfinished: Rc::clone(&unfinished),
        }));
        sim.host(HOST, move || {
            let runner = once.take().expect("the drill's host never crashes");
            async move {
                let notes = runner.notes.clone();
                if let Err(error) = runner.run().await {
                    notes.violation("drill_ends", error);
                }
                pending().await
            }
        });
        Self {
            hosts: [HOST.to_owned()],
            steps,
            unfinished,
        }
    }

    /// Queues an instruction for the drill.
    pub fn send(&self, step: DrillInstruction) {
        self.unfinished.set(self.unfinished.get() + 1);
        // The send fails only if the drill has failed, which ends the run anyway.
        let _ = self.steps.send(step);
    }

    /// Returns true if the drill has finished all instructions.
    pub fn is_idle(&self) -> bool {
        self.unfinished.get() == 0
    }
}

impl ScenarioClients for DrillHost {
    fn hosts(&self) -> &[String] {
        &self.hosts
    }
}

struct Runner {
    nodes: Vec<String>,
    plan: DrillPlan,
    watch: ClusterChecker,
    notes: Notes,
    queue: UnboundedReceiver<DrillInstruction>,
    unfinished: Rc<Cell<u32>>,
}

impl Runner {
    async fn run(mut self) -> Result<(), DrillError> {
        let cluster = network::cluster(&self.nodes, self.plan.seed, None);
        let mut drill = Drill::start(&cluster, self.plan.clone()).await?;
        // Pairs of a log index and a snapshot of the accepted sequences. Every message in the snapshot was accepted at
        // or before the index.
        let mut marks: Vec<(u64, AcceptedSnapshot)> = Vec::new();
        loop {
            self.unfinished.set(self.unfinished.get() - 1);
            let step = loop {
                match timeout(MARK_EVERY, self.queue.recv()).await {
                    Ok(step) => break step.unwrap_or(DrillInstruction::Finish),
                    Err(_) => marks.push((self.watch.last_applied(), drill.mark())),
                }
            };
            match step {
                DrillInstruction::RestartReceivers => drill.restart_receivers(),
                // Faults may prevent assignments from arriving, so wait for them only briefly.
                DrillInstruction::HoldWork => drop(timeout(MARK_EVERY, drill.hold_work()).await),
                DrillInstruction::Restored {
                    loss,
                    kept_index,
                    watch,
                } => {
                    if let Some((_, mark)) = marks.drain(..).rfind(|(at, _)| *at <= kept_index) {
                        drill.archived(mark);
                    }
                    drill.restored(&loss);
                    self.watch = watch;
                }
                DrillInstruction::Release(loss) => {
                    drill.release(&loss).await?;
                    self.notes.line("the interfaces are released");
                }
                DrillInstruction::GoOn => drill.wait_for_deliveries(FRESH).await?,
                DrillInstruction::Finish => break,
            }
        }
        judge(&drill.finish().await?, &self.notes);
        self.unfinished.set(0);
        Ok(())
    }
}

fn judge(events: &[DrillEvent], notes: &Notes) {
    for event in events {
        notes.line(format_args!("{event:?}"));
    }
    let findings = check(events);
    for violation in &findings.violations {
        notes.violation(&format!("{:?}", violation.rule), violation);
    }
    let counts = [
        (LOSSES, findings.lost),
        (KEYS_KEPT, findings.keys_kept),
        (RECEIVERS_AHEAD, findings.receivers_ahead),
    ];
    for (what, _) in counts.into_iter().filter(|(_, count)| *count > 0) {
        notes.count(what);
    }
}
