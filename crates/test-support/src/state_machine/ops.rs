//! Small random choices of which the driver makes commands.

use super::bench::Replica;

/// Position of the next entry.
#[derive(Clone, Copy, Debug)]
pub enum Place {
    Next,
    /// Follows a lost proposal of the same run.
    Gap,
    NewRun,
    /// Begins a new run whose first proposal was lost.
    NewRunGap,
    NewTerm,
    /// Was applied already, or belongs to a run that is void.
    Old,
}

/// A command in terms of the state it meets: most make sense there, some don't.
#[derive(Clone, Debug)]
pub enum Op {
    Ingest {
        /// From [`DERIVED`] on, an id that the system derives, or will derive: see [`message_id`].
        id: u8,
        /// 0 for its own payload, or which other one.
        other_payload: u8,
        headers: bool,
        numbered: Option<(bool, i8)>,
        /// The session, and its distance from the next sequence to the last one whose answer it says it has received.
        session: Option<(u8, u8)>,
        /// Which of a few keys it has, if any.
        key: Option<u8>,
    },
    Refuse {
        id: u8,
        producer: bool,
        off: i8,
    },
    /// A producer's numbers go on from elsewhere; 0: they start again.
    Renumber {
        producer: bool,
        off: i8,
        to: u8,
    },
    Report {
        which: u16,
        off: Off,
        what: What,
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
        how: How,
    },
    /// A decision by an operator about a destination's head.
    Decide {
        destination: u8,
        /// Gives up the head; otherwise ends the pause.
        skip: bool,
        /// Names an earlier turn.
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
        change: Change,
    },
    Create {
        name: u8,
    },
    /// Another interface takes its place at once.
    Delete {
        discard: bool,
    },
    /// The leader tries a suspended stage.
    Probe {
        /// Names an earlier generation.
        old: bool,
        /// Not the first message in the stage, but this one.
        other: u8,
    },
    /// The leader ends a deferral.
    Expire {
        which: u16,
        old: bool,
    },
    /// A decision about a failed message that is not released, or the end of the first one's hold.
    Resolve {
        which: u16,
        turn: Named,
        choice: Choice,
    },
    /// A decision about what a destination's receiver refused, or the end of its hold.
    ResolveDelivery {
        destination: u8,
        turn: Named,
        off: i8,
        choice: Choice,
    },
    ResolveKey {
        which: u16,
        old: bool,
        choice: Choice,
    },
    Cancel {
        /// Distance from the first message that is not done.
        at: i8,
        destination: Option<u8>,
    },
    RedriveMany {
        /// Bit set of the dead letters.
        which: u16,
        off: bool,
    },
    Resend {
        destination: u8,
        /// Distance of the first message from the last one that is done.
        back: u8,
        count: u8,
    },
    /// Reprocesses finished messages, whatever became of them. The fields are as above, with a bit set of destinations.
    Reprocess {
        destinations: u8,
        back: u8,
        count: u8,
    },
    /// Dismisses one late rejection, or all.
    Dismiss {
        destination: u8,
        which: Option<u16>,
    },
    /// A command's relative of feature level 5, such as a redrive from the original or a note that rejects.
    OfLevel5(Box<Op>),
    /// An order that comes in parts.
    Order {
        id: u8,
        what: Part,
        /// Finished or abandoned by an operator.
        by_hand: bool,
    },
    /// Begins or ends the operator hold of one destination, or of all.
    Hold {
        destination: Option<u8>,
        end: bool,
    },
    /// Sets the first sequence to one more than this.
    FirstSequence(u16),
    /// Switches back, or over.
    Forwarding(bool),
    /// An operator's command, which leaves a trace.
    Operated(Box<Op>),
    /// An operator changes the cluster's members.
    Member,
}

/// What happens to an order.
#[derive(Clone, Copy, Debug)]
pub enum Part {
    Begin,
    /// Adds one of a few items, with its own payload or another one.
    Add(u8, bool),
    /// Names the right number of items, or another one.
    Finish(bool),
    Abandon,
    Expire,
}

/// The turn that a decision names.
#[derive(Clone, Copy, Debug)]
pub enum Named {
    Current,
    Old,
    Nothing,
}

#[derive(Clone, Copy, Debug)]
pub enum Choice {
    Retry,
    Skip,
    /// With headers, or without.
    Edit(bool),
    TimeUp,
}

/// First of the derived ids; those below are a producer's own.
pub const DERIVED: u8 = 20;
/// Number of ids to choose from.
pub const IDS: u8 = DERIVED + 12;

/// Error in a report.
#[derive(Clone, Copy, Debug)]
pub enum Off {
    Right,
    /// Names an earlier turn.
    Turn(u8),
    Future,
    Stage(u8),
    Sequence(u8),
}

#[derive(Clone, Copy, Debug)]
pub enum What {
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
    /// For so many milliseconds, with a state or without.
    Defer(u16, bool),
    Unavailable {
        after_ms: u16,
        /// Of an assignment made before the stage was last suspended or resumed.
        late: bool,
    },
}

#[derive(Clone, Copy, Debug)]
pub enum How {
    Ack,
    Retry(u16),
    Reject,
    Unavailable(u16),
}

#[derive(Clone, Copy, Debug)]
pub enum Change {
    /// Changes only limits.
    Caps(u8, u16),
    AddDestination,
    DropDestination,
    Stages(u8),
    /// A live change. Each pair of bits names a stage, or none.
    LiveStages(u8),
    /// See [`Shape::rules`].
    Rules(u8),
    /// Settings of levels 3 to 5. Bits 0 and 1 hold keys for the first destination and for the others, bit 2 sets their
    /// `max_losses`, bit 3 their `halt_after_failures`, bit 4 `keep_original`, and bit 5 `keep_payload`.
    LaterRules(u8),
    /// Each bit makes the rejections of a stage final, and from bit 4 on those of a destination.
    FinalRejections(u8),
    Paused(bool),
    Draining(bool),
    Same,
}

/// An interface to begin with.
#[derive(Clone, Copy, Debug)]
pub struct Shape {
    pub stages: u8,
    pub destinations: u8,
    /// What becomes of failures: bits 0 and 1 choose `on_failure`, bit 2 gives it to destinations as well, bit 3 sets
    /// `hold_key`, bit 4 `halt_after_failures`, bit 5 `keep_payload`, bit 6 finds messages by id and header.
    pub rules: u8,
}

/// One entry.
#[derive(Clone, Debug)]
pub struct Step {
    pub place: Place,
    pub passed_ms: u64,
    /// True if the leader's clock went back.
    pub behind: bool,
    pub replica: Replica,
    pub ops: Vec<(u8, Op)>,
}
