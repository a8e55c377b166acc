//! Decides when a run stops before the end of its input, and says where to continue.

use anyhow::Result;
use bytes::Bytes;
use ordo_client::{Admin, Message, Producer, Reason, SendError, Uuid, proto};

use super::Args;

/// With the answers that may come at once, this stays within the ids that one call may name.
const ASKED_AT_ONCE: usize = 1_000;

pub struct Progress {
    admin: Admin,
    stops_on_refusal: bool,
    /// True if the same input gets the same ids again.
    is_repeatable: bool,
    /// The last number that earlier runs have used under this producer name.
    used: u64,
    /// The interface's limit, if a refusal must leave its number for the repaired message.
    payload_bytes_max: Option<u32>,
    /// The label of the last message that was sent; empty before the first.
    pub last_sent: String,
    /// True once a message was recognized as a repeat.
    pub has_repeats: bool,
    /// The labels and ids of messages that were refused because their numbers are used.
    doubtful: Vec<(String, Uuid)>,
    /// Why nothing more is sent.
    pub stop: Option<String>,
}

impl Progress {
    pub fn new(admin: Admin, args: &Args) -> Self {
        Self {
            admin,
            stops_on_refusal: args.stop_on_refusal,
            is_repeatable: !args.producer.is_empty() || args.hl7_dir.is_some(),
            used: 0,
            payload_bytes_max: None,
            last_sent: String::new(),
            has_repeats: false,
            doubtful: Vec::new(),
            stop: None,
        }
    }

    /// Reads what a numbered run has to know first.
    pub async fn ask_cluster(&mut self, args: &Args) -> Result<()> {
        if args.producer.is_empty() {
            return Ok(());
        }
        self.used = self
            .admin
            .producer_sequence(&args.interface, &args.producer)
            .await?;
        if self.stops_on_refusal {
            let config = self.admin.get_interface(&args.interface).await?.config;
            self.payload_bytes_max = config.map(|config| config.payload_bytes_max);
        }
        Ok(())
    }

    /// Returns true for the number that has to wait until all used ones are answered.
    pub const fn is_first_unused(&self, number: u64) -> bool {
        number == self.used + 1
    }

    pub fn would_waste_number(&self, number: u64, payload_bytes: usize) -> bool {
        number > self.used
            && self
                .payload_bytes_max
                .is_some_and(|limit| payload_bytes > limit as usize)
    }

    /// Makes the key count among a numbered message's contents, so that the same line for another patient is other input.
    pub async fn with_key_compared(
        &self,
        producer: &Producer,
        interface: &str,
        message: Message,
    ) -> Message {
        // Versions before 0.6 left the key out, and a rerun of their input is still a repeat. A used number stores nothing.
        if message.producer_sequence <= Some(self.used)
            && producer.send(interface, message.clone()).await.is_ok()
        {
            return message;
        }
        let mut headers: Vec<_> = message
            .headers
            .iter()
            .map(|header| [header.name.as_bytes(), header.value.as_bytes()])
            .collect();
        headers.sort_unstable();
        let mut contents = Vec::new();
        for part in [&message.key[..], &message.payload]
            .into_iter()
            .chain(headers.concat())
        {
            contents.extend((part.len() as u64).to_be_bytes());
            contents.extend(part);
        }
        message.known_by(&contents)
    }

    /// Takes the cluster's refusal of a message.
    pub fn answered_with(&mut self, label: &str, number: u64, message_id: Uuid, error: &SendError) {
        let reason = match error {
            SendError::Refused(refusal) if number <= self.used => refusal.reason,
            _ => return self.refused(label),
        };
        match reason {
            // This one may be merely old, whereas the last number's message is never forgotten.
            Reason::ProducerSequenceUsed if number < self.used => {
                if self.stops_on_refusal && self.has_repeats {
                    self.stop_at_other_input(label);
                }
                self.doubtful.push((label.to_owned(), message_id));
            }
            Reason::ProducerSequenceUsed | Reason::ConflictingPayload => {
                self.stop_at_other_input(label)
            }
            // The earlier run was refused here too, so only the numbers before it show whether the input is the same.
            Reason::InvalidField | Reason::TooLarge
                if !self.has_repeats || self.stops_on_refusal =>
            {
                self.stop.get_or_insert_with(|| format!(
                    "stopped at {label}, whose number an earlier run used for a refused message; send the input from \
                     there on under a new --producer name"
                ));
            }
            _ => self.refused(label),
        }
    }

    /// Asks whether the doubtful messages are old, or differ from what is stored under their ids. Unless `is_due`, it
    /// waits until there are enough for a call.
    pub async fn check_doubtful(&mut self, interface: &str, is_due: bool) -> Result<()> {
        if self.doubtful.is_empty() || !is_due && self.doubtful.len() < ASKED_AT_ONCE {
            return Ok(());
        }
        let doubtful = std::mem::take(&mut self.doubtful);
        let query = proto::OwnershipQuery {
            interface: interface.to_owned(),
            message_ids: doubtful
                .iter()
                .map(|(_, id)| Bytes::copy_from_slice(id.as_bytes()))
                .collect(),
            digests: vec![Bytes::new(); doubtful.len()],
        };
        let answer = match self.admin.get_ownership(vec![query]).await {
            Ok(answer) => answer,
            // A cluster below feature level 4 lacks the call, and stores no ids either.
            Err(error) if error.refusal().reason == Reason::FeatureLevel => return Ok(()),
            Err(error) => return Err(error.into()),
        };
        let known = answer
            .interfaces
            .into_iter()
            .flat_map(|ownership| ownership.known);
        if let Some(((label, _), _)) = doubtful.iter().zip(known).find(|(_, is_known)| *is_known) {
            self.stop_at_other_input(label);
        }
        Ok(())
    }

    fn stop_at_other_input(&mut self, label: &str) {
        self.stop.get_or_insert_with(|| format!(
            "stopped without storing anything: {label} is not what an earlier run stored under this --producer; use a new \
             name for other input"
        ));
    }

    /// Takes a refusal that says nothing about earlier runs.
    pub fn refused(&mut self, label: &str) {
        if self.stops_on_refusal {
            let next = if self.is_repeatable {
                "run the same command again"
            } else {
                "send the input from there on"
            };
            self.stop.get_or_insert_with(|| {
                format!("stopped at {label}, and sent nothing after it; repair it and {next}")
            });
        }
    }

    /// The advice after an interruption, given the label of the first unanswered message and their number.
    pub fn where_to_continue(&self, unanswered: Option<(&str, usize)>) -> String {
        let last = &self.last_sent;
        let (state, next) = match unanswered {
            None if last.is_empty() => {
                return "nothing was sent; run the same command again".to_owned();
            }
            None => (
                format!("everything through {last} is answered"),
                format!("send the input after {last}"),
            ),
            Some((first, count)) => (
                format!(
                    "{count} messages are unacknowledged, from {first} to {last}; some may have been accepted"
                ),
                format!(
                    "send the input from {first} on, without those that `ordo message list` shows"
                ),
            ),
        };
        if self.is_repeatable {
            format!("{state}; to continue, run the same command again")
        } else {
            format!("{state}; to continue, {next}")
        }
    }
}
