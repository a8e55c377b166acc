//! A test fixture: a state machine to run queries against, without a node around it.

use crate::leader::LeaderView;
use bytes::Bytes;
use ordo_core::{
    BeginOrder, ClusterTime, Command, CreateInterface, Digest, Entry, ExpireOrder, Ingest,
    InterfaceConfig, InterfaceId, MessageId, MessageKey, Outcome, Production, Reply, Report,
    RunPosition, Sequence, StageConfig, StageNumber, State, WallTime,
};
use uuid::Uuid;

/// A state with a manual clock, which advances only when a test changes `now_ms`.
#[derive(Default)]
pub(crate) struct TestState {
    pub(crate) state: State,
    index: u64,
    /// The current time in milliseconds, used as both cluster time and wall time.
    pub(crate) now_ms: u64,
}

pub(crate) fn id(name: &str) -> InterfaceId {
    InterfaceId(Uuid::new_v5(&Uuid::nil(), name.as_bytes()))
}

/// Returns a configuration with a single stage, `work`, that allows only one attempt.
pub(crate) fn one_stage() -> InterfaceConfig {
    let stage = StageConfig {
        max_attempts: 1,
        ..StageConfig::named("work")
    };
    InterfaceConfig {
        stages: vec![stage],
        ..InterfaceConfig::default()
    }
}

impl TestState {
    pub(crate) fn apply(&mut self, command: Command) -> Reply {
        self.index += 1;
        let entry = Entry {
            cluster_time: ClusterTime(self.now_ms),
            wall_time: WallTime(self.now_ms),
            position: RunPosition {
                term: 1,
                run: 1,
                n: self.index,
            },
            commands: vec![command],
            level: ordo_core::FeatureLevel::BASE,
        };
        let mut replies = self
            .state
            .apply(&Production, self.index, entry, &mut Vec::new());
        self.state.take_mutations();
        replies.pop().expect("one command has one reply")
    }

    /// Applies a command, and panics if it is refused.
    pub(crate) fn apply_ok(&mut self, command: Command) -> Reply {
        let said = format!("{command:?}");
        let reply = self.apply(command);
        assert!(!matches!(reply, Reply::Refused(_)), "{said}: {reply:?}");
        reply
    }

    pub(crate) fn create(&mut self, name: &str, config: InterfaceConfig) {
        self.apply_ok(Command::CreateInterface(Box::new(CreateInterface {
            interface: id(name),
            name: name.to_owned(),
            config,
            start: Default::default(),
        })));
    }

    /// Ingests a message into the interface `name`. An empty `key` means no key.
    pub(crate) fn ingest(&mut self, name: &str, key: &str) {
        self.ingest_as(name, key, false);
    }

    pub(crate) fn ingest_as(&mut self, name: &str, key: &str, awaits_verdict: bool) {
        let message_id = Uuid::new_v5(&id(name).0, &self.index.to_be_bytes());
        self.apply_ok(Command::Ingest(Ingest {
            interface: id(name),
            message_id: MessageId(message_id),
            digest: Digest(message_id.into_bytes()),
            payload: Bytes::from_static(b"1"),
            headers: Vec::new(),
            numbered: None,
            session: None,
            key: MessageKey::new(key.as_bytes()),
            lookup: ordo_core::Lookup::Skipped,
            awaits_verdict,
        }));
    }

    /// Begins a multipart order and expires it at once.
    pub(crate) fn leave_open(&mut self, name: &str) {
        let interface = id(name);
        let order = MessageId(Uuid::new_v5(&interface.0, &self.index.to_be_bytes()));
        self.apply_ok(Command::BeginOrder(BeginOrder {
            interface,
            order,
            ttl_ms: 0,
            key: None,
            reopens: false,
        }));
        self.apply_ok(Command::ExpireOrder(ExpireOrder { interface, order }));
    }

    /// Reports `outcome` for a message in the first stage, as a worker would.
    pub(crate) fn report(&mut self, name: &str, sequence: u64, outcome: Outcome) {
        let interface = id(name);
        let sequence = Sequence(sequence);
        let found = self.state.interface(interface);
        let slot = found.and_then(|interface| interface.slot(sequence));
        let turn = slot.expect("the message is unfinished").turn;
        self.apply_ok(Command::Report(Report {
            interface,
            sequence,
            stage: StageNumber(0),
            turn,
            outcome,
            chain: Vec::new(),
            source: Default::default(),
        }));
    }

    pub(crate) fn reject(&mut self, name: &str, sequence: u64, reason: &str) {
        let reason = reason.to_owned();
        self.report(name, sequence, Outcome::Reject { reason });
    }

    pub(crate) fn view(&self) -> LeaderView<'_> {
        LeaderView::of_follower(&self.state, ClusterTime(self.now_ms))
    }
}
