//! Reports each message's result, and at the end the summary and the failure that determines the exit status.

use anyhow::{Result, anyhow};
use ordo_client::proto::StageOutcomeKind as Kind;
use ordo_client::{Accepted, Original, Reason, SendError, Uuid};
use ordo_format::escape::one_line;
use serde::Serialize;

use super::ProduceRun;
use crate::exit::{Exit, PartialFailureError};
use crate::output;

#[derive(Default, Serialize)]
pub(super) struct Summary {
    pub(super) accepted: u64,
    pub(super) duplicates: u64,
    refused: u64,
    /// The number of refused messages that a stage has rejected.
    rejected: u64,
    /// The number of accepted messages whose verdict was not awaited.
    undecided: u64,
    first_sequence: u64,
    last_sequence: u64,
}

#[derive(Serialize)]
struct Line<'a> {
    input: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    message_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    sequence: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    duplicate: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    original_discarded: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    other_key: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    original_rejected: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<&'a str>,
}

impl ProduceRun {
    /// Waits for the verdicts of the stored messages, and reports each as accepted or rejected.
    pub(super) async fn report_stored(&mut self) -> Result<()> {
        for (input, outcome) in self.verdicts.take().await? {
            let label = input.label.as_str();
            let sequence = input.accepted.sequence;
            let failure = match outcome.kind() {
                Kind::Rejected => {
                    self.summary.rejected += 1;
                    format!("#{sequence} was rejected: {}", one_line(&outcome.reason))
                }
                Kind::Unknown | Kind::Unspecified => format!(
                    "stored as #{sequence}, but the node could not read whether a stage has rejected it"
                ),
                kind => {
                    if kind != Kind::Done {
                        self.summary.undecided += 1;
                    }
                    self.record_accepted(label, input.message_id, input.accepted, input.original)?;
                    continue;
                }
            };
            self.record_refusal(label, Some(input.message_id), &failure)?;
            self.worst
                .get_or_insert_with(|| anyhow!("{label}: {failure}"));
            self.progress.handle_rejection(label);
        }
        Ok(())
    }

    fn record_accepted(
        &mut self,
        label: &str,
        message_id: Uuid,
        accepted: Accepted,
        original: Original,
    ) -> Result<()> {
        let Accepted {
            sequence,
            duplicate,
        } = accepted;
        let summary = &mut self.summary;
        if duplicate {
            summary.duplicates += 1;
        } else {
            summary.accepted += 1;
            summary.last_sequence = sequence;
            if summary.first_sequence == 0 {
                summary.first_sequence = sequence;
            }
        }
        self.bar.inc(1);
        let bar = &self.bar;
        let warn = |text: &str| {
            let text = format!("warning: {label} is a duplicate of #{sequence}, {text}");
            bar.suspend(|| output::note(&text));
        };
        if original.is_rejected {
            self.progress.handle_rejection(label);
            self.worst
                .get_or_insert_with(|| anyhow!("{label}: #{sequence} was rejected"));
            let how = if self.progress.is_numbered {
                " under a new --producer name"
            } else {
                ""
            };
            warn(&format!(
                "which a stage has finally rejected (`ordo message show` says why); correct its contents and send it again{how}"
            ));
        } else if original.is_unreadable {
            warn("whose history the node could not read; a stage may have rejected it");
        } else if original.is_discarded {
            warn(
                "whose dead letter was discarded; it is not delivered again unless its contents or its id change",
            );
        }
        let has_other_key = original.has_other_key && !self.takes_patient_as_key;
        if has_other_key {
            warn(
                "which has another key or none; it was not stored, so give it its own id if it is another message",
            );
        }
        if !self.output.is_json() {
            return Ok(());
        }
        self.print(&Line {
            input: label,
            message_id: Some(message_id.to_string()),
            sequence: Some(sequence),
            duplicate: Some(duplicate),
            original_discarded: original.is_discarded.then_some(true),
            other_key: has_other_key.then_some(true),
            original_rejected: original.is_rejected.then_some(true),
            error: None,
        })
    }

    pub(super) fn record_send_error(
        &mut self,
        label: &str,
        message_id: Option<Uuid>,
        error: SendError,
    ) -> Result<()> {
        self.record_refusal(label, message_id, &error.to_string())?;
        let accepted = self.summary.accepted;
        let may_be_there = accepted > 0 || matches!(error, SendError::OutcomeUnknown(_));
        let is_used = matches!(&error, SendError::Refused(refusal) if refusal.reason == Reason::ProducerSequenceUsed);
        let mut error = anyhow::Error::from(error);
        if is_used {
            error = error.context(
                "an earlier run with this --producer used these numbers, for messages that were stored or refused; \
                 check with `ordo message list`, and send only the missing ones, under a new name",
            );
        }
        let worse = self
            .worst
            .as_ref()
            .is_none_or(|worst| Exit::of(&error) > Exit::of(worst));
        // If no node is reachable or the caller is denied, stop: the rest of the input would fail too.
        let is_denied = Exit::of(&error) == Exit::Denied;
        let hopeless = is_denied || Exit::of(&error) == Exit::Unavailable;
        if hopeless {
            let text = format!(
                "sending {label} to {} failed after {accepted} accepted messages",
                self.interface
            );
            return Err(
                if may_be_there && !self.progress.is_numbered && !is_denied {
                    anyhow::Error::from(PartialFailureError {
                        text,
                        source: error,
                    })
                } else {
                    error.context(text)
                },
            );
        }
        if worse {
            self.worst = Some(error);
        }
        Ok(())
    }

    pub(super) fn record_refusal(
        &mut self,
        label: &str,
        message_id: Option<Uuid>,
        text: &str,
    ) -> Result<()> {
        self.summary.refused += 1;
        self.bar.inc(1);
        if self.output.is_json() {
            let message_id = message_id.map(|id| id.to_string());
            return self.print(&Line {
                input: label,
                message_id,
                sequence: None,
                duplicate: None,
                original_discarded: None,
                other_key: None,
                original_rejected: None,
                error: Some(text),
            });
        }
        self.bar
            .suspend(|| output::note(&format!("{label}: {text}")));
        Ok(())
    }

    pub(super) fn finish(self) -> Result<()> {
        self.bar.finish_and_clear();
        let Summary {
            accepted,
            duplicates,
            refused,
            rejected,
            undecided,
            first_sequence,
            last_sequence,
        } = self.summary;
        if undecided > 0 {
            output::note(&format!(
                "{undecided} accepted without a stage's verdict; `ordo status` will show any that it rejects"
            ));
        }
        let mut printed = Ok(());
        if !self.output.is_json() {
            let mut text = format!("{accepted} accepted");
            if accepted > 0 {
                text.push_str(&format!(", #{first_sequence} to #{last_sequence}"));
            }
            if duplicates > 0 {
                text.push_str(&format!(", {duplicates} deduplicated"));
            }
            if refused > rejected {
                text.push_str(&format!(", {} refused", refused - rejected));
            }
            if rejected > 0 {
                text.push_str(&format!(", {rejected} rejected"));
            }
            printed = output::line(&text);
        }
        let what = match self.progress.stop_reason {
            Some(why) => format!("{why}; main error"),
            None if refused == 0 => "a repeated message stands rejected".to_owned(),
            None => format!("{refused} not accepted; main error"),
        };
        match self.worst {
            Some(error) => Err(error.context(what)),
            None => printed,
        }
    }

    /// Prints one line of JSON. A closed pipe is a failure here, because the rest of the input will not be sent.
    fn print(&self, line: &Line<'_>) -> Result<()> {
        let accepted = self.summary.accepted;
        self.output.json_line(line).map_err(|error| {
            anyhow!("standard output: {error}; stopped after {accepted} accepted messages; more may have been accepted")
        })
    }
}
