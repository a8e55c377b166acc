//! Chooses the remedies for a problem of interfaces. The CLI renders each as a command, and the console as a button.

mod commands;

use ordo_client::proto::{self, DeadLetterCause, ProblemDetail, ProblemKind};
use ordo_wire::phrases::gateway::MESSAGE_NUMBER;
use serde::Serialize;
use utoipa::ToSchema;

use super::Problem;
use super::sentences::has_similar_reasons;
use crate::command::scope;
use crate::holds::HoldAction;

/// The text appended to a remedy's purpose if the command restores per-key order by delivering later messages again.
const REPEATING: &str = ", and repeat the later delivered messages of their keys";

/// A command that can be run as it is.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct Remedy {
    /// What it does.
    pub purpose: String,
    /// The command line, quoted for a POSIX shell.
    pub command: String,
    /// The action that the command performs; `None` for a problem of the cluster.
    #[serde(skip)]
    pub action: Option<RemedyAction>,
}

/// What an operator can do about a problem. An action selects only what its problem affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RemedyAction {
    /// Explains what the interface waits for.
    Explain,
    /// Shows the message that the others wait for.
    ShowMessage,
    /// Shows the interface.
    ShowInterface,
    /// Shows the nodes.
    ShowNodes,
    /// Shows the open repairs.
    ShowRepair,
    /// Lists the affected interfaces.
    ListInterfaces,
    /// Lists the connected workers.
    ListWorkers,
    /// Lists the connected consumers.
    ListConsumers,
    /// Lists the problem's holds or messages.
    ListHeld,
    /// Lists all holds, which shows what each receiver has or lacks.
    ListReceivers,
    /// Lists the rejected messages.
    ListRejected,
    /// Lists the dead letters.
    ListDeadLetters,
    /// Counts the dead letters by reason.
    CountDeadLetters,
    /// Decides all of the problem's holds or messages.
    Decide(HoldAction),
    /// Retries the failed message that holds its interface.
    RetryMessage,
    /// Skips the failed message that holds its interface.
    SkipMessage,
    /// Makes a dead letter of the message that keeps suspending its stage or destination.
    SkipSuspect,
    /// Ends the pause of a suspended destination.
    RetryDelivery,
    /// Sends a held destination's next message again.
    SendAgain,
    /// Skips a destination's next message.
    SkipDelivery,
    /// Records that the receiver has a held destination's next message.
    MarkReceived,
    /// Ends the operator holds.
    EndHold,
    /// Sends the messages that a receiver has lost.
    ResendMissing,
    /// Goes on without the messages that a receiver has lost.
    ForgoMissing,
    /// Previews the resend of the messages that were rejected after their delivery.
    ResendRejected,
    /// Dismisses the oldest message that was rejected after its delivery.
    DismissRejected,
    /// Dismisses the rejections that match no message.
    DismissUnmatched,
    /// Dismisses the overdue replies.
    DismissOverdue,
    /// Redrives the dead letters.
    Redrive,
    /// Previews a redrive from the messages' originals.
    RedriveOriginals,
    /// Discards the dead letters.
    Discard,
    /// Completes an interrupted repair.
    FinishRepair,
    /// Previews the repair of a repair's differences.
    RepairAgain,
    /// Ends a quarantine.
    RepairInterface,
    /// Resumes a paused or draining interface.
    ResumeInterface,
    /// Ends the next part of a restore hold.
    Release,
    /// Raises the interface's limit on payloads.
    RaisePayloadLimit,
    /// Deletes the lock of a JMS route.
    DeleteLock,
}

impl Remedy {
    pub(super) fn new(purpose: &str, command: impl Into<String>) -> Self {
        Self {
            purpose: purpose.to_owned(),
            command: command.into(),
            action: None,
        }
    }
}

/// Returns the remedies for a problem that was found among the interfaces under `prefix`, in the order in which to try
/// them.
pub(super) fn of(problem: &proto::Problem, prefix: &str) -> Vec<Remedy> {
    let mut offered = Offered {
        problem,
        prefix,
        remedies: Vec::new(),
    };
    offered.add_of_kind();
    // A plain retry gives the stage the same contents again, which does not help if an earlier stage corrupted them.
    if !problem.restartable_group.is_empty() {
        offered.add(
            RemedyAction::RedriveOriginals,
            &format!("Only if an earlier stage gave them wrong contents, fix it, then preview how to run their originals again{REPEATING}"),
        );
    }
    if problem.interfaces != 1 {
        offered.add(RemedyAction::ListInterfaces, "List the interfaces");
    }
    offered.remedies
}

/// Adds the command that ends the restore hold, if a single problem covers all held interfaces. With several such
/// problems, the command's prefix would also select the interfaces of the other problems.
pub(super) fn add_release(problems: &mut [Problem], prefix: &str) {
    let mut held = problems
        .iter_mut()
        .filter(|problem| problem.typed_kind == ProblemKind::RestoreHold);
    if let (Some(only), None) = (held.next(), held.next())
        && only.interfaces > 1
    {
        let (purpose, hold) = next_release(only.detail);
        let command = format!("ordo interface release{}{hold}", scope(prefix));
        only.commands.insert(0, Remedy::new(purpose, command));
    }
}

/// Returns the purpose and the command-line option of the next step in ending a restore hold. Ingest is released first,
/// so that senders can resend before anything is delivered.
const fn next_release(detail: ProblemDetail) -> (&'static str, &'static str) {
    match detail {
        ProblemDetail::OnlyDelivery => (
            "Once Ordo knows what each receiver has, release delivery (step 8)",
            " --delivery",
        ),
        _ => (
            "Once the senders are stopped, release ingest, and have them resend (step 6)",
            " --ingest",
        ),
    }
}

/// Collects the remedies for one problem.
struct Offered<'a> {
    problem: &'a proto::Problem,
    prefix: &'a str,
    remedies: Vec<Remedy>,
}

impl Offered<'_> {
    fn add(&mut self, action: RemedyAction, purpose: &str) {
        let remedy = commands::render(self.problem, self.prefix, action, purpose);
        self.remedies.extend(remedy);
    }

    fn add_of_kind(&mut self) {
        use RemedyAction as Do;
        const WHY: &str = "See what it waits for";
        const WORKERS: &str = "List the connected workers";
        const CONSUMERS: &str = "List the connected consumers";
        const HOLDS: &str = "List each hold with the command that resolves it";
        const MESSAGES: &str = "List the messages with their reasons";
        const SKIP_HEAD: &str = "If the message itself is at fault, skip it";
        let problem = self.problem;
        let is_single = problem.interfaces == 1;
        let in_stage = !problem.stage.is_empty();
        match (problem.kind(), problem.detail()) {
            (ProblemKind::Quarantined, _) => {
                self.add(Do::Explain, WHY);
                self.add(Do::RepairInterface, "Repair it");
            }
            (ProblemKind::DestinationUnreachable | ProblemKind::DestinationRetrying, _) => {
                self.add(Do::RetryDelivery, "Retry now");
                // The gateway's stored reason names a message only if that message may be the cause.
                if problem.reason.contains(MESSAGE_NUMBER) {
                    self.add(Do::SkipDelivery, SKIP_HEAD);
                }
            }
            (ProblemKind::MessageKeepsFailing | ProblemKind::MessageBlocksOthers, _) => {
                self.add(Do::ListHeld, MESSAGES);
                self.add(Do::Decide(HoldAction::Retry), "Once the cause is fixed, try them now");
                self.add(Do::Decide(HoldAction::Bypass), "Only if they are really bad, let them fail");
            }
            (kind, _) if crate::holds::is_outage(kind) && problem.count + problem.waiting == 0 => {
                self.add(Do::ListRejected, "List the rejected messages");
            }
            (ProblemKind::DependencyFailing | ProblemKind::FailureBurst | ProblemKind::FailedInOutage | ProblemKind::ManyRejections, _) => {
                self.add(Do::ListHeld, MESSAGES);
                self.add_outage_decisions();
            }
            (ProblemKind::DestinationHeld, ProblemDetail::ConsumerHold) if is_single => {
                self.add(Do::SendAgain, "If the receiver lacks the message, send it again");
                self.add(Do::ListHeld, HOLDS);
                self.add(Do::MarkReceived, "If the receiver has the message, go on after it");
                self.add(Do::SkipDelivery, "Or make it a dead letter");
            }
            (ProblemKind::DestinationHeld, _) if is_single => {
                self.add(Do::SendAgain, "Send the refused message again");
                self.add(Do::ListHeld, HOLDS);
                self.add(Do::SkipDelivery, "Or make it a dead letter");
            }
            (ProblemKind::HeadHeld, _) if is_single => {
                self.add(Do::RetryMessage, "Retry the message");
                self.add(Do::SkipMessage, "Or skip it");
                self.add(Do::ShowMessage, "See its history");
            }
            (ProblemKind::KeysHeld | ProblemKind::HeadHeld | ProblemKind::DestinationHeld, _) => {
                self.add(Do::Decide(HoldAction::Retry), "Once the cause is fixed, retry them (--dry-run shows their reasons)");
                self.add(Do::Decide(HoldAction::Skip), "Or see what skipping them would do");
                self.add(Do::ListHeld, HOLDS);
            }
            (ProblemKind::RepairUnfinished, _) => {
                self.add(Do::FinishRepair, "Unless its command is still running, complete the repair");
                self.add(Do::ShowRepair, "See what is left, and how to abandon it");
            }
            (ProblemKind::RepairUnchecked, _) => {
                self.add(Do::Explain, WHY);
                self.add(Do::ShowRepair, "See the repair");
            }
            (ProblemKind::RepairDiffers, _) => {
                self.add(Do::ShowRepair, "List the differences, and the command that accepts them");
                self.add(Do::RepairAgain, "Once the cause is fixed, preview their repair");
            }
            (ProblemKind::OperatorHold, _) if is_single => self.add(Do::EndHold, "Once its reason is over, end the hold"),
            (ProblemKind::OperatorHold, _) => self.add(Do::EndHold, "Once their reason is over, end these holds (--dry-run lists them)"),
            (ProblemKind::OrdersExpired, _) => self.add(Do::ListHeld, HOLDS),
            (ProblemKind::ReceiverBehind, _) => {
                if problem.can_be_repaired {
                    self.add(Do::ResendMissing, "Send the missing messages before the waiting ones");
                }
                if is_single {
                    self.add(Do::ForgoMissing, "Only if the receiver has them by now, or can do without them, go on");
                } else {
                    self.add(Do::ListReceivers, "See what each receiver lacks");
                }
            }
            (ProblemKind::ReceiverAhead, _) => self.add(Do::ListReceivers, "See what each receiver has, and the commands that decide"),
            (ProblemKind::DeliveryStuck, ProblemDetail::MessageUnanswered) => {
                self.add(Do::ListConsumers, CONSUMERS);
                self.add(Do::SkipDelivery, SKIP_HEAD);
            }
            (ProblemKind::NoConsumer | ProblemKind::DeliveryStuck | ProblemKind::ReceiversDiffer, _) => self.add(Do::ListConsumers, CONSUMERS),
            (ProblemKind::BridgeDown, _) => {
                self.add(Do::ShowInterface, "See the lock");
                self.add(Do::DeleteLock, "Only if the route is retired, delete its lock");
            }
            (ProblemKind::ShadowUnread, _) => self.add(Do::ShowInterface, "See how many copies wait"),
            (ProblemKind::MessageSuspendsStage | ProblemKind::MessageSuspendsDestination, _) => {
                self.add(Do::Explain, WHY);
                let purpose = match problem.examples.first() {
                    Some(first) if first.tried_ahead > 0 => "If the message itself is at fault, first make the refused one in front of it a dead letter",
                    _ => "If the message itself is at fault, make it a dead letter",
                };
                self.add(Do::SkipSuspect, purpose);
            }
            (ProblemKind::NoWorkers, _) => self.add(Do::ListWorkers, WORKERS),
            (ProblemKind::MessagesLate, _) if !in_stage => self.add(Do::Explain, WHY),
            (ProblemKind::DependencyHangs, _) if !in_stage => {
                self.add(Do::Explain, WHY);
                self.add(Do::ListConsumers, CONSUMERS);
            }
            (ProblemKind::HeadStuck | ProblemKind::MessagesLate | ProblemKind::DependencyHangs, _) => {
                self.add(Do::Explain, WHY);
                self.add(Do::ListWorkers, WORKERS);
            }
            (ProblemKind::RejectionUnmatched, _) => self.add(Do::DismissUnmatched, "Once they are dealt with"),
            (ProblemKind::ReplyOverdue, _) => {
                self.add(Do::Explain, "List them");
                self.add(Do::DismissOverdue, "Once they are checked at the receiver");
            }
            (ProblemKind::RejectedLate, _) => {
                self.add(Do::ListRejected, "List the rejected messages");
                self.add(Do::ResendRejected, &format!("Once the cause is fixed, preview how to resend them{REPEATING}"));
                self.add(Do::DismissRejected, "Or record that the oldest needs no resend");
            }
            (ProblemKind::DeadLetters, _) => self.add_for_dead_letters(),
            (ProblemKind::DeadLetterCap, _) => self.add(Do::ListDeadLetters, "List its dead letters"),
            (ProblemKind::Silent, _) => self.add(Do::ShowInterface, "See its last activity"),
            (ProblemKind::Paused, _) | (ProblemKind::SenderRefused, ProblemDetail::Closed) => self.add(Do::ResumeInterface, "Resume it"),
            (ProblemKind::SenderRefused, ProblemDetail::Oversized) => self.add(
                Do::RaisePayloadLimit,
                "If the gateway's limit is high enough, or you have raised it and restarted the gateway, raise the interface's",
            ),
            (ProblemKind::SenderRefused, ProblemDetail::NotSwitchedOver) => self.add(Do::ShowInterface, "See its state"),
            (ProblemKind::SenderRefused, _) => self.add(Do::ShowNodes, "See the nodes' memory and disk"),
            (ProblemKind::RestoreHold, detail) if is_single => self.add(Do::Release, next_release(detail).0),
            (ProblemKind::RestoreHold, _) => {}
            (ProblemKind::StageSuspended | ProblemKind::WindowFull | ProblemKind::BacklogFull | ProblemKind::Unspecified, _) => self.add(Do::Explain, WHY),
        }
    }

    /// Adds the decisions about the messages that have failed, were finally rejected or wait in an outage.
    fn add_outage_decisions(&mut self) {
        let problem = self.problem;
        let send = format!(
            "Once the cause is fixed, send the failed messages{REPEATING} (--dry-run shows the effect on order)"
        );
        let dismiss = "If the finally rejected messages are invalid, or their senders have replaced them, dismiss them";
        let fail = "Only if the waiting messages are really bad, let them fail";
        for (messages, action, purpose) in [
            (problem.count, HoldAction::Retry, send.as_str()),
            (problem.final_rejections, HoldAction::Skip, dismiss),
            (problem.waiting, HoldAction::Bypass, fail),
        ] {
            if messages > 0 {
                self.add(RemedyAction::Decide(action), purpose);
            }
        }
    }

    fn add_for_dead_letters(&mut self) {
        let problem = self.problem;
        if problem.in_outage.is_some() {
            return;
        }
        if problem.dead_letter_group.is_empty() {
            return self.add(
                RemedyAction::CountDeadLetters,
                "Count its dead letters by reason",
            );
        }
        self.add(RemedyAction::ListDeadLetters, "List them");
        let discard = match problem.detail() {
            // Parked messages are resolved together with their held key.
            _ if problem.cause() == DeadLetterCause::HeldKey => return,
            ProblemDetail::ErrorQueue => {
                "Once the messages on the error queue are dealt with, discard these reports"
            }
            ProblemDetail::RefusedFrames => "Once their senders know, discard these copies",
            _ => {
                self.add(
                    RemedyAction::Redrive,
                    &format!("Once the cause is fixed, redrive them{REPEATING} (--dry-run shows the effect on order)"),
                );
                if has_similar_reasons(problem) {
                    self.add(
                        RemedyAction::CountDeadLetters,
                        "Count them by exact reason, to act on only one",
                    );
                }
                "If they are invalid and will never be sent, discard them"
            }
        };
        self.add(RemedyAction::Discard, discard);
    }
}
