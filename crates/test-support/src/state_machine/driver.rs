//! Turns small random choices into log entries, most of which are valid in the current state. The caller makes the
//! choices: proptest in `tests/model.rs`, or a fuzzer in `tests/fuzz`.

use super::bench::{Bench, ReplicaAction};
use super::levels;
use super::ops::{EntryPlacement, Op, Shape, Step};
use super::scenario::id_of;
use ordo_core::{
    ClusterTime, Command, ConsumerId, CreateInterface, DestinationConfig, DestinationNumber, Entry,
    FeatureLevel, ForgetIds, Grant, InterfaceConfig, InterfaceId, OnFailure, RaiseLevel,
    RunPosition, StageConfig, StoredId, WallTime,
};

pub fn config(shape: Shape) -> InterfaceConfig {
    let stages = ["check", "enrich", "route"]
        .iter()
        .take(shape.stages.into());
    let destinations = ["his", "ris", "lis"].iter().take(shape.destinations.into());
    let mut config = InterfaceConfig {
        stages: stages.map(|name| StageConfig::named(name)).collect(),
        destinations: destinations
            .map(|name| DestinationConfig::named(name))
            .collect(),
        dedup_messages: 4,
        dead_letters_max: 2,
        dead_letter_bytes_max: 24,
        backlog: 12,
        keep_record_hours: 24,
        ..InterfaceConfig::default()
    };
    for stage in &mut config.stages {
        stage.max_attempts = 2;
        stage.max_losses = 2;
        stage.backoff_ms_max = 1_500;
        stage.deadline_ms = 4_000;
        stage.pause_ms_max = 3_000;
    }
    for destination in &mut config.destinations {
        destination.max_attempts = 2;
    }
    set_rules(&mut config, shape.rules);
    // The reference model has no circuit breaker, and fills in no defaults.
    config.take_zeros_as_off();
    config
}

/// Configures failure handling from the bits of `rules`, as described at [`Shape::rules`].
pub fn set_rules(config: &mut InterfaceConfig, rules: u8) {
    let on_failure = match rules & 3 {
        0 => OnFailure::Skip,
        1 => OnFailure::Hold { ms: 3_000 },
        2 => OnFailure::HoldThenHalt { ms: 3_000 },
        _ => OnFailure::Halt,
    };
    config.on_failure = on_failure;
    for destination in &mut config.destinations {
        destination.on_failure = match rules & 4 {
            0 => OnFailure::Skip,
            _ => on_failure,
        };
    }
    config.hold_key = rules & 8 != 0;
    if config.hold_key {
        // Raise the dead letter limits, because parked messages count as dead letters.
        config.dead_letters_max = 5;
        config.dead_letter_bytes_max = 60;
    }
    config.halt_after_failures = if rules & 16 == 0 { 0 } else { 2 };
    config.keep_payload_hours = if rules & 32 == 0 { 0 } else { 24 };
    config.index_message_ids = rules & 64 != 0;
    config.indexed_headers = if config.index_message_ids {
        vec!["from".to_owned()]
    } else {
        Vec::new()
    };
}

fn granted(interface: InterfaceId, destination: u8) -> Command {
    Command::Grant(Grant {
        interface,
        destination: DestinationNumber(destination),
        consumer: ConsumerId(id_of("consumer")),
        name: "consumer".into(),
        position: None,
        receiver: String::new(),
        stores_positions: false,
    })
}

/// Turns random steps into log entries that fit the current state, and applies them to the test bench.
pub struct OpDriver {
    pub bench: Bench,
    pub time: u64,
    /// Number of entries so far.
    pub(super) entries: u64,
}

impl OpDriver {
    /// Creates a driver with two interfaces, and grants each destination of the first to a consumer.
    pub fn new(shapes: [Shape; 2]) -> Self {
        let mut driver = Self {
            bench: Bench::default(),
            time: 0,
            entries: 0,
        };
        let create = |(index, shape): (u8, Shape)| {
            Command::CreateInterface(Box::new(CreateInterface {
                interface: driver.id(index),
                name: format!("lane/{index}"),
                config: config(shape),
                start: Default::default(),
            }))
        };
        let grant = |number| granted(driver.id(0), number);
        let mut commands: Vec<_> = (0u8..).zip(shapes).map(create).collect();
        commands.extend((0..shapes[0].destinations).map(grant));
        driver.entry(
            driver.bench.next_position(),
            0,
            commands,
            ReplicaAction::Writes,
        );
        driver
    }

    /// Raises the feature level of the state machine and the model, and keeps comparing the two at the new level.
    pub fn raise_level(&mut self, level: FeatureLevel) {
        self.bench.models_every_level = true;
        let raise = vec![Command::RaiseLevel(RaiseLevel { level })];
        let position = self.bench.next_position();
        self.entry(position, self.time, raise, ReplicaAction::Writes);
    }

    /// Returns the id of the interface `lane/{index}`, or a fresh id if no such interface exists.
    pub fn id(&self, index: u8) -> InterfaceId {
        let there = self.bench.state.interface_named(&format!("lane/{index}"));
        let new = || InterfaceId(id_of(&format!("lane {index} {}", self.entries)));
        there.map_or_else(new, |interface| interface.id)
    }

    pub fn entry(
        &mut self,
        position: RunPosition,
        time: u64,
        commands: Vec<Command>,
        replica: ReplicaAction,
    ) -> Vec<ordo_core::Reply> {
        let entry = Entry {
            cluster_time: ClusterTime(time),
            wall_time: WallTime(1_700_000_000_000 + time),
            position,
            commands,
            level: FeatureLevel::BASE,
        };
        self.entries += 1;
        self.bench.apply(&entry, replica)
    }

    /// Imitates the leader's handling of stored message ids from feature level 7 on: fills in the lookup result for
    /// most ingests, and sometimes expires ids. The ids come from a small set, so they recur long after they have left
    /// the deduplication window of four messages.
    fn with_stored_ids(&self, mut command: Command) -> Command {
        let interface = command.interface();
        let mut modelled = self.bench.model.interfaces.iter();
        let Some(modelled) = modelled
            .find(|modelled| modelled.id == interface && modelled.level >= levels::STORED_IDS)
        else {
            return command;
        };
        let uses_of = |id: StoredId| {
            let uses = self.bench.store.id_uses(interface, id);
            assert_eq!(uses, modelled.id_uses(id), "the rows of {id:?}");
            uses
        };
        match &mut command {
            Command::Ingest(ingest) if !ingest.message_id.0.as_u128().is_multiple_of(5) => {
                let is_reusable = ingest.message_id.0.as_u128().is_multiple_of(2);
                ingest.lookup = uses_of(ingest.stored_id()).lookup(modelled.level, is_reusable);
            }
            Command::FinishOrder(finish) => {
                let same = uses_of(StoredId::new(finish.order, finish.digest)).same;
                finish.lookup = same.map_or(ordo_core::Lookup::Absent, ordo_core::Lookup::Found);
            }
            Command::ForgetFinished(forget) if self.entries.is_multiple_of(3) => {
                let expired = modelled
                    .stored_ids
                    .iter()
                    .filter(|(_, sequence)| **sequence <= forget.through);
                let ids = expired.map(|(id, _)| *id).collect();
                return Command::ForgetIds(ForgetIds { interface, ids });
            }
            _ => {}
        }
        command
    }

    pub fn step(&mut self, step: &Step) {
        let last = self.bench.state.position();
        let next = self.bench.next_position();
        let position = match step.place {
            EntryPlacement::Next => next,
            EntryPlacement::Gap => RunPosition {
                n: next.n + 1,
                ..next
            },
            EntryPlacement::NewRun => RunPosition {
                run: last.run + 1,
                n: 1,
                ..last
            },
            EntryPlacement::NewRunGap => RunPosition {
                run: last.run + 1,
                n: 2,
                ..last
            },
            EntryPlacement::NewTerm => RunPosition {
                term: last.term + 1,
                run: 1,
                n: 1,
            },
            EntryPlacement::Old if last.run > 1 => RunPosition {
                run: last.run - 1,
                ..next
            },
            EntryPlacement::Old => RunPosition {
                n: last.n.max(1),
                ..last
            },
        };
        self.time += step.passed_ms;
        let time = if step.behind {
            self.time / 2
        } else {
            self.time
        };
        let mut commands = Vec::new();
        for (index, op) in &step.ops {
            commands.extend(
                self.command(*index, op)
                    .map(|command| self.with_stored_ids(command)),
            );
            if let Op::Delete { .. } = op {
                commands.extend(self.created_again(*index));
            }
        }
        self.entry(position, time, commands, step.replica);
    }

    /// Returns commands that recreate a just deleted interface with the same configuration, and grant it to a consumer.
    /// They are refused if the deletion was refused.
    fn created_again(&self, index: u8) -> Vec<Command> {
        let name = format!("lane/{index}");
        let Some(there) = self.bench.state.interface_named(&name) else {
            return Vec::new();
        };
        let interface = InterfaceId(id_of(&format!("lane {index} {}", self.entries)));
        let create = CreateInterface {
            interface,
            name,
            config: ordo_core::InterfaceConfig {
                numbered_stages: Vec::new(),
                ..(*there.config).clone()
            },
            start: Default::default(),
        };
        vec![
            Command::CreateInterface(Box::new(create)),
            granted(interface, 0),
        ]
    }

    /// Ends the run by restarting the second replica from its store.
    pub fn finish(mut self) {
        let position = self.bench.next_position();
        self.entry(position, self.time, Vec::new(), ReplicaAction::Restarts);
    }
}
