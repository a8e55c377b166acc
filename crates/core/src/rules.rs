//! The rules that guarantees depend on, one function each, so that a simulation can break one at a time and test that
//! its checks notice.
//!
//! Apply and the leader's streams get them as a value. Only the simulations' package has others than [`Production`], so
//! no switch and no cargo feature can bring a broken rule into `ordo`.

use crate::command::RunPosition;
use crate::ids::{
    ClusterTime, DestinationNumber, Digest, Epoch, MessageKey, Sequence, StageNumber, Turn,
};
use crate::interface::{OrderItem, Slot, Status};
use crate::limits::{STEPS_PER_COMMAND, STEPS_PER_ENTRY};
use std::fmt;

/// Rules of apply, and of the checks that a leader makes before proposing. The default methods are how Ordo works; only
/// simulations override them.
pub trait Rules: fmt::Debug + Send + Sync + 'static {
    /// Steps of long work that the commands of an entry share (guarantee 15). Tests lower it to reach the bound.
    #[must_use]
    fn steps_per_entry(&self) -> u64 {
        STEPS_PER_ENTRY
    }

    /// Steps that each command may take beyond those; at least 1.
    #[must_use]
    fn steps_per_command(&self) -> u64 {
        STEPS_PER_COMMAND
    }

    /// The state's time after an entry: it never goes back.
    #[must_use]
    fn time(&self, state: ClusterTime, entry: ClusterTime) -> ClusterTime {
        state.max(entry)
    }

    /// Returns true if an entry's ingests may be executed: the one before it in its run was applied (guarantee 3).
    #[must_use]
    fn follows(&self, last: RunPosition, new: RunPosition) -> bool {
        (new.term, new.run, new.n) == (last.term, last.run, last.n + 1)
    }

    /// The sequence of a message, after the interface's `last` one (guarantee 2).
    #[must_use]
    fn next_sequence(&self, last: Sequence) -> Sequence {
        last.next()
    }

    /// The sequence that a `message_id` is known to have; `None` if the id is new (guarantee 4).
    #[must_use]
    fn known(&self, sequence: Option<Sequence>) -> Option<Sequence> {
        sequence
    }

    /// Returns true if a derived id may be given to a message that the system makes: no other message has it (guarantee
    /// 10).
    #[must_use]
    fn is_free(&self, known: Option<Sequence>) -> bool {
        known.is_none()
    }

    /// Returns true if a repeated id comes with the same payload (guarantee 4).
    #[must_use]
    fn same_payload(&self, known: Option<Digest>, given: Digest) -> bool {
        known == Some(given)
    }

    /// Returns true if messages behind a transient refusal may be taken: their frame names the latest refusal
    /// (guarantee 13).
    #[must_use]
    fn names_refusal(&self, latest: u64, given: u64) -> bool {
        given == latest
    }

    /// Returns true if the oldest finished message is still remembered: `finished` of them are, `kept_max` may be, and
    /// this one is `young` (guarantee 4).
    #[must_use]
    fn remembers(&self, finished: usize, kept_max: usize, young: bool) -> bool {
        young && finished <= kept_max
    }

    /// Returns true if a producer that has received the answers through `received` may not have received the one to its
    /// message `finished`, and so may send it again (guarantee 4).
    #[must_use]
    fn is_unreceived(&self, received: Sequence, finished: Sequence) -> bool {
        finished > received
    }

    /// Returns true if a message waits in the stage that a report is about (guarantee 11).
    #[must_use]
    fn in_stage(&self, slot: &Slot, stage: StageNumber) -> bool {
        slot.status == Status::Pending && slot.stage == stage
    }

    /// Returns true if `complete` counts: its turn is not older than the one in which the message `entered` the stage
    /// (guarantee 11).
    #[must_use]
    fn completes(&self, entered: Turn, given: Turn) -> bool {
        entered <= given
    }

    /// Returns true if the chained outcomes of a report count: its own outcome was `accepted`, so they are based on the
    /// result that the message has (guarantee 11).
    #[must_use]
    fn chain_goes_on(&self, accepted: bool) -> bool {
        accepted
    }

    /// Returns true if a payload with this row (0 for the ingest, n for stage n - 1) is the one that entered a stage:
    /// neither that stage nor a later one wrote it (guarantees 10 and 11).
    #[must_use]
    fn entered(&self, payload_row: u8, stages_passed: u8) -> bool {
        payload_row <= stages_passed
    }

    /// Returns true if any other report counts: it is from the `current` turn (guarantee 11).
    #[must_use]
    fn is_current(&self, current: Turn, given: Turn) -> bool {
        current == given
    }

    /// Returns true if a worker's `unavailable` suspends its stage: nothing has suspended or resumed the stage since the
    /// assignment, whose `given` generation is the `current` one.
    #[must_use]
    fn is_current_outage(&self, current: u32, given: u32) -> bool {
        current == given
    }

    /// Returns true if a report ends a suspended stage's pause, or prolongs it where the stage does not go on (`resumes`):
    /// it is from the turn in which the stage's `probe` was assigned.
    #[must_use]
    fn ends_pause(&self, probe: Option<Turn>, given: Turn, resumes: bool) -> bool {
        let _ = resumes;
        probe == Some(given)
    }

    /// Returns true if a message that has passed disproves a failure: its try began after that failure was applied
    /// (guarantee 8). Both are log indexes.
    #[must_use]
    fn is_acceptance(&self, failed_index: u64, began_index: u64) -> bool {
        failed_index <= began_index
    }

    /// Returns true if a breaker is open because so many first failures are still `listed` (guarantee 8).
    #[must_use]
    fn little_passes(&self, listed: usize, breaker_failures: usize) -> bool {
        listed >= breaker_failures
    }

    /// Returns true if a breaker clears its failures, so that the retries of their messages are no sign of an outage
    /// (guarantee 8).
    #[must_use]
    fn clears_failures(&self, enough_have_passed: bool) -> bool {
        enough_have_passed
    }

    /// Returns true if a final rejection is listed for an operator (guarantee 9).
    #[must_use]
    fn lists_rejection(&self, is_alarm: bool) -> bool {
        is_alarm
    }

    /// Returns true if a stage's deadlines stand still while it is suspended.
    #[must_use]
    fn stops_deadlines(&self) -> bool {
        true
    }

    /// The sequence by which the outside knows the work on a message: its origin's, so that nothing is done twice for a
    /// message that comes again under another one (guarantee 10).
    #[must_use]
    fn known_outside_as(&self, origin: Sequence, sequence: Sequence) -> Sequence {
        let _ = sequence;
        origin
    }

    /// Returns true if a message has used up its attempts or losses.
    #[must_use]
    fn exhausted(&self, count: u32, max: u32) -> bool {
        count >= max
    }

    /// Returns true if the watermark may pass a message, which `waits` while a stage, an operator or the cap of the
    /// dead letters keeps it (guarantees 5, 8 and 9).
    #[must_use]
    fn releases(&self, status: Status, waits: bool) -> bool {
        let _ = status;
        !waits
    }

    /// Returns true if a decision counts: nobody has decided, and nothing has happened, since the `given` turn was read.
    #[must_use]
    fn decides(&self, current: Turn, given: Turn) -> bool {
        current == given
    }

    /// Returns true if the time for which something is held has passed, by the interface's clock in milliseconds.
    #[must_use]
    fn is_over(&self, until_ms: u64, time_ms: u64) -> bool {
        until_ms <= time_ms
    }

    /// The destination that gets the contents which an operator gave a message for this one.
    #[must_use]
    fn gets_edit(&self, destination: DestinationNumber) -> DestinationNumber {
        destination
    }

    /// Returns true if a repeat is dropped, which it is if all redrives that it follows have failed again (guarantee 10).
    #[must_use]
    fn drops_repeat(&self, have_failed: bool) -> bool {
        have_failed
    }

    /// Returns true if later messages move behind the copies of a repair, which they always do (guarantee 10).
    #[must_use]
    fn moves_behind_repair(&self) -> bool {
        true
    }

    /// Returns true if a message is parked at its release, which it is while its key is held.
    #[must_use]
    fn parks(&self, is_held: bool) -> bool {
        is_held
    }

    /// Returns true if a dead letter may be changed by itself: no hold of a key keeps it.
    #[must_use]
    fn is_free_dead_letter(&self, held: Option<&MessageKey>) -> bool {
        held.is_none()
    }

    /// Returns true if an unreleased message belongs to a key.
    #[must_use]
    fn is_of_key(&self, slot: &Slot, key: &MessageKey) -> bool {
        slot.key() == Some(key)
    }

    /// What the messages of a block are ordered by.
    #[must_use]
    fn place_in_block(&self, origin: Sequence, sequence: Sequence) -> (Sequence, Sequence) {
        (origin, sequence)
    }

    /// The item that an order has under a key already.
    #[must_use]
    fn known_item<'a>(&self, item: Option<&'a OrderItem>) -> Option<&'a OrderItem> {
        item
    }

    /// Returns true if an order has as many items as its producer says.
    #[must_use]
    fn is_whole(&self, given: u64, item_count: u64) -> bool {
        given == item_count
    }

    /// Returns true if a decision about a held key counts: it is about the `current` hold.
    #[must_use]
    fn is_current_hold(&self, current: u64, given: u64) -> bool {
        current == given
    }

    /// Returns true if an answer belongs to the current grant (guarantee 6).
    #[must_use]
    fn holds(&self, current: Epoch, given: Epoch) -> bool {
        current == given
    }

    /// Returns true if an answer is about a released, or sent, sequence: all through `up_to` are (guarantee 6).
    #[must_use]
    fn is_released(&self, up_to: Sequence, given: Sequence) -> bool {
        given <= up_to
    }

    /// Returns true if an answer that must be about the head is.
    #[must_use]
    fn is_head(&self, head: Sequence, given: Sequence) -> bool {
        head == given
    }

    /// The epoch of a new grant, or of an old one whose deliveries are void (guarantee 6).
    #[must_use]
    fn next_epoch(&self, last: Epoch) -> Epoch {
        last.next()
    }

    /// The checkpoint after an acknowledgement (guarantee 5).
    #[must_use]
    fn checkpoint(&self, checkpoint: Sequence, through: Sequence) -> Sequence {
        checkpoint.max(through)
    }

    /// The sequence through which a `position` of an earlier incarnation counts as an acknowledgment: beyond that
    /// incarnation's `branch_point` its sequences may stand for other messages or outcomes (guarantee 7).
    #[must_use]
    fn old_position_counts(&self, branch_point: Sequence, position: Sequence) -> Sequence {
        position.min(branch_point)
    }

    /// The log entry from which a watch goes on at this node: the one that its cursor names, whichever node issued
    /// that. `behind` is the first one that this node has not applied.
    #[must_use]
    fn watch_goes_on_from(&self, cursor: u64, behind: u64) -> u64 {
        let _ = behind;
        cursor
    }

    /// Returns true if a leader that cannot make progress gives way to a node that can.
    #[must_use]
    fn gives_way(&self) -> bool {
        true
    }

    /// The first entry that a node archives when it takes over: the one after the archive's end, `archive_next`.
    /// `committed` is the node's own committed index.
    #[must_use]
    fn archive_goes_on_from(&self, archive_next: u64, committed: u64) -> u64 {
        let _ = committed;
        archive_next
    }

    /// Returns true if an operator's action leaves its audit row; `index` is that of its log entry.
    #[must_use]
    fn keeps_action(&self, index: u64) -> bool {
        let _ = index;
        true
    }
}

/// The rules as they should be.
#[derive(Clone, Copy, Debug)]
pub struct Production;

impl Rules for Production {}
