//! `ordo interface hand-back`: moves the originals of undelivered messages to another interface, which feeds the system
//! that handled them before Ordo.
//!
//! No message is removed until every copy is accepted. An interrupted run can safely be repeated: the copies have
//! deterministic ids, and the target interface is held, so it still has all the ids and deduplicates the copies.

use std::collections::{BTreeMap, VecDeque};

use anyhow::{Context, Result, bail};
use futures_util::{StreamExt, TryStreamExt, stream};
use ordo_client::proto::{
    self, CancelMessageRequest, DeliveryState, DiscardDeadLettersRequest, FindMessagesRequest,
    Interface, MessagePart, MessageStatus, ReadMessageRequest, RepairKind, RepairMessagesRequest,
    RepairReason,
};
use ordo_client::{Admin, CallError, Message, MessageSelector, Producer, Receipt, Uuid};
use ordo_operations::changes::undelivered;
use ordo_operations::first_sequences::has_had_consumer;
use ordo_operations::instance;
use ordo_operations::resend::{MESSAGES_MAX, reason_text};
use ordo_wire::units::counted;
use serde_json::json;

use super::bulk::InterfaceSelectionArgs;
use crate::args::{self, Global};
use crate::exit::{ConflictError, UsageError};
use crate::output::Output;

/// Maximum number of interfaces that are listed, checked or emptied concurrently.
const INTERFACES_AT_ONCE: usize = 16;
/// Maximum number of concurrent message reads, and of concurrent cancellations on one interface.
const MESSAGES_AT_ONCE: usize = 64;
/// Maximum number of copies that have been sent but not yet accepted.
const UNANSWERED_MAX: usize = 1_000;

#[derive(Debug, clap::Args)]
pub struct HandBack {
    #[command(flatten)]
    selection: InterfaceSelectionArgs,
    /// The interface that takes the originals, and whose consumer sends them to the other system. It must have no stages
    /// and an operator hold. End that hold only after this command has succeeded.
    #[arg(long, value_name = "INTERFACE", value_parser = args::not_blank)]
    to: String,
}

/// An interface whose messages are to be handed back, with the list of its undelivered messages.
struct HandBackSource {
    interface: Interface,
    /// Maps each undelivered message's origin to its outstanding sequences. A redrive gives the same origin another
    /// sequence.
    messages: BTreeMap<u64, Vec<u64>>,
}

impl HandBack {
    pub async fn run(self, global: &Global, admin: &Admin, output: Output) -> Result<()> {
        if self.selection.plan.is_given() {
            bail!(UsageError("hand-back takes no --plan-id".to_owned()));
        }
        let target = admin.get_interface(&self.to).await?;
        let mut interfaces = self.selection.read(admin).await?;
        for interface in &interfaces {
            if let Some(text) = hand_back_obstacle(interface, &target) {
                bail!(ConflictError(format!(
                    "nothing was changed: {}: {text}",
                    interface.name
                )));
            }
        }
        interfaces.retain(|interface| !is_empty(interface));
        let sources =
            stream::iter(interfaces).map(|interface| HandBackSource::list(admin, interface));
        let sources: Vec<_> = sources.buffered(INTERFACES_AT_ONCE).try_collect().await?;
        let checks = stream::iter(&sources).map(|source| source.check_originals(admin, &self.to));
        let overtaken: Vec<u64> = checks.buffered(INTERFACES_AT_ONCE).try_collect().await?;
        let overtaken_by_key: u64 = overtaken.iter().sum();
        let dry_run = self.selection.dry_run;
        if dry_run {
            let all = sources
                .iter()
                .flat_map(|source| source.messages.keys().map(move |origin| (source, *origin)));
            let reads =
                stream::iter(all).map(|(source, origin)| source.read_original(admin, origin, 1));
            reads
                .buffered(MESSAGES_AT_ONCE)
                .try_for_each(async |_| Ok(()))
                .await?;
        } else {
            let producer = global
                .connect()?
                .producer()
                .give_up_after(global.call_timeout())
                .start()?;
            let copied = copy(admin, &producer, &sources, &self.to).await;
            copied.context("no message was removed; keep the hold, and run the command again")?;
            let emptied = stream::iter(&sources).map(|source| source.empty(admin));
            let emptied = emptied
                .buffer_unordered(INTERFACES_AT_ONCE)
                .try_collect::<()>()
                .await;
            emptied.context("all messages are copied; keep the hold, and run the command again")?;
        }
        let messages: u64 = sources
            .iter()
            .map(|source| source.messages.len() as u64)
            .sum();
        let mut sentence = format!(
            "{} {} of {} to {}",
            if dry_run { "would move" } else { "moved" },
            counted(messages, "message"),
            counted(sources.len() as u64, "interface"),
            self.to
        );
        if overtaken_by_key > 0 {
            sentence += &format!("\n{}", crate::views::overtaken(overtaken_by_key));
        }
        let object = json!({
            "dry_run": dry_run,
            "to": self.to,
            "interfaces": sources.len(),
            "messages": messages,
            "overtaken_by_key": overtaken_by_key,
        });
        output.done(&sentence, &object)
    }
}

fn is_empty(interface: &Interface) -> bool {
    undelivered(interface) + interface.dead_letters == 0
}

/// Returns the reason why messages cannot safely be handed back from `source` to `target`, or `None` if they can. The
/// conditions ensure that no message is duplicated or lost.
fn hand_back_obstacle(source: &Interface, target: &Interface) -> Option<String> {
    let config = source.config.as_ref()?;
    let to = target.config.as_ref()?;
    let all = &source.destinations;
    let name = &target.name;
    let is_held = |interface: &Interface| {
        interface
            .destinations
            .iter()
            .all(|at| at.operator_hold.is_some())
    };
    let may_have_more = |at: &proto::DestinationState| {
        at.holder.is_empty()
            && has_had_consumer(source, at.epoch)
            && at.checkpoint < source.watermark
    };
    Some(if source.name == *name {
        "it is selected, and is also the interface of --to".to_owned()
    } else if !config.draining {
        "it is not draining; run `ordo interface drain` first".to_owned()
    } else if is_empty(source) {
        return None;
    } else if !is_held(source) {
        "each destination needs an operator hold; run `ordo delivery hold` first".to_owned()
    } else if let Some(at) = all.iter().find(|at| at.in_flight > 0) {
        format!(
            "{} has deliveries in flight; wait for their answers",
            at.name
        )
    } else if let Some(at) = all.iter().find(|at| may_have_more(at)) {
        format!(
            "the receiver of {} may have more than #{}; start its consumer",
            at.name, at.checkpoint
        )
    } else if all.iter().any(|at| at.checkpoint != all[0].checkpoint) {
        "its destinations have different checkpoints; let those that are behind catch up".to_owned()
    } else if !to.stages.is_empty() || !is_held(target) {
        format!("{name} must have no stages, and an operator hold on each destination")
    } else if to.payload_bytes_max < config.payload_bytes_max {
        format!(
            "its payload_max is {}, and that of {name} only {}; raise that",
            config.payload_bytes_max, to.payload_bytes_max
        )
    } else {
        return None;
    })
}

impl HandBackSource {
    async fn list(admin: &Admin, interface: Interface) -> Result<Self> {
        let name = &interface.name;
        let admin = admin
            .clone()
            .without_contents()
            .for_instance(name, &instance::of(&interface));
        let mut messages = BTreeMap::<_, Vec<_>>::new();
        let mut request = FindMessagesRequest {
            interface: name.clone(),
            after_sequence: interface.last_sequence - undelivered(&interface),
            limit: 1_000,
            ..FindMessagesRequest::default()
        };
        loop {
            let page = admin.find_messages(request.clone()).await?;
            for message in page.messages.iter().filter(|message| is_waiting(message)) {
                messages
                    .entry(message.origin)
                    .or_default()
                    .push(message.sequence);
            }
            if !page.more {
                break;
            }
            request.after_sequence = page.through_sequence;
        }
        // List the dead letters after the waiting messages, so that a message that fails between the two listings is
        // not missed.
        let mut after = 0;
        loop {
            let page = admin.list_dead_letters(name, after, 0).await?;
            for dead_letter in &page.dead_letters {
                if !dead_letter.destination.is_empty() {
                    bail!(ConflictError(format!(
                        "nothing was changed: {name} #{} is a dead letter of destination {}; redrive or discard it first",
                        dead_letter.sequence, dead_letter.destination
                    )));
                }
                // Skip a dead letter that was redriven. The redriven copy represents the message, and may since have
                // been canceled or replaced.
                if dead_letter.redriven_as == 0 {
                    messages
                        .entry(dead_letter.origin)
                        .or_default()
                        .push(dead_letter.sequence);
                }
                after = dead_letter.sequence;
            }
            if !page.more {
                return Ok(Self {
                    interface,
                    messages,
                });
            }
        }
    }

    /// Fails if handing back an original would undo an operator's decision, or would send the message to a destination
    /// that is not waiting for it. Returns the number of later messages with the same keys that were already delivered.
    async fn check_originals(&self, admin: &Admin, to: &str) -> Result<u64> {
        let name = &self.interface.name;
        let origins: BTreeMap<_, _> = self
            .messages
            .iter()
            .flat_map(|(origin, sequences)| sequences.iter().map(|sequence| (*sequence, *origin)))
            .collect();
        let mut overtaken = 0;
        for sequences in self
            .messages
            .values()
            .filter_map(|sequences| sequences.iter().max().copied())
            .collect::<Vec<_>>()
            .chunks(MESSAGES_MAX as usize)
        {
            let request = RepairMessagesRequest {
                interface: name.clone(),
                kind: RepairKind::HandBack.into(),
                sequences: sequences.to_vec(),
                dry_run: true,
                ..RepairMessagesRequest::default()
            };
            let plan = admin.repair_messages(request).await?;
            overtaken += plan
                .destinations
                .iter()
                .map(|counts| counts.out_of_order)
                .max()
                .unwrap_or(0);
            // Ignore `NotKept` here: reading the original later fails with a more helpful error.
            for finding in plan
                .left_out
                .iter()
                .chain(&plan.partly_left_out)
                .filter(|finding| finding.reason() != RepairReason::NotKept)
            {
                for sequence in &finding.sequences {
                    // A canceled message is acceptable if its copy exists on the target interface: an interrupted
                    // hand-back may have copied the message and then canceled it for some destinations.
                    let copy = MessageSelector::Id(self.id_of_copy(origins[sequence]));
                    if finding.reason() != RepairReason::Cancelled
                        || admin
                            .clone()
                            .without_contents()
                            .get_message(to, copy)
                            .await
                            .is_err()
                    {
                        bail!(ConflictError(format!(
                            "nothing was changed: {} of {name}, the first #{sequence}, cannot be handed back, because {}; \
                             deliver them from here, or cancel them for every destination",
                            counted(finding.messages, "message"),
                            reason_text(finding.reason())
                        )));
                    }
                }
            }
        }
        Ok(overtaken)
    }

    fn id_of_copy(&self, origin: u64) -> Uuid {
        let name = format!("{} {origin}", instance::of(&self.interface));
        Uuid::new_v5(&Uuid::nil(), name.as_bytes())
    }

    /// Reads a message's original (as ingested), and assigns the deterministic id of the copy. The payload is truncated
    /// to `payload_bytes_max` bytes, where 0 means no limit.
    async fn read_original(
        &self,
        admin: &Admin,
        origin: u64,
        payload_bytes_max: u32,
    ) -> Result<Message> {
        let name = &self.interface.name;
        let sequence = self.messages[&origin][0];
        let request = ReadMessageRequest {
            interface: name.clone(),
            sequence,
            destination: String::new(),
            payload_bytes_max,
            part: MessagePart::Original.into(),
        };
        let read = admin.read_message(request).await;
        let read =
            read.with_context(|| format!("cannot read the original of {name} #{sequence}"))?;
        Ok(Message {
            message_id: Some(self.id_of_copy(origin)),
            payload: read.payload,
            headers: read.headers,
            key: read.key,
            ..Message::default()
        })
    }

    /// Empties the interface: cancels the listed messages, moves every checkpoint past them, and discards the dead
    /// letters.
    async fn empty(&self, admin: &Admin) -> Result<()> {
        let name = &self.interface.name;
        let admin = &admin
            .clone()
            .without_contents()
            .for_instance(name, &instance::of(&self.interface));
        let cancels = stream::iter(self.messages.values().flatten())
            .map(|sequence| self.cancel(admin, *sequence));
        cancels
            .buffered(MESSAGES_AT_ONCE)
            .try_collect::<()>()
            .await?;
        for at in &self.interface.destinations {
            admin
                .mark_received(name, &at.name, self.interface.last_sequence)
                .await?;
        }
        let request = DiscardDeadLettersRequest {
            interface: name.clone(),
            ..DiscardDeadLettersRequest::default()
        };
        while !admin
            .discard_dead_letters(request.clone())
            .await?
            .dead_letters
            .is_empty()
        {}
        if !is_empty(&admin.get_interface(name).await?) {
            bail!("{name} still has messages or dead letters");
        }
        Ok(())
    }

    /// Cancels one message. If canceling it for all destinations is refused, the message has been released, and must be
    /// canceled for each destination separately.
    async fn cancel(&self, admin: &Admin, sequence: u64) -> Result<(), CallError> {
        let is_cancelled = async |destination: &str| {
            let request = CancelMessageRequest {
                interface: self.interface.name.clone(),
                sequence,
                destination: destination.to_owned(),
                ..CancelMessageRequest::default()
            };
            match admin.cancel_message(request).await {
                Err(CallError::Refused(_)) => Ok(false),
                answer => answer.map(|_| true),
            }
        };
        if !is_cancelled("").await? {
            for at in &self.interface.destinations {
                is_cancelled(&at.name).await?;
            }
        }
        Ok(())
    }
}

/// Returns true if a message is in a stage or ready for delivery, and has not been canceled or replaced. Failed
/// messages are found through their dead letters instead.
fn is_waiting(message: &proto::Message) -> bool {
    let results = &message.results;
    let is_cancelled = !results.is_empty()
        && results.iter().all(|result| {
            matches!(
                result.state(),
                DeliveryState::Cancelled | DeliveryState::Parked
            )
        });
    matches!(
        message.status(),
        MessageStatus::Pending | MessageStatus::Ready
    ) && !is_cancelled
}

/// Sends the originals to the interface `to`, and verifies that each source's copies got ascending sequences there.
async fn copy(
    admin: &Admin,
    producer: &Producer,
    sources: &[HandBackSource],
    to: &str,
) -> Result<()> {
    let mut last = ("", 0);
    let mut settle = async |(name, receipt): (_, Receipt)| {
        let sequence = receipt.await?.sequence;
        if name == last.0 && sequence <= last.1 {
            bail!(
                "{to} has copies of {name} from an earlier run in another order; delete it, and create it again"
            );
        }
        last = (name, sequence);
        Ok(())
    };
    let all = sources
        .iter()
        .flat_map(|source| source.messages.keys().map(move |origin| (source, *origin)));
    let reads = stream::iter(all).map(async |(source, origin)| {
        anyhow::Ok((
            source.interface.name.as_str(),
            source.read_original(admin, origin, 0).await?,
        ))
    });
    let mut reads = reads.buffered(MESSAGES_AT_ONCE);
    let mut unanswered = VecDeque::new();
    while let Some((name, message)) = reads.try_next().await? {
        unanswered.push_back((name, producer.enqueue(to, message).await?));
        if unanswered.len() > UNANSWERED_MAX
            && let Some(oldest) = unanswered.pop_front()
        {
            settle(oldest).await?;
        }
    }
    for receipt in unanswered {
        settle(receipt).await?;
    }
    Ok(())
}
