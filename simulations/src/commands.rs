//! Records for each command of the state machine which scenario exercises it, or why none does.
//!
//! The table is an exhaustive match, so a new command does not compile without a row. A full sweep of seeds fails if a
//! command that is listed with a scenario never took effect.

use crate::run::Notes;
use crate::world::Scenario::{self, Disaster, Faults, Gateway, Repairs};
use Coverage::{Actor, NoActor};
use ordo_core::{Command, Refusal, Reply};

/// How the simulations cover a command.
#[derive(Clone, Copy)]
enum Coverage {
    /// The command takes effect at least once in every full sweep of seeds for this scenario.
    Actor(Scenario),
    /// No simulation proposes the command, for the given reason.
    NoActor(&'static str),
}

macro_rules! table {
    ($($($name:ident)|+ => $coverage:expr,)+) => {
        const TABLE: &[(&str, Coverage)] = &[$($((concat!("commands ", stringify!($name)), $coverage),)+)+];

        fn name_of(command: &Command) -> &'static str {
            match command {
                $($(Command::$name(_) => concat!("commands ", stringify!($name)),)+)+
            }
        }
    };
}

table! {
    // Commands of producers.
    Ingest | BeginOrder | AddItems | FinishOrder | AbandonOrder => Actor(Faults),
    // Commands of workers and consumers.
    Report | Loss | Grant | GrantEnd | Answer | NoteDelivery => Actor(Faults),
    GrantPrefix | PresentPosition => Actor(Faults),
    // Commands that the leader proposes by itself.
    ProbeStage | ExpireDeadline | ExpireOrder | Continue => Actor(Faults),
    // Commands of operators.
    CreateInterface | UpdateInterface | DeleteInterface | HoldDelivery | EndDeliveryHold => Actor(Faults),
    Resolve | ResolveKey | Cancel | DiscardDeadLetter | RedriveDeadLetter | DismissRejections => Actor(Faults),
    Operate | RecordAction | RaiseLevel | ChangeAccess => Actor(Faults),
    ReleaseInterfaces | MarkReceived => Actor(Disaster),
    // Commands of the gateway.
    TrackReplies | CountUnmatched | ForgoVerdicts => Actor(Gateway),
    // Commands of repairs, and the expiry of records, which only this scenario reaches because it shortens an hour of
    // retention to a second.
    RepairMessages | ManageRepair | ForgetFinished => Actor(Repairs),

    RedriveDeadLetters | Resend | Reprocess => NoActor("only old logs have them; these calls now run as repairs"),
    Restore => NoActor("disasters apply it offline, without a leader"),
    DismissUnmatched | DismissOverdue => NoActor("the checks of the gateway need the problems that they would end"),
    DismissFinalRejections => NoActor("the checks of outages need the rejections that it would unlist"),
    HashState => NoActor("the checker compares the replicas itself"),
    ForgetIds => NoActor("no message id expires within a run"),
    QuarantineInterface | LiftQuarantine => NoActor("they follow a broken invariant, which fails a run"),
    SkipDelivery | ResumeDelivery => NoActor("the operator makes the same decisions with Resolve"),
    DiscardDeadLetters => NoActor("the operator discards one at a time, through the same function of apply"),
    RefuseIngest => NoActor("no producer that numbers its messages sends an invalid one"),
    SetProducerSequence => NoActor("the checks assume that a producer's numbers are dense from 1"),
    SetFirstSequence => NoActor("the checks assume that sequences begin at 1"),
    SetForwarding => NoActor("it needs a drained interface, and another system that takes over"),
}

const FROM_ORIGINAL: &str = "redrives from the original";
const REJECTED_LATE: &str = "late rejections";

/// Counts an applied command for the coverage check, unless the command was refused or found nothing to dismiss.
pub fn count(notes: &Notes, command: &Command, reply: &Reply) {
    match (command, reply) {
        (Command::RefuseIngest(_), Reply::Refused(Refusal::ProducerRefused(_))) => {}
        (_, Reply::Refused(_) | Reply::Dismissed { dismissed: 0, .. }) => return,
        (Command::Operate(operated), _) => count(notes, &operated.command, reply),
        (Command::NoteDelivery(note), _) if note.is_rejection => notes.count(REJECTED_LATE),
        (Command::RepairMessages(repair), _)
            if repair
                .redrives()
                .any(|it| it.edit.as_ref().is_some_and(|it| it.is_original)) =>
        {
            notes.count(FROM_ORIGINAL)
        }
        (Command::RedriveDeadLetter(redrive), _)
            if redrive.edit.as_ref().is_some_and(|it| it.is_original) =>
        {
            notes.count(FROM_ORIGINAL)
        }
        _ => {}
    }
    notes.count(name_of(command));
}

/// Returns the commands that no simulation exercises, as (name, reason).
pub fn without_actor() -> impl Iterator<Item = (&'static str, &'static str)> {
    TABLE.iter().filter_map(|(name, coverage)| match coverage {
        Actor(_) => None,
        NoActor(why) => Some((*name, *why)),
    })
}

/// Returns the names of the command counters that must be nonzero after a full sweep of seeds for `scenario`.
pub fn required(scenario: Scenario) -> impl Iterator<Item = &'static str> {
    let variants = [FROM_ORIGINAL, REJECTED_LATE].map(|name| (name, Actor(Faults)));
    let rows = TABLE.iter().copied().chain(variants);
    rows.filter_map(move |(name, it)| matches!(it, Actor(of) if of == scenario).then_some(name))
}
