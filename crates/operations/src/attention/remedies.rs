//! The advice and commands that are suggested for a problem of interfaces. Each command selects only what the problem
//! affects.

mod dependency;

use ordo_client::proto::{self, ProblemKind};
use ordo_wire::phrases::{gateway, is_error_queue_report, restore_hold, sender_refused};
use serde::Serialize;
use utoipa::ToSchema;

use super::Problem;
use super::sentences::{has_similar_reasons, is_reported_delay, is_unanswered};
use crate::behind::Behind;
use crate::command::{about, hold_with, option, scope};
use crate::holds::{HoldAction, HoldSelection};
use crate::instance;
use crate::resume::KEEP_OPERATOR_HOLD;

/// The text appended to a remedy's purpose if the command restores per-key order by delivering later messages again.
const REPEATING: &str = ", and repeat the later delivered messages of their keys";

/// A command that can be run as it is.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct Remedy {
    /// What it does.
    pub purpose: String,
    /// The command line, quoted for a POSIX shell.
    pub command: String,
}

impl Remedy {
    pub(super) fn new(purpose: &str, command: impl Into<String>) -> Self {
        Self {
            purpose: purpose.to_owned(),
            command: command.into(),
        }
    }
}

/// Returns advice on the steps that no command can perform, or an empty string if there is none.
pub(super) fn advice(problem: &proto::Problem) -> &'static str {
    match problem.kind() {
        ProblemKind::DependencyFailing if problem.waiting > 0 => {
            "Fix the cause. The waiting messages use no attempts, and are retried automatically."
        }
        ProblemKind::DependencyFailing if problem.final_rejections > 0 => {
            "Fix the cause. No circuit breaker holds back a final rejection, so until then messages keep being rejected."
        }
        ProblemKind::DependencyHangs if problem.destination.is_empty() => {
            "Check the services that the workers call, and restart workers that hang. The messages then continue by themselves."
        }
        ProblemKind::DependencyHangs => {
            "Check the receiver and its consumer, and restart the one that hangs. The messages then continue by themselves."
        }
        ProblemKind::DependencyFailing if problem.count == 0 => {
            "Fix the cause. The senders were told of the rejections, and can then send the same messages again."
        }
        ProblemKind::FailureBurst => {
            "Check what this interface's sender is sending. The waiting messages are retried automatically."
        }
        ProblemKind::ManyRejections => {
            "The reasons show whether the messages or their check were at fault. Send the messages again, or have their \
             senders correct them, before their records expire."
        }
        ProblemKind::DependencyFailing => {
            "Fix the cause. Until then, messages keep failing if the application itself rejects them, or if their interface \
             has no circuit breaker."
        }
        ProblemKind::MessageKeepsFailing | ProblemKind::MessageBlocksOthers => {
            "No other message has passed there since, so this may be an outage. Ordo keeps retrying, and lets a message fail \
             only after another has passed."
        }
        ProblemKind::FailedInOutage => {
            "These messages may be valid. Ordo does not send them again by itself."
        }
        ProblemKind::MessageSuspendsDestination => {
            "Each failure suspends the destination, and uses no attempt. Later messages are not delivered meanwhile."
        }
        ProblemKind::DestinationUnreachable if !is_unanswered(problem) => {
            "Check the receiver. Delivery is retried automatically."
        }
        ProblemKind::Quarantined => "This is a bug in Ordo. Keep the nodes' logs for a report.",
        ProblemKind::DestinationUnreachable => {
            "Check the receiver and the network. Delivery is retried automatically."
        }
        ProblemKind::DestinationRetrying => {
            "Check the receiver. Delivery is retried automatically."
        }
        ProblemKind::ReceiverBehind => {
            "Its database or broker may have failed over. Ordo can send again only what is kept."
        }
        ProblemKind::RepairUnchecked => {
            "The leader compares it with the preview once the copies have passed their stages."
        }
        ProblemKind::RepairDiffers => {
            "A destination that was held for the repair stays held. Any other may have wrong orders now. If the interface \
             has held keys, resolve those first: a copy may be parked behind one."
        }
        ProblemKind::NoConsumer if problem.reason.is_empty() => {
            "Start the consumer or the gateway of this destination."
        }
        ProblemKind::ReceiversDiffer => {
            "Messages go to the shorter prefix's receiver whenever the other consumer is away, and until they pause for a minute. \
             Use prefixes that do not overlap, or one destination for each receiver."
        }
        ProblemKind::MessagesLate if problem.destination.is_empty() => {
            "Messages still pass. Unless the backlog is shrinking, add workers, or check what they depend on."
        }
        ProblemKind::MessagesLate => {
            "Messages are still delivered. Unless the backlog is shrinking, find out why the receiver takes so long."
        }
        ProblemKind::DeliveryStuck if is_reported_delay(problem) => {
            "Check the receiver. The consumer is running, and waits for it."
        }
        ProblemKind::DeliveryStuck => {
            "Check the consumer and its network, and restart it if it hangs."
        }
        ProblemKind::StageSuspended => {
            "Repair what the workers depend on. The stage is retried automatically."
        }
        ProblemKind::MessageSuspendsStage => {
            "Each failure suspends the stage, and uses no attempt. Later messages are not delivered meanwhile."
        }
        ProblemKind::NoWorkers => "Start a worker for this stage.",
        ProblemKind::HeadHeld => "Later messages wait until it is retried or skipped.",
        ProblemKind::KeysHeld | ProblemKind::DeadLetters
            if problem.reason == ordo_core::GIVEN_UP_AFTER_SENDING =>
        {
            "Sending these again may double them. Check at the receiver first; `ordo message show` has its reply if one has come."
        }
        ProblemKind::KeysHeld => "Only later messages with the same key wait.",
        ProblemKind::DeadLetters if problem.in_outage.is_some() => {
            "Others with the same reason failed in an outage, and a command for these would take them along. Send those first."
        }
        ProblemKind::DeadLetterCap => {
            "Redrive or discard dead letters, or raise the limit with `ordo interface update`."
        }
        ProblemKind::WindowFull => {
            "Resolve what blocks the oldest message, add workers, or raise --window."
        }
        ProblemKind::BacklogFull => "Restore the slowest destination, or raise --backlog.",
        ProblemKind::SenderRefused if problem.reason.starts_with(sender_refused::OVERSIZED) => {
            "Raise each limit that is too low, and have the sender send the message again."
        }
        ProblemKind::SenderRefused => "The refused messages wait at their sender.",
        ProblemKind::Silent => "Check the sender, and the gateway or producer that it uses.",
        ProblemKind::RestoreHold if is_ingest_held(&problem.reason) => {
            "Next in the manual's \"Return to service\", after steps 1 to 4 (add the nodes, read the loss report, repeat lost \
             changes, start the consumers), is step 5: stop the senders, and restart the listening gateways."
        }
        ProblemKind::RestoreHold => {
            "Next in the manual's \"Return to service\", once the senders have resent what was lost, is step 7: tell Ordo \
             what each receiver has, with `ordo delivery received`. Otherwise receivers get messages twice. --ahead does not \
             cover interfaces that were created after the restored point; name their last messages with --control-id."
        }
        ProblemKind::ReceiverAhead => {
            "This is decided in step 7 of the manual's \"Return to service\", once the senders have resent what was lost."
        }
        ProblemKind::OperatorHold => {
            "Messages wait in order until all holds of their destination are ended."
        }
        ProblemKind::BridgeDown => {
            "Start the bridge, or see its /readyz. Messages wait at the broker or in Ordo until then."
        }
        ProblemKind::ShadowUnread => {
            "No live message waits. Read the copies, or delete the shadow interface when you are done with it."
        }
        ProblemKind::RejectionUnmatched => {
            "These messages may show as delivered. Find them at the receiver, or by the replies in the gateway's refused_interface."
        }
        ProblemKind::ReplyOverdue if !problem.reason.is_empty() => {
            "These messages show as delivered, but the receiver may have lost them. Ask it, and resend what it lacks. \
             If they are ACKs and it answers none, set answers = [] in the gateway's [[send]]."
        }
        ProblemKind::ReplyOverdue => {
            "These messages show as delivered, but the receiver may have rejected them, or filed later ones first."
        }
        ProblemKind::RejectedLate => {
            "The receiver has not filed these messages, and Ordo does not send them again by itself."
        }
        _ => "",
    }
}

/// Returns the commands to suggest for a problem that was found among the interfaces under `prefix`.
pub(super) fn of(problem: &proto::Problem, prefix: &str) -> Vec<Remedy> {
    let first = problem.examples.first().cloned().unwrap_or_default();
    let commands = RemedyBuilder {
        problem,
        prefix,
        is_single: problem.interfaces == 1,
        first,
    };
    let mut remedies = commands.of_kind();
    remedies.extend(commands.redrive_from_original());
    if !commands.is_single {
        let list = format!("ordo interface list{}", commands.group());
        remedies.push(Remedy::new("List the interfaces", list));
    }
    remedies
}

/// Adds the command that ends the restore hold, if a single problem covers all held interfaces. With several such
/// problems, the command's prefix would also select the interfaces of the other problems.
pub(super) fn add_release(problems: &mut [Problem], prefix: &str) {
    let mut held = problems
        .iter_mut()
        .filter(|problem| problem.kind == "restore_hold");
    if let (Some(only), None) = (held.next(), held.next())
        && only.interfaces > 1
    {
        let (purpose, hold) = next_release(&only.reason);
        let command = format!("ordo interface release{}{hold}", scope(prefix));
        only.commands.insert(0, Remedy::new(purpose, command));
    }
}

/// Returns true if a restore hold includes ingest. `held` is the problem's reason, which names what is held.
fn is_ingest_held(held: &str) -> bool {
    matches!(held, restore_hold::INGEST | restore_hold::BOTH)
}

/// Returns the purpose and the command-line option of the next step in ending a restore hold. Ingest is released first,
/// so that senders can resend before anything is delivered.
fn next_release(held: &str) -> (&'static str, &'static str) {
    if is_ingest_held(held) {
        (
            "Once the senders are stopped, release ingest, and have them resend (step 6)",
            " --ingest",
        )
    } else {
        (
            "Once Ordo knows what each receiver has, release delivery (step 8)",
            " --delivery",
        )
    }
}

// Builds the suggested commands for one problem.
struct RemedyBuilder<'a> {
    problem: &'a proto::Problem,
    prefix: &'a str,
    /// True if the problem affects one interface. Commands then select that interface by name, because the problem's id
    /// may also match interfaces outside this listing.
    is_single: bool,
    first: proto::ProblemExample,
}

impl RemedyBuilder<'_> {
    fn of_kind(&self) -> Vec<Remedy> {
        let why = || self.for_first("See what it waits for", "why", "");
        let workers = || Remedy::new("List the connected workers", "ordo clients --workers");
        let consumers = || Remedy::new("List the connected consumers", "ordo clients --consumers");
        match self.problem.kind() {
            ProblemKind::Quarantined => {
                vec![why(), self.for_first("Repair it", "interface repair", "")]
            }
            ProblemKind::DestinationUnreachable | ProblemKind::DestinationRetrying => {
                // Omit `--turn`: each automatic retry raises the turn, so a printed value would soon be stale.
                [self.resume("Retry now", "")]
                    .into_iter()
                    .chain(self.skip_head())
                    .collect()
            }
            ProblemKind::KeysHeld => self.decide_all(),
            ProblemKind::MessageKeepsFailing | ProblemKind::MessageBlocksOthers => {
                self.of_unproven_failures()
            }
            ProblemKind::DependencyFailing
            | ProblemKind::FailureBurst
            | ProblemKind::FailedInOutage
            | ProblemKind::ManyRejections => self.of_outage(),
            ProblemKind::HeadHeld | ProblemKind::DestinationHeld if !self.is_single => {
                self.decide_all()
            }
            ProblemKind::DestinationHeld => {
                let turn = format!(" --turn {}", self.first.turn);
                vec![
                    self.resume("Send the refused message again", &turn),
                    self.held(),
                ]
            }
            ProblemKind::HeadHeld => self.retry().into_iter().chain([self.held()]).collect(),
            ProblemKind::RepairUnfinished => vec![
                self.for_repairs(
                    "Unless its command is still running, complete the repair",
                    "resend",
                    " --finish",
                ),
                self.for_repairs("See what is left, and how to abandon it", "repair show", ""),
            ],
            ProblemKind::RepairUnchecked => vec![why()],
            ProblemKind::RepairDiffers => vec![
                self.for_repairs(
                    "List the differences, and the command that accepts them",
                    "repair show",
                    "",
                ),
                self.for_repairs(
                    "Once the cause is fixed, preview their repair",
                    "repair again",
                    " --dry-run",
                ),
            ],
            ProblemKind::OperatorHold => vec![self.end_hold()],
            ProblemKind::OrdersExpired => vec![self.held()],
            ProblemKind::ReceiverBehind => self.for_receiver_behind(),
            ProblemKind::ReceiverAhead => {
                let command = format!("ordo held{}", option("prefix", self.prefix));
                vec![Remedy::new(
                    "See what each receiver has, and the commands that decide",
                    command,
                )]
            }
            ProblemKind::DeliveryStuck if self.problem.waiting == 0 => vec![consumers()],
            ProblemKind::NoConsumer | ProblemKind::DeliveryStuck => {
                [consumers()].into_iter().chain(self.skip_head()).collect()
            }
            ProblemKind::BridgeDown => vec![
                self.for_first("See the lock", "interface show", ""),
                self.for_first(
                    "Only if the route is retired, delete its lock",
                    "interface delete",
                    " --discard",
                ),
            ],
            ProblemKind::ShadowUnread => {
                vec![self.for_first("See how many copies wait", "interface show", "")]
            }
            ProblemKind::MessageSuspendsStage | ProblemKind::MessageSuspendsDestination => {
                [why()].into_iter().chain(self.skip_suspect()).collect()
            }
            ProblemKind::ReceiversDiffer => vec![consumers()],
            ProblemKind::NoWorkers => vec![workers()],
            ProblemKind::MessagesLate if self.problem.stage.is_empty() => vec![why()],
            ProblemKind::DependencyHangs if self.problem.stage.is_empty() => {
                vec![why(), consumers()]
            }
            ProblemKind::HeadStuck | ProblemKind::MessagesLate | ProblemKind::DependencyHangs => {
                vec![why(), workers()]
            }
            ProblemKind::RejectionUnmatched => {
                let options = format!(
                    "{} --unmatched {}{}",
                    option("destination", &self.problem.destination),
                    self.problem.count,
                    instance::option(&self.first.instance)
                );
                vec![self.for_first("Once they are dealt with", "delivery dismiss", &options)]
            }
            ProblemKind::ReplyOverdue => vec![
                self.for_first("List them", "why", ""),
                self.dismiss_overdue(),
            ],
            ProblemKind::RejectedLate => self.late_rejections(),
            ProblemKind::DeadLetters if self.problem.in_outage.is_some() => Vec::new(),
            ProblemKind::DeadLetters => self.dead_letters(),
            ProblemKind::DeadLetterCap => {
                vec![self.for_first("List its dead letters", "dlq list", " --limit 20")]
            }
            ProblemKind::Silent => {
                vec![self.for_first("See its last activity", "interface show", "")]
            }
            ProblemKind::Paused => vec![self.for_first("Resume it", "interface resume", "")],
            ProblemKind::SenderRefused => match self.problem.reason.as_str() {
                sender_refused::PAUSED | sender_refused::DRAINING => {
                    vec![self.for_first("Resume it", "interface resume", "")]
                }
                reason if reason.starts_with(sender_refused::OVERSIZED) => {
                    vec![self.for_first(
                        "If the gateway's limit is high enough, or you have raised it and restarted the gateway, raise the interface's",
                        "interface update",
                        " --payload-max 16MiB",
                    )]
                }
                sender_refused::SWITCHED_BACK | sender_refused::FIRST_SEQUENCE_PENDING => {
                    vec![self.for_first("See its state", "interface show", "")]
                }
                _ => vec![Remedy::new(
                    "See the nodes' memory and disk",
                    "ordo cluster status",
                )],
            },
            ProblemKind::RestoreHold if self.is_single => {
                let (purpose, hold) = next_release(&self.problem.reason);
                vec![self.for_first(purpose, "interface release", hold)]
            }
            ProblemKind::RestoreHold => Vec::new(),
            ProblemKind::StageSuspended
            | ProblemKind::WindowFull
            | ProblemKind::BacklogFull
            | ProblemKind::Unspecified => vec![why()],
        }
    }

    /// Returns the command-line options that select the problem's interfaces.
    fn group(&self) -> String {
        option("problem", &self.problem.id) + &option("prefix", self.prefix)
    }

    /// Builds a command for the first affected interface.
    fn for_first(&self, purpose: &str, command: &str, options: &str) -> Remedy {
        let command = about(command, &self.first.interface, "", options);
        if self.is_single {
            Remedy::new(purpose, command)
        } else {
            Remedy::new(&format!("{purpose} (first interface)"), command)
        }
    }

    /// Builds a command for the affected interface if there is only one, and otherwise for all interfaces under the
    /// prefix.
    fn for_all(&self, purpose: &str, command: &str, options: &str) -> Remedy {
        if self.is_single {
            return self.for_first(purpose, command, options);
        }
        let command = format!("ordo {command}{}{options}", scope(self.prefix));
        Remedy::new(purpose, command)
    }

    /// Suggests a redrive from the messages' originals, if one is possible. A plain retry gives the stage the same
    /// contents again, which does not help if an earlier stage corrupted them.
    fn redrive_from_original(&self) -> Option<Remedy> {
        let group = option("group", &self.problem.restartable_group);
        let purpose = &format!(
            "Only if an earlier stage gave them wrong contents, fix it, then preview how to run their originals again{REPEATING}"
        );
        let options = format!("{group} --from-original --repeat-later --dry-run");
        (!group.is_empty()).then(|| self.for_all(purpose, "dlq redrive", &options))
    }

    /// Returns the option that preserves per-key order by repeating later messages, or an empty string if the cluster
    /// cannot do that.
    const fn in_order(&self) -> &'static str {
        if self.problem.can_be_repaired {
            " --repeat-later"
        } else {
            ""
        }
    }

    /// Returns the text to append to a remedy's purpose when the command includes the option from [`Self::in_order`].
    const fn repeating(&self) -> &'static str {
        if self.problem.can_be_repaired {
            REPEATING
        } else {
            ""
        }
    }

    fn for_repairs(&self, purpose: &str, command: &str, options: &str) -> Remedy {
        if self.is_single {
            return self.for_first(purpose, command, options);
        }
        Remedy::new(
            purpose,
            format!("ordo {command}{}{options}", option("prefix", self.prefix)),
        )
    }

    /// Suggests commands for a receiver that has lost acknowledged messages.
    fn for_receiver_behind(&self) -> Vec<Remedy> {
        let destination = &self.problem.destination;
        let [mut resend, resume] = Behind::commands(
            &self.first.interface,
            &self.first.instance,
            destination,
            self.first.turn,
        );
        let other = if self.is_single {
            Remedy::new(
                "Only if the receiver has them by now, or can do without them, go on",
                resume,
            )
        } else {
            let prefix = option("prefix", self.prefix);
            resend = format!(
                "ordo resend --missing{prefix}{}",
                option("destination", destination)
            );
            Remedy::new("See what each receiver lacks", format!("ordo held{prefix}"))
        };
        if !self.problem.can_be_repaired {
            return vec![other];
        }
        vec![
            Remedy::new("Send the missing messages before the waiting ones", resend),
            other,
        ]
    }

    fn resume(&self, purpose: &str, turn: &str) -> Remedy {
        if !self.is_single {
            return Remedy::new(purpose, format!("ordo delivery resume{}", self.group()));
        }
        let options = option("destination", &self.problem.destination) + turn;
        let options = options + &instance::option(&self.first.instance) + KEEP_OPERATOR_HOLD;
        self.for_first(purpose, "delivery resume", &options)
    }

    /// Suggests skipping the destination's next message, but only if the consumer's reason names a message, which may
    /// then be the cause.
    fn skip_head(&self) -> Option<Remedy> {
        let options = format!(
            "{} --sequence {} --turn {}{}",
            option("destination", &self.problem.destination),
            self.first.sequence,
            self.first.turn,
            instance::option(&self.first.instance)
        );
        self.problem
            .reason
            .contains(gateway::MESSAGE_NUMBER)
            .then(|| {
                self.for_first(
                    "If the message itself is at fault, skip it",
                    "delivery skip",
                    &options,
                )
            })
    }

    /// Suggests dead-lettering the message that keeps suspending a stage or destination. The command omits `--turn`,
    /// because each probe raises the turn.
    fn skip_suspect(&self) -> Option<Remedy> {
        let first = &self.first;
        let rest = format!(
            " {} skip{}{}",
            first.sequence,
            option("destination", &self.problem.destination),
            instance::option(&first.instance)
        );
        let purpose = if first.tried_ahead > 0 {
            "If the message itself is at fault, first make the refused one in front of it a dead letter"
        } else {
            "If the message itself is at fault, make it a dead letter"
        };
        (!first.interface.starts_with('-')).then(|| self.for_first(purpose, "resolve", &rest))
    }

    fn dismiss_overdue(&self) -> Remedy {
        let purpose = "Once they are checked at the receiver";
        let options = option("destination", &self.problem.destination) + " --overdue";
        if self.is_single {
            return self.for_first(
                purpose,
                "delivery dismiss",
                &(options + &instance::option(&self.first.instance)),
            );
        }
        Remedy::new(
            purpose,
            format!("ordo delivery dismiss{}{options}", scope(self.prefix)),
        )
    }

    fn end_hold(&self) -> Remedy {
        if !self.is_single {
            return Remedy::new(
                "Once their reason is over, end these holds (--dry-run lists them)",
                format!("ordo delivery resume{} --operator-holds", self.group()),
            );
        }
        // Omit `--turn`, which would become stale if another hold ended first.
        let options = option("destination", &self.problem.destination)
            + &instance::option(&self.first.instance)
            + &hold_with(&self.problem.reason);
        self.for_first(
            "Once its reason is over, end the hold",
            "delivery resume",
            &options,
        )
    }

    /// Suggests retrying the held message of a single interface. Returns `None` if the interface's name starts with
    /// `-`, because `ordo resolve` would parse it as an option.
    fn retry(&self) -> Option<Remedy> {
        let sequence = self.first.sequence;
        let turn = self.first.turn;
        let instance = instance::option(&self.first.instance);
        let rest = format!(" {sequence} retry --turn {turn}{instance}");
        (self.is_single && !self.first.interface.starts_with('-'))
            .then(|| self.for_first("Retry the message", "resolve", &rest))
    }

    fn selection(&self) -> HoldSelection {
        let only = self.is_single.then(|| self.first.interface.clone());
        HoldSelection {
            problem_id: self.problem.id.clone(),
            prefix: self.prefix.to_owned(),
            interface: only.unwrap_or_default(),
            reason_id: String::new(),
        }
    }

    /// Suggests commands that retry, skip or list all of the problem's holds.
    fn decide_all(&self) -> Vec<Remedy> {
        let selection = self.selection();
        let retry = selection.command(HoldAction::Retry).map(|command| {
            let purpose = "Once the cause is fixed, retry them (--dry-run shows their reasons)";
            Remedy::new(purpose, command)
        });
        let skip = selection.command(HoldAction::Skip).map(|command| {
            Remedy::new("Or see what skipping them would do", command + " --dry-run")
        });
        retry.into_iter().chain(skip).chain([self.held()]).collect()
    }

    fn held(&self) -> Remedy {
        let command = format!("ordo held{}", self.group());
        Remedy::new("List each hold with the command that resolves it", command)
    }

    fn late_rejections(&self) -> Vec<Remedy> {
        let destination = option("destination", &self.problem.destination);
        let list = format!(" --outcome rejected{destination}");
        let mut remedies =
            vec![self.for_first("List the rejected messages", "message list", &list)];
        // An interface name that starts with `-` must be the last argument, but these commands need the sequence after
        // the name.
        if !self.first.interface.starts_with('-') {
            let instance = instance::option(&self.first.instance);
            let oldest = format!(" {}{destination}{instance}", self.first.sequence);
            remedies.extend([
                self.for_first(
                    &format!(
                        "Once the cause is fixed, preview how to resend them{}",
                        self.repeating()
                    ),
                    "resend",
                    &format!("{list}{}{instance} --dry-run", self.in_order()),
                ),
                self.for_first(
                    "Or record that the oldest needs no resend",
                    "delivery dismiss",
                    &oldest,
                ),
            ]);
        }
        remedies
    }

    fn dead_letters(&self) -> Vec<Remedy> {
        let group = option("group", &self.problem.dead_letter_group);
        if group.is_empty() {
            return vec![self.for_first("Count its dead letters by reason", "dlq summary", "")];
        }
        let group = match self.problem.last_failed_at_ms {
            0 => group,
            at_ms => format!("{group} --as-counted {at_ms}"),
        };
        let dlq = |purpose: &str, command, more: &str| {
            self.for_all(purpose, command, &format!("{group}{more}"))
        };
        let mut remedies = vec![dlq("List them", "dlq list", " --limit 20")];
        // Do not suggest a redrive or discard: parked messages are resolved together with their held key.
        if self.problem.cause() == proto::DeadLetterCause::HeldKey {
            return remedies;
        }
        let instance = if self.is_single {
            instance::option(&self.first.instance)
        } else {
            String::new()
        };
        // These dead letters only report that a JMS bridge has used its error queue, so a redrive would only repeat the
        // report.
        if is_error_queue_report(&self.problem.reason) {
            let purpose =
                "Once the messages on the error queue are dealt with, discard these reports";
            remedies.push(dlq(purpose, "dlq discard", &instance));
            return remedies;
        }
        remedies.push(dlq(
            &format!(
                "Once the cause is fixed, redrive them{} (--dry-run shows the effect on order)",
                self.repeating()
            ),
            "dlq redrive",
            &format!("{}{instance}", self.in_order()),
        ));
        if has_similar_reasons(self.problem) {
            let purpose = "Count them by exact reason, to act on only one";
            remedies.push(dlq(purpose, "dlq summary", ""));
        }
        remedies.push(dlq(
            "If they are invalid and will never be sent, discard them",
            "dlq discard",
            &instance,
        ));
        remedies
    }
}
