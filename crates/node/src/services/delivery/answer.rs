//! Converts a consumer's answers to commands, and the state machine's replies to results for the consumer.

use crate::context::Context;
use ordo_core::limits::{HOLD_MS, NOTE_CODE_BYTES_MAX, NOTE_TEXT_BYTES_MAX};
use ordo_core::{
    AnswerKind, Command, DestinationNumber, Epoch, FeatureLevel, InterfaceId, NoteDelivery,
    Refusal, Reply, Rules, Sequence, TrackReplies,
};
use ordo_wire::awaited::{awaited_from_proto, changes_from_proto};
use ordo_wire::request::{answer_of, check_bytes, reply_of};
use ordo_wire::status::{Failure, reason_of};
use ordo_wire::v1::{self, Reason};
use std::collections::BTreeMap;

/// A subscription's grant as announced to the consumer, and the delivery progress under that grant.
#[derive(Clone, Copy, Debug)]
pub(super) struct SubscriptionGrant {
    pub(super) interface: InterfaceId,
    pub(super) destination: DestinationNumber,
    pub(super) epoch: Epoch,
    /// The last sequence that was written to the stream under this grant.
    pub(super) sent: Sequence,
    /// The destination's checkpoint at the time of the grant, raised to the highest sequence that was acknowledged
    /// under the grant.
    pub(super) checkpoint: Sequence,
    /// True if nothing more may be sent under this epoch, because a message due to be sent was already acknowledged
    /// under another epoch.
    pub(super) broken: bool,
    /// The applied log index at which the delivery attempt for the first unacknowledged message began: when that
    /// message was written to the stream, or when the previous one was acknowledged. 0 while no delivery is
    /// unacknowledged.
    pub(super) began_index: u64,
}

/// One frame of a consumer's answers that is waiting for its results. Each entry has the subscription number and how
/// the answer was handled.
pub(super) struct PendingAnswers {
    plan: Vec<(u32, AnswerHandling)>,
}

/// How one answer was handled: refused immediately, or proposed as a command.
enum AnswerHandling {
    Refused(Box<Failure>),
    /// The answer was proposed as a command. The fields are the index of the state machine's reply to that command,
    /// which merged acks share, and the answer's metric label.
    Proposed(usize, &'static str),
}

impl PendingAnswers {
    /// Refuses invalid answers, and converts the others to commands.
    ///
    /// Consecutive acks of one subscription are merged into one command, except for an ack that carries a receiver's
    /// reply. An ack's code and text become a separate note command after the answers, so a refusal of the note does
    /// not affect the ack.
    pub(super) fn check(
        rules: &dyn Rules,
        level: FeatureLevel,
        applied_index: u64,
        answers: Vec<v1::Answer>,
        subscriptions: &mut BTreeMap<u32, Option<SubscriptionGrant>>,
    ) -> (Self, Vec<Command>) {
        let mut plan = Vec::with_capacity(answers.len());
        let mut commands: Vec<Command> = Vec::with_capacity(answers.len());
        let mut acks: BTreeMap<u32, usize> = BTreeMap::new();
        let mut notes = Vec::new();
        for answer in answers {
            let number = answer.subscription;
            let granted = subscriptions.get_mut(&number).and_then(Option::as_mut);
            let (command, name) =
                match command_of(rules, level, applied_index, granted, answer, &mut notes) {
                    Ok(converted) => converted,
                    Err(failure) => {
                        plan.push((number, AnswerHandling::Refused(failure.into())));
                        continue;
                    }
                };
            let is_ack = matches!(command.kind, AnswerKind::Ack) && command.reply.is_none();
            if let Some(at) = acks.get(&number).copied()
                && is_ack
                && let Some(Command::Answer(before)) = commands.get_mut(at)
            {
                before.sequence = before.sequence.max(command.sequence);
                plan.push((number, AnswerHandling::Proposed(at, name)));
                continue;
            }
            if is_ack {
                acks.insert(number, commands.len());
            } else {
                acks.remove(&number);
            };
            plan.push((number, AnswerHandling::Proposed(commands.len(), name)));
            commands.push(Command::Answer(command));
        }
        commands.extend(notes);
        (Self { plan }, commands)
    }

    /// Converts the state machine's replies to one result per answer, in the order of the answers, and updates the
    /// metrics.
    pub(super) fn results(self, context: &Context, replies: Vec<Reply>) -> Vec<v1::AnswerResult> {
        let mut recorded = BTreeMap::<_, u64>::new();
        let result = |(subscription, plan): (u32, AnswerHandling)| {
            let (reason, text, checkpoint) = match plan {
                AnswerHandling::Refused(failure) => (failure.reason, failure.text, 0),
                AnswerHandling::Proposed(at, name) => match replies.get(at) {
                    Some(Reply::Refused(refusal)) => (reason_of(refusal), refusal.to_string(), 0),
                    Some(Reply::Answered { checkpoint }) => {
                        *recorded.entry(name).or_default() += 1;
                        (Reason::Unspecified, String::new(), checkpoint.0)
                    }
                    _ => (
                        Reason::OutcomeUnknown,
                        "the outcome of the answer is unknown".to_owned(),
                        0,
                    ),
                },
            };
            if reason != Reason::Unspecified {
                context.metrics.count_refusal(reason);
            }
            v1::AnswerResult {
                subscription,
                reason: reason.into(),
                text,
                checkpoint,
            }
        };
        let results = self.plan.into_iter().map(result).collect();
        for (answer, answers) in recorded {
            context.metrics.count_answers(answer, answers);
        }
        results
    }
}

fn command_of(
    rules: &dyn Rules,
    level: FeatureLevel,
    applied_index: u64,
    granted: Option<&mut SubscriptionGrant>,
    mut answer: v1::Answer,
    notes: &mut Vec<Command>,
) -> Result<(ordo_core::Answer, &'static str), Failure> {
    let given = Epoch(answer.epoch);
    let sequence = Sequence(answer.sequence);
    let Some(granted) = granted else {
        let text = format!(
            "subscription {} has no grant on this stream",
            answer.subscription
        );
        return Err(Failure::new(Reason::Epoch, text));
    };
    if !rules.is_current_epoch(granted.epoch, given) {
        return Err(Failure::from(&Refusal::WrongEpoch {
            given,
            current: granted.epoch,
        }));
    }
    if !rules.is_released(granted.sent, sequence) {
        let text = format!(
            "sequence {sequence} was not sent under epoch {given}; the last sequence sent is {}",
            granted.sent.max(granted.checkpoint)
        );
        return Err(Failure::new(Reason::NotReleased, text));
    }
    let began_index = granted.began_index;
    let interface = granted.interface;
    let destination = granted.destination;
    let is_rejection = answer
        .reply
        .as_ref()
        .is_some_and(|reply| reply.is_rejection);
    let awaited = answer.reply.as_ref().and_then(|reply| reply.awaited);
    let habits = answer.reply.as_ref().and_then(|reply| reply.habits);
    let is_missing = answer.reply.as_ref().is_some_and(|reply| reply.is_missing);
    let reply = answer.reply.map(reply_of).transpose()?;
    if let Some(v1::answer::Answer::Ack(ack)) = &mut answer.answer {
        check_reply(ack)?;
        // Only the first ack of a message adds a note. This bounds the number of notes without reading the store.
        if sequence > granted.checkpoint && !ack.code.is_empty() {
            let v1::AnswerAck { code, text } = std::mem::take(ack);
            notes.push(Command::NoteDelivery(NoteDelivery {
                interface,
                destination,
                sequence,
                epoch: given,
                code,
                text,
                is_rejection,
                reply: None,
                origin: None,
            }));
        }
        if sequence > granted.checkpoint && (awaited.is_some() || habits.is_some() || is_missing) {
            notes.push(Command::TrackReplies(Box::new(TrackReplies {
                interface,
                destination,
                epoch: given,
                awaited: awaited.map(|awaited| awaited_from_proto(sequence, awaited)),
                changes: changes_from_proto(v1::ReplyChanges {
                    habits,
                    missing: if is_missing { sequence.0 } else { 0 },
                    ..Default::default()
                }),
            })));
        }
        granted.checkpoint = granted.checkpoint.max(sequence);
        granted.began_index = if granted.checkpoint < granted.sent {
            applied_index
        } else {
            0
        };
    }
    let kind = answer_of(answer.answer, level)?;
    let name = match kind {
        AnswerKind::Ack => "ack",
        AnswerKind::Retry { .. } => "retry",
        AnswerKind::Reject { .. } | AnswerKind::OwnReject { .. } => "reject",
        AnswerKind::Unavailable {
            after_ms: HOLD_MS, ..
        }
        | AnswerKind::Behind { .. } => "held",
        AnswerKind::Unavailable { sent: false, .. } => "unavailable",
        AnswerKind::Unavailable { sent: true, .. } | AnswerKind::Crashed { .. } => {
            "unavailable_sent"
        }
    };
    Ok((
        ordo_core::Answer {
            interface,
            destination,
            epoch: given,
            sequence,
            kind,
            reply,
            began_index,
        },
        name,
    ))
}

fn check_reply(ack: &v1::AnswerAck) -> Result<(), Failure> {
    check_bytes("code", &ack.code, NOTE_CODE_BYTES_MAX)?;
    check_bytes("text", &ack.text, NOTE_TEXT_BYTES_MAX)?;
    if ack.code.is_empty() && !ack.text.is_empty() {
        return Err(Failure::field("code", "code is empty; a text needs one"));
    }
    Ok(())
}
