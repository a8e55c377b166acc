//! Detects a stage or receiver that *hangs*: it has several messages, and has answered none for far longer than usual.
//!
//! The periodic sample of the interfaces times the silence of each dependency, so extending or losing a lease does not
//! restart the timer. Any outcome is an answer, including a deferral and a failure. Every node learns the usual time
//! of receivers from the state. Only the leader sees assignments, so a new leader estimates a stage's usual time from
//! the messages that it has applied, until the first report.

use super::activity::SAMPLE_EVERY;
use super::delays::waits_for_deferral;
use super::findings::{InterfaceExamination, InterfaceFinding, SHADOW_PREFIX};
use crate::fixed_map::FixedMap;
use crate::ids::{DestinationKey, MessageRef};
use crate::leader::{LeaderView, Pace, PoolLoad};
use ordo_core::{
    DeadLetterPlace, DependencyId, Destination, DestinationNumber, Interface, InterfaceId,
    Sequence, StageNumber, Status,
};
use ordo_wire::v1::{ProblemDetail, ProblemKind};

/// The shortest silence that counts as a hang.
const SILENT_MS_MIN: u64 = 30_000;
/// The shortest silence that counts as a hang if nothing is known about the usual time.
const FIRST_SILENT_MS_MIN: u64 = 60_000;
/// A silence counts as a hang once it has lasted this many times as long as an answer usually takes.
const USUAL_FACTOR: u64 = 4;
/// The number of messages that a dependency must have to count as hanging. A single one may itself be the cause.
const SEVERAL: usize = 2;
/// Maximum number of a destination's released sequences that are searched for messages.
const SEQUENCES_EXAMINED_MAX: usize = 64;
/// Maximum number of a receiver's answers in one sample that affect its usual time. A sample shows only how long the
/// slowest took.
const ANSWERS_NOTED_MAX: u64 = 8;
/// The most that one sample adds to a timer. A longer interval means that this node stood still, not the dependency.
const STEP_MS_MAX: u64 = 2 * SAMPLE_EVERY.as_millis() as u64;

/// One sample of how long each stage and receiver has been silent.
#[derive(Default)]
pub(super) struct Silences {
    dependencies: FixedMap<DependencyId, Silence>,
    destinations: FixedMap<DestinationKey, DestinationSample>,
    /// For each stage of an interface, one assigned message and the silent workers' dependency.
    assigned: FixedMap<(InterfaceId, StageNumber), (Sequence, DependencyId)>,
}

#[derive(Clone, Copy, Default)]
struct Silence {
    pace: Pace,
    /// Milliseconds for which the dependency has had several messages and answered none; `None` if it has fewer.
    lasted_ms: Option<u64>,
    /// The value of `lasted_ms` from which the dependency hangs.
    limit_ms: u64,
}

#[derive(Clone, Copy)]
struct DestinationSample {
    answers: u64,
    /// Milliseconds for which the consumer has had the head without answering; `None` if it does not have it.
    sent_ms: Option<u64>,
}

/// What the destinations of one receiver have done since the previous sample.
#[derive(Default)]
struct ReceiverTally {
    answers: u64,
    slowest_ms: u64,
    messages: usize,
}

/// Builds the next sample of silences from the previous one.
pub(super) struct SilenceSampler {
    /// Milliseconds since the previous sample; `None` if this node was not caught up then.
    step_ms: Option<u64>,
    receivers: FixedMap<DependencyId, ReceiverTally>,
    sample: Silences,
}

impl Silence {
    fn hung_ms(self) -> Option<u64> {
        self.lasted_ms.filter(|ms| *ms >= self.limit_ms)
    }
}

fn limit_ms(usual_ms: u64) -> u64 {
    SILENT_MS_MIN.max(usual_ms.saturating_mul(USUAL_FACTOR))
}

/// Returns a number that grows with each answer of a destination's consumers. Skip markers are left out, because a
/// relay acknowledges them without asking its receiver.
fn answers_at(destination: &Destination) -> u64 {
    destination.delivered + u64::from(destination.turn.0)
}

/// Counts the messages that a destination's consumer has been sent or is free to take, up to [`SEVERAL`]. A relay
/// waits on purpose while its receiver owes replies, which have their own deadline.
fn messages_with_consumer(
    interface: &Interface,
    number: DestinationNumber,
    destination: &Destination,
    view: &LeaderView<'_>,
) -> usize {
    let sendable = destination.checkpoint.0 + 1..=interface.sendable_through(number).0;
    if sendable.is_empty()
        || !interface.sends_to(destination, view.cluster_time())
        || interface.destination_waiter(destination).is_some()
        || interface.quarantined().is_some()
        || destination
            .awaited()
            .is_some_and(|awaited| awaited.waits_until().is_some())
        || interface
            .destination_name(number)
            .starts_with(SHADOW_PREFIX)
    {
        return 0;
    }
    sendable
        .take(SEQUENCES_EXAMINED_MAX)
        .filter_map(|sequence| interface.slot(Sequence(sequence)))
        .filter(|slot| slot.is_message_for(number))
        .take(SEVERAL)
        .count()
}

impl SilenceSampler {
    pub(super) fn new(earlier: &Silences, elapsed_ms: Option<u64>) -> Self {
        let mut sample = Silences::default();
        sample.destinations.reserve(earlier.destinations.len());
        Self {
            step_ms: elapsed_ms.map(|ms| ms.min(STEP_MS_MAX)),
            receivers: FixedMap::default(),
            sample,
        }
    }

    /// Returns the new value of a running timer, which starts at 0 if it has no `earlier_ms`.
    fn advance(&self, earlier_ms: Option<u64>) -> u64 {
        earlier_ms
            .zip(self.step_ms)
            .map_or(0, |(ms, step_ms)| ms + step_ms)
    }

    pub(super) fn add(&mut self, earlier: &Silences, interface: &Interface, view: &LeaderView<'_>) {
        for (number, destination) in interface.numbered_destinations() {
            let key = DestinationKey {
                interface: interface.id,
                destination: number,
            };
            let before = earlier.destinations.get(&key);
            let answers = answers_at(destination);
            let new_answers = answers.abs_diff(before.map_or(0, |before| before.answers));
            let earlier_ms = before.and_then(|before| before.sent_ms);
            let unanswered_ms = if new_answers == 0 { earlier_ms } else { None };
            let messages = messages_with_consumer(interface, number, destination, view);
            let sent_ms = (messages > 0).then(|| self.advance(unanswered_ms));
            if answers > 0 || messages > 0 {
                self.sample
                    .destinations
                    .insert(key, DestinationSample { answers, sent_ms });
            }
            let tally = self.receivers.entry(destination.dependency).or_default();
            tally.messages += messages;
            if new_answers > 0 && self.step_ms.is_some() {
                tally.answers += new_answers;
                tally.slowest_ms = tally.slowest_ms.max(earlier_ms.unwrap_or(0));
            }
        }
    }

    /// Completes the sample, after all interfaces have been added.
    pub(super) fn finish(
        mut self,
        earlier: &Silences,
        late_after_ms: u64,
        view: &LeaderView<'_>,
    ) -> Silences {
        let before = |dependency| {
            earlier
                .dependencies
                .get(&dependency)
                .copied()
                .unwrap_or_default()
        };
        for (dependency, tally) in std::mem::take(&mut self.receivers) {
            self.add_receiver(dependency, &tally, before(dependency));
        }
        for load in view.pool_loads() {
            self.add_pool(&load, before(load.dependency), late_after_ms, view);
        }
        self.sample
    }

    fn add_receiver(&mut self, dependency: DependencyId, tally: &ReceiverTally, before: Silence) {
        let mut pace = before.pace;
        for _ in 0..tally.answers.min(ANSWERS_NOTED_MAX) {
            pace.note_answer(tally.slowest_ms);
        }
        let earlier_ms = if tally.answers == 0 {
            before.lasted_ms
        } else {
            None
        };
        let silence = Silence {
            pace,
            lasted_ms: (tally.messages >= SEVERAL).then(|| self.advance(earlier_ms)),
            limit_ms: pace.usual_ms().map_or(FIRST_SILENT_MS_MIN, limit_ms),
        };
        self.sample.dependencies.insert(dependency, silence);
    }

    fn add_pool(
        &mut self,
        load: &PoolLoad,
        before: Silence,
        late_after_ms: u64,
        view: &LeaderView<'_>,
    ) {
        let earlier_ms = if load.pace.answers == before.pace.answers {
            before.lasted_ms
        } else {
            None
        };
        // After their leases have expired, messages are queued again, and may be assigned one at a time or not at all.
        let has_several = load.assigned.len() >= SEVERAL
            || load.has_queue && (!load.assigned.is_empty() || earlier_ms.is_some());
        let silence = Silence {
            pace: load.pace,
            lasted_ms: has_several.then(|| self.advance(earlier_ms)),
            limit_ms: load.pace.usual_ms().map_or_else(
                || first_limit_ms(load, view).min(late_after_ms.max(FIRST_SILENT_MS_MIN)),
                limit_ms,
            ),
        };
        self.sample.dependencies.insert(load.dependency, silence);
        if silence.hung_ms().is_some() {
            for message in &load.assigned {
                let interface = view.state.interface(message.interface);
                if let Some(slot) = interface.and_then(|it| it.slot(message.sequence)) {
                    let place = (message.interface, slot.stage);
                    self.sample
                        .assigned
                        .insert(place, (message.sequence, load.dependency));
                }
            }
        }
    }
}

/// Returns the silence that counts as a hang for workers that have not reported to this leader. The mean time in the
/// stage includes queues and deferrals, so it is an upper bound on the usual time. Without one, a long lease or
/// `work_ms_max` shows that the stage is meant to be slow.
fn first_limit_ms(load: &PoolLoad, view: &LeaderView<'_>) -> u64 {
    let times = view.state.timings().stages.get(&*load.stage);
    if let Some(mean_ms) = times.and_then(|times| times.sum_ms.checked_div(times.count())) {
        return limit_ms(mean_ms);
    }
    let config = load.assigned.first().and_then(|message| {
        let config = &view.state.interface(message.interface)?.config;
        config.stage(config.stage_number(&load.stage)?)
    });
    let allowed_ms = config.map_or(0, |stage| stage.lease_ms.max(stage.work_ms_max));
    FIRST_SILENT_MS_MIN.max(allowed_ms.into())
}

impl InterfaceExamination<'_> {
    /// Adds a finding to `found` for each stage and destination of the interface that waits for a hanging dependency.
    pub(super) fn add_hangs(&self, found: &mut Vec<InterfaceFinding>) {
        let interface = self.interface;
        if interface.window() > 0 && !interface.is_work_stopped() {
            let stages = interface.config.all_stages();
            for hang in stages.filter_map(|(stage, _)| self.hang_in(stage)) {
                // Workers that have stopped extending their leases count as missing, although they are connected.
                found.retain(|it| it.kind != ProblemKind::NoWorkers || it.place != hang.place);
                found.push(hang);
            }
        }
        for (number, destination) in interface.numbered_destinations() {
            let Some(hang) = self.hang_at(number, destination) else {
                continue;
            };
            let delayed = found.iter_mut().find(|finding| {
                finding.place == hang.place
                    && matches!(
                        finding.kind,
                        ProblemKind::DeliveryStuck
                            | ProblemKind::DestinationRetrying
                            | ProblemKind::DestinationUnreachable
                            | ProblemKind::MessageSuspendsDestination
                    )
            });
            match delayed {
                None => found.push(hang),
                Some(delayed) if is_replaced_by_hang(delayed) => *delayed = hang,
                Some(_) => {}
            }
        }
    }

    fn hang_in(&self, stage: StageNumber) -> Option<InterfaceFinding> {
        let interface = self.interface;
        let silences = &self.standstills.silences;
        let pools = || {
            self.view
                .pools_serving(interface.stage_name(stage), &interface.name)
        };
        let hung = |(dependency, pace): (DependencyId, Pace)| {
            let silence = silences.dependencies.get(&dependency)?;
            (silence.pace.answers == pace.answers).then_some((dependency, silence.hung_ms()?))
        };
        let (dependency, hung_ms) = pools().find_map(hung)?;
        let is_in_stage = |sequence: &Sequence| {
            let slot = interface.slot(*sequence);
            slot.is_some_and(|slot| slot.status == Status::Pending && slot.stage == stage)
        };
        let head = Some(interface.watermark.next()).filter(|head| {
            let message = MessageRef {
                interface: interface.id,
                sequence: *head,
            };
            (!waits_for_deferral(interface) || self.view.is_assigned(message))
                && interface.outage(stage).is_none()
                && pools().all(|pool| hung(pool).is_some())
        });
        let assigned = silences.assigned.get(&(interface.id, stage));
        let assigned = assigned.filter(|(_, holder)| *holder == dependency);
        let sequence = head
            .into_iter()
            .chain(assigned.map(|(sequence, _)| *sequence))
            .find(is_in_stage)?;
        let waiting = interface.last_sequence.0 - sequence.0 + 1;
        Some(self.hang(
            DeadLetterPlace::Stage(stage),
            dependency,
            hung_ms,
            sequence,
            waiting,
        ))
    }

    fn hang_at(
        &self,
        number: DestinationNumber,
        destination: &Destination,
    ) -> Option<InterfaceFinding> {
        let interface = self.interface;
        let silences = &self.standstills.silences;
        let hung_ms = silences
            .dependencies
            .get(&destination.dependency)?
            .hung_ms()?;
        let sampled = silences.destinations.get(&DestinationKey {
            interface: interface.id,
            destination: number,
        });
        let is_silent = sampled.map_or(0, |sampled| sampled.answers) == answers_at(destination);
        (is_silent && messages_with_consumer(interface, number, destination, self.view) > 0).then(
            || {
                let waiting = interface.watermark.0 - destination.checkpoint.0;
                let head = destination.checkpoint.next();
                self.hang(
                    DeadLetterPlace::Destination(number),
                    destination.dependency,
                    hung_ms,
                    head,
                    waiting,
                )
            },
        )
    }

    fn hang(
        &self,
        place: DeadLetterPlace,
        dependency: DependencyId,
        hung_ms: u64,
        head: Sequence,
        waiting: u64,
    ) -> InterfaceFinding {
        let since_ms = self.view.wall_time.0.saturating_sub(hung_ms);
        InterfaceFinding {
            place: Some(place),
            dependency: Some(dependency),
            head: (head, 0),
            ..InterfaceFinding::new(ProblemKind::DependencyHangs, since_ms, waiting)
        }
    }
}

/// Returns true for a warning about one delayed delivery that names no cause which an operator could remove.
fn is_replaced_by_hang(delayed: &InterfaceFinding) -> bool {
    delayed.kind == ProblemKind::DestinationRetrying
        || matches!(
            delayed.detail,
            ProblemDetail::ReceiverBusy | ProblemDetail::MessageUnanswered
        )
}
