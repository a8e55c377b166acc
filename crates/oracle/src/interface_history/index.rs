//! Splits the events of a history by interface, and matches responses with their requests.

use std::collections::BTreeMap;

use super::{
    AnswerCall, CompletedRead, FinalAccount, FinalDeadLetter, FinalMessage, InterfaceAudit,
    InterfaceHistory, InterfaceStep, ObservedAssignment, ObservedDeferState, ObservedDelivery,
    ObservedGrant, ObservedTraits, OperatorCall, ReportCall, SendCall,
};
use crate::history::{AuditTrail, Event, EventBody, History, OperateResult, OperatorAction};
use crate::name::Name;

/// Why a history is malformed, with the index of the offending event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MalformedHistory {
    pub(crate) at: usize,
    pub(crate) text: String,
}

/// Splits `history` into one indexed history per interface. Fails if an event uses an undeclared interface, or if
/// requests and responses do not match.
pub(crate) fn index(
    history: &History,
) -> Result<BTreeMap<Name, InterfaceHistory<'_>>, MalformedHistory> {
    let mut index = HistoryIndexer {
        events: &history.events,
        interfaces: BTreeMap::new(),
        calls: BTreeMap::new(),
        audit: None,
    };
    for (at, event) in history.events.iter().enumerate() {
        index
            .take(at, event)
            .map_err(|text| MalformedHistory { at, text })?;
    }
    for history in index.interfaces.values_mut() {
        history.derive();
    }
    if let Some((at, trail)) = index.audit {
        index.share_audit(at, trail);
    }
    Ok(index.interfaces)
}

struct HistoryIndexer<'h> {
    events: &'h [Event],
    interfaces: BTreeMap<Name, InterfaceHistory<'h>>,
    /// For each call number, the call's interface and its index in that interface's lists.
    calls: BTreeMap<u64, (Name, IndexedCall)>,
    /// The event index and content of the final audit trail, if the history has one.
    audit: Option<(usize, &'h AuditTrail)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum IndexedCall {
    Send(usize),
    Report(usize),
    Answer(usize),
    Reading(usize),
    Operate(usize),
}

impl<'h> HistoryIndexer<'h> {
    fn history(&mut self, interface: &Name) -> Result<&mut InterfaceHistory<'h>, String> {
        self.interfaces
            .get_mut(interface)
            .ok_or_else(|| format!("interface {interface} is used and was not declared"))
    }

    /// Registers a request, so that its response can be matched with it later. Fails if the call number was used
    /// before.
    fn call(&mut self, call: u64, interface: &Name, kind: IndexedCall) -> Result<(), String> {
        match self.calls.insert(call, (interface.clone(), kind)) {
            None => Ok(()),
            Some(_) => Err(format!("call {call} is made twice")),
        }
    }

    fn answered(&mut self, call: u64) -> Result<(&mut InterfaceHistory<'h>, IndexedCall), String> {
        let (interface, kind) = self
            .calls
            .get(&call)
            .cloned()
            .ok_or_else(|| format!("call {call} is answered and was not made"))?;
        Ok((self.history(&interface)?, kind))
    }

    fn take(&mut self, at: usize, event: &'h Event) -> Result<(), String> {
        match &event.body {
            EventBody::Interface(shape) => {
                let history = InterfaceHistory::new(shape, self.events);
                if self
                    .interfaces
                    .insert(shape.name.clone(), history)
                    .is_some()
                {
                    return Err(format!("interface {} is declared twice", shape.name));
                }
            }
            EventBody::Fault { .. } => {}
            EventBody::FinalAudit(trail) => self.audit = Some((at, trail)),
            EventBody::Send { .. }
            | EventBody::Report { .. }
            | EventBody::Answer { .. }
            | EventBody::Reading { .. }
            | EventBody::Operate { .. } => self.take_call(at, event)?,
            EventBody::Sent { .. }
            | EventBody::Reported { .. }
            | EventBody::Answered { .. }
            | EventBody::Read { .. }
            | EventBody::Operated { .. } => self.take_answer(at, &event.body)?,
            _ => self.take_observation(at, event)?,
        }
        Ok(())
    }

    fn take_call(&mut self, at: usize, event: &'h Event) -> Result<(), String> {
        let actor = &event.actor;
        match &event.body {
            EventBody::Send {
                call,
                interface,
                message_id,
                digest,
                order,
                numbered,
            } => {
                let history = self.history(interface)?;
                let number = history.sends.len();
                history.sends.push(SendCall {
                    at,
                    actor,
                    message_id: *message_id,
                    sent_as: *message_id,
                    digest: *digest,
                    order: *order,
                    numbered: numbered.as_ref(),
                    sent: None,
                });
                history
                    .sends_of
                    .entry(*message_id)
                    .or_default()
                    .push(number);
                history.steps.push(InterfaceStep::Send(number));
                self.call(*call, interface, IndexedCall::Send(number))
            }
            EventBody::Report {
                call,
                interface,
                sequence,
                stage,
                turn,
                kind,
            } => {
                let history = self.history(interface)?;
                let number = history.reports.len();
                history.reports.push(ReportCall {
                    at,
                    sequence: *sequence,
                    stage: history.stage(stage),
                    turn: *turn,
                    kind,
                    reported: None,
                });
                history.steps.push(InterfaceStep::Report(number));
                self.call(*call, interface, IndexedCall::Report(number))
            }
            body => self.take_other_call(at, actor, body),
        }
    }

    fn take_other_call(
        &mut self,
        at: usize,
        actor: &'h Name,
        body: &'h EventBody,
    ) -> Result<(), String> {
        match body {
            EventBody::Answer {
                call,
                interface,
                destination,
                epoch,
                sequence,
                kind,
            } => {
                let history = self.history(interface)?;
                let number = history.answers.len();
                history.answers.push(AnswerCall {
                    at,
                    actor,
                    destination,
                    epoch: *epoch,
                    sequence: *sequence,
                    kind: *kind,
                    answered: None,
                });
                history.steps.push(InterfaceStep::Answer(number));
                self.call(*call, interface, IndexedCall::Answer(number))
            }
            EventBody::Reading { call, interface } => {
                self.history(interface)?
                    .steps
                    .push(InterfaceStep::Reading(at));
                self.call(*call, interface, IndexedCall::Reading(at))
            }
            EventBody::Operate {
                call,
                interface,
                sequence,
                message_id,
                destination,
                action,
            } => {
                let history = self.history(interface)?;
                let number = history.operator_calls.len();
                history.operator_calls.push(OperatorCall {
                    at,
                    sequence: *sequence,
                    message_id: *message_id,
                    destination: destination.as_ref(),
                    action: *action,
                    operated: None,
                });
                history.steps.push(InterfaceStep::Operate(number));
                self.call(*call, interface, IndexedCall::Operate(number))
            }
            _ => Ok(()),
        }
    }

    fn take_answer(&mut self, at: usize, body: &'h EventBody) -> Result<(), String> {
        let (EventBody::Sent { call, .. }
        | EventBody::Reported { call, .. }
        | EventBody::Answered { call, .. }
        | EventBody::Read { call, .. }
        | EventBody::Operated { call, .. }) = body
        else {
            return Ok(());
        };
        let (history, of) = self.answered(*call)?;
        let first = match (body, of) {
            (EventBody::Sent { result, .. }, IndexedCall::Send(number)) => {
                history.steps.push(InterfaceStep::Sent(number));
                history.sends[number].sent.replace((at, result)).is_none()
            }
            (EventBody::Reported { verdict, .. }, IndexedCall::Report(number)) => {
                history.steps.push(InterfaceStep::Reported(number));
                let answer = (at, verdict);
                history.reports[number].reported.replace(answer).is_none()
            }
            (
                EventBody::Answered {
                    verdict,
                    checkpoint,
                    ..
                },
                IndexedCall::Answer(number),
            ) => {
                history.steps.push(InterfaceStep::Answered(number));
                let answer = (at, verdict, *checkpoint);
                history.answers[number].answered.replace(answer).is_none()
            }
            (EventBody::Read { status, .. }, IndexedCall::Reading(began)) => {
                let is_first = history.reads.iter().all(|read| read.began != began);
                history.steps.push(InterfaceStep::Read(history.reads.len()));
                let read = CompletedRead { began, at, status };
                history.reads.push(read);
                is_first
            }
            (EventBody::Operated { result, .. }, IndexedCall::Operate(number)) => {
                history.steps.push(InterfaceStep::Operated(number));
                let operate = &mut history.operator_calls[number];
                let begun = operate.at;
                let is_first = operate.operated.is_none();
                operate.operated = Some((at, result));
                if let OperateResult::RedrivenAll { dead_letters } = result {
                    let each = dead_letters.iter().map(|dead_letter| OperatorCall {
                        at: begun,
                        sequence: dead_letter.sequence,
                        message_id: uuid::Uuid::nil(),
                        destination: dead_letter.destination.as_ref(),
                        action: OperatorAction::Redrive {
                            in_place_only: false,
                            from_original: false,
                        },
                        operated: Some((at, &dead_letter.result)),
                    });
                    history.operator_calls.extend(each);
                }
                is_first
            }
            _ => return Err(format!("call {call} is answered as another kind of call")),
        };
        if first {
            Ok(())
        } else {
            Err(format!("call {call} is answered twice"))
        }
    }

    fn take_observation(&mut self, at: usize, event: &'h Event) -> Result<(), String> {
        let actor = &event.actor;
        match &event.body {
            EventBody::Assigned {
                interface,
                sequence,
                message_id,
                stage,
                turn,
                attempts,
                digest,
            } => {
                let history = self.history(interface)?;
                history
                    .steps
                    .push(InterfaceStep::Assigned(history.assignments.len()));
                history.assignments.push(ObservedAssignment {
                    at,
                    sequence: *sequence,
                    message_id: *message_id,
                    stage: history.stage(stage),
                    stage_name: stage,
                    turn: *turn,
                    attempts: *attempts,
                    digest: *digest,
                });
            }
            EventBody::Granted {
                interface,
                destination,
                epoch,
                checkpoint,
                raw,
            } => {
                let history = self.history(interface)?;
                history
                    .steps
                    .push(InterfaceStep::Granted(history.grants.len()));
                history.grants.push(ObservedGrant {
                    at,
                    actor,
                    destination,
                    epoch: *epoch,
                    checkpoint: *checkpoint,
                    raw: *raw,
                });
            }
            EventBody::Delivered {
                interface,
                destination,
                epoch,
                sequence,
                message_id,
                content,
                repeats,
                raw,
            } => {
                let history = self.history(interface)?;
                history
                    .steps
                    .push(InterfaceStep::Delivered(history.deliveries.len()));
                history.deliveries.push(ObservedDelivery {
                    at,
                    actor,
                    destination,
                    epoch: *epoch,
                    sequence: *sequence,
                    message_id: *message_id,
                    content,
                    repeats: *repeats,
                    raw: *raw,
                });
            }
            body => self.take_other_observation(at, body)?,
        }
        Ok(())
    }

    fn take_other_observation(&mut self, at: usize, body: &'h EventBody) -> Result<(), String> {
        match body {
            EventBody::Told {
                interface,
                sequence,
                traits,
            } => self
                .history(interface)?
                .observed_traits
                .push(ObservedTraits {
                    at,
                    sequence: *sequence,
                    traits,
                }),
            EventBody::Resumed {
                interface,
                sequence,
                stage,
                deferrals,
                state,
            } => {
                let history = self.history(interface)?;
                let stage = history.stage(stage);
                history.defer_states.push(ObservedDeferState {
                    at,
                    sequence: *sequence,
                    stage,
                    deferrals: *deferrals,
                    state: *state,
                });
            }
            EventBody::RejectedLate {
                interface,
                destination,
                sequence,
                is_recorded,
            } => {
                let all = &mut self.history(interface)?.rejected_late;
                *all.entry((destination, *sequence)).or_default() |= is_recorded;
            }
            EventBody::Keyed {
                interface,
                sequence,
                ..
            } => {
                self.history(interface)?.rekeyed_sequences.insert(*sequence);
            }
            EventBody::Order {
                interface,
                message_id,
                digest,
            } => {
                let orders = &mut self.history(interface)?.orders;
                orders.entry(*message_id).or_insert((*digest, at));
            }
            _ => self.take_end(at, body)?,
        }
        Ok(())
    }

    fn take_end(&mut self, at: usize, body: &'h EventBody) -> Result<(), String> {
        match body {
            EventBody::Unlawful {
                interface,
                guarantee,
                text,
            } => self
                .history(interface)?
                .unlawful
                .push((at, *guarantee, text.as_str())),
            EventBody::Final { interface, status } => {
                self.history(interface)?.final_status = Some((at, status))
            }
            EventBody::FinalMessage {
                interface,
                sequence,
                message_id,
                status,
                redrive_of,
                events,
            } => self.history(interface)?.messages.push(FinalMessage {
                at,
                sequence: *sequence,
                message_id: *message_id,
                status: *status,
                redrive_of: *redrive_of,
                events,
            }),
            EventBody::FinalDeadLetter {
                interface,
                sequence,
                destination,
                message_id,
                stage,
                digest,
                ..
            } => {
                let history = self.history(interface)?;
                let stage = stage.as_ref().and_then(|stage| history.stage(stage));
                history.dead_letters.push(FinalDeadLetter {
                    at,
                    sequence: *sequence,
                    destination: destination.as_ref(),
                    stage,
                    message_id: *message_id,
                    digest: *digest,
                });
            }
            _ => self.take_query_result(at, body)?,
        }
        Ok(())
    }

    fn take_query_result(&mut self, at: usize, body: &'h EventBody) -> Result<(), String> {
        match body {
            EventBody::Watched { interface, event } => {
                self.history(interface)?.watched.push((at, event));
            }
            EventBody::FinalWatch { interface, events } => {
                self.history(interface)?.final_watch = Some(events.as_slice());
            }
            EventBody::FinalAccount {
                interface,
                missing,
                destinations,
            } => {
                self.history(interface)?.account = Some(FinalAccount {
                    at,
                    missing: *missing,
                    destinations,
                });
            }
            _ => {}
        }
        Ok(())
    }

    /// Gives each interface the audit rows that concern it.
    fn share_audit(&mut self, at: usize, trail: &'h AuditTrail) {
        let mut first_break = trail.first_break();
        for (name, history) in &mut self.interfaces {
            let rows = trail.rows.iter().filter(|row| row.interface == *name);
            history.audit = Some(InterfaceAudit {
                at,
                rows: rows.collect(),
                first_break: first_break.take(),
            });
        }
    }
}
