//! A small language for state machine tests. Each line has a command or a query, then `->` and the expected answer.
//! Every command runs on the test bench, so each scenario also checks the model, the store and the second replica.
//!
//! ```text
//! interface lab stages=check,send to=his,ris    names of stages and destinations; also attempts= losses= backoff=
//!                                               backoff_max= delivery_attempts= dedup= dead_letters= as=
//!                                               on_failure= delivery_on_failure= (skip, halt, hold:MS, hold:MS:halt)
//!                                               halt_after= keep_payload= backlog= deadline= pause_max= hold_key paused
//!                                               keep_records= index=header,.. index_ids silence= dead_letter_bytes= draining
//! ingest a [payload=..] [by=producer:number] [session=number:received] [headers=k:v,..] [key=..]
//! refuse a by=producer:number                   renumber PRODUCER FROM TO
//! complete|retry|reject|filter|lose SEQUENCE STAGE [turn=..] [payload=..] [headers=k:v,..] [for=his] [jitter=..] [key=..]
//! timeout SEQUENCE STAGE | defer SEQUENCE STAGE [after=..] [state=..] | expire SEQUENCE STAGE [turn=..]
//! outage SEQUENCE STAGE [after=..] [generation=..] | probe SEQUENCE STAGE [generation=..]
//! grant|end|ack|again|refused|unavailable DESTINATION [SEQUENCE] [epoch=..] [after=..|hold] [position=..] [sent=1]
//! skip DESTINATION SEQUENCE [turn=..] | resume DESTINATION [turn=..] | note DESTINATION SEQUENCE [epoch=..] [text=..]
//! discard|redrive SEQUENCE[/DESTINATION] [in_place] [edit ..] | redrive_all SEQUENCE[/DESTINATION],..
//! resolve SEQUENCE[/DESTINATION] retry|skip|edit|time_up [turn=..|any] [payload=..] [headers=k:v,..]
//! resolve_key KEY retry|skip|edit [hold=..] [payload=..] | cancel SEQUENCE[/DESTINATION]
//! resend DESTINATION FIRST LAST                  reprocess DESTINATION SEQUENCE          forget SEQUENCE
//! update version=.. [as for interface] [release_held] [live] | delete [discard]
//! by NAME: COMMAND [why=..]                      as an operator gives it; also: by NAME: member NODE
//! time +MS|-MS                                   lost (a proposal)          position TERM.RUN.N (of the next one)
//! see DESTINATION | slot SEQUENCE | dead_letters | stored SEQUENCE | known a | watermark | counts DESTINATION
//! reason DESTINATION | tries DESTINATION | corrects SEQUENCE | waits | stage STAGE | held | state SEQUENCE
//! raise | steps N | continue                     at level 3: delivery_on_failure=hold:key delivery_losses=
//!                                               delivery_halt_after=, update .. discard, end .. lost=SEQUENCE,
//!                                               resolve_key .. for=his, held for=his, lose|timeout|end .. excused
//! restore INCARNATION | release [ingest] [delivery] | received DESTINATION SEQUENCE      at level 3
//! hold [for=his] [reason=..] | end_hold [for=his] [turn=..] | first SEQUENCE | switch back|over      at level 4, like
//!                                               interface .. held first= keep=header,.. chained=stage,..
//! complete SEQUENCE STAGE .. then complete|retry|.. SEQUENCE STAGE [took=..] ..    lose|timeout .. chain      at level 4
//! raise to=LEVEL | end_hold .. reason=.. | interface .. pending | ingest .. digest=as_sent|any_order      for level 5
//! restore .. forked=INCARNATION      for level 6
//! repair ID whole|begin|middle|end [replace=SEQUENCE[/DESTINATION],..] [move=..] [seen=LAST_SEQUENCE]
//! repair ID abandon|postpone
//! interface .. breaker= | resolve .. bypass | grant .. receiver= | waiting | casualties      for level 8, like
//!                                               REPORT .. prefix=, ANSWER .. reply=CODE|absent
//! present DESTINATION SEQUENCE [incarnation=..] [acknowledged=SEQUENCE] [epoch=..]      at level 8
//! interface .. final keep_payload= | listed | failing | dismiss SEQUENCE[/DESTINATION]      at level 9
//! interface .. defaults                         breaker= and delivery_losses= are not set, rather than off
//! ingest .. awaits | forgo SEQUENCE             the sender awaits the verdict, or no longer does; at level 10
//! refused .. own | crashed DESTINATION SEQUENCE | trying DESTINATION      at level 10
//! mark | complete|ack .. since_mark             the try began at the mark, and not just before its report
//! use INTERFACE                                 for the next lines, in place of the one that was created last
//! headers SEQUENCE | kept SEQUENCE
//! watch [all] (since the last time) | find id=a|id_of=SEQUENCE|key=..|header=k:v|origin=SEQUENCE|outcome=failed
//! ```
//!
//! Two shorthands help with setup. `interface .. granted` also grants every destination, each of which must answer
//! `epoch 1 after 0`. `ingest`, `complete`, `reject`, `filter` and `grant` take a list, as in `ingest a,b -> 1, 2`:
//! each item gets its own entry, and an answer that repeats the previous one is left out.

use super::bench::{Bench, ReplicaAction};
use super::scenario_config::config;
use ordo_core::limits::HOLD_MS;
use ordo_core::{
    Answer, AnswerKind, BodyId, Cancel, ChainedOutcome, ClusterTime, Command, ConsumerId,
    CreateInterface, DeadLetterKey, Decision, DeleteInterface, DestinationNumber, Digest,
    DiscardDeadLetter, Edit, Entry, Epoch, ExpireDeadline, ForgetFinished, Grant, GrantEnd, Header,
    Incarnation, Ingest, Interface, InterfaceId, Loss, MessageId, MessageKey, NoteDelivery,
    Outcome, ProbeStage, ProducerSession, RedriveDeadLetter, RedriveDeadLetters, RefuseIngest,
    RepairChange, RepairCopy, RepairMessages, RepairPart, Reply, Report, Reprocess, Resend,
    ResendMessage, Resolve, ResolveKey, ResumeDelivery, RunPosition, Sequence, SetProducerSequence,
    SkipDelivery, StageNumber, Turn, UpdateInterface, WallTime,
};
use std::collections::BTreeMap;
use uuid::Uuid;

/// Runs a scenario. Panics at the first line whose answer differs from the expected one.
pub fn run(text: &str) {
    play(text);
}

/// Runs a scenario like `run`, and returns the final state for further inspection.
pub fn play(text: &str) -> Scenario {
    let mut scenario = Scenario::default();
    play_on(&mut scenario, text);
    scenario
}

/// Runs the scenario commands in `text`, one per line, on an existing scenario.
pub fn play_on(scenario: &mut Scenario, text: &str) {
    for line in text.lines().map(str::trim).filter(|line| !line.is_empty()) {
        if line.starts_with('#') {
            continue;
        }
        let (line, expected) = line.split_once("->").unwrap_or((line, ""));
        let words = Words::of(line);
        let answer = scenario.line(&words);
        let expected = expected.split_whitespace().collect::<Vec<_>>().join(" ");
        assert_eq!(answer, expected, "to: {line}");
    }
}

#[derive(Default)]
pub struct Scenario {
    pub bench: Bench,
    pub interface: Option<InterfaceId>,
    time: u64,
    /// The log index at the scenario's last `mark` line.
    marked_index: u64,
    position: Option<RunPosition>,
    /// Maps each message id back to the name that the scenario uses for the message.
    pub names: BTreeMap<MessageId, String>,
    /// The log index of the last entry whose events a `watch` line has reported.
    pub watched_through: u64,
}

pub struct Words<'a>(Vec<&'a str>);

impl<'a> Words<'a> {
    pub fn of(line: &'a str) -> Self {
        Self(line.split_whitespace().collect())
    }

    pub fn at(&self, i: usize) -> &'a str {
        self.0
            .get(i)
            .unwrap_or_else(|| panic!("{:?} lacks a word", self.0))
    }

    /// Returns the words from index `i` on.
    pub fn rest(&self, i: usize) -> Self {
        Words(self.0[i..].to_vec())
    }

    pub fn number(&self, i: usize) -> u64 {
        self.at(i)
            .parse()
            .unwrap_or_else(|_| panic!("{:?}: no number", self.0))
    }

    pub fn has(&self, word: &str) -> bool {
        self.0.contains(&word)
    }

    pub fn value(&self, name: &str) -> Option<&'a str> {
        let pair = |word: &&'a str| word.split_once('=').filter(|(key, _)| *key == name);
        self.0.iter().find_map(pair).map(|(_, value)| value)
    }

    pub fn value_number<T: std::str::FromStr>(&self, name: &str) -> Option<T> {
        let parse = |value: &str| value.parse().unwrap_or_else(|_| panic!("{name}={value}"));
        self.value(name).map(parse)
    }

    pub fn list(&self, name: &str) -> Vec<&'a str> {
        self.value(name)
            .map_or_else(Vec::new, |value| value.split(',').collect())
    }

    fn headers(&self) -> Vec<Header> {
        let pairs = self.list("headers").into_iter();
        pairs
            .map(|pair| {
                let (name, value) = pair.split_once(':').expect("a header is name:value");
                Header {
                    name: name.to_owned(),
                    value: value.to_owned(),
                }
            })
            .collect()
    }

    fn key(&self) -> Option<MessageKey> {
        let key = self.value("key")?;
        Some(MessageKey::new(key.as_bytes()).expect("a key is short"))
    }

    fn edit(&self) -> Edit {
        Edit {
            payload: self.value("payload").unwrap_or("edited").to_owned().into(),
            headers: self.headers(),
            is_original: false,
        }
    }

    fn decision(&self) -> Decision {
        match self.at(2) {
            "retry" => Decision::Retry,
            "skip" => Decision::Skip,
            "edit" => Decision::Edit(self.edit()),
            "bypass" => Decision::BypassBreaker,
            "time_up" => Decision::TimeUp,
            other => panic!("{other}: no such decision"),
        }
    }

    fn numbered(&self) -> Option<(String, u64)> {
        let (name, number) = self
            .value("by")?
            .split_once(':')
            .expect("by=producer:number");
        Some((name.to_owned(), number.parse().expect("a number")))
    }

    fn session(&self) -> Option<(ProducerSession, Sequence)> {
        let (session, received) = self
            .value("session")?
            .split_once(':')
            .expect("session=number:received");
        let session = session.parse().expect("a number that is not 0");
        Some((
            ProducerSession(session),
            Sequence(received.parse().expect("a sequence")),
        ))
    }
}

/// Derives a deterministic UUID from a name.
pub fn id_of(name: &str) -> Uuid {
    Uuid::new_v5(&Uuid::nil(), name.as_bytes())
}

/// Hashes a payload into a digest that is good enough for tests.
pub fn digest_of(payload: &[u8]) -> Digest {
    Digest(*Uuid::new_v5(&Uuid::nil(), payload).as_bytes())
}

impl Scenario {
    pub fn interface(&self) -> &Interface {
        let id = self.interface.expect("an interface was made");
        self.bench
            .state
            .interface(id)
            .expect("an interface was made")
    }

    /// Runs one line of a scenario script, and returns its answer.
    pub fn line(&mut self, words: &Words<'_>) -> String {
        match words.at(0) {
            "time" => {
                let ms: i64 = words.at(1).parse().expect("milliseconds");
                self.time = self.time.saturating_add_signed(ms);
                String::new()
            }
            "use" => {
                self.interface = Some(InterfaceId(id_of(words.at(1))));
                String::new()
            }
            "mark" => {
                self.marked_index = self.bench.index;
                String::new()
            }
            "waiting" => self.waiting(),
            "casualties" => self.casualties(),
            "listed" => self.listed(),
            "failing" => self.failing(),
            "steps" => {
                self.bench.steps.0 = words.number(1);
                String::new()
            }
            "lost" => {
                let next = self.position.unwrap_or_else(|| self.bench.next_position());
                self.position = Some(RunPosition {
                    n: next.n + 1,
                    ..next
                });
                String::new()
            }
            "position" => {
                let parts = words
                    .at(1)
                    .split('.')
                    .map(|part| part.parse().expect("a number"));
                let parts: Vec<u64> = parts.collect();
                self.position = Some(RunPosition {
                    term: parts[0],
                    run: parts[1],
                    n: parts[2],
                });
                String::new()
            }
            "see" | "slot" | "dead_letters" | "stored" | "known" | "watermark" | "counts"
            | "reason" | "tries" | "corrects" | "waits" | "stage" | "held" | "state"
            | "headers" | "kept" | "trying" => self.question(words),
            "watch" => self.watch(words),
            "find" => self.find(words),
            "by" => {
                let command = self.operated(words);
                self.apply(command)
            }
            "ingest" | "complete" | "reject" | "filter" | "grant" if words.at(1).contains(',') => {
                self.for_each_item(words)
            }
            name => {
                let command = self.command(words);
                let answer = self.apply(command);
                if name == "interface" && words.has("granted") {
                    for number in 0..self.interface().destinations.len() {
                        play_on(self, &format!("grant {number} -> epoch 1 after 0"));
                    }
                }
                answer
            }
        }
    }

    /// Runs a scenario line whose second word is a comma-separated list, once for each item.
    fn for_each_item(&mut self, words: &Words<'_>) -> String {
        let mut answers = Vec::new();
        for item in words.at(1).split(',') {
            let mut single = words.rest(0);
            single.0[1] = item;
            answers.push(self.line(&single));
        }
        answers.dedup();
        answers.join(", ")
    }

    fn apply(&mut self, command: Command) -> String {
        let position = self
            .position
            .take()
            .unwrap_or_else(|| self.bench.next_position());
        let entry = Entry {
            cluster_time: ClusterTime(self.time),
            wall_time: WallTime(1_700_000_000_000 + self.time),
            position,
            commands: vec![command],
            level: ordo_core::FeatureLevel::BASE,
        };
        let replies = self.bench.apply(&entry, ReplicaAction::Restarts);
        match &replies[0] {
            Reply::Done => "done".to_owned(),
            Reply::Ingested {
                sequence,
                duplicate: true,
            } => format!("{sequence} again"),
            Reply::Ingested { sequence, .. } => sequence.to_string(),
            Reply::Granted { epoch, checkpoint } => format!("epoch {epoch} after {checkpoint}"),
            Reply::Answered { checkpoint } => format!("checkpoint {checkpoint}"),
            Reply::Decided { turn } => format!("turn {turn}"),
            Reply::Configured { config_version, .. } => format!("version {config_version}"),
            Reply::Redriven { in_place: true, .. } => "in place".to_owned(),
            Reply::Redriven { sequence, .. } => format!("as {sequence}"),
            Reply::Resolved { turn, released } => format!("turn {turn} released {released}"),
            Reply::Reentered { first, messages } => format!("{messages} from {first}"),
            Reply::RedrivenAll {
                watermark,
                first,
                messages,
            } => format!("in place above {watermark}, {messages} from {first}"),
            Reply::Discarding { left } => format!("{left} left"),
            Reply::Order { items, bytes } => format!("{items} items {bytes} bytes"),
            Reply::Ordered { sequence } => format!("ordered as {sequence}"),
            Reply::AccessChanged { changed } => format!("changed {changed}"),
            Reply::AuditRetention { previous_days } => format!("previously {previous_days} days"),
            Reply::Released { interfaces } => format!("released {interfaces}"),
            Reply::Received { changed: false, .. } => "unchanged".to_owned(),
            Reply::Received { checkpoint, .. } => format!("checkpoint {checkpoint}"),
            Reply::OperatorHolds { destinations, .. } if destinations.is_empty() => {
                "unchanged".to_owned()
            }
            Reply::OperatorHolds { destinations, .. } => destinations.join(", "),
            Reply::Changed { changed } => format!("changed {changed}"),
            Reply::Repaired { progress, .. } => format!("{} repaired", progress.messages),
            Reply::Dismissed { dismissed, left } => format!("{dismissed} dismissed, {left} left"),
            Reply::Chained { recorded } => format!("done and {recorded} more"),
            Reply::Refused(refusal) => format!("refused: {refusal}"),
        }
    }

    pub fn command(&mut self, words: &Words<'_>) -> Command {
        let name = words.at(0);
        match name {
            "interface" => {
                let interface = InterfaceId(id_of(words.value("as").unwrap_or(words.at(1))));
                self.interface = Some(interface);
                Command::CreateInterface(Box::new(CreateInterface {
                    interface,
                    name: words.at(1).to_owned(),
                    config: config(words),
                    start: ordo_core::InterfaceStart {
                        held: words.has("held"),
                        held_like: words.value("like").map(|name| InterfaceId(id_of(name))),
                        first_sequence_pending: words.has("pending"),
                        first_sequence: Sequence(words.value_number("first").unwrap_or(1)),
                    },
                }))
            }
            "ingest" => {
                let payload = words.value("payload").unwrap_or(words.at(1)).as_bytes();
                let message_id = MessageId(id_of(words.at(1)));
                self.names.insert(message_id, words.at(1).to_owned());
                Command::Ingest(Ingest {
                    interface: self.id(words),
                    message_id,
                    digest: match words.value("digest") {
                        Some("as_sent") => ordo_core::digest(payload, &words.headers()),
                        Some(_) => ordo_core::digest_in_any_order(payload, &words.headers()),
                        None => digest_of(payload),
                    },
                    payload: payload.to_vec().into(),
                    headers: words.headers(),
                    numbered: words.numbered(),
                    session: words.session(),
                    key: words.key(),
                    lookup: ordo_core::Lookup::Skipped,
                    awaits_verdict: words.has("awaits"),
                })
            }
            "forgo" => Command::ForgoVerdicts(ordo_core::ForgoVerdicts {
                interface: self.id(words),
                sequences: vec![Sequence(words.number(1))],
            }),
            "refuse" => Command::RefuseIngest(RefuseIngest {
                interface: self.id(words),
                message_id: MessageId(id_of(words.at(1))),
                numbered: words.numbered().expect("by=producer:number"),
            }),
            "renumber" => Command::SetProducerSequence(SetProducerSequence {
                interface: self.id(words),
                producer: words.at(1).to_owned(),
                from: words.number(2),
                to: words.number(3),
            }),
            "complete" | "retry" | "reject" | "filter" | "lose" | "timeout" | "defer"
            | "expire" | "outage" | "probe" => self.report(words),
            "grant" => Command::Grant(Grant {
                interface: self.id(words),
                destination: self.destination(words.at(1)),
                consumer: ConsumerId(id_of(words.value("as").unwrap_or("consumer"))),
                name: words.value("as").unwrap_or("consumer").to_owned(),
                receiver: words.value("receiver").unwrap_or("").to_owned(),
                stores_positions: words.has("stores"),
                position: words.value_number("position").map(|sequence| {
                    let incarnation = words.value_number("incarnation").unwrap_or(1);
                    (Incarnation(incarnation), Sequence(sequence))
                }),
            }),
            "present" => Command::PresentPosition(ordo_core::PresentPosition {
                interface: self.id(words),
                destination: self.destination(words.at(1)),
                incarnation: Incarnation(words.value_number("incarnation").unwrap_or(1)),
                sequence: Sequence(words.number(2)),
                read_under: words
                    .value_number("acknowledged")
                    .map(|last| (self.epoch(words), Sequence(last))),
            }),
            "end" => Command::GrantEnd(GrantEnd {
                interface: self.id(words),
                destination: self.destination(words.at(1)),
                epoch: self.epoch(words),
                lost: words.value_number("lost").map(Sequence),
                excused: words.has("excused"),
            }),
            "raise" => Command::RaiseLevel(ordo_core::RaiseLevel {
                level: words
                    .value_number("to")
                    .map_or(ordo_core::FeatureLevel::LATEST, ordo_core::FeatureLevel),
            }),
            "continue" => Command::Continue(ordo_core::Continue {
                interface: self.id(words),
            }),
            "restore" => Command::Restore(ordo_core::Restore {
                incarnation: Incarnation(words.at(1).parse().expect("an incarnation")),
                previous_cluster: Uuid::nil(),
                log_index: self.bench.index,
                restored_to: self.bench.state.wall_time(),
                shared: None,
                forked: words
                    .value_number("forked")
                    .map(Incarnation)
                    .into_iter()
                    .collect(),
                actor: "operator".to_owned(),
                why: String::new(),
            }),
            "release" => Command::ReleaseInterfaces(ordo_core::ReleaseInterfaces {
                interfaces: self.bench.state.interfaces().map(|it| it.id).collect(),
                ingest: words.has("ingest"),
                delivery: words.has("delivery"),
            }),
            "received" => Command::MarkReceived(ordo_core::MarkReceived {
                interface: self.id(words),
                destination: self.destination(words.at(1)),
                through: Sequence(words.number(2)),
            }),
            "hold" => Command::HoldDelivery(ordo_core::HoldDelivery {
                interface: self.id(words),
                destination: words.value("for").map(|name| self.destination(name)),
                reason: words.value("reason").unwrap_or("").to_owned(),
            }),
            "end_hold" => Command::EndDeliveryHold(ordo_core::EndDeliveryHold {
                interface: self.id(words),
                destination: words.value("for").map(|name| self.destination(name)),
                turn: words.value_number("turn").map(Turn),
                reason: words.value("reason").map(str::to_owned),
            }),
            "first" => Command::SetFirstSequence(ordo_core::SetFirstSequence {
                interface: self.id(words),
                first_sequence: Sequence(words.number(1)),
            }),
            "switch" => Command::SetForwarding(ordo_core::SetForwarding {
                interface: self.id(words),
                forwarding: words.has("back"),
            }),
            "ack" | "again" | "refused" | "unavailable" | "behind" | "crashed" => {
                self.answer(words)
            }
            "skip" => Command::SkipDelivery(SkipDelivery {
                interface: self.id(words),
                destination: self.destination(words.at(1)),
                sequence: Sequence(words.number(2)),
                turn: self.turn(words),
                is_in_flight: false,
            }),
            "resume" => Command::ResumeDelivery(ResumeDelivery {
                interface: self.id(words),
                destination: self.destination(words.at(1)),
                turn: words.value_number("turn").map(Turn),
            }),
            "note" => Command::NoteDelivery(NoteDelivery {
                interface: self.id(words),
                destination: self.destination(words.at(1)),
                sequence: Sequence(words.number(2)),
                epoch: self.epoch(words),
                code: "AE".to_owned(),
                text: words.value("text").unwrap_or("late").to_owned(),
                is_rejection: false,
                origin: None,
                reply: None,
            }),
            "discard" => Command::DiscardDeadLetter(DiscardDeadLetter {
                interface: self.id(words),
                key: self.key(words.at(1)),
                turn: words.value_number("turn").map(Turn),
            }),
            "dismiss" => {
                let key = self.key(words.at(1));
                Command::DismissFinalRejections(ordo_core::DismissFinalRejections {
                    interface: self.id(words),
                    destination: key.destination,
                    sequences: vec![key.sequence],
                })
            }
            "redrive" => Command::RedriveDeadLetter(RedriveDeadLetter {
                interface: self.id(words),
                key: self.key(words.at(1)),
                in_place_only: words.has("in_place"),
                edit: words.has("edit").then(|| words.edit()),
                turn: words.value_number("turn").map(Turn),
            }),
            "update" => Command::UpdateInterface(Box::new(UpdateInterface {
                interface: self.id(words),
                config_version: words.value_number("version").expect("version="),
                config: config(words),
                release_held: words.has("release_held"),
                live: words.has("live"),
                discard: words.has("discard"),
            })),
            "delete" => Command::DeleteInterface(DeleteInterface {
                interface: self.id(words),
                discard: words.has("discard"),
            }),
            "redrive_all" => Command::RedriveDeadLetters(RedriveDeadLetters {
                interface: self.id(words),
                keys: words.at(1).split(',').map(|key| self.key(key)).collect(),
            }),
            "resolve" => self.resolve(words),
            "resolve_key" => {
                let key = MessageKey::new(words.at(1).as_bytes()).expect("a key is short");
                let destination = words.value("for").map(|name| self.destination(name));
                let held = self.interface().holds(destination).get(&key);
                let generation = held.map_or(0, |held| held.generation);
                Command::ResolveKey(ResolveKey {
                    interface: self.id(words),
                    key,
                    destination,
                    generation: words.value_number("hold").unwrap_or(generation),
                    decision: words.decision(),
                })
            }
            "cancel" => {
                let key = self.key(words.at(1));
                Command::Cancel(Cancel {
                    interface: self.id(words),
                    sequence: key.sequence,
                    destination: key.destination,
                    is_in_flight: false,
                })
            }
            "repair" => self.repair(words),
            "resend" => Command::Resend(Resend {
                interface: self.id(words),
                destination: self.destination(words.at(1)),
                messages: self.delivered(words.number(2)..=words.number(3)),
            }),
            "reprocess" => {
                let original = Edit {
                    is_original: true,
                    ..words.edit()
                };
                let message = self.delivered(words.number(2)..=words.number(2)).remove(0);
                Command::Reprocess(Reprocess {
                    interface: self.id(words),
                    destinations: [self.destination(words.at(1))].into_iter().collect(),
                    messages: vec![(message, original)],
                })
            }
            "forget" => Command::ForgetFinished(ForgetFinished {
                interface: self.id(words),
                through: Sequence(words.number(1)),
            }),
            _ => panic!("{name}: no such command"),
        }
    }

    fn id(&self, words: &Words<'_>) -> InterfaceId {
        let named = words
            .value("interface")
            .map(|name| InterfaceId(id_of(name)));
        named.or(self.interface).expect("an interface was made")
    }

    pub fn destination(&self, name: &str) -> DestinationNumber {
        let parsed = name.parse().ok().map(DestinationNumber);
        let named = || self.interface().config.destination_number(name);
        parsed
            .or_else(named)
            .unwrap_or_else(|| panic!("destination {name}"))
    }

    fn epoch(&self, words: &Words<'_>) -> Epoch {
        let number = self.destination(words.at(1));
        let current = || {
            self.interface()
                .destination(number)
                .map_or(Epoch(0), |d| d.epoch)
        };
        words.value_number("epoch").map_or_else(current, Epoch)
    }

    fn turn(&self, words: &Words<'_>) -> Turn {
        let number = self.destination(words.at(1));
        let current = || {
            let there = self.interface().destination(number);
            there.map_or(Turn(0), |destination| destination.turn)
        };
        words.value_number("turn").map_or_else(current, Turn)
    }

    fn key(&self, text: &str) -> DeadLetterKey {
        let (sequence, destination) = match text.split_once('/') {
            Some((sequence, name)) => (sequence, Some(self.destination(name))),
            None => (text, None),
        };
        DeadLetterKey {
            sequence: Sequence(sequence.parse().expect("a sequence")),
            destination,
        }
    }

    /// Builds the command for a scenario's `repair` line. The sequences in the line must be unfinished origins, and
    /// replacements are routed to the first destination.
    fn repair(&self, words: &Words<'_>) -> Command {
        let interface = self.interface();
        let step = match words.at(2) {
            "abandon" => Some(ordo_core::RepairStep::Abandon(words.at(1).to_owned())),
            "postpone" => Some(ordo_core::RepairStep::Postpone(words.at(1).to_owned())),
            _ => None,
        };
        if let Some(step) = step {
            return Command::ManageRepair(Box::new(ordo_core::ManageRepair {
                interface: interface.id,
                step,
            }));
        }
        let named = |name| words.list(name).into_iter().map(|it| self.key(it));
        let replaced = named("replace").map(|at| {
            (
                at.sequence,
                RepairChange::Append(RepairCopy {
                    source: ResendMessage::of_slot(
                        at.sequence,
                        interface.slot(at.sequence).expect("unfinished"),
                    ),
                    edit: Some(Edit {
                        is_original: true,
                        ..words.edit()
                    }),
                    destinations: [DestinationNumber(0)].into_iter().collect(),
                    replaces: vec![(at, 0)],
                    rejected: Vec::new(),
                    is_repeat: false,
                }),
            )
        });
        let mut basis = interface.repair_basis();
        basis.last_sequence = words
            .value_number("seen")
            .map_or(basis.last_sequence, Sequence);
        Command::RepairMessages(Box::new(RepairMessages {
            gap_destination: None,
            key: None,
            interface: interface.id,
            id: words.at(1).to_owned(),
            preview: String::new(),
            basis,
            part: match words.at(2) {
                "begin" => RepairPart::Begin(Default::default()),
                "middle" => RepairPart::Middle,
                "end" => RepairPart::End {
                    moves_arrivals: true,
                },
                _ => RepairPart::Whole,
            },
            changes: replaced
                .chain(named("move").map(|at| (at.sequence, RepairChange::Move(at))))
                .collect(),
            possibly_sent: Default::default(),
        }))
    }

    fn resolve(&self, words: &Words<'_>) -> Command {
        let key = self.key(words.at(1));
        let interface = self.interface();
        let current = match key.destination {
            None => interface.slot(key.sequence).map(|slot| slot.turn),
            Some(number) => interface.destination(number).map(|there| there.turn),
        };
        Command::Resolve(Resolve {
            interface: self.id(words),
            sequence: key.sequence,
            destination: key.destination,
            turn: match words.value("turn") {
                Some("any") => None,
                _ => words.value_number("turn").map(Turn).or(current),
            },
            decision: words.decision(),
            is_in_flight: false,
        })
    }

    /// Reads the records of messages for a resend, as a leader would. Uses placeholder values for a message without a
    /// record.
    fn delivered(&self, sequences: std::ops::RangeInclusive<u64>) -> Vec<ResendMessage> {
        let id = self.interface().id;
        let message = |sequence| {
            let record = self.bench.store.record(id, sequence);
            ResendMessage {
                sequence,
                message_id: record.map_or(MessageId(Uuid::nil()), |r| r.message_id),
                digest: record.map_or(Digest([0; 16]), |r| r.digest),
                accepted_at: record.map_or(WallTime(0), |r| r.accepted_at),
                body: record.and_then(|r| r.body).unwrap_or(BodyId::of(sequence)),
                payload_bytes: record.map_or(0, |r| r.payload_bytes),
                header_rows: record.map_or(0, |r| r.header_rows),
                lineage: record.and_then(|record| record.details.as_ref()?.lineage.clone()),
                key: record.and_then(|r| r.details.as_ref()?.key.clone()),
            }
        };
        sequences.map(Sequence).map(message).collect()
    }

    pub fn stage(&self, name: &str) -> StageNumber {
        let stage = self.interface().config.stage_number(name);
        stage.unwrap_or_else(|| StageNumber(name.parse().expect("a stage")))
    }

    /// Builds a worker's report from a scenario line. The outcomes that follow each `then` become the report's chain.
    fn report(&self, words: &Words<'_>) -> Command {
        let mut parts = words
            .0
            .split(|word| *word == "then")
            .map(|part| Words(part.to_vec()));
        let mut command = self.single_report(&parts.next().expect("a line has words"));
        for part in parts {
            let (Command::Report(first), Command::Report(next)) =
                (&mut command, self.single_report(&part))
            else {
                panic!("only reports form a chain");
            };
            first.chain.push(ChainedOutcome {
                stage: next.stage,
                took_ms: part.value_number("took").unwrap_or(0),
                outcome: next.outcome,
            });
        }
        command
    }

    fn single_report(&self, words: &Words<'_>) -> Command {
        let sequence = Sequence(words.number(1));
        let stage = self.stage(words.at(2));
        let current_generation = || {
            let stage = self.interface().stages.get(&stage);
            stage.map_or(0, |stage| stage.generation)
        };
        let generation = words.value_number("generation");
        let generation = generation.unwrap_or_else(current_generation);
        let after_ms = words.value_number("after").unwrap_or(1_000);
        let current = || {
            self.interface()
                .slot(sequence)
                .map_or(Turn(1), |slot| slot.turn)
        };
        let turn = words.value_number("turn").map_or_else(current, Turn);
        let interface = self.id(words);
        let reason = words.value("why").unwrap_or("because").to_owned();
        let prefix_bytes = words.value("prefix").map_or(0, |prefix| prefix.len() as u8);
        let outcome = match words.at(0) {
            "complete" => Outcome::Complete {
                payload: words.value("payload").map(|p| p.as_bytes().to_vec().into()),
                headers: words.headers(),
                destinations: words
                    .list("for")
                    .iter()
                    .map(|d| self.destination(d))
                    .collect(),
                key: words.key(),
            },
            "defer" => Outcome::Defer {
                after_ms,
                state: words.value("state").unwrap_or("").to_owned().into(),
            },
            "outage" => Outcome::Unavailable {
                after_ms,
                generation,
                reason,
            },
            "expire" => {
                return Command::ExpireDeadline(ExpireDeadline {
                    interface,
                    sequence,
                    stage,
                    turn,
                });
            }
            "probe" => {
                return Command::ProbeStage(ProbeStage {
                    interface,
                    stage,
                    generation,
                    sequence,
                });
            }
            "retry" => Outcome::Retry {
                reason,
                jitter: words.value_number("jitter").unwrap_or(0),
            },
            "reject" => Outcome::Reject { reason },
            "filter" => Outcome::Filter { reason },
            _ => {
                return Command::Loss(Loss {
                    interface,
                    sequence,
                    stage,
                    turn,
                    reason,
                    timed_out: words.at(0) == "timeout",
                    chain: words.has("chain"),
                    prefix_bytes,
                    excused: words.has("excused"),
                });
            }
        };
        Command::Report(Report {
            interface,
            sequence,
            stage,
            turn,
            outcome,
            chain: Vec::new(),
            source: ordo_core::ReportSource {
                began_index: self.began_index(words),
                prefix_bytes,
            },
        })
    }

    fn began_index(&self, words: &Words<'_>) -> u64 {
        if words.has("since_mark") {
            self.marked_index
        } else {
            self.bench.index
        }
    }

    fn answer(&self, words: &Words<'_>) -> Command {
        let reason = words.value("why").unwrap_or("because").to_owned();
        let after_ms = match words.value("after") {
            Some("hold") => HOLD_MS,
            _ => words.value_number("after").unwrap_or(1_000),
        };
        Command::Answer(Answer {
            interface: self.id(words),
            destination: self.destination(words.at(1)),
            epoch: self.epoch(words),
            sequence: Sequence(words.number(2)),
            kind: match words.at(0) {
                "ack" => AnswerKind::Ack,
                "behind" => AnswerKind::Behind {
                    incarnation: ordo_core::Incarnation::FIRST,
                    stored: Sequence(words.number(3)),
                },
                "again" => AnswerKind::Retry { after_ms, reason },
                "crashed" => AnswerKind::Crashed { reason },
                "refused" if words.has("own") => AnswerKind::OwnReject { reason },
                "refused" => AnswerKind::Reject { reason },
                _ => AnswerKind::Unavailable {
                    after_ms,
                    sent: words.value("sent").is_some(),
                    reason,
                },
            },
            reply: words.value("reply").map(|code| {
                Box::new(ordo_core::ReceiverReply {
                    code: code.to_owned(),
                    is_absent: matches!(code, "absent" | "implied"),
                    is_implied: code == "implied",
                    ..Default::default()
                })
            }),
            began_index: self.began_index(words),
        })
    }
}
