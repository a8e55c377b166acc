//! Ends a try that gets no reply which settles it: when its time is up, or its connection has ended.

use std::time::Duration;

use ordo_client::proto::ReplyChanges;

use super::answers::Failure;
use super::tables::{Connection, Progress};
use super::{InterfaceId, Machine, Output, Row};
use crate::outbound::header::Commit;
use crate::outbound::socket::End;

/// Time for which a forwarded reply waits, only to notice a connection that has ended.
const FINAL_SILENCE: Duration = Duration::from_millis(20);
/// Multiple of `silence_ms` for which a reply is waited for that may not come.
pub(super) const PARTING_SILENCES: u32 = 10;
pub(super) const CLOSED: &str = "the receiver closed the connection";

impl Machine {
    pub(super) fn short_wait(&self) -> Duration {
        (self.limits.silence * PARTING_SILENCES).min(self.limits.affinity)
    }

    pub(super) fn examine_flight(&mut self, id: InterfaceId) {
        let interface = &self.interfaces[id];
        let Some((flight, _)) = interface.flight.as_ref().zip(interface.job.as_ref()) else {
            return;
        };
        let header = &flight.job.header;
        let limits = &self.limits;
        let is_consent = self.is_silence_consent(header);
        let needs_application = header.commit == Commit::Waits;
        let (since, patience) = match &flight.progress {
            Progress::Writing | Progress::Held { .. } | Progress::Failed { commit: None } => return,
            Progress::Failed { commit: Some(_) } => {
                return self.hold_committed(id, "and has not answered since");
            }
            Progress::Answered { reply, .. } => return self.settle(id, Some(reply.clone())),
            Progress::Committed { since, .. } if needs_application && !self.is_stopping => {
                (*since, limits.ack)
            }
            Progress::Doubted { since, .. } if !(header.asks_commit && self.commits()) => {
                (*since, Duration::ZERO)
            }
            Progress::Committed { since, .. } | Progress::Doubted { since, .. } => {
                (*since, limits.silence)
            }
            Progress::Written { since, .. } if self.usually_answers(header) => {
                (*since, limits.silence * PARTING_SILENCES)
            }
            Progress::Written { since, .. }
                if header.forwarded.is_some() && !self.receiver.drops_unread =>
            {
                (*since, limits.silence.min(FINAL_SILENCE))
            }
            Progress::Written { since, .. } if is_consent => (*since, limits.silence),
            Progress::Written {
                since,
                unrecognized: Some(_),
            } => (*since, limits.ack),
            Progress::Written { since, .. } => (*since, limits.ack_max.max(limits.ack)),
        };
        if !self.reach_or_wake_at(since + patience, Row::Interface(id)) {
            return;
        }
        let interface = &mut self.interfaces[id];
        let Some(flight) = &mut interface.flight else {
            return;
        };
        match &mut flight.progress {
            Progress::Committed { .. } if needs_application => {
                self.hold_committed(id, &format!("and has not answered within {patience:?}"));
            }
            Progress::Doubted {
                question: Some(_), ..
            } => {}
            Progress::Doubted {
                reply, question, ..
            } => {
                self.numbered += 1;
                *question = Some(self.numbered);
                self.outputs
                    .push_back(Output::FindRivals(id, self.numbered, reply.query()));
            }
            Progress::Written { unrecognized, .. } if !is_consent => {
                let reason = match unrecognized {
                    Some(why) => format!("{why}; nothing else arrived within {patience:?}"),
                    None => format!("no acknowledgement within {patience:?}"),
                };
                interface.tries.repeats_waited = flight.job.repeats + 1;
                interface.tries.is_suspect = false;
                self.receiver.silent_since = self.receiver.silent_since.max(Some(since));
                self.fail(id, &reason, Failure::Sent);
            }
            _ => {
                let commit = flight.commit().cloned();
                self.settle(id, commit);
            }
        }
    }

    /// Reports the forwarded replies that were written shortly before a connection failed, since they were given no time.
    pub(super) fn report_unread(&mut self, connection: &Connection) {
        for sent in &connection.recent {
            if connection.may_be_unread(sent) && self.now < sent.begun_at + self.limits.ack {
                self.receiver.drops_unread = true;
                let missing = sent.job.position.sequence;
                self.track(
                    sent.interface,
                    ReplyChanges {
                        missing,
                        ..Default::default()
                    },
                );
            }
        }
    }

    /// Decides about a message whose connection has ended while it waited. `is_first` says that it was the only one there.
    pub(super) fn cut_off(
        &mut self,
        id: InterfaceId,
        reason: Option<&str>,
        end: &End,
        is_first: bool,
    ) {
        let Some(flight) = &self.interfaces[id].flight else {
            return;
        };
        let header = &flight.job.header;
        // A receiver that has not read everything resets the connection. After earlier messages, an end is a failure.
        let is_orderly = reason.is_none() && is_first;
        let reason = match (&flight.progress, reason) {
            (Progress::Committed { .. }, _) if header.commit == Commit::Waits => {
                return self.hold_committed(id, "and had not answered when the connection ended");
            }
            (Progress::Committed { commit, .. }, _) => {
                return self.settle(id, Some(commit.clone()));
            }
            _ if is_orderly && self.is_silence_consent(header) => return self.settle(id, None),
            (Progress::Doubted { .. }, _) if is_orderly => return,
            (_, Some(reason)) => reason.to_owned(),
            (
                Progress::Written {
                    unrecognized: Some(why),
                    ..
                },
                None,
            ) => format!("{why}; then {CLOSED}"),
            (_, None) => format!("{CLOSED} without an acknowledgement"),
        };
        self.interfaces[id].tries.orphaned_at = Some(self.now);
        self.fail(
            id,
            &reason,
            if end.is_refusal {
                Failure::Unsent
            } else {
                Failure::Sent
            },
        );
    }
}
