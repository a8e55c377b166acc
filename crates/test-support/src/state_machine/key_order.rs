//! A property test of the promises of feature level 3, which hold whatever operators do and however small an entry's
//! work budget is: within a key, each destination receives origins in order; nothing that is still needed is deleted;
//! and nothing is leaked in the end.

use super::bench::ReplicaAction;
use super::driver::OpDriver;
use super::driver_repairs::of_level_5;
use super::ops::{Shape, Step};
use super::store::dead_letters;
use ordo_core::{
    Answer, AnswerKind, Cancel, Command, ConsumerId, Continue, Decision, DestinationNumber,
    DiscardDeadLetter, FeatureLevel, ForgetFinished, Grant, IndexKey, Interface, InterfaceConfig,
    InterfaceId, Key, MessageKey, OnFailure, RaiseLevel, Record, Reply, ResolveKey, Row, Sequence,
    SetFirstSequence, Slot, Status, UpdateInterface,
};
use std::collections::{BTreeMap, BTreeSet};

/// Drives the first interface at the latest feature level, with key holds enabled for all stages and destinations, and
/// checks the order within each key.
pub struct KeyOrder {
    driver: OpDriver,
    /// The highest acknowledged origin for each (interface, destination name, key).
    latest: BTreeMap<(InterfaceId, String, MessageKey), Sequence>,
    /// Origins that may arrive out of order: those that an operator knowingly appended at the tail, those whose key a
    /// stage changed after they had re-entered, and those from before the raise of the feature level.
    excused: BTreeSet<(InterfaceId, Sequence)>,
}

impl KeyOrder {
    /// Runs the steps in `before` at feature level 2, and then raises the level to the latest.
    pub fn new(shapes: [Shape; 2], before: &[Step], steps_per_command: u64) -> Self {
        let mut driver = OpDriver::new(shapes);
        before.iter().for_each(|step| driver.step(step));
        driver.bench.steps.0 = steps_per_command;
        let mut this = Self {
            driver,
            latest: BTreeMap::new(),
            excused: BTreeSet::new(),
        };
        for there in this.driver.bench.state.interfaces() {
            this.excused
                .extend((1..=there.last_sequence.0).map(|origin| (there.id, Sequence(origin))));
        }
        let level = FeatureLevel::LATEST;
        this.apply(
            Command::RaiseLevel(RaiseLevel { level }),
            ReplicaAction::Writes,
        );
        this
    }

    /// Sets the interface's first sequence. Panics if the command is refused.
    pub fn start_at(&mut self, first_sequence: Sequence) {
        let interface = self.driver.id(0);
        if self.interface().is_some() {
            let set = SetFirstSequence {
                interface,
                first_sequence,
            };
            let reply = self.apply(Command::SetFirstSequence(set), ReplicaAction::Restarts);
            assert!(matches!(reply, Reply::Changed { .. }), "{reply:?}");
        }
    }

    fn interface(&self) -> Option<&Interface> {
        self.driver.bench.state.interface(self.driver.id(0))
    }

    pub fn step(&mut self, step: &Step) {
        self.driver.time += step.passed_ms;
        for (index, op) in &step.ops {
            let unheld = self
                .interface()
                .filter(|there| with_key_holds(&there.config) != *there.config);
            if let Some(update) = unheld.map(|there| update(there, with_key_holds(&there.config))) {
                self.apply(update, step.replica);
            }
            if let Some(command) = self
                .driver
                .command(*index, op)
                .and_then(|it| self.filter_realistic(it))
                .map(|it| self.of_level_5(it))
            {
                self.apply(command, step.replica);
            }
        }
        // Send `Continue` after only a third of the test's steps, so that unfinished work often spans several entries.
        if step.passed_ms.is_multiple_of(3) {
            let interface = self.driver.id(0);
            self.apply(Command::Continue(Continue { interface }), step.replica);
        }
    }

    /// Drops a command that no leader would propose, because it claims that a receiver has a message that was not sent.
    /// Also keeps key holds enabled in configuration updates.
    fn filter_realistic(&self, mut command: Command) -> Option<Command> {
        let there = self.driver.bench.state.interface(command.interface());
        let (number, sequence) = match &mut command {
            Command::Answer(answer) => (answer.destination, answer.sequence),
            Command::Grant(grant) => (grant.destination, grant.position.unwrap_or_default().1),
            Command::GrantEnd(end) => (end.destination, end.lost.unwrap_or_default()),
            Command::UpdateInterface(update) => {
                update.config = with_key_holds(&update.config);
                return Some(command);
            }
            Command::Operate(operate) => return self.filter_realistic(*operate.command.clone()),
            _ => return Some(command),
        };
        there
            .is_none_or(|there| sequence <= there.sendable_through(number))
            .then_some(command)
    }

    /// Converts about half of the commands to their feature level 5 variants.
    fn of_level_5(&self, command: Command) -> Command {
        let is_turned = self
            .driver
            .bench
            .state
            .interfaces()
            .map(|it| it.last_sequence.0)
            .sum::<u64>()
            % 2
            == 0;
        if is_turned {
            of_level_5(command)
        } else {
            command
        }
    }

    fn apply(&mut self, command: Command, replica: ReplicaAction) -> Reply {
        let id = command.interface();
        let before = self.driver.bench.state.interface(id).cloned();
        let position = self.driver.bench.next_position();
        let time = self.driver.time;
        let reply = self
            .driver
            .entry(position, time, vec![command.clone()], replica)
            .remove(0);
        if let (Some(before), Some(after)) = (&before, self.driver.bench.state.interface(id))
            && is_excused_loss(&command)
        {
            assert_eq!(setbacks(after), setbacks(before), "after {command:?}");
        }
        if let (Some(before), Some(after)) = (&before, self.driver.bench.state.interface(id)) {
            migration_is_kept(before, after, &command);
        }
        if let Some(before) = before.filter(|there| there.name.ends_with('0'))
            && !matches!(reply, Reply::Refused(_))
        {
            self.follow(&before, &command, &reply);
        }
        self.bodies_are_stored();
        self.kept_headers_are_those_of_the_bodies(id);
        reply
    }

    fn follow(&mut self, before: &Interface, command: &Command, reply: &Reply) {
        let origin = |at| {
            before
                .dead_letters
                .get(at)
                .map(|dead_letter| dead_letter.body.origin())
        };
        let excused: Vec<Sequence> = match (command, reply) {
            (
                Command::RedriveDeadLetter(c),
                Reply::Redriven {
                    in_place: false, ..
                },
            ) => origin(c.key).into_iter().collect(),
            (Command::RedriveDeadLetters(c), _) => {
                let at_the_tail = c.keys.iter().filter(|at| !at.is_in_place(before.watermark));
                at_the_tail.filter_map(|at| origin(*at)).collect()
            }
            (Command::Resend(c), _) => c.messages.iter().map(|it| it.body.origin()).collect(),
            (Command::Reprocess(c), _) => c.messages.iter().map(|it| it.0.body.origin()).collect(),
            (Command::Report(c), _) => {
                let now = self.driver.bench.state.interface(before.id);
                let key_now = now.and_then(|now| now.slot(c.sequence)).map(Slot::key);
                let slot = before
                    .slot(c.sequence)
                    .filter(|slot| slot.origin() != c.sequence);
                slot.filter(|slot| key_now != Some(slot.key()))
                    .map(Slot::origin)
                    .into_iter()
                    .collect()
            }
            (Command::Answer(c), _) if matches!(c.kind, AnswerKind::Ack) => {
                return self.received(before, c.destination, c.sequence);
            }
            (Command::Grant(c), _) => {
                return self.received(before, c.destination, c.position.unwrap_or_default().1);
            }
            _ => Vec::new(),
        };
        self.excused
            .extend(excused.into_iter().map(|origin| (before.id, origin)));
    }

    fn received(&mut self, before: &Interface, number: DestinationNumber, through: Sequence) {
        let checkpoint = before
            .destination(number)
            .expect("it was accepted")
            .checkpoint;
        for sequence in (checkpoint.0 + 1..=through.0).map(Sequence) {
            let slot = before.slot(sequence).expect("it is not finished");
            let is_message =
                slot.destinations.contains(number) && slot.status_for(number) == Status::Ready;
            let Some(key) = slot.key() else {
                continue;
            };
            if !is_message {
                continue;
            }
            let place = (
                before.id,
                before.destination_name(number).to_owned(),
                key.clone(),
            );
            let latest = self.latest.entry(place).or_default();
            let origin = slot.origin();
            assert!(
                origin > *latest || self.excused.contains(&(before.id, origin)),
                "destination {number} got origin {origin} as sequence {sequence} after origin {latest}"
            );
            *latest = origin.max(*latest);
        }
    }

    fn bodies_are_stored(&self) {
        let bench = &self.driver.bench;
        for there in bench.state.interfaces() {
            let slots = there.slots().map(|(_, slot)| slot);
            let slots = slots.filter(|slot| matches!(slot.status, Status::Pending | Status::Ready));
            let dead_letters = dead_letters(&bench.state, there.id);
            for contents in slots
                .map(Slot::contents)
                .chain(dead_letters.iter().map(|(_, it)| it.contents()))
            {
                let body = bench
                    .store
                    .body(there.id, contents.body, contents.header_rows);
                assert!(body.is_some(), "the body of {} is missing", contents.body);
            }
        }
    }

    fn kept_headers_are_those_of_the_bodies(&self, id: InterfaceId) {
        let bench = &self.driver.bench;
        let slots = bench
            .state
            .interface(id)
            .into_iter()
            .flat_map(Interface::slots);
        for (sequence, slot) in
            slots.filter(|(_, slot)| matches!(slot.status, Status::Pending | Status::Ready))
        {
            let (_, headers) = bench
                .store
                .body(id, slot.body, slot.header_rows)
                .expect("checked before");
            let kept = bench.store.kept_headers(id, sequence, slot.body);
            assert!(
                kept.iter().all(|header| headers.contains(header)),
                "{sequence} has {headers:?}, and keeps {kept:?}"
            );
        }
    }

    /// Asserts that the outcome index finds every retained message that finished after the raise of the feature level,
    /// even if neighboring messages have expired.
    fn outcomes_are_indexed(&self, id: InterfaceId) {
        let bench = &self.driver.bench;
        let Some(Row::OutcomesIndexedAfter(raised)) =
            bench.store.rows.get(&Key::OutcomesIndexedAfter)
        else {
            panic!("the time of the raise is not stored");
        };
        let there = self.interface().expect("it is there");
        let terms = bench.store.terms(id);
        for sequence in (there.forgotten_through.0 + 1..=there.last_sequence.0).map(Sequence) {
            let record = bench
                .store
                .record(id, sequence)
                .filter(|it| it.finished > *raised);
            for outcome in record.into_iter().flat_map(Record::undelivered_anywhere) {
                let is_found = terms.contains(&(IndexKey::outcome(outcome), sequence));
                assert!(is_found, "{sequence} is not found as {outcome:?}");
            }
        }
    }

    /// Drains the interface as an operator would, and asserts that no rows of its messages remain 100 hours later.
    pub fn finish(mut self) {
        let Some(there) = self.interface() else {
            return;
        };
        let interface = there.id;
        let config = InterfaceConfig {
            backlog: 1_000,
            dead_letters_max: 1_000,
            dead_letter_bytes_max: 1_000_000,
            ..with_key_holds(&there.config)
        };
        self.apply(update(there, config), ReplicaAction::Restarts);
        for round in 0.. {
            let Some(command) = self.interface().and_then(next_draining_command) else {
                break;
            };
            assert!(round < 5_000, "it never ends: {command:?}");
            let reply = self.apply(command.clone(), ReplicaAction::Gathers);
            assert!(
                !matches!(reply, Reply::Refused(_)),
                "{command:?}: {reply:?}"
            );
        }
        self.outcomes_are_indexed(interface);
        self.driver.time += 100 * 3_600_000;
        let through = self.interface().expect("it is there").last_sequence;
        self.apply(
            Command::ForgetFinished(ForgetFinished { interface, through }),
            ReplicaAction::Restarts,
        );
        let destinations = self.interface().expect("it is there").all_destinations();
        for destination in destinations.numbers() {
            let dismiss = ordo_core::DismissRejections {
                interface,
                destination,
                sequences: Vec::new(),
            };
            self.apply(Command::DismissRejections(dismiss), ReplicaAction::Restarts);
        }
        let there = self.interface().expect("it is there");
        assert_eq!(
            (there.window(), there.backlog(), there.held_key_count()),
            (0, 0, 0)
        );
        assert!(!format!("{there:?}").contains("Reentered"), "{there:?}");
        let rows = self.driver.bench.store.rows.keys();
        let of_messages = |key: &&Key| {
            use Key::{Edits, Event, Fingerprint, Headers, KeptBody, Payload, Record, Variant};
            matches!(
                key,
                Payload(..)
                    | Headers(..)
                    | Edits(..)
                    | KeptBody(..)
                    | Variant(..)
                    | Record(..)
                    | Event(..)
                    | Fingerprint(..)
                    | Key::KeptHeaders(..)
                    | Key::Reply(..)
                    | Key::RejectedMessage(..)
            )
        };
        let left: Vec<_> = rows
            .filter(|key| key.interface() == Some(interface))
            .filter(of_messages)
            .collect();
        assert!(left.is_empty(), "{left:?}");
    }
}

/// Returns a copy of `config` that holds keys after failures in stages and at every destination, and that keeps
/// originals and one header.
fn with_key_holds(config: &InterfaceConfig) -> InterfaceConfig {
    let mut config = config.clone();
    config.hold_key = true;
    config.keep_original = true;
    config.kept_headers = vec!["from".to_owned()];
    config.dead_letters_max = config.dead_letters_max.max(6);
    config.dead_letter_bytes_max = config.dead_letter_bytes_max.max(60);
    for destination in &mut config.destinations {
        destination.on_failure = OnFailure::HoldKey;
        destination.max_losses = 2;
        destination.halt_after_failures = 2 * config.halt_after_failures;
    }
    config.take_zeros_as_off();
    config
}

fn update(there: &Interface, mut config: InterfaceConfig) -> Command {
    config.destinations.retain(|it| !it.is_removed());
    Command::UpdateInterface(Box::new(UpdateInterface {
        interface: there.id,
        config_version: there.config_version,
        config,
        release_held: true,
        discard: false,
        live: false,
    }))
}

/// Returns the next command that helps to drain the interface, or `None` if the interface is empty.
fn next_draining_command(there: &Interface) -> Option<Command> {
    let interface = there.id;
    if there.has_work_left {
        return Some(Command::Continue(Continue { interface }));
    }
    if let Some(destination) = there.hold_scopes().next() {
        let (key, held) = there.holds(destination).first_key_value()?;
        return Some(Command::ResolveKey(ResolveKey {
            interface,
            key: key.clone(),
            destination,
            generation: held.generation,
            // Decide to skip the message if a destination was removed, because a message without any remaining
            // destination would fail again after every retry.
            decision: if there
                .destinations
                .iter()
                .any(ordo_core::Destination::is_removed)
            {
                Decision::Skip
            } else {
                Decision::Retry
            },
        }));
    }
    if there.window() > 0 {
        let sequence = there.watermark.next();
        let destination = None;
        return Some(Command::Cancel(Cancel {
            interface,
            sequence,
            destination,
            is_in_flight: false,
        }));
    }
    let mut destinations = (0..).map(DestinationNumber).zip(&there.destinations);
    if let Some((destination, state)) =
        destinations.find(|(_, state)| state.checkpoint < there.watermark)
    {
        return Some(match state.holder {
            None => Command::Grant(Grant {
                interface,
                destination,
                consumer: ConsumerId(uuid::Uuid::nil()),
                name: String::new(),
                position: None,
                receiver: String::new(),
                stores_positions: false,
            }),
            Some(_) => Command::Answer(Answer {
                interface,
                destination,
                epoch: state.epoch,
                sequence: there.sendable_through(destination),
                kind: AnswerKind::Ack,
                reply: None,
                began_index: 0,
            }),
        });
    }
    let key = there.dead_letters.iter().next()?.at();
    Some(Command::DiscardDeadLetter(DiscardDeadLetter {
        interface,
        key,
        turn: None,
    }))
}

/// Asserts that operator holds, the first sequence and the switched-back flag change only through their own commands,
/// and that a new destination starts out held exactly if all existing ones were held.
fn migration_is_kept(before: &Interface, after: &Interface, command: &Command) {
    let mut earlier = before.numbered_destinations();
    let were_all_held = earlier.all(|(_, there)| there.operator_hold().is_some());
    let kept = after.config.destinations.iter().zip(&after.destinations);
    for (config, now) in kept {
        let was = before.config.destination_number(&config.name);
        let is_new = was.is_none();
        let was = was.and_then(|number| before.destination(number)?.operator_hold());
        let is_allowed = match (was, now.operator_hold()) {
            (_, now) if is_new => now.is_some() == (were_all_held && !config.is_removed()),
            (None, Some(_)) => matches!(
                command,
                Command::HoldDelivery(_) | Command::SetForwarding(_)
            ),
            (Some(_), None) => matches!(command, Command::EndDeliveryHold(_)),
            (was, now) => was == now || matches!(command, Command::EndDeliveryHold(_)),
        };
        assert!(
            is_allowed,
            "{command:?} changed the hold of {}",
            config.name
        );
    }
    if !matches!(command, Command::SetForwarding(_)) {
        assert_eq!(after.forwarding, before.forwarding, "after {command:?}");
    }
    if before.has_had_messages() || !matches!(command, Command::SetFirstSequence(_)) {
        assert_eq!(
            after.first_sequence, before.first_sequence,
            "after {command:?}"
        );
    }
}

const fn is_excused_loss(command: &Command) -> bool {
    match command {
        Command::Loss(loss) => loss.excused,
        Command::GrantEnd(end) => end.excused,
        _ => false,
    }
}

/// Renders every counter and delay that a loss can affect in an interface's messages, stages and destinations, so that
/// the caller can check that an excused loss changes none of them.
fn setbacks(there: &Interface) -> Vec<String> {
    let slots = there.slots().map(|(_, slot)| {
        format!(
            "{:?}",
            (slot.status, slot.attempts, slot.losses, slot.not_before)
        )
    });
    let stages = there.stages.values().map(|stage| {
        let pause = stage
            .outage
            .as_ref()
            .map(|outage| (outage.until, outage.probes));
        format!("{:?}", (stage.generation, pause))
    });
    let destinations = there.destinations.iter().map(|to| {
        format!(
            "{:?}",
            (
                to.checkpoint,
                to.attempts,
                to.extension.losses,
                to.suspended_until
            )
        )
    });
    slots.chain(stages).chain(destinations).collect()
}
