//! The queries of the scenario language, which read the state and the store.

use super::scenario::id_of;
use super::scenario::{Scenario, Words};
use super::store::pairs;
use ordo_core::{
    BodyId, DeadLetterKey, DestinationNumber, Key, MessageId, Sequence, StageNumber, Status,
};

impl Scenario {
    /// Answers a query line, such as `watermark` or `slot 3`.
    pub fn question(&self, words: &Words<'_>) -> String {
        let interface = self.interface();
        match words.at(0) {
            "watermark" => interface.watermark.to_string(),
            "see" => self.see(self.destination(words.at(1))),
            "slot" => self.slot(Sequence(words.number(1))),
            "known" => {
                let sequence = interface.sequence_of(MessageId(id_of(words.at(1))));
                sequence.map_or("no".to_owned(), |s| s.to_string())
            }
            "dead_letters" => {
                let dead_letter = |(key, dead_letter): &(DeadLetterKey, ordo_core::DeadLetter)| {
                    let place = key.destination.map(|d| interface.destination_name(d));
                    let place = place.map_or(String::new(), |name| format!("/{name}"));
                    let as_ = dead_letter
                        .redriven_as
                        .map_or(String::new(), |s| format!(" as {s}"));
                    format!("{}{place} {:?}{as_}", key.sequence, dead_letter.cause)
                };
                super::store::dead_letters(&self.bench.state, interface.id)
                    .iter()
                    .map(dead_letter)
                    .collect::<Vec<_>>()
                    .join(", ")
            }
            "waits" => {
                let next = interface.slot(interface.watermark.next());
                let waits = next.and_then(|slot| interface.wait_of(slot));
                waits.map_or("nothing".to_owned(), |waits| format!("{waits:?}"))
            }
            "stage" => self.stage_state(self.stage(words.at(1))),
            "held" => {
                let scope = words.value("for").map(|name| self.destination(name));
                let held = interface.holds(scope).iter().map(|(key, held)| {
                    let parked = interface
                        .parked(scope, key)
                        .map(|sequence| format!(" {sequence}"));
                    let key = String::from_utf8_lossy(key.bytes()).into_owned();
                    let generation = held.generation;
                    let failed = held.failed;
                    format!("{key} {generation} {failed}:{}", parked.collect::<String>())
                });
                held.collect::<Vec<_>>().join(", ")
            }
            "state" => {
                let slot = interface.slot(Sequence(words.number(1)));
                let details = slot.and_then(|slot| slot.details.as_deref());
                let state = details.map(|details| details.defer_state.clone());
                String::from_utf8_lossy(&state.unwrap_or_default()).into_owned()
            }
            "corrects" => {
                let slot = interface.slot(Sequence(words.number(1)));
                let corrects = interface.corrects(slot.expect("it is not finished"));
                corrects.map_or("nothing".to_owned(), |s| s.to_string())
            }
            "stored" => self.stored(Sequence(words.number(1))),
            "headers" => {
                let slot = interface.slot(Sequence(words.number(1)));
                let slot = slot.expect("it is not finished");
                let body = self
                    .bench
                    .store
                    .body(interface.id, slot.body, slot.header_rows);
                pairs(&body.expect("its body is stored").1).join(" ")
            }
            "kept" => {
                let store = &self.bench.store;
                let sequence = Sequence(words.number(1));
                let body = match store.record(interface.id, sequence) {
                    Some(record) => record.body_of(sequence),
                    None => interface
                        .slot(sequence)
                        .map_or(BodyId::of(sequence), |slot| slot.body),
                };
                pairs(&store.kept_headers(interface.id, sequence, body)).join(" ")
            }
            "trying" => {
                let later = interface.look_ahead_try(self.destination(words.at(1)));
                later.map_or("the head".to_owned(), |later| later.to_string())
            }
            "reason" => {
                let there = interface.destination(self.destination(words.at(1)));
                there.expect("it was named").reason.clone()
            }
            "tries" => {
                let there = interface.destination(self.destination(words.at(1)));
                let there = there.expect("it was named");
                let tries = there.tries.iter();
                let tries: Vec<_> = tries
                    .map(|tried| format!("{:?} {}", tried.kind, tried.reason))
                    .collect();
                let said = format!("turn {} repeats {}: ", there.turn, there.repeats);
                format!("{said}{}", tries.join(", ")).trim_end().to_owned()
            }
            _ => {
                let destination = self.destination(words.at(1));
                let there = interface.destination(destination).expect("it was named");
                let until = if there.is_held() {
                    "decided".to_owned()
                } else {
                    there.suspended_until.to_string()
                };
                format!(
                    "delivered {} skipped {} attempts {} until {until}",
                    there.delivered, there.skipped, there.attempts
                )
            }
        }
    }

    /// Lists the messages of all interfaces that wait for a circuit breaker, each as interface name followed by
    /// sequence.
    pub fn waiting(&self) -> String {
        let mut names = Vec::new();
        for interface in self.bench.state.interfaces() {
            let in_stages = interface.slots().filter_map(|(sequence, slot)| {
                interface.message_waiter(sequence, slot).map(|_| sequence)
            });
            let heads = interface.destinations.iter().filter_map(|there| {
                interface
                    .destination_waiter(there)
                    .map(|_| there.checkpoint.next())
            });
            names.extend(
                in_stages
                    .chain(heads)
                    .map(|sequence| format!("{}{sequence}", interface.name)),
            );
        }
        names.sort();
        names.join(" ")
    }

    /// Lists the messages that failed during outages, each as interface name followed by sequence.
    pub fn casualties(&self) -> String {
        let state = &self.bench.state;
        let all = state
            .breakers()
            .iter()
            .flat_map(|(_, breaker)| breaker.casualties());
        let mut names: Vec<String> = all
            .filter_map(|(id, key)| Some(format!("{}{}", state.interface(id)?.name, key.sequence)))
            .collect();
        names.sort();
        names.join(" ")
    }

    /// Formats the final rejections that are listed for an operator, each as the interface name followed by the
    /// sequence.
    pub fn listed(&self) -> String {
        let listed = self.bench.state.interfaces().flat_map(|interface| {
            let keys = interface.listed_rejections.keys();
            keys.map(|key| format!("{}{}", interface.name, key.sequence))
        });
        let mut names: Vec<String> = listed.collect();
        names.sort();
        names.join(" ")
    }

    /// Returns `yes` if any dependency's circuit breaker has raised an alarm, and `no` otherwise.
    pub fn failing(&self) -> String {
        let state = &self.bench.state;
        let mut breakers = state.breakers().iter();
        let is_failing = breakers.any(|(_, breaker)| breaker.is_failing(state.cluster_time()));
        if is_failing { "yes" } else { "no" }.to_owned()
    }

    /// Renders what the destination's consumer would receive now: `3` for a message, `skip 3` for a skip marker, and
    /// `(3)` for a message that is not routed to the destination.
    fn see(&self, number: DestinationNumber) -> String {
        let interface = self.interface();
        let destination = interface.destination(number).expect("it was named");
        let released = destination.checkpoint.0 + 1..=interface.sendable_through(number).0;
        let one = |sequence: u64| {
            let slot = interface
                .slot(Sequence(sequence))
                .expect("it is not finished");
            match (slot.destinations.contains(number), slot.status_for(number)) {
                (false, _) => format!("({sequence})"),
                (true, Status::Ready) => sequence.to_string(),
                (true, _) => format!("skip {sequence}"),
            }
        };
        released.map(one).collect::<Vec<_>>().join(", ")
    }

    fn slot(&self, sequence: Sequence) -> String {
        let interface = self.interface();
        let Some(slot) = interface.slot(sequence) else {
            return "finished".to_owned();
        };
        let stage = interface.stage_name(slot.stage);
        let status = match slot.status {
            Status::Pending => format!("pending {stage}"),
            Status::Ready => "ready".to_owned(),
            Status::Failed(cause) => format!("failed {stage} {cause:?}"),
            Status::Filtered => format!("filtered {stage}"),
            Status::Cancelled => format!("cancelled {stage}"),
            Status::Parked => format!("parked {stage}"),
        };
        let turn = slot.turn;
        let attempts = slot.attempts;
        let losses = slot.losses;
        let mark = if slot.is_unchained() {
            " unchained"
        } else {
            ""
        };
        format!(
            "{status} turn {turn} attempts {attempts} losses {losses} from {}{mark}",
            slot.not_before
        )
    }

    fn stage_state(&self, stage: StageNumber) -> String {
        let interface = self.interface();
        let generation = interface.stages.get(&stage).map_or(0, |s| s.generation);
        let outage = interface.outage(stage).map(|outage| {
            let until = outage.until;
            let probes = outage.probes;
            let probe = interface.probe(stage);
            let probe = probe.map_or(String::new(), |probe| format!(" tried with {probe}"));
            format!("suspended until {until} probes {probes}{probe}")
        });
        let outage = outage.unwrap_or_else(|| "open".to_owned());
        format!("{outage} generation {generation}")
    }

    fn stored(&self, sequence: Sequence) -> String {
        let id = self.interface().id;
        let store = &self.bench.store;
        let edited = |what: String, body: BodyId| match body.edits() {
            0 => what,
            edits => format!("{what}/{edits}"),
        };
        let mut words = Vec::new();
        for key in store.body_keys() {
            match key {
                Key::Payload(of, at) if (*of, at.origin()) == (id, sequence) => {
                    words.push(edited("payload".to_owned(), *at));
                }
                Key::Headers(of, at, row) if (*of, at.origin()) == (id, sequence) => {
                    words.push(edited(format!("headers{row}"), *at));
                }
                _ => {}
            }
        }
        if store.record(id, sequence).is_some() {
            words.push("record".to_owned());
        }
        words.extend(
            store
                .events(id, sequence)
                .iter()
                .map(|kind| format!("{kind:?}")),
        );
        words.join(" ")
    }
}
