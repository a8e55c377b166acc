//! The small random choices from which the driver builds commands.

use super::bench::ReplicaAction;

/// The proposal position of the next entry, relative to the last applied one.
#[derive(Clone, Copy, Debug)]
pub enum EntryPlacement {
    Next,
    /// The entry follows a lost proposal of the same run (a leader's series of consecutive proposals).
    Gap,
    NewRun,
    /// The entry belongs to a new run (a leader's series of consecutive proposals) whose first proposal was lost.
    NewRunGap,
    NewTerm,
    /// The entry's proposal position was already applied, or belongs to a superseded run (a leader's series of
    /// consecutive proposals).
    Old,
}

/// A command, described relative to the state in which it will be applied. Most operations yield valid commands, and
/// some deliberately do not.
#[derive(Clone, Debug)]
pub enum Op {
    Ingest {
        /// Selects the message id. Values from [`DERIVED`] on select an id that Ordo has derived or will derive for a
        /// copy: see [`message_id`].
        id: u8,
        /// 0 for the payload that belongs to the id. Other values select a conflicting payload.
        other_payload: u8,
        headers: bool,
        numbered: Option<(bool, i8)>,
        /// The producer session, and the distance from the interface's next sequence back to the last sequence whose
        /// response the session claims to have received.
        session: Option<(u8, u8)>,
        /// Selects one of a few message keys, or no key.
        key: Option<u8>,
    },
    Refuse {
        id: u8,
        producer: bool,
        off: i8,
    },
    /// Sets a producer's last number to `to`. With 0, the numbering starts over.
    Renumber {
        producer: bool,
        off: i8,
        to: u8,
    },
    Report {
        which: u16,
        off: ReportMistake,
        what: ReportChoice,
    },
    Grant {
        destination: u8,
        position: Option<i8>,
        incarnation: u32,
    },
    GrantEnd {
        destination: u8,
        old: bool,
        excused: bool,
    },
    Answer {
        destination: u8,
        old: bool,
        off: i8,
        how: AnswerChoice,
    },
    /// A decision by an operator about a destination's head.
    Decide {
        destination: u8,
        /// True to skip the head, false to resume delivery.
        skip: bool,
        /// Whether the command names a stale turn.
        old: bool,
        off: i8,
    },
    /// A receiver's reply about a message at or near the checkpoint.
    Note {
        destination: u8,
        old: bool,
        off: i8,
    },
    Discard {
        which: u16,
        off: bool,
    },
    Redrive {
        which: u16,
        in_place_only: bool,
        off: bool,
    },
    Forget {
        through: u16,
    },
    Update {
        old: bool,
        release_held: bool,
        change: ConfigChangeChoice,
    },
    Create {
        name: u8,
    },
    /// Deletes the interface, and creates a replacement in the same entry.
    Delete {
        discard: bool,
    },
    /// The leader starts a probe of a suspended stage.
    Probe {
        /// Whether the command names a stale generation of the stage, one from before the stage was last suspended or
        /// resumed.
        old: bool,
        /// The offset of the message to probe with, counted from the first pending message in the stage.
        other: u8,
    },
    /// The leader fails a deferred message whose deadline has passed.
    Expire {
        which: u16,
        old: bool,
    },
    /// An operator's decision about a failed, unreleased message, or the timeout of the first such message's hold.
    Resolve {
        which: u16,
        turn: TurnChoice,
        choice: Choice,
    },
    /// An operator's decision about a head that the receiver refused, or the timeout of that hold.
    ResolveDelivery {
        destination: u8,
        turn: TurnChoice,
        off: i8,
        choice: Choice,
    },
    ResolveKey {
        which: u16,
        old: bool,
        choice: Choice,
    },
    ForgoVerdict {
        /// The offset of the message, counted from the first unreleased message.
        at: i8,
    },
    Cancel {
        /// The offset of the message to cancel, counted from the first unfinished message.
        at: i8,
        destination: Option<u8>,
    },
    RedriveMany {
        /// A bit set that selects the dead letters.
        which: u16,
        off: bool,
    },
    Resend {
        destination: u8,
        /// How many sequences before the last finished message the resent range begins.
        back: u8,
        count: u8,
    },
    /// Reprocesses `count` finished messages, whatever their outcome, starting `back` sequences before the last
    /// finished one. `destinations` is a bit set.
    Reprocess {
        destinations: u8,
        back: u8,
        count: u8,
    },
    /// Dismisses one late rejection of a destination, or all if `which` is `None`.
    Dismiss {
        destination: u8,
        which: Option<u16>,
    },
    /// The feature level 5 variant of the inner operation, such as a redrive from the original or a late rejection.
    OfLevel5(Box<Op>),
    /// One step of a multipart order.
    Order {
        id: u8,
        what: OrderStep,
        /// Whether an operator, rather than the producer, finishes or abandons the multipart order.
        by_hand: bool,
    },
    /// Begins or ends the operator hold of one destination, or of all.
    Hold {
        destination: Option<u8>,
        end: bool,
    },
    /// Sets the interface's first sequence to this value plus one.
    FirstSequence(u16),
    /// Switches the interface back to another system (true), or over to Ordo (false).
    Forwarding(bool),
    /// The inner operation, given by an operator, so that it leaves an audit row.
    Operated(Box<Op>),
    /// Records an operator's change of cluster membership in the audit log.
    Member,
}

/// One step in building a multipart order.
#[derive(Clone, Copy, Debug)]
pub enum OrderStep {
    Begin,
    /// Adds one of a few items. If the flag is set, the item has a conflicting payload.
    Add(u8, bool),
    /// Finishes the multipart order, stating the correct number of items (true) or a wrong one (false).
    Finish(bool),
    Abandon,
    Expire,
}

/// Selects the turn that an operator's decision names: the current turn, a stale one, or none.
#[derive(Clone, Copy, Debug)]
pub enum TurnChoice {
    Current,
    Old,
    Nothing,
}

#[derive(Clone, Copy, Debug)]
pub enum Choice {
    Retry,
    Skip,
    /// Edits the message, and also sets headers if the flag is true.
    Edit(bool),
    TimeUp,
}

/// The lowest id number that stands for an id derived by Ordo. Lower numbers stand for producers' ids.
pub const DERIVED: u8 = 20;
/// The number of distinct message ids that operations can select.
pub const IDS: u8 = DERIVED + 12;

/// A deliberate error in a worker's report: a wrong turn, stage or sequence.
#[derive(Clone, Copy, Debug)]
pub enum ReportMistake {
    Right,
    /// The report names a turn that is this many turns too old.
    Turn(u8),
    Future,
    Stage(u8),
    Sequence(u8),
}

/// The outcome that a worker reports, or the loss of the worker.
#[derive(Clone, Copy, Debug)]
pub enum ReportChoice {
    Complete {
        payload: bool,
        header: bool,
        named: u8,
        key: Option<u8>,
    },
    Retry(u16),
    Reject,
    Filter,
    Lose {
        timed_out: bool,
        excused: bool,
    },
    /// Defers the message for this many milliseconds, with a defer state if the flag is true.
    Defer(u16, bool),
    Unavailable {
        after_ms: u16,
        /// Whether the report belongs to an assignment from before the stage was last suspended or resumed.
        late: bool,
    },
}

/// A consumer's answer. The numbers are delays in milliseconds.
#[derive(Clone, Copy, Debug)]
pub enum AnswerChoice {
    Ack,
    Retry(u16),
    Reject,
    Unavailable(u16),
}

/// A change to an interface's configuration.
#[derive(Clone, Copy, Debug)]
pub enum ConfigChangeChoice {
    /// Sets the caps on the number and bytes of dead letters.
    Caps(u8, u16),
    AddDestination,
    DropDestination,
    Stages(u8),
    /// Changes the stages without draining the interface. Each pair of bits selects a stage, or none.
    LiveStages(u8),
    /// Changes the failure handling, as described at [`Shape::rules`].
    Rules(u8),
    /// Changes the settings of feature levels 3 to 5. Bits 0 and 1 enable key holds for the first destination and for
    /// the others. Bit 2 sets the destinations' `max_losses`, bit 3 their `halt_after_failures`, bit 4 `keep_original`,
    /// and bit 5 `keep_payload`.
    LaterRules(u8),
    /// Makes rejections final. Bits 0 to 3 select stages, and bits 4 to 7 destinations.
    FinalRejections(u8),
    Paused(bool),
    Draining(bool),
    Same,
}

/// The initial configuration of a generated interface.
#[derive(Clone, Copy, Debug)]
pub struct Shape {
    pub stages: u8,
    pub destinations: u8,
    /// Failure handling, as bits. Bits 0 and 1 choose `on_failure`, and bit 2 applies that choice to the destinations
    /// too. Bit 3 sets `hold_key`, bit 4 `halt_after_failures`, and bit 5 `keep_payload`. Bit 6 indexes messages by id
    /// and header.
    pub rules: u8,
}

/// The random choices for one log entry.
#[derive(Clone, Debug)]
pub struct Step {
    pub place: EntryPlacement,
    pub passed_ms: u64,
    /// True if the entry's cluster time is in the past, as if the leader's clock had gone back.
    pub behind: bool,
    pub replica: ReplicaAction,
    pub ops: Vec<(u8, Op)>,
}
