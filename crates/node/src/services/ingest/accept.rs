//! Converts an ingest frame to a proposal. Each message is either proposed, or refused permanently or transiently.

use super::super::views::view_named;
use super::originals::{self, Duplicate, KeyHash};
use crate::access::Caller;
use crate::calls::leadership::{proposal_failure, run_ended, stopped};
use crate::calls::store::store_failed;
use crate::context::Context;
use crate::proposer::{PendingProposal, RunId, headers_bytes};
use crate::resources::admission::{AdmissionPermit, InterfaceView, TransientRefusal};
use crate::resources::id_claims::IdClaim;
use ordo_core::{
    Command, Digest, FeatureLevel, Ingest, InterfaceConfig, InterfaceId, Lookup, Refusal,
    RefuseIngest, Reply, SentAs, StoredId,
};
use ordo_wire::request::{ingest_of, quoted};
use ordo_wire::status::{Failure, reason_of};
use ordo_wire::v1::{self, IngestRefused, Reason, ingest_result};
use smallvec::SmallVec;
use std::collections::BTreeMap;
use std::mem::replace;
use std::ops::Range;
use std::sync::Arc;
use uuid::Uuid;

/// Estimated size of a message without its payload and headers, in bytes.
const MESSAGE_BYTES: usize = 128;

/// Validates and admits the frames of one ingest stream, and proposes their messages.
pub(super) struct IngestAcceptor {
    context: Arc<Context>,
    run: RunId,
    /// Number of transient refusals on this stream so far.
    refusals: u64,
    /// The number of the latest transient refusal, by interface name. The interface stays refused on this stream until
    /// a batch acknowledges that number in `after_refusal`. The key is the name and not the id, so that messages stay
    /// in order even if the interface is deleted and created again.
    refused: BTreeMap<Arc<str>, u64>,
    /// A one-entry cache for `own_session`: the client's latest producer session, and the mapped id. A stream normally
    /// has only one session.
    session: (u64, u64),
}

/// An ingest frame that is waiting for results, with how each message was handled.
pub(super) struct PendingIngestFrame {
    plan: Vec<MessageHandling>,
}

/// How one message of an ingest frame was handled, which determines where its result comes from.
enum MessageHandling {
    /// The message was refused without a proposal, so its result is already known.
    Refused(Box<IngestRefused>),
    /// The message was proposed, and the next reply from the state machine is its result.
    Proposed {
        payload_bytes: u64,
        interface: InterfaceId,
        key: KeyHash,
        has_reusable_id: bool,
        awaits_verdict: bool,
    },
    /// The message was refused permanently, and a command was proposed to use up its producer sequence. The next reply
    /// says whether that succeeded.
    Consumed(Box<IngestRefused>),
}

/// A validated message, which is proposed if admission control has capacity for it.
struct IngestCandidate {
    ingest: Ingest,
    /// The refusal to return if the message exceeds a limit. Such a message is still proposed if the id is already
    /// known, so that a duplicate gets its original result.
    refused: Option<Box<IngestRefused>>,
    /// True if the message exceeds a hard limit of the state machine, and so is refused even if its id is known.
    impossible: bool,
    /// True if the message's id is looked up in the store's id index, and added to the index when the message is
    /// accepted.
    stores_id: bool,
    has_reusable_id: bool,
    /// The digest that the lenient digest has replaced. It is restored if the message is already stored under it.
    strict_digest: Option<Digest>,
    /// The message's index in the frame's `plan`.
    at: usize,
}

/// A batch whose interface exists and whose messages have been validated.
struct CheckedBatch {
    view: Arc<InterfaceView>,
    config: Arc<InterfaceConfig>,
    after_refusal: u64,
    /// The indexes of the batch's messages in the frame's `plan`.
    places: Range<usize>,
    /// The number of the batch's messages that passed validation and may be proposed.
    candidates: usize,
}

impl PendingIngestFrame {
    /// Converts the state machine's replies to one result per message, in the order of the messages, and updates the
    /// metrics.
    pub(super) async fn results(
        self,
        context: &Context,
        replies: Vec<Reply>,
    ) -> Result<Vec<v1::IngestResult>, Failure> {
        let mut replies = replies.into_iter();
        let mut results = Vec::with_capacity(self.plan.len());
        let mut duplicates = Vec::new();
        let mut messages = 0;
        let mut bytes = 0;
        for plan in self.plan {
            let result = match plan {
                MessageHandling::Refused(refused) => ingest_result::Result::Refused(*refused),
                MessageHandling::Proposed {
                    payload_bytes,
                    interface,
                    key,
                    has_reusable_id,
                    awaits_verdict,
                } => {
                    messages += 1;
                    bytes += payload_bytes;
                    let reply = replies.next().ok_or_else(run_ended)?;
                    if let Reply::Ingested {
                        sequence,
                        duplicate: true,
                    } = reply
                    {
                        duplicates.push(Duplicate {
                            at: results.len(),
                            interface,
                            sequence,
                            key,
                            has_reusable_id,
                        });
                    }
                    let mut result = result_of(reply)?;
                    if let ingest_result::Result::Accepted(accepted) = &mut result {
                        accepted.awaits_verdict = awaits_verdict;
                    }
                    result
                }
                MessageHandling::Consumed(refused) => match replies.next().ok_or_else(run_ended)? {
                    Reply::Refused(Refusal::ProducerRefused(_)) => {
                        ingest_result::Result::Refused(*refused)
                    }
                    other => result_of(other)?,
                },
            };
            if let ingest_result::Result::Refused(refused) = &result {
                context.metrics.count_refusal(refused.reason());
            }
            results.push(v1::IngestResult {
                result: Some(result),
            });
        }
        context.metrics.ingested.inc_by(messages);
        context.metrics.ingested_bytes.inc_by(bytes);
        if !duplicates.is_empty() {
            originals::describe(context, &duplicates, &mut results).await?;
        }
        Ok(results)
    }
}

fn result_of(reply: Reply) -> Result<ingest_result::Result, Failure> {
    match reply {
        Reply::Ingested {
            sequence,
            duplicate,
        } => Ok(ingest_result::Result::Accepted(v1::IngestAccepted {
            sequence: sequence.0,
            duplicate,
            ..Default::default()
        })),
        Reply::Refused(Refusal::Superseded) => Err(run_ended()),
        // These refusals end the stream. Otherwise, later messages could be accepted once the interface is repaired or
        // switched over, and overtake this one. On the next stream, the messages are refused before they are proposed.
        Reply::Refused(
            refusal @ (Refusal::Quarantined { .. }
            | Refusal::SwitchedBack
            | Refusal::FirstSequencePending),
        ) => Err(Failure::new(Reason::Superseded, refusal.to_string())),
        Reply::Refused(refusal) => {
            let mut refused = permanent(reason_of(&refusal), refusal.to_string());
            if let Refusal::ProducerGap { expected, .. }
            | Refusal::ProducerSequenceUsed { expected, .. } = refusal
            {
                refused.expected_producer_sequence = expected;
            }
            if let Refusal::ConflictingPayload(sequence) = refusal {
                refused.conflicting_sequence = sequence.0;
            }
            Ok(ingest_result::Result::Refused(refused))
        }
        other => unreachable!("an ingest was answered with {other:?}"),
    }
}

fn permanent(reason: Reason, text: impl Into<String>) -> IngestRefused {
    IngestRefused {
        reason: reason.into(),
        text: text.into(),
        ..IngestRefused::default()
    }
}

impl IngestAcceptor {
    pub(super) fn new(context: Arc<Context>, run: RunId) -> Self {
        Self {
            context,
            run,
            refusals: 0,
            refused: BTreeMap::new(),
            session: (0, 0),
        }
    }

    /// Validates a frame, and proposes the messages that are admitted. Returns the pending frame, the future replies
    /// (`None` if nothing was proposed), and the bytes that the frame occupies until the results arrive.
    pub(super) async fn accept(
        &mut self,
        caller: &Caller,
        mut frame: v1::IngestRequest,
    ) -> Result<(PendingIngestFrame, Option<PendingProposal>, usize), Failure> {
        let mut accepted = IngestProposalBuilder::default();
        let messages: usize = frame.batches.iter().map(|batch| batch.messages.len()).sum();
        accepted.plan.reserve_exact(messages);
        accepted.commands.reserve_exact(messages);
        accepted.permits.reserve_exact(frame.batches.len());
        accepted.candidates.reserve_exact(messages);
        let mut batches = Vec::with_capacity(frame.batches.len());
        for batch in &mut frame.batches {
            // As with an unknown interface, the refusal for denied access is permanent, and does not clear an earlier
            // transient refusal.
            if let Err(denied) = caller.check(&batch.interface) {
                accepted.refuse_all(batch, &permanent(denied.reason, denied.text));
                continue;
            }
            batch.session = self.own_session(caller, batch.session);
            batches.extend(self.check_batch(batch, &mut accepted).await?);
        }
        let claim = self.look_up(&mut accepted.candidates).await?;
        let mut candidates = std::mem::take(&mut accepted.candidates).into_iter();
        for batch in batches {
            if let Some(refusal) = self.refusal_of(&batch) {
                for place in batch.places {
                    accepted.plan[place] = self.refuse(&batch.view, &refusal);
                }
                candidates.by_ref().take(batch.candidates).for_each(drop);
            } else if batch.candidates > 0 {
                self.admit(&batch, &mut candidates, &mut accepted).await?;
            }
        }
        // The first admission permit keeps the frame's message ids reserved. If there is no permit, nothing is proposed
        // and the claim can be dropped.
        if let Some(permit) = accepted.permits.first_mut() {
            permit.claim = claim;
        }
        let IngestProposalBuilder {
            plan,
            commands,
            permits,
            mut bytes,
            ..
        } = accepted;
        // Count refused messages too, because their results stay in memory until all earlier frames are answered.
        bytes += plan.len() * MESSAGE_BYTES;
        let proposed = if commands.is_empty() {
            None
        } else {
            Some(
                self.context
                    .proposer
                    .propose_ingest(commands, permits, self.run)
                    .map_err(|error| proposal_failure(&self.context, error))?,
            )
        };
        Ok((PendingIngestFrame { plan }, proposed, bytes))
    }

    /// Maps a client-chosen producer session to an id that no other identity can use. 0 means no session, and stays 0.
    fn own_session(&mut self, caller: &Caller, session: u64) -> u64 {
        if session == 0 {
            return 0;
        }
        if self.session.0 != session {
            let (_, own) = caller
                .namespaced_id(Uuid::from_u64_pair(0, session))
                .as_u64_pair();
            self.session = (session, own);
        }
        self.session.1
    }

    async fn check_batch(
        &self,
        batch: &mut v1::IngestBatch,
        accepted: &mut IngestProposalBuilder,
    ) -> Result<Option<CheckedBatch>, Failure> {
        let Some(view) = view_named(&self.context, &batch.interface).await? else {
            let refused = permanent(
                Reason::UnknownInterface,
                format!("interface {} is unknown", quoted(&batch.interface)),
            );
            accepted.refuse_all(batch, &refused);
            return Ok(None);
        };
        let config = view.config();
        let first_place = accepted.plan.len();
        let earlier_candidates = accepted.candidates.len();
        let level = self.context.proposer.level();
        if level < FeatureLevel::FIRST_USES {
            for message in &mut batch.messages {
                message.lenient_digest.clear();
            }
        }
        if level < FeatureLevel::AWAITED_VERDICTS {
            for message in &mut batch.messages {
                message.awaits_verdict = false;
            }
        }
        check_all(&view, &config, batch, accepted);
        Ok(Some(CheckedBatch {
            view,
            config,
            after_refusal: batch.after_refusal,
            places: first_place..accepted.plan.len(),
            candidates: accepted.candidates.len() - earlier_candidates,
        }))
    }

    /// Claims the frame's message ids, and looks them up in the store to detect duplicates. The stream reads no further
    /// frame meanwhile, which preserves the order of its messages.
    async fn look_up(
        &self,
        candidates: &mut [IngestCandidate],
    ) -> Result<Option<IdClaim>, Failure> {
        let stored = candidates
            .iter_mut()
            .filter(|candidate| candidate.stores_id);
        let stored: Vec<_> = stored.collect();
        if stored.is_empty() {
            return Ok(None);
        }
        let mut wanted: Vec<_> = stored
            .iter()
            .map(|candidate| (candidate.ingest.interface, candidate.ingest.stored_id()))
            .collect();
        let ids = wanted
            .iter()
            .map(|(interface, id)| (*interface, id.message_id));
        let context = &self.context;
        let claim = context.admission.id_claims.claim(ids.collect()).await;
        wanted.extend(stored.iter().filter_map(|candidate| {
            let id = StoredId::new(candidate.ingest.message_id, candidate.strict_digest?);
            Some((candidate.ingest.interface, id))
        }));
        let found = context
            .read_store_as(&context.id_readers, move |store| store.id_uses(&wanted))
            .await
            .ok_or_else(|| stopped(context))?
            .map_err(|error| store_failed(&error))?;
        let level = context.proposer.level();
        let mut found_strictly = found[stored.len()..].iter();
        for (candidate, uses) in stored.into_iter().zip(&found) {
            candidate.ingest.lookup = uses.lookup(level, candidate.has_reusable_id);
            if let Some(digest) = candidate.strict_digest
                && let Some(sequence) = found_strictly.next().and_then(|uses| uses.same)
            {
                candidate.ingest.digest = digest;
                candidate.ingest.lookup = Lookup::Found(sequence);
            }
        }
        Ok(Some(claim))
    }

    /// Returns the transient refusal that applies to a whole batch: its interface is quarantined, or was refused
    /// earlier on this stream. A batch that acknowledges the latest refusal in `after_refusal` clears that refusal.
    fn refusal_of(&mut self, batch: &CheckedBatch) -> Option<TransientRefusal> {
        if let Some(latest) = self.refused.get(&batch.view.name).copied() {
            if !self
                .context
                .rules
                .names_refusal(latest, batch.after_refusal)
            {
                return Some(earlier_refused(latest));
            }
            self.refused.remove(&batch.view.name);
        }
        batch.view.quarantined()
    }

    /// Adds to the proposal as many of the batch's messages as there is capacity for. Messages with a known id are
    /// added regardless, so that they get their original result. The rest are refused.
    async fn admit(
        &mut self,
        batch: &CheckedBatch,
        remaining: &mut std::vec::IntoIter<IngestCandidate>,
        accepted: &mut IngestProposalBuilder,
    ) -> Result<(), Failure> {
        let CheckedBatch { view, config, .. } = batch;
        let candidates = &remaining.as_slice()[..batch.candidates];
        let fit = candidates
            .iter()
            .filter(|candidate| candidate.refused.is_none());
        let sizes: SmallVec<u64, 8> = fit
            .map(|candidate| size_of(&candidate.ingest) as u64)
            .collect();
        let (permit, mut free, mut transient) =
            self.context.admission.acquire(view, config, &sizes);
        accepted.permits.push(permit);
        let known = if transient.is_none() && sizes.len() == candidates.len() {
            Vec::new()
        } else {
            self.find_known_ids(view.id, candidates).await?
        };
        for (n, candidate) in remaining.take(batch.candidates).enumerate() {
            let IngestCandidate {
                ingest,
                refused,
                impossible,
                at,
                ..
            } = candidate;
            // After a transient refusal, a later producer sequence must not be used up, because the refused one has to
            // come first.
            let behind = ingest.numbered.is_some() && self.refused.contains_key(&view.name);
            let is_stored = matches!(ingest.lookup, Lookup::Found(_));
            let is_known = known.get(n).copied().unwrap_or(is_stored);
            if is_known && !impossible && !behind {
                accepted.ingest(ingest);
                continue;
            }
            match (refused, &transient) {
                (Some(refused), _) if !behind => accepted.refuse_permanently(ingest, refused, at),
                (refused, Some(refusal)) if refused.is_some() || free == 0 => {
                    accepted.plan[at] = self.refuse(view, refusal);
                    transient = self
                        .refused
                        .get(&view.name)
                        .map(|latest| earlier_refused(*latest));
                }
                _ => {
                    free = free.saturating_sub(1);
                    accepted.ingest(ingest);
                }
            }
        }
        Ok(())
    }

    /// Returns for each candidate whether it is a duplicate or a conflict. Such a message gets its original result
    /// regardless of any limit.
    async fn find_known_ids(
        &self,
        id: InterfaceId,
        candidates: &[IngestCandidate],
    ) -> Result<Vec<bool>, Failure> {
        let sent: Vec<SentAs> = candidates
            .iter()
            .map(|candidate| (&candidate.ingest).into())
            .collect();
        let ask = move |view: ordo_storage::StateView<'_>| -> Vec<bool> {
            let interface = view.state.interface(id);
            let known = |sent| interface.is_some_and(|interface| interface.is_known(sent));
            sent.iter().map(known).collect()
        };
        self.context
            .machine
            .query(ask)
            .await
            .map_err(|_| stopped(&self.context))
    }

    /// Refuses a message transiently. Refusals are numbered, and the interface stays refused on this stream until a
    /// batch acknowledges the latest number in `after_refusal`.
    fn refuse(&mut self, view: &InterfaceView, refusal: &TransientRefusal) -> MessageHandling {
        view.note_refusal(refusal);
        self.refusals += 1;
        self.refused.insert(Arc::clone(&view.name), self.refusals);
        MessageHandling::Refused(Box::new(IngestRefused {
            reason: refusal.reason.into(),
            text: refusal.text.clone(),
            refusal: self.refusals,
            retry_after_ms: refusal.retry_after_ms,
            ..IngestRefused::default()
        }))
    }
}

/// Accumulates the commands, admission permits and per-message plan while an ingest frame is processed.
#[derive(Default)]
struct IngestProposalBuilder {
    plan: Vec<MessageHandling>,
    commands: Vec<Command>,
    permits: Vec<AdmissionPermit>,
    bytes: usize,
    candidates: Vec<IngestCandidate>,
}

impl IngestProposalBuilder {
    fn refuse_all(&mut self, batch: &v1::IngestBatch, refused: &IngestRefused) {
        let messages = batch.messages.iter();
        self.plan
            .extend(messages.map(|_| MessageHandling::Refused(Box::new(refused.clone()))));
    }

    fn ingest(&mut self, ingest: Ingest) {
        self.bytes += size_of(&ingest);
        self.commands.push(Command::Ingest(ingest));
    }

    /// Refuses a message permanently. If the message has a producer sequence, adds a command that uses up that number,
    /// so that the producer's numbering has no gap.
    fn refuse_permanently(&mut self, ingest: Ingest, refused: Box<IngestRefused>, at: usize) {
        let Some(numbered) = ingest.numbered else {
            self.plan[at] = MessageHandling::Refused(refused);
            return;
        };
        self.plan[at] = MessageHandling::Consumed(refused);
        self.bytes += MESSAGE_BYTES;
        let refuse = RefuseIngest {
            interface: ingest.interface,
            message_id: ingest.message_id,
            numbered,
        };
        self.commands.push(Command::RefuseIngest(refuse));
    }
}

/// Estimates the memory that a message occupies until it is applied, in bytes.
fn size_of(ingest: &Ingest) -> usize {
    MESSAGE_BYTES + ingest.payload.len() + headers_bytes(&ingest.headers)
}

/// Validates a batch's messages. Refuses those that can never be accepted, and adds the others to the candidates.
fn check_all(
    view: &InterfaceView,
    config: &InterfaceConfig,
    batch: &mut v1::IngestBatch,
    accepted: &mut IngestProposalBuilder,
) {
    let wrong = |failure: Failure| Box::new(permanent(failure.reason, failure.text));
    let session = (batch.session, batch.heard_sequence);
    for message in &mut batch.messages {
        let mut checked = match ingest_of(view.id, config, &batch.producer, session, message) {
            Ok(checked) => checked,
            Err(failure) => {
                accepted.plan.push(MessageHandling::Refused(wrong(failure)));
                continue;
            }
        };
        let at = accepted.plan.len();
        accepted.plan.push(MessageHandling::Proposed {
            payload_bytes: checked.ingest.payload.len() as u64,
            interface: view.id,
            key: KeyHash::of(checked.ingest.key.as_ref()),
            has_reusable_id: message.reusable_id,
            awaits_verdict: checked.ingest.awaits_verdict,
        });
        let stores_id = !message.random_id && config.stores_ids();
        let strict_digest = match checked.lenient_digest {
            Some(lenient) if stores_id => Some(replace(&mut checked.ingest.digest, lenient)),
            _ => None,
        };
        accepted.candidates.push(IngestCandidate {
            ingest: checked.ingest,
            refused: checked.too_large.map(|failure| wrong(*failure)),
            impossible: checked.exceeds_hard_limit,
            stores_id,
            has_reusable_id: message.reusable_id,
            strict_digest,
            at,
        });
    }
}

fn earlier_refused(latest: u64) -> TransientRefusal {
    let text = format!(
        "an earlier message of this interface was refused on this stream; send again with after_refusal = {latest}"
    );
    TransientRefusal {
        reason: Reason::EarlierRefused,
        text,
        retry_after_ms: 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ordo_wire::convert::digest;

    #[test]
    fn what_a_quarantine_met_on_its_way_is_sent_again() {
        let refusal = Refusal::Quarantined {
            invariant: "ids_are_known".to_owned(),
            log_index: 7,
        };
        // With an ordinary refusal, later messages could overtake this one, should a repair come in between.
        let failure = result_of(Reply::Refused(refusal)).expect_err("the stream ends");
        assert_eq!(failure.reason, Reason::Superseded);
    }

    #[test]
    fn headers_count_as_bytes_on_their_way() {
        let header = ordo_core::Header {
            name: "routing".into(),
            value: "x".repeat(10_000),
        };
        let ingest = Ingest {
            interface: InterfaceId(uuid::Uuid::from_u128(1)),
            message_id: ordo_core::MessageId(uuid::Uuid::from_u128(2)),
            digest: digest(b"", &[]),
            payload: bytes::Bytes::new(),
            headers: vec![header],
            numbered: None,
            session: None,
            key: None,
            lookup: ordo_core::Lookup::Skipped,
            awaits_verdict: false,
        };
        let mut accepted = IngestProposalBuilder::default();
        accepted.ingest(ingest);
        assert!(accepted.bytes > 10_000, "{}", accepted.bytes);
    }
}
