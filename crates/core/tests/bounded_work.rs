//! Every command in the state that is worst for it: one entry does a bounded amount of work, and `Continue` does the rest
//! (guarantee 15). `ORDO_TEST_BACKLOG=10000000` runs it at the limits; the bound is the same.

use ordo_core::access::TokenHash;
use ordo_core::limits::{AUDIT_DAYS_MAX, ORDER_ITEMS_MAX, STEPS_PER_ENTRY, TOKENS_MAX};
use ordo_core::{
    AbandonOrder, AccessChange, AddItems, BeginOrder, BodyId, ChangeAccess, ClusterTime, Command,
    Continue, DeadLetterKey, DestinationNumber, DestinationSet, Digest, DiscardDeadLetters,
    DismissRejections, Edit, Entry, ExpireOrder, FeatureLevel, FinishOrder, Ingest, InterfaceId,
    LiftQuarantine, MessageId, MessageKey, Mutation, NewItem, Operate, Outcome, Production,
    QuarantineInterface, RecordAction, RedriveDeadLetters, RepairChange, RepairCopy,
    RepairMessages, RepairPart, Reply, Reprocess, Resend, ResendMessage, Row, Sequence, State,
    WallTime, invariants,
};
use ordo_test_support::commands::{completed_for, message, report};
use ordo_test_support::state_machine::scenario::{Scenario, Words, digest_of};
use std::collections::BTreeSet;
use uuid::Uuid;

/// Rows, watch events and effects of one entry, at most: fewer than there are messages in these states.
const WORK_MAX: u64 = 6 * STEPS_PER_ENTRY;
/// Messages in a bulk command, at most.
const BULK: u64 = 10_000;
const DAY_MS: u64 = 24 * 3_600_000;
const ORDER: MessageId = MessageId(Uuid::max());

#[allow(
    clippy::disallowed_methods,
    reason = "the size of the test, not a part of the state machine"
)]
fn messages() -> u64 {
    let given = std::env::var("ORDO_TEST_BACKLOG").ok();
    given.map_or(WORK_MAX + BULK, |given| {
        given.parse().expect("a number of messages")
    })
}

/// A state with one large interface.
struct Large {
    scenario: Scenario,
    time: u64,
}

impl Large {
    fn new(settings: &str) -> Self {
        let mut large = Self {
            scenario: Scenario::default(),
            time: 0,
        };
        large.line("raise");
        large.line(&format!(
            "interface lab {settings} dead_letters=4000000000 dead_letter_bytes=1000000000000"
        ));
        large
    }

    fn copy(&self) -> Self {
        let mut scenario = Scenario::default();
        scenario.bench.state = self.state().clone();
        scenario.bench.index = self.scenario.bench.index;
        scenario.interface = self.scenario.interface;
        Self {
            scenario,
            time: self.time,
        }
    }

    fn state(&self) -> &State {
        &self.scenario.bench.state
    }

    fn id(&self) -> InterfaceId {
        self.scenario.interface.expect("it was created")
    }

    fn command(&mut self, line: &str) -> Command {
        self.scenario.command(&Words::of(line))
    }

    fn line(&mut self, line: &str) {
        let command = self.command(line);
        self.complete(vec![command]);
    }

    /// Applies one entry, and returns its work.
    fn apply(&mut self, commands: Vec<Command>) -> u64 {
        let bench = &mut self.scenario.bench;
        let entry = Entry {
            cluster_time: ClusterTime(self.time),
            wall_time: WallTime(self.time),
            position: bench.next_position(),
            commands,
            level: FeatureLevel::LATEST,
        };
        bench.index += 1;
        let watermark = |state: &State| {
            state
                .interfaces()
                .map(|there| there.watermark.0 + 1 - there.first_sequence.0)
                .sum::<u64>()
        };
        let before = watermark(&bench.state);
        let mut effects = Vec::new();
        for reply in bench
            .state
            .apply(&Production, bench.index, entry, &mut effects)
        {
            assert!(!matches!(reply, Reply::Refused(_)), "{reply:?}");
        }
        let mutations = bench.state.take_readable_mutations(Vec::new());
        let rows = mutations.iter().map(|mutation| match mutation {
            Mutation::Put(_, Row::Watch(row)) => row.groups.iter().map(|it| it.events.len()).sum(),
            _ => 1,
        });
        (rows.sum::<usize>() + effects.len()) as u64
            + watermark(&bench.state).saturating_sub(before)
    }

    /// Applies an entry and all that continue it. Returns the work of the largest.
    fn complete(&mut self, commands: Vec<Command>) -> u64 {
        let mut largest = self.apply(commands);
        let unfinished = |state: &State| {
            state
                .interfaces()
                .find(|it| it.has_work_left)
                .map(|it| it.id)
        };
        while let Some(interface) = unfinished(self.state()) {
            largest = largest.max(self.apply(vec![Command::Continue(Continue { interface })]));
        }
        largest
    }

    /// Applies a command for each message from `from` on.
    fn each(&mut self, from: u64, command: impl Fn(InterfaceId, u64) -> Command) {
        let id = self.id();
        for first in (from..=messages()).step_by(BULK as usize) {
            let last = (first + BULK - 1).min(messages());
            self.complete((first..=last).map(|n| command(id, n)).collect());
        }
    }

    fn ingest(&mut self, key: Option<&str>) {
        self.each(1, |interface, n| {
            Command::Ingest(Ingest {
                key: key.and_then(|key| MessageKey::new(key.as_bytes())),
                ..message(interface, MessageId(Uuid::from_u128(n.into())), "x")
            })
        });
    }

    fn report(&mut self, from: u64, outcome: &Outcome) {
        self.each(from, |interface, n| report(interface, n, outcome.clone()));
    }
}

/// The kinds of commands that have been measured.
#[derive(Default)]
struct Measured(BTreeSet<usize>);

impl Measured {
    fn command(&mut self, mut large: Large, command: Command) {
        self.0.insert(kind(&command));
        let name: String = format!("{command:?}").chars().take(200).collect();
        let work = large.complete(vec![command]);
        assert!(
            work <= WORK_MAX,
            "{name}: {work} rows, events and effects in one entry"
        );
        invariants::check(large.state()).expect("the work is done");
    }

    /// Measures the last command of each list, after the others, in a copy of the state.
    fn lines(&mut self, large: &Large, cases: &[&str]) {
        for case in cases {
            let mut large = large.copy();
            let mut lines: Vec<&str> = case.split(';').collect();
            let last = lines.pop().expect("a command");
            for line in lines {
                match line.trim() {
                    "later" => large.time += 100 * DAY_MS,
                    line => large.line(line),
                }
            }
            let command = large.command(last);
            self.command(large, command);
        }
    }
}

/// Destination `b` stands before its only message, and `a` has acknowledged the whole backlog behind that.
fn backlog(measured: &mut Measured) {
    let mut large = Large::new("stages=check to=a,b delivery_losses=1");
    large.ingest(None);
    large.line("complete 1 check");
    large.report(2, &completed_for(&[0]));
    large.line(&format!("grant a position={}", messages()));
    large.line("grant b");
    measured.lines(
        &large,
        &[
            "ack b 1",
            "refused b 1",
            &format!("grant b position={}", messages()),
            &format!("restore 2; received b {}", messages()),
            &format!("restore 2; present b {}", messages()),
            &format!("present a 0 acknowledged={}", messages()),
            "end b lost=1",
            "skip b 1",
            "resolve 1/b skip",
            "unavailable b 1; resume b",
            "note a 1",
            "hold; end_hold",
            "update version=1 stages=check to=a discard",
            "delete discard",
            "ingest new",
            "renumber p 0 5",
            "ingest new by=p:1; refuse new by=p:1",
            "raise",
            "restore 2",
            "restore 2; release ingest delivery",
        ],
    );
    let command = Box::new(large.command("ack b 1"));
    let mut behind = large.copy();
    behind.apply(vec![*command.clone()]);
    let interface = large.id();
    measured.command(behind, Command::Continue(Continue { interface }));
    let actor = String::new();
    let why = String::new();
    measured.command(
        large,
        Command::Operate(Operate {
            actor,
            why,
            command,
        }),
    );
}

/// The whole window is ready behind a head in its stage, and all of it has one key.
fn window(measured: &mut Measured) {
    let mut large = Large::new("stages=check losses=1 hold_key");
    large.ingest(Some("k"));
    large.report(2, &completed_for(&[]));
    let halted = "update version=1 stages=check on_failure=halt; reject 1 check";
    measured.lines(&large, &[
        "complete 1 check",
        &format!("received default {}; complete 1 check", messages()),
        "lose 1 check",
        "defer 1 check; later; expire 1 check",
        "outage 1 check; later; probe 1 check",
        "cancel 1",
        &format!("{halted}; resolve 1 skip"),
        &format!("{halted}; discard 1"),
        &format!("{halted}; redrive 1"),
        &format!("{halted}; update version=2 stages=check release_held"),
        "update version=1 stages=check hold_key backlog=100000000; reject 1 check; resolve_key k retry",
    ]);
}

/// Every message is a dead letter, and payloads are kept.
fn dead_letters(measured: &mut Measured) {
    let mut large = Large::new("stages=check keep_payload=24");
    large.ingest(None);
    large.report(
        1,
        &Outcome::Reject {
            reason: String::new(),
        },
    );
    large.line(&format!("grant default position={}", messages()));
    let forget = format!("later; forget {}", messages());
    measured.lines(&large, &[&forget, "update version=1 stages=check"]);
    let interface = large.id();
    let sequences = || (1..=BULK).map(Sequence);
    let keys = || sequences().map(DeadLetterKey::of).collect();
    let resent = |sequence| ResendMessage {
        lineage: None,
        sequence,
        message_id: MessageId(Uuid::from_u128(sequence.0.into())),
        digest: Digest([0; 16]),
        accepted_at: WallTime(0),
        body: BodyId::of(sequence),
        payload_bytes: 1,
        header_rows: 0,
        key: None,
    };
    let original = Edit {
        payload: "x".into(),
        headers: Vec::new(),
        is_original: true,
    };
    for command in [
        Command::RedriveDeadLetters(RedriveDeadLetters {
            interface,
            keys: keys(),
        }),
        Command::DiscardDeadLetters(DiscardDeadLetters {
            interface,
            keys: keys(),
        }),
        Command::Resend(Resend {
            interface,
            destination: DestinationNumber(0),
            messages: sequences().map(resent).collect(),
        }),
        Command::RepairMessages(Box::new(RepairMessages {
            key: None,
            gap_destination: None,
            interface,
            id: "id".to_owned(),
            preview: String::new(),
            basis: large.scenario.interface().repair_basis(),
            part: RepairPart::Whole,
            changes: sequences()
                .map(|it| {
                    (
                        it,
                        RepairChange::Append(RepairCopy {
                            source: resent(it),
                            edit: Some(original.clone()),
                            destinations: DestinationSet::of(DestinationNumber(0)),
                            replaces: vec![(DeadLetterKey::of(it), 0)],
                            rejected: Vec::new(),
                            is_repeat: false,
                        }),
                    )
                })
                .collect(),
            possibly_sent: BTreeSet::new(),
        })),
        Command::Reprocess(Reprocess {
            interface,
            destinations: [DestinationNumber(0)].into_iter().collect(),
            messages: sequences()
                .map(|it| (resent(it), original.clone()))
                .collect(),
        }),
        Command::CountUnmatched(ordo_core::CountUnmatched {
            interface,
            destination: DestinationNumber(0),
            id: 1,
            reason: "AR".to_owned(),
        }),
        Command::TrackReplies(Box::new(ordo_core::TrackReplies {
            interface,
            destination: DestinationNumber(0),
            epoch: ordo_core::Epoch(1),
            awaited: None,
            changes: ordo_core::ReplyChanges {
                closed: sequences()
                    .take(ordo_core::limits::REPLIES_AT_ONCE)
                    .collect(),
                ..Default::default()
            },
        })),
        Command::ForgetIds(ordo_core::ForgetIds {
            interface,
            ids: vec![
                ordo_core::StoredId::first_of(MessageId(interface.0));
                ordo_core::limits::IDS_FORGOTTEN_AT_ONCE
            ],
        }),
        Command::ManageRepair(Box::new(ordo_core::ManageRepair {
            interface,
            step: ordo_core::RepairStep::Abandon("id".to_owned()),
        })),
        Command::DismissOverdue(ordo_core::DismissOverdue {
            interface,
            destination: DestinationNumber(0),
        }),
        Command::ForgoVerdicts(ordo_core::ForgoVerdicts {
            interface,
            sequences: (1..=1_000).map(Sequence).collect(),
        }),
        Command::DismissFinalRejections(ordo_core::DismissFinalRejections {
            interface,
            destination: None,
            sequences: (1..=10_000).map(Sequence).collect(),
        }),
        Command::DismissUnmatched(ordo_core::DismissUnmatched {
            interface,
            destination: DestinationNumber(0),
            count: 1,
        }),
        Command::DismissRejections(DismissRejections {
            interface,
            destination: DestinationNumber(0),
            sequences: sequences().collect(),
        }),
    ] {
        measured.command(large.copy(), command);
    }
    // A repair is the one command whose time grows with its interface: it checks all of it. It writes no more for that.
    let invariant = "ids_are_known".to_owned();
    let quarantine = Command::QuarantineInterface(QuarantineInterface {
        interface,
        invariant,
    });
    measured.0.insert(kind(&quarantine));
    assert!(large.complete(vec![quarantine]) <= WORK_MAX);
    measured.command(large, Command::LiftQuarantine(LiftQuarantine { interface }));
}

/// An order with as many items as it may have, and the commands that touch no message.
fn order(measured: &mut Measured) {
    let mut large = Large::new("");
    let interface = large.id();
    let order = ORDER;
    let item = |n: usize| NewItem {
        key: n.to_string(),
        digest: digest_of(b"x"),
        payload: "x".into(),
    };
    let items = (0..ORDER_ITEMS_MAX).map(item).collect();
    for command in [
        Command::BeginOrder(BeginOrder {
            interface,
            order,
            ttl_ms: 1,
            key: None,
            reopens: false,
        }),
        Command::AddItems(AddItems {
            interface,
            order,
            items,
        }),
    ] {
        measured.command(large.copy(), command.clone());
        large.complete(vec![command]);
    }
    large.time += DAY_MS;
    for command in [
        Command::ExpireOrder(ExpireOrder { interface, order }),
        Command::AbandonOrder(AbandonOrder {
            interface,
            order,
            by_operator: true,
        }),
        Command::FinishOrder(FinishOrder {
            interface,
            order,
            items: ORDER_ITEMS_MAX as u64,
            digest: digest_of(b"x"),
            payload: "x".into(),
            headers: Vec::new(),
            by_operator: true,
            fingerprint: "x".into(),
            lookup: ordo_core::Lookup::Skipped,
        }),
        record_action(),
        Command::HashState(ordo_core::HashState {
            is_announcement: false,
        }),
    ] {
        measured.command(large.copy(), command);
    }
    measured.lines(&large, &["interface other"]);
    measured.lines(
        &Large::new(""),
        &[
            "hold",
            "first 100000000000000",
            "update version=1 draining; switch back",
        ],
    );
}

fn record_action() -> Command {
    Command::RecordAction(RecordAction {
        actor: String::new(),
        why: String::new(),
        action: "add".to_owned(),
        interface: String::new(),
        detail: String::new(),
    })
}

/// As many tokens as there may be, all expired, and audit rows on every day of the longest retention.
fn access(measured: &mut Measured) {
    let mut large = Large::new("");
    let now = WallTime(1);
    let change = |change| Command::ChangeAccess(ChangeAccess { now, change });
    let retention = |days| change(AccessChange::SetAuditRetention { days });
    let create = |n: usize| {
        change(AccessChange::CreateToken {
            identity: format!("token:{n}"),
            hash: TokenHash::of(&n.to_be_bytes()),
            expires: now,
        })
    };
    large.complete((0..TOKENS_MAX).map(create).collect());
    large.complete(vec![retention(AUDIT_DAYS_MAX)]);
    for _ in 0..AUDIT_DAYS_MAX {
        large.time += DAY_MS;
        large.complete(vec![record_action()]);
    }
    let prefix = Command::GrantPrefix(ordo_core::GrantPrefix {
        key: ordo_core::PrefixKey::new("default", ""),
        owner: None,
    });
    for command in [create(TOKENS_MAX), retention(1), record_action(), prefix] {
        measured.command(large.copy(), command);
    }
}

/// Numbers the kinds of commands. A new kind needs a number here, and then a worst case above.
macro_rules! kinds {
    ($($kind:ident)+) => {
        const KINDS: &[&str] = &[$(stringify!($kind)),+];

        fn kind(command: &Command) -> usize {
            let name = match command {
                $(Command::$kind(_) => stringify!($kind)),+
            };
            KINDS.iter().position(|kind| *kind == name).expect("it is listed")
        }
    };
}

kinds!(
    ManageRepair HashState CountUnmatched DismissUnmatched TrackReplies DismissOverdue ForgetIds DismissFinalRejections
    Ingest RefuseIngest Report Loss Grant GrantEnd Answer CreateInterface UpdateInterface DiscardDeadLetter RedriveDeadLetter
    ForgetFinished QuarantineInterface LiftQuarantine SkipDelivery ResumeDelivery NoteDelivery SetProducerSequence ProbeStage
    ExpireDeadline Resolve Cancel DeleteInterface ResolveKey RedriveDeadLetters Resend BeginOrder AddItems FinishOrder
    AbandonOrder ExpireOrder DiscardDeadLetters Operate RecordAction RaiseLevel Continue ChangeAccess
    Restore ReleaseInterfaces MarkReceived HoldDelivery EndDeliveryHold SetFirstSequence SetForwarding Reprocess
    DismissRejections RepairMessages GrantPrefix PresentPosition ForgoVerdicts
);

#[test]
fn no_command_does_more_than_a_bounded_amount_of_work_in_one_entry() {
    let mut measured = Measured::default();
    for state in [order, access, backlog, window, dead_letters] {
        state(&mut measured);
    }
    let missing = KINDS
        .iter()
        .enumerate()
        .filter(|(at, _)| !measured.0.contains(at));
    assert_eq!(missing.map(|(_, name)| *name).collect::<Vec<_>>(), [""; 0]);
}
