//! The administrative calls that operator actors make, each recorded in the history as a request and a response. Those
//! that send messages again accept any order, so that they repeat nothing. The module `repairs` covers repeats.

use std::time::Duration;

use bytes::Bytes;
use ordo_client::proto::{
    self, CancelMessageRequest, Held, ListHeldRequest, MessageEdit, RedriveDeadLettersRequest,
    ResendMessagesRequest, ResolveKeyRequest, ResolveMessageRequest,
};
use ordo_client::{Admin, CallError, Cluster};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::{certain_refusal, sleep_unless_stopped};
use crate::history::{Decision, EventBody, OperateResult, OperatorAction, RedrivenDeadLetter};
use crate::name::{Digest, Name};
use crate::recorder::EventLog;

/// Interval at which `settle` polls for holds and paused interfaces.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Makes an operator's administrative calls, and records them in the history.
pub(super) struct RecordingAdmin<'a> {
    pub(super) admin: Admin,
    pub(super) event_log: &'a EventLog,
}

/// An operator's decision on a failed message, including the new payload of an edit.
#[derive(Clone, Debug)]
pub(super) enum PlannedDecision {
    Retry,
    Skip,
    /// Retry the message with this payload.
    Edit(Bytes),
}

impl PlannedDecision {
    fn decision(&self) -> Decision {
        match self {
            Self::Retry => Decision::Retry,
            Self::Skip => Decision::Skip,
            Self::Edit(payload) => Decision::Edit {
                digest: Digest::of(payload),
            },
        }
    }

    fn to_wire(&self) -> (proto::Decision, Option<MessageEdit>) {
        match self {
            Self::Retry => (proto::Decision::Retry, None),
            Self::Skip => (proto::Decision::Skip, None),
            Self::Edit(payload) => {
                let payload = payload.clone();
                let headers = Vec::new();
                let edit = MessageEdit {
                    payload,
                    headers,
                    from_original: false,
                };
                (proto::Decision::Edit, Some(edit))
            }
        }
    }
}

impl RecordingAdmin<'_> {
    /// Records an operator's request about a message, awaits `call`, and records and returns the result.
    pub(super) async fn call(
        &self,
        interface: &Name,
        (sequence, message_id, destination): (u64, Uuid, &str),
        action: OperatorAction,
        call: impl Future<Output = Result<OperateResult, CallError>>,
    ) -> OperateResult {
        let number = self.event_log.next_call();
        self.event_log.record(EventBody::Operate {
            call: number,
            interface: interface.clone(),
            sequence,
            message_id,
            destination: (!destination.is_empty()).then(|| destination.into()),
            action,
        });
        let result = call
            .await
            .unwrap_or_else(|error| match certain_refusal(&error) {
                Some(reason) => OperateResult::Refused { reason },
                None => OperateResult::Unknown {
                    why: error.to_string(),
                },
            });
        self.event_log.record(EventBody::Operated {
            call: number,
            result: result.clone(),
        });
        result
    }

    /// Resolves a held message or a held key. The request names the turn or key hold generation that `held` lists, so
    /// it is refused if the hold has changed since.
    pub(super) async fn decide(&self, held: &Held, wish: &PlannedDecision) -> OperateResult {
        let interface = Name::from(held.interface.as_str());
        let (decision, edit) = wish.to_wire();
        let about = (held.sequence, Uuid::nil(), held.destination.as_str());
        if held.key.is_empty() {
            let request = ResolveMessageRequest {
                interface: held.interface.clone(),
                sequence: held.sequence,
                destination: held.destination.clone(),
                turn: held.turn,
                decision: decision.into(),
                edit,
            };
            let action = OperatorAction::Decide {
                turn: held.turn,
                decision: wish.decision(),
            };
            let resolved = async {
                self.admin.resolve_message(request).await?;
                Ok(OperateResult::Done)
            };
            return self.call(&interface, about, action, resolved).await;
        }
        let request = ResolveKeyRequest {
            interface: held.interface.clone(),
            key: held.key.clone(),
            generation: held.generation,
            decision: decision.into(),
            edit,
            destination: held.destination.clone(),
            repeat_later: false,
            out_of_order: true,
        };
        let action = OperatorAction::DecideKey {
            key: Digest::of(&held.key),
            generation: held.generation,
            decision: wish.decision(),
        };
        let resolved = async {
            let block = self.admin.resolve_key(request).await?;
            Ok(OperateResult::Reentered {
                first: block.first_sequence,
                messages: block.messages,
                overtaken: 0,
            })
        };
        self.call(&interface, about, action, resolved).await
    }

    /// Cancels a message for one destination, or for all if `destination` is empty.
    pub(super) async fn cancel(&self, interface: &Name, sequence: u64, destination: &str) {
        let request = CancelMessageRequest {
            interface: interface.to_string(),
            sequence,
            message_id: Bytes::new(),
            destination: destination.to_owned(),
        };
        let cancelled = async {
            self.admin.cancel_message(request).await?;
            Ok(OperateResult::Done)
        };
        let about = (sequence, Uuid::nil(), destination);
        let action = OperatorAction::Cancel;
        self.call(interface, about, action, cancelled).await;
    }

    /// Redrives up to `limit` of the oldest dead letters in one call.
    pub(super) async fn redrive_all(&self, interface: &Name, limit: u32) {
        let request = RedriveDeadLettersRequest {
            interface: interface.to_string(),
            limit,
            out_of_order: true,
            ..Default::default()
        };
        let redriven = async {
            let response = self.admin.redrive_dead_letters(request).await?;
            let dead_letters =
                response
                    .redrives
                    .into_iter()
                    .map(|dead_letter| RedrivenDeadLetter {
                        sequence: dead_letter.sequence,
                        destination: (!dead_letter.destination.is_empty())
                            .then(|| dead_letter.destination.into()),
                        result: OperateResult::Redriven {
                            in_place: dead_letter.in_place,
                            sequence: dead_letter.redriven_as,
                            overtaken: dead_letter.overtaken_by_key,
                        },
                    });
            let dead_letters = dead_letters.collect();
            Ok(OperateResult::RedrivenAll { dead_letters })
        };
        let about = (0, Uuid::nil(), "");
        let action = OperatorAction::RedriveAll;
        self.call(interface, about, action, redriven).await;
    }

    /// Resends an inclusive range of delivered messages to a destination.
    pub(super) async fn resend(
        &self,
        interface: &Name,
        destination: &str,
        (from_sequence, through_sequence): (u64, u64),
    ) {
        let request = ResendMessagesRequest {
            interface: interface.to_string(),
            destination: destination.to_owned(),
            from_sequence,
            through_sequence,
            out_of_order: true,
            ..Default::default()
        };
        let resent = async {
            let block = self.admin.resend_messages(request).await?;
            Ok(OperateResult::Reentered {
                first: block.first_sequence,
                messages: block.messages,
                overtaken: block.overtaken_by_key,
            })
        };
        let about = (from_sequence, Uuid::nil(), destination);
        let action = OperatorAction::Resend;
        self.call(interface, about, action, resent).await;
    }

    /// Reprocesses an inclusive range of messages, for the destination `only` or for all.
    pub(super) async fn reprocess(
        &self,
        there: &proto::Interface,
        only: Option<&str>,
        (from, through): (u64, u64),
    ) {
        let names = there.destinations.iter().map(|it| it.name.clone());
        let request = proto::ReprocessMessagesRequest {
            interface: there.name.clone(),
            destinations: only.map_or_else(|| names.collect(), |it| vec![it.to_owned()]),
            sequences: (from..=through).collect(),
            out_of_order: true,
            ..Default::default()
        };
        let reprocessed = async {
            let block = self.admin.reprocess_messages(request).await?;
            Ok(OperateResult::Reentered {
                first: block.first_sequence,
                messages: block.messages,
                overtaken: 0,
            })
        };
        let about = (0, Uuid::nil(), only.unwrap_or_default());
        let action = OperatorAction::Reprocess { from, through };
        self.call(&there.name.as_str().into(), about, action, reprocessed)
            .await;
    }

    /// Dismisses a destination's late rejection of the sequence `only`, or all of its late rejections for `None`.
    pub(super) async fn dismiss(&self, interface: &Name, destination: &str, only: Option<u64>) {
        let request = proto::DismissRejectionsRequest {
            final_rejections: false,
            unmatched: 0,
            overdue: false,
            interface: interface.to_string(),
            destination: destination.to_owned(),
            sequences: only.into_iter().collect(),
        };
        let dismissed = async {
            let count = self.admin.dismiss_rejections(request).await?.dismissed;
            Ok(OperateResult::Dismissed { count })
        };
        let about = (0, Uuid::nil(), destination);
        let action = OperatorAction::Dismiss { only };
        self.call(interface, about, action, dismissed).await;
    }

    /// Sets an interface's `paused` and `draining` flags. The call is not recorded in the history.
    pub(super) async fn set_pause(&self, interface: &proto::Interface, paused: bool, drain: bool) {
        let mut config = interface.config.clone().unwrap_or_default();
        (config.paused, config.draining) = (paused, drain);
        let name = &interface.name;
        let version = interface.config_version;
        // Ignore a failure, such as a conflict with a concurrent change. The next poll shows the actual state.
        let _ = self.admin.update_interface(name, version, config).await;
    }
}

/// Until `stop` is cancelled, resolves everything that waits for an operator, so that a run can finish: skips held
/// messages, ends key holds, accepts the differences of repairs, and resumes paused or draining interfaces.
pub async fn settle(
    cluster: Cluster,
    event_log: EventLog,
    interfaces: Vec<Name>,
    stop: CancellationToken,
) {
    let operator = RecordingAdmin {
        admin: cluster.admin(),
        event_log: &event_log,
    };
    let is_ours = |name: &str| interfaces.iter().any(|interface| **interface == *name);
    while sleep_unless_stopped(POLL_INTERVAL, &stop).await {
        if let Ok(there) = operator.admin.all_interfaces("").await {
            for interface in there.iter().filter(|there| is_ours(&there.name)) {
                let config = interface.config.as_ref();
                if config.is_some_and(|config| config.paused || config.draining) {
                    operator.set_pause(interface, false, false).await;
                }
            }
        }
        let repairs = operator.admin.list_repairs(Default::default()).await;
        for repair in repairs.unwrap_or_default().interfaces {
            if repair.difference_count > 0 && is_ours(&repair.interface) {
                let request = proto::EndRepairRequest {
                    interface: repair.interface,
                    decision: Some(proto::end_repair_request::Decision::AcceptRevision(
                        repair.revision,
                    )),
                };
                // The next poll shows whether the differences remain.
                let _ = operator.admin.end_repair(request).await;
            }
        }
        if let Ok(list) = operator.admin.list_held(ListHeldRequest::default()).await {
            let held = list.held.iter().filter(|held| held.expired_orders == 0);
            for held in held.filter(|held| is_ours(&held.interface)) {
                operator.decide(held, &PlannedDecision::Skip).await;
            }
        }
    }
}
