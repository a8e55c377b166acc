//! Tracks every message of the HL7 demo and prints its outcome.
//!
//! The cluster's watch stream reports the outcome of each sequence for each laboratory, across leader changes. The
//! laboratories report when each message arrived, which gives the delivery latencies.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use ordo_client::proto::{MessageEventKind, WatchEvent, WatchEventKind};
use ordo_client::{Admin, MessageSelector, SkipReason, Uuid};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::timeout;

use super::super::screen::{MessageLine, Screen, Tone};
use super::INTERFACES;
use super::feed::GatewayReply;
use super::messages::{DemoMessage, DemoMessages};
use super::routing::LABS;
use crate::stages::DEMO_STAGES;

/// The demo fails if no event arrives for this long. Exceeds the time for which the hospital retries a message.
const SILENCE_MAX: Duration = Duration::from_secs(150);

/// Something that happened to a message during the demo. In the variants, `index` identifies the interface, `lab` the
/// laboratory, and `place` the message's position among those sent on the interface.
#[derive(Debug)]
pub enum DemoEvent {
    /// The hospital sent the message.
    Sent {
        index: usize,
        place: usize,
        at: Instant,
    },
    /// The gateway replied to the hospital.
    Answered {
        index: usize,
        place: usize,
        at: Instant,
        reply: GatewayReply,
    },
    /// A worker is about to report that the message has completed a stage.
    Worked {
        index: usize,
        id: Uuid,
        sequence: u64,
        stage: usize,
    },
    /// A worker crashed while processing the message.
    Crashed {
        index: usize,
        id: Uuid,
        sequence: u64,
        worker: String,
    },
    /// A laboratory received the message.
    Arrived {
        index: usize,
        lab: usize,
        id: Uuid,
        at: Instant,
    },
    /// The cluster's watch stream reported an event, such as a delivery or a skip.
    Reported(WatchEvent),
    /// Every message has been delivered or skipped. `outcomes` is the total number of deliveries and skips that the
    /// watch stream reports, some of which may still be in flight.
    End { outcomes: u64 },
}

/// The outcomes and latencies observed during the whole run.
#[derive(Debug, Default)]
pub struct RunObservations {
    /// The observations for each interface, in the order of `INTERFACES`.
    pub interfaces: [InterfaceObservations; INTERFACES.len()],
    /// Latency of each delivery, from the hospital's send to the arrival at a laboratory.
    pub from_sent: Vec<Duration>,
    /// Latency of each delivery, from the gateway's acknowledgment to the arrival at a laboratory.
    pub from_accepted: Vec<Duration>,
}

/// The outcomes observed on one interface.
#[derive(Debug, Default)]
pub struct InterfaceObservations {
    /// For each laboratory, the outcome of every sequence that was routed to it, keyed by sequence.
    pub fates: [BTreeMap<u64, SequenceOutcome>; LABS.len()],
    /// Number of messages that finished their stages while an earlier message was still being processed.
    pub early: u64,
}

/// Whether a sequence was delivered to one laboratory or skipped, and which message it carried.
#[derive(Clone, Copy, Debug)]
pub struct SequenceOutcome {
    /// Id under which the hospital sent the message.
    pub id: Uuid,
    /// The message's first sequence.
    pub origin: u64,
    /// Why the message was skipped; `None` if it was delivered.
    pub skipped: Option<SkipReason>,
}

/// Consumes the demo's events, prints each message's progress, and collects the observations for the final report.
pub struct MessageFollower<'a> {
    interfaces: Vec<FollowedInterface<'a>>,
    admin: &'a Admin,
    screen: &'a Screen,
    seen: RunObservations,
    /// Number of outcomes reported so far, one for each sequence and laboratory.
    reported: u64,
    /// The final value of `reported`; `None` until the `End` event announces it.
    expected: Option<u64>,
    /// Number of sequences with an outcome for at least one laboratory. The progress display shows it against `total`,
    /// the number of messages.
    done: u64,
    total: u64,
}

struct FollowedInterface<'a> {
    name: &'static str,
    messages: &'a [DemoMessage],
    by_id: HashMap<Uuid, usize>,
    tracks: Vec<MessageTrack>,
    /// Number of stages that each message has completed, keyed by sequence.
    stages_done: HashMap<u64, usize>,
    /// Sequences after `head` that have finished their stages or were skipped.
    finished: BTreeSet<u64>,
    /// The lowest sequence that has not finished its stages.
    head: u64,
}

#[derive(Clone, Copy, Default)]
struct MessageTrack {
    sent: Option<Instant>,
    accepted: Option<Instant>,
    arrived: [Option<Instant>; LABS.len()],
}

impl<'a> MessageFollower<'a> {
    /// Creates a follower for the messages that the hospital is going to send.
    pub fn new(messages: &'a DemoMessages, admin: &'a Admin, screen: &'a Screen) -> Self {
        let interfaces = INTERFACES
            .iter()
            .zip(&messages.by_interface)
            .map(|((name, _), messages)| FollowedInterface::new(name, messages));
        Self {
            interfaces: interfaces.collect(),
            admin,
            screen,
            seen: RunObservations::default(),
            reported: 0,
            expected: None,
            done: 0,
            total: messages.count(),
        }
    }

    /// Handles events until the cluster has reported as many outcomes as [`DemoEvent::End`] announced.
    pub async fn run(
        mut self,
        mut events: UnboundedReceiver<DemoEvent>,
    ) -> Result<RunObservations> {
        while self.expected != Some(self.reported) {
            let event = timeout(SILENCE_MAX, events.recv()).await.ok().flatten();
            self.handle_event(
                event.context("the cluster did not report the outcome of every message")?,
            )
            .await?;
        }
        Ok(self.seen)
    }

    async fn handle_event(&mut self, event: DemoEvent) -> Result<()> {
        match event {
            DemoEvent::Sent { index, place, at } => {
                self.interfaces[index].tracks[place].sent = Some(at);
            }
            DemoEvent::Answered {
                index,
                place,
                at,
                reply,
            } => self.record_reply(index, place, at, &reply),
            DemoEvent::Worked {
                index,
                id,
                sequence,
                stage,
            } => self.record_stage_completion(index, id, sequence, stage),
            DemoEvent::Crashed {
                index,
                id,
                sequence,
                worker,
            } => {
                let text = format!("{worker} is gone; another worker takes its place");
                self.print(index, id, sequence, ("CRASHED", Tone::Bad), &text);
            }
            DemoEvent::Arrived { index, lab, id, at } => self.record_arrival(index, lab, id, at),
            DemoEvent::Reported(event) => self.record(&event).await?,
            DemoEvent::End { outcomes } => self.expected = Some(outcomes),
        }
        Ok(())
    }

    fn record_reply(&mut self, index: usize, place: usize, at: Instant, reply: &GatewayReply) {
        let interface = &mut self.interfaces[index];
        match reply {
            GatewayReply::Accepted => {
                interface.tracks[place].accepted.get_or_insert(at);
            }
            GatewayReply::Refused { code, text } => {
                let message = &interface.messages[place];
                let text = if message.label == message.control_id {
                    format!("the sender is told {code}: {text}")
                } else {
                    format!("{code} to {}: {text}", message.label)
                };
                let result = ("REFUSED", Tone::Notable);
                interface.print(self.screen, message, None, result, &text);
            }
        }
    }

    fn record_stage_completion(&mut self, index: usize, id: Uuid, sequence: u64, stage: usize) {
        let interface = &mut self.interfaces[index];
        let done = interface.stages_done.entry(sequence).or_default();
        *done = (*done).max(stage + 1);
        if *done < DEMO_STAGES.len() || !interface.finish(sequence) || sequence < interface.head {
            return;
        }
        self.seen.interfaces[index].early += 1;
        let head = interface.head;
        let waits = match interface.stages_done.get(&head) {
            Some(done) if *done < DEMO_STAGES.len() => {
                format!("waits for #{head}, which is in {}", DEMO_STAGES[*done])
            }
            _ => format!("waits for #{head}"),
        };
        self.print(index, id, sequence, ("READY", Tone::Faint), &waits);
    }

    fn record_arrival(&mut self, index: usize, lab: usize, id: Uuid, at: Instant) {
        let interface = &mut self.interfaces[index];
        // Ignore a message that the hospital never sent. The final report counts it as unexpected.
        let Some(&place) = interface.by_id.get(&id) else {
            return;
        };
        let track = &mut interface.tracks[place];
        if track.arrived[lab].is_some() {
            let text = format!("sent again; {} discards the duplicate", LABS[lab]);
            let message = &interface.messages[place];
            let result = ("REPEATED", Tone::Faint);
            interface.print(self.screen, message, None, result, &text);
            return;
        }
        track.arrived[lab] = Some(at);
        let since = |then: Instant| at.saturating_duration_since(then);
        self.seen.from_sent.extend(track.sent.map(since));
        // The laboratory may receive the message before the hospital receives the acknowledgment. That counts as zero
        // latency.
        let accepted = track.accepted.map_or(Duration::ZERO, since);
        self.seen.from_accepted.push(accepted);
    }

    /// Records and prints a delivery or skip that the watch stream reported. Ignores other kinds of event.
    async fn record(&mut self, event: &WatchEvent) -> Result<()> {
        let skipped = match event.kind() {
            WatchEventKind::Delivered => None,
            WatchEventKind::Skipped | WatchEventKind::Cancelled => Some(event.reason()),
            _ => return Ok(()),
        };
        let index = INTERFACES
            .iter()
            .position(|(name, _)| *name == event.interface);
        let lab = LABS.iter().position(|lab| *lab == event.destination);
        let Some((index, lab)) = index.zip(lab) else {
            return Ok(());
        };
        let id = Uuid::from_slice(&event.message_id).unwrap_or_default();
        let sequence = event.sequence;
        let fate = SequenceOutcome {
            id,
            origin: event.origin,
            skipped,
        };
        let fates = &mut self.seen.interfaces[index].fates;
        let is_first = fates.iter().all(|fates| !fates.contains_key(&sequence));
        if fates[lab].insert(sequence, fate).is_some() {
            // A watch that resumes on another node may report an event twice.
            return Ok(());
        }
        self.reported += 1;
        if is_first {
            self.done += 1;
        }
        self.screen.progress(self.done, self.total);
        self.interfaces[index].finish(sequence);
        if skipped.is_none() {
            let text = self.delivery_text(index, lab, id);
            self.print(index, id, sequence, ("DELIVERED", Tone::Good), &text);
        } else if is_first {
            let text = self.skip_text(event).await?;
            self.print(index, id, sequence, ("SKIPPED", Tone::Notable), &text);
        }
        Ok(())
    }

    /// Formats the laboratory's name and the message's latency from send to arrival.
    fn delivery_text(&self, index: usize, lab: usize, id: Uuid) -> String {
        let interface = &self.interfaces[index];
        let track = interface
            .by_id
            .get(&id)
            .map(|place| interface.tracks[*place]);
        let times = track.and_then(|track| track.arrived[lab].zip(track.sent));
        let took = times.map_or(Duration::ZERO, |(arrived, sent)| {
            arrived.saturating_duration_since(sent)
        });
        format!("{}, {:.1} ms", LABS[lab], took.as_secs_f64() * 1e3)
    }

    /// Formats the reason why a sequence was skipped, and whether the message is now a dead letter.
    async fn skip_text(&self, event: &WatchEvent) -> Result<String> {
        if event.reason() == SkipReason::HeldKey {
            return Ok("held: an earlier order for the same patient failed".to_owned());
        }
        let selector = MessageSelector::Sequence(event.sequence);
        let message = self.admin.get_message(&event.interface, selector).await;
        let message = message.with_context(|| {
            let sequence = event.sequence;
            let interface = &event.interface;
            format!("asking why #{sequence} of {interface} was skipped")
        })?;
        let mut events = message.events.iter().rev();
        // Find the latest failure. A redrive by an operator may have followed it and may have a reason too, so skip
        // redrives.
        let failure = events
            .find(|event| !event.reason.is_empty() && event.kind() != MessageEventKind::Redriven);
        let reason = failure.map(|event| format!("{}: {}", event.place, event.reason));
        let now = if event.may_come {
            " (now a dead letter)"
        } else {
            ""
        };
        Ok(reason.unwrap_or_default() + now)
    }

    fn print(&self, index: usize, id: Uuid, sequence: u64, result: (&str, Tone), text: &str) {
        let interface = &self.interfaces[index];
        if let Some(place) = interface.by_id.get(&id) {
            let message = &interface.messages[*place];
            interface.print(self.screen, message, Some(sequence), result, text);
        }
    }
}

impl<'a> FollowedInterface<'a> {
    fn new(name: &'static str, messages: &'a [DemoMessage]) -> Self {
        let mut by_id = HashMap::new();
        for (place, message) in messages.iter().enumerate() {
            if let Some(id) = message.id {
                by_id.entry(id).or_insert(place);
            }
        }
        Self {
            name,
            messages,
            by_id,
            tracks: vec![MessageTrack::default(); messages.len()],
            stages_done: HashMap::new(),
            finished: BTreeSet::new(),
            head: 1,
        }
    }

    /// Records that a sequence needs no more processing, and advances `head`. Returns false if the sequence was already
    /// recorded, which happens when a stage runs twice.
    fn finish(&mut self, sequence: u64) -> bool {
        if sequence < self.head || !self.finished.insert(sequence) {
            return false;
        }
        while self.finished.remove(&self.head) {
            self.head += 1;
        }
        true
    }

    fn print(
        &self,
        screen: &Screen,
        message: &DemoMessage,
        sequence: Option<u64>,
        (word, tone): (&str, Tone),
        text: &str,
    ) {
        screen.message(&MessageLine {
            interface: self.name,
            sequence,
            message_type: &message.message_type,
            control_id: &message.display_id,
            word,
            tone,
            text,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_head_moves_over_everything_that_is_finished() {
        let mut interface = FollowedInterface::new("surgery", &[]);
        assert!(interface.finish(2) && interface.finish(3));
        assert_eq!(interface.head, 1);
        assert!(!interface.finish(3));
        assert!(interface.finish(1));
        assert_eq!(interface.head, 4);
        assert!(!interface.finish(2));
    }
}
