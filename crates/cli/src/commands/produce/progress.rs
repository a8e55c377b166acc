//! Decides when `ordo produce` must stop before the end of its input, and tells the user where to continue.

use anyhow::Result;
use ordo_client::{Accepted, Admin, Message, Producer, Reason, SendError, Uuid};
use ordo_wire::request::message_key_of;

use super::Args;
use super::used_ids::{IdStore, are_known};

/// Batch size for looking up the ids of messages that were refused because an earlier run of the command used their
/// numbers. Even with the extra refusals that may arrive in one burst, the call stays within the limit on ids per
/// request.
const LOOKUP_BATCH_SIZE: usize = 1_000;

/// The messages at which a run stops.
#[derive(Clone, Copy, PartialEq, Eq)]
enum StopsAt {
    Nothing,
    Refusal,
    RefusalOrRejection,
}

/// Tracks how far a run of `ordo produce` has come, and checks that a rerun under the same `--producer` name has the
/// same input.
pub struct ProduceProgress {
    admin: Admin,
    stops_at: StopsAt,
    /// True if `--producer` numbers the messages, so that a rerun never stores a message twice. Deduplication by id
    /// alone, as for HL7 files, works only for a limited time.
    pub is_numbered: bool,
    /// True if a repaired input keeps its message ids (`--producer` or `--hl7-dir`), so that the same command can
    /// safely be run again.
    is_repeatable: bool,
    /// True if even a rerun with unchanged input would store its messages again.
    has_random_ids: bool,
    /// The highest message number that earlier runs of the command used under this producer name, or 0 if none.
    last_used_number: u64,
    /// The interface's payload size limit, once it is fetched. A run that goes on after refusals does not need it.
    payload_bytes_max: Option<u32>,
    /// The label (such as `line 7`) of the last message that was sent, or empty if none has been sent.
    pub last_sent: String,
    /// True once the cluster has reported any message of this run as a duplicate.
    has_repeats: bool,
    /// The labels and ids of messages that were refused because an earlier run used their numbers. Each is either a
    /// duplicate too old to be recognized, or different input.
    doubtful: Vec<(String, Uuid)>,
    /// The reason why the command must stop sending, or `None` while it may continue.
    pub stop_reason: Option<String>,
}

impl ProduceProgress {
    pub fn new(admin: Admin, args: &Args, has_random_ids: bool) -> Self {
        Self {
            admin,
            stops_at: if args.keep_going {
                StopsAt::Nothing
            } else if args.stop_on_refusal {
                StopsAt::RefusalOrRejection
            } else {
                StopsAt::Refusal
            },
            is_numbered: !args.producer.is_empty(),
            is_repeatable: !args.producer.is_empty() || args.hl7_dir.is_some(),
            has_random_ids,
            last_used_number: 0,
            payload_bytes_max: None,
            last_sent: String::new(),
            has_repeats: false,
            doubtful: Vec::new(),
            stop_reason: None,
        }
    }

    /// If the run numbers its messages (`--producer`), fetches the last number used under that name, and the payload
    /// size limit, because an oversized message must not use up its number.
    pub async fn load_producer_state(&mut self, args: &Args) -> Result<()> {
        if args.producer.is_empty() {
            return Ok(());
        }
        self.last_used_number = self
            .admin
            .producer_sequence(&args.interface, &args.producer)
            .await?;
        self.load_payload_limit(&args.interface).await
    }

    pub async fn load_payload_limit(&mut self, interface: &str) -> Result<()> {
        if self.stops_at_refusal() && self.payload_bytes_max.is_none() {
            let config = self.admin.get_interface(interface).await?.config;
            self.payload_bytes_max = config.map(|config| config.payload_bytes_max);
        }
        Ok(())
    }

    pub fn stops_at_refusal(&self) -> bool {
        self.stops_at != StopsAt::Nothing
    }

    /// Returns true if the next message must wait for the response to `message`, because its size may be refused.
    pub fn may_be_too_large(&self, message: &Message) -> bool {
        let fits = |limit: u32| message.payload.len() <= limit as usize;
        self.stops_at_refusal()
            && (!self.payload_bytes_max.is_some_and(fits) || message_key_of(&message.key).is_err())
    }

    /// Records an acceptance. One that follows a refusal which could not be foreseen, as when a limit is lowered during
    /// the run, changes the advice.
    pub fn handle_acceptance(&mut self, label: &str, accepted: Accepted) {
        self.has_repeats |= accepted.duplicate;
        if !accepted.duplicate && self.stop_reason.is_some() {
            self.stop_reason = Some(format!(
                "stopped at a refusal, but messages through {label} were on their way and have overtaken it"
            ));
        }
    }

    /// Returns true if `number` is the first message number that no earlier run of the command has used. That message
    /// must wait until all earlier messages are answered, so that nothing is stored if the input differs from the
    /// earlier run's.
    pub const fn is_first_unused(&self, number: u64) -> bool {
        number == self.last_used_number + 1
    }

    pub fn would_waste_number(&self, number: u64, payload_bytes: usize) -> bool {
        self.is_numbered
            && number > self.last_used_number
            && self
                .payload_bytes_max
                .is_some_and(|limit| payload_bytes > limit as usize)
    }

    /// Includes the key in the digest by which a numbered message is deduplicated, so that the same payload with
    /// another key (such as another patient) counts as different input.
    pub async fn with_key_compared(
        &self,
        producer: &Producer,
        interface: &str,
        message: Message,
    ) -> Message {
        // Digests that were stored by versions before 0.6 lack the key, and a rerun of that input must still count as a
        // duplicate, so try such a digest first. This is safe, because a send with a used number stores nothing.
        if message.producer_sequence <= Some(self.last_used_number)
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

    /// Handles a failed send, and decides whether the run must stop. A refusal of a number that an earlier run used may
    /// show that the input has changed.
    pub fn handle_send_error(
        &mut self,
        label: &str,
        number: u64,
        message_id: Uuid,
        error: &SendError,
    ) {
        let reason = match error {
            SendError::Refused(refusal) if number <= self.last_used_number => refusal.reason,
            _ => return self.handle_refusal(label),
        };
        match reason {
            // A message before the last used message number may just be too old to be recognized as a duplicate, so
            // queue its id for a lookup. The cluster never forgets the message with the last number, so a refusal there
            // proves that the input differs from the earlier run's.
            Reason::ProducerSequenceUsed if number < self.last_used_number => {
                if self.stops_at == StopsAt::RefusalOrRejection && self.has_repeats {
                    self.stop_at_other_input(label);
                }
                self.doubtful.push((label.to_owned(), message_id));
            }
            Reason::ProducerSequenceUsed | Reason::ConflictingPayload => {
                self.stop_at_other_input(label)
            }
            // An earlier run of the command was refused at this message number too, so only duplicates at earlier
            // numbers can show that the input is the same. Stop if there were none, or without `--keep-going`.
            Reason::InvalidField | Reason::TooLarge
                if !self.has_repeats || self.stops_at_refusal() =>
            {
                self.stop_reason.get_or_insert_with(|| format!(
                    "stopped at {label}, whose number an earlier run used for a refused message; send the input from \
                     there on under a new --producer name"
                ));
            }
            _ => self.handle_refusal(label),
        }
    }

    /// Looks up the ids of the messages that were refused because an earlier run used their numbers. If the cluster
    /// still knows an id, the refusal was due to different contents and not to age, so the run stops. Unless `is_due`,
    /// does nothing until a full batch has accumulated.
    pub async fn check_doubtful(&mut self, interface: &str, is_due: bool) -> Result<()> {
        if self.doubtful.is_empty() || !is_due && self.doubtful.len() < LOOKUP_BATCH_SIZE {
            return Ok(());
        }
        let doubtful = std::mem::take(&mut self.doubtful);
        let ids: Vec<_> = doubtful.iter().map(|(_, id)| *id).collect();
        let known = are_known(&self.admin, interface, &ids, IdStore::MemoryAndDisk).await?;
        if let Some(((label, _), _)) = doubtful.iter().zip(known).find(|(_, is_known)| *is_known) {
            self.stop_at_other_input(label);
        }
        Ok(())
    }

    fn stop_at_other_input(&mut self, label: &str) {
        self.stop_reason.get_or_insert_with(|| format!(
            "stopped without storing anything: {label} is not what an earlier run stored under this --producer; use a new \
             name for other input"
        ));
    }

    /// Handles an ordinary refusal, which reveals nothing about earlier runs of the command. Stops sending unless
    /// `--keep-going` is set.
    pub fn handle_refusal(&mut self, label: &str) {
        if self.stops_at_refusal() {
            let next = if self.is_repeatable {
                "run the same command again"
            } else {
                "send the input from there on; a rerun would store what is before it again"
            };
            self.stop_reason.get_or_insert_with(|| {
                format!("stopped at {label}, and stored nothing after it; repair it and {next}")
            });
        }
    }

    /// With `--stop-on-refusal`, handles a stage's rejection like a refusal. A numbered message has used its number, so that
    /// the same command cannot send a correction.
    pub fn handle_rejection(&mut self, label: &str) {
        if self.stops_at != StopsAt::RefusalOrRejection {
            return;
        }
        if self.is_numbered {
            self.stop_reason.get_or_insert_with(|| {
                format!(
                    "stopped at {label}, and sent nothing after it; repair it and send the input from there on under \
                     a new --producer name"
                )
            });
        }
        self.handle_refusal(label);
    }

    /// Tells the user how to continue after an interrupt. `unanswered` holds the label of the first unanswered message
    /// and the count of unanswered messages.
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
        if self.has_random_ids {
            format!("{state}; to continue, {next}")
        } else {
            format!("{state}; to continue, run the same command again")
        }
    }
}
