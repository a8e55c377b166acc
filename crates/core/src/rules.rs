//! The decisions on which the guarantees depend, as one function each, so that a simulation can break one rule at a
//! time and verify that its checks detect the bug.
//!
//! Apply and the leader's streams receive the rules as a value. Only simulations and tests have implementations other
//! than [`Production`], so no runtime switch or cargo feature can bring a broken rule into `ordo`.

use crate::command::RunPosition;
use crate::ids::{
    ClusterTime, DestinationNumber, Digest, Epoch, MessageKey, Sequence, StageNumber, Turn,
};
use crate::interface::{OrderItem, Slot, Status};
use crate::limits::{STEPS_PER_COMMAND, STEPS_PER_ENTRY};
use std::fmt;

/// The decisions made by apply, and by the leader before it proposes. The default methods are Ordo's real behavior.
/// Only simulations and tests override them, mainly to inject bugs.
pub trait Rules: fmt::Debug + Send + Sync + 'static {
    /// Returns the budget of per-message work steps that all commands of one log entry share (guarantee 15). Tests
    /// lower the budget so that they can exhaust it.
    #[must_use]
    fn steps_per_entry(&self) -> u64 {
        STEPS_PER_ENTRY
    }

    /// Returns the number of work steps that each command may take in addition to the entry's shared budget. Must be at
    /// least 1.
    #[must_use]
    fn steps_per_command(&self) -> u64 {
        STEPS_PER_COMMAND
    }

    /// Returns the state's cluster time after an entry is applied. The time never goes backward.
    #[must_use]
    fn next_cluster_time(&self, state: ClusterTime, entry: ClusterTime) -> ClusterTime {
        state.max(entry)
    }

    /// Returns true if the entry at position `new` directly follows the `last` applied entry in the same run (a
    /// leader's series of consecutive proposals). Only then may the entry's ingests be executed (guarantee 3).
    #[must_use]
    fn is_next_in_run(&self, last: RunPosition, new: RunPosition) -> bool {
        (new.term, new.run, new.n) == (last.term, last.run, last.n + 1)
    }

    /// Returns the sequence for a new message, given the interface's `last` sequence (guarantee 2).
    #[must_use]
    fn next_sequence(&self, last: Sequence) -> Sequence {
        last.next()
    }

    /// Returns the sequence of the message that an ingest duplicates, given the result of looking up the ingest's id.
    /// `None` means that the ingest is treated as new (guarantee 4).
    #[must_use]
    fn duplicate_of(&self, sequence: Option<Sequence>) -> Option<Sequence> {
        sequence
    }

    /// Returns true if a derived id may be given to a copy. `known` is the sequence of the message that already has the
    /// id, if any (guarantee 10).
    #[must_use]
    fn is_id_free(&self, known: Option<Sequence>) -> bool {
        known.is_none()
    }

    /// Returns true if an ingest with a known id has the same digest as the original message (guarantee 4).
    #[must_use]
    fn is_same_payload(&self, known: Option<Digest>, given: Digest) -> bool {
        known == Some(given)
    }

    /// Returns true if ingest may resume after a transient refusal. The producer's frame must name the `latest`
    /// refusal, which shows that the producer has seen it (guarantee 13).
    #[must_use]
    fn names_refusal(&self, latest: u64, given: u64) -> bool {
        given == latest
    }

    /// Returns true if deduplication keeps its oldest finished message (guarantee 4). `finished` is the number of
    /// messages remembered, `kept_max` is the limit, and `young` says that the oldest one has not expired.
    #[must_use]
    fn keeps_oldest_finished(&self, finished: usize, kept_max: usize, young: bool) -> bool {
        young && finished <= kept_max
    }

    /// Returns true if a producer that has confirmed the responses up to the sequence `received` may have missed the
    /// response for its message `finished`, and so may replay that message (guarantee 4).
    #[must_use]
    fn is_unreceived(&self, received: Sequence, finished: Sequence) -> bool {
        finished > received
    }

    /// Returns true if a message is pending in the stage that a report names (guarantee 11).
    #[must_use]
    fn is_in_stage(&self, slot: &Slot, stage: StageNumber) -> bool {
        slot.status == Status::Pending && slot.stage == stage
    }

    /// Returns true if a `complete` report from the turn `given` is accepted. That turn must not be older than the turn
    /// in which the message `entered` the stage (guarantee 11).
    #[must_use]
    fn accepts_complete(&self, entered: Turn, given: Turn) -> bool {
        entered <= given
    }

    /// Returns true if the later outcomes of a chained report are applied. They build on the first outcome, so that one
    /// must have been `accepted` (guarantee 11).
    #[must_use]
    fn continues_chain(&self, accepted: bool) -> bool {
        accepted
    }

    /// Returns true if a stored payload is still the input of an assigned stage, and has not been overwritten by that
    /// stage or a later one (guarantees 10 and 11). `payload_row` is 0 for the ingested payload, and n for the output
    /// of the message's nth stage.
    #[must_use]
    fn is_stage_input(&self, payload_row: u8, stages_passed: u8) -> bool {
        payload_row <= stages_passed
    }

    /// Returns true if a report other than `complete` is accepted, which requires that it is from the message's
    /// `current` turn (guarantee 11).
    #[must_use]
    fn is_current_turn(&self, current: Turn, given: Turn) -> bool {
        current == given
    }

    /// Returns true if a worker's `unavailable` may suspend the stage. The stage's generation at the time of the
    /// assignment (`given`) must still be the `current` one, which means that the stage has not been suspended or
    /// resumed since.
    #[must_use]
    fn is_current_outage(&self, current: u32, given: u32) -> bool {
        current == given
    }

    /// Returns true if a report from the turn `given` is the result of a suspended stage's probe, which was assigned in
    /// the turn `probe`. Such a report resumes the stage if `resumes` is true, and otherwise lengthens the pause.
    #[must_use]
    fn is_probe_result(&self, probe: Option<Turn>, given: Turn, resumes: bool) -> bool {
        let _ = resumes;
        probe == Some(given)
    }

    /// Returns the log index at which a successful try shows that its stage or receiver worked. That is the try's
    /// beginning, since an outage may have begun before its report (guarantee 8).
    #[must_use]
    fn index_of_pass(&self, began_index: u64, reported_index: u64) -> u64 {
        let _ = reported_index;
        began_index
    }

    /// Returns true if a breaker is open because too few messages pass: the number of messages' first failures that
    /// successes have not canceled out (`listed`) has reached `breaker_failures` (guarantee 8).
    #[must_use]
    fn has_too_few_passes(&self, listed: usize, breaker_failures: usize) -> bool {
        listed >= breaker_failures
    }

    /// Returns true if a breaker clears its recorded failures, so that further failures of the same messages do not
    /// count as evidence of an outage (guarantee 8).
    #[must_use]
    fn clears_failures(&self, enough_have_passed: bool) -> bool {
        enough_have_passed
    }

    /// Returns true if a message may fail at its last attempt or loss, which needs evidence that its stage or receiver
    /// works (guarantee 8).
    #[must_use]
    fn has_evidence(&self, has_evidence: bool) -> bool {
        has_evidence
    }

    /// Returns true if the messages that a look-ahead has stepped over fail once the receiver has a later one, and do
    /// not count as delivered (guarantee 9).
    #[must_use]
    fn fails_stepped_over(&self) -> bool {
        true
    }

    /// Returns true if the leader reads a receiver's stored position before it goes back to the head after a look-ahead
    /// (guarantee 9).
    #[must_use]
    fn rereads_position(&self) -> bool {
        true
    }

    /// Returns true if a stage's final rejection leaves no dead letter, because the sender is told (guarantee 9).
    #[must_use]
    fn is_sender_told(&self, awaits_verdict: bool) -> bool {
        awaits_verdict
    }

    /// Returns true if a final rejection is listed for an operator, below feature level 10 (guarantee 9).
    #[must_use]
    fn lists_rejection(&self, is_alarm: bool) -> bool {
        is_alarm
    }

    /// Returns true if a stage's deadlines stand still while it is suspended.
    #[must_use]
    fn stops_deadlines(&self) -> bool {
        true
    }

    /// Returns the sequence from which a worker's idempotency key is derived. This is the origin, so that external
    /// systems do not act twice for a message that runs again under a new sequence (guarantee 10).
    #[must_use]
    fn idempotency_sequence(&self, origin: Sequence, sequence: Sequence) -> Sequence {
        let _ = sequence;
        origin
    }

    /// Returns true if a message has used up its attempts or losses.
    #[must_use]
    fn is_exhausted(&self, count: u32, max: u32) -> bool {
        count >= max
    }

    /// Returns true if the watermark may pass a message (guarantees 5, 8 and 9). `waits` is true while the message is
    /// waiting for a stage, for an operator, or for room under the dead letter cap.
    #[must_use]
    fn may_release(&self, status: Status, waits: bool) -> bool {
        let _ = status;
        !waits
    }

    /// Returns true if an operator's or the leader's decision is accepted. The turn on which the decision is based
    /// (`given`) must still be the `current` one, so that nothing has happened in between.
    #[must_use]
    fn accepts_decision(&self, current: Turn, given: Turn) -> bool {
        current == given
    }

    /// Returns true if a timed hold that lasts until `until_ms` has expired at `time_ms`. Both are read from the
    /// interface's clock.
    #[must_use]
    fn has_hold_expired(&self, until_ms: u64, time_ms: u64) -> bool {
        until_ms <= time_ms
    }

    /// Returns the destination that receives an edit which an operator made for `destination`. Correct rules return
    /// that same destination.
    #[must_use]
    fn destination_of_edit(&self, destination: DestinationNumber) -> DestinationNumber {
        destination
    }

    /// Returns true if a later message, which a repair repeats after its copies to keep a key in order, is dropped as
    /// unnecessary. `is_needless` is true if none of those copies goes to its destination (guarantee 10).
    #[must_use]
    fn drops_repeat(&self, is_needless: bool) -> bool {
        is_needless
    }

    /// Returns true if later messages move behind the copies that a repair appends. Correct rules always move them
    /// (guarantee 10).
    #[must_use]
    fn moves_behind_repair(&self) -> bool {
        true
    }

    /// Returns true if a message is parked instead of being delivered. `is_held` says that the message's key is held.
    #[must_use]
    fn parks(&self, is_held: bool) -> bool {
        is_held
    }

    /// Returns true if an operator may act on a dead letter individually. `held` is the held key if the dead letter
    /// belongs to a key hold, which forbids that.
    #[must_use]
    fn is_free_dead_letter(&self, held: Option<&MessageKey>) -> bool {
        held.is_none()
    }

    /// Returns true if an unreleased message has the given key.
    #[must_use]
    fn is_of_key(&self, slot: &Slot, key: &MessageKey) -> bool {
        slot.key() == Some(key)
    }

    /// Returns the sort key for messages that re-enter at the tail together: first the origin, and then the old
    /// sequence.
    #[must_use]
    fn block_sort_key(&self, origin: Sequence, sequence: Sequence) -> (Sequence, Sequence) {
        (origin, sequence)
    }

    /// Returns the existing item of a multipart order that a new item duplicates, given the result of looking up the
    /// item key. `None` means that the item is treated as new.
    #[must_use]
    fn known_item<'a>(&self, item: Option<&'a OrderItem>) -> Option<&'a OrderItem> {
        item
    }

    /// Returns true if a multipart order may be finished: its actual `item_count` equals the count `given` in the
    /// command.
    #[must_use]
    fn is_order_complete(&self, given: u64, item_count: u64) -> bool {
        given == item_count
    }

    /// Returns true if a decision about a held key is accepted. The hold generation that the decision names (`given`)
    /// must be the `current` one.
    #[must_use]
    fn is_current_hold(&self, current: u64, given: u64) -> bool {
        current == given
    }

    /// Returns true if a consumer's answer carries the destination's current epoch (guarantee 6).
    #[must_use]
    fn is_current_epoch(&self, current: Epoch, given: Epoch) -> bool {
        current == given
    }

    /// Returns true if the sequence `given` in a consumer's answer is at most `up_to`, the last sequence that was
    /// released or sent (guarantee 6).
    #[must_use]
    fn is_released(&self, up_to: Sequence, given: Sequence) -> bool {
        given <= up_to
    }

    /// Returns true if the sequence `given` in an answer or a decision is the destination's head.
    #[must_use]
    fn is_head(&self, head: Sequence, given: Sequence) -> bool {
        head == given
    }

    /// Returns a destination's next epoch, for a new grant or to invalidate the current grant's deliveries in flight
    /// (guarantee 6).
    #[must_use]
    fn next_epoch(&self, last: Epoch) -> Epoch {
        last.next()
    }

    /// Returns the checkpoint after an acknowledgment up to `through`. The checkpoint never moves backward (guarantee
    /// 5).
    #[must_use]
    fn checkpoint_after_ack(&self, checkpoint: Sequence, through: Sequence) -> Sequence {
        checkpoint.max(through)
    }

    /// Returns the sequence up to which a receiver's `position` from an earlier incarnation counts as an
    /// acknowledgment. Beyond that incarnation's `branch_point`, the same sequences may stand for other messages or
    /// outcomes (guarantee 7).
    #[must_use]
    fn limit_old_position(&self, branch_point: Sequence, position: Sequence) -> Sequence {
        position.min(branch_point)
    }

    /// Returns the log index at which a watch resumes on this node. That is the index in the `cursor`, whichever node
    /// issued the cursor. `behind` is the first index that this node has not applied, and only faulty rules use it.
    #[must_use]
    fn watch_resume_index(&self, cursor: u64, behind: u64) -> u64 {
        let _ = behind;
        cursor
    }

    /// Returns true if a leader that cannot make progress steps down in favor of a node that can.
    #[must_use]
    fn steps_down(&self) -> bool {
        true
    }

    /// Returns the first log index that a node archives when it takes over archiving. That is `archive_next`, the index
    /// after the archive's end. `committed` is the node's own commit index, and only faulty rules use it.
    #[must_use]
    fn archive_resume_index(&self, archive_next: u64, committed: u64) -> u64 {
        let _ = committed;
        archive_next
    }

    /// Returns true if an audit row is written for the operator's action in the log entry `index`. Correct rules always
    /// write one.
    #[must_use]
    fn writes_audit_row(&self, index: u64) -> bool {
        let _ = index;
        true
    }
}

/// The correct rules, which `ordo` always uses.
#[derive(Clone, Copy, Debug)]
pub struct Production;

impl Rules for Production {}
