//! Checks that apply emits an effect for every change that the leader loops must know about.

use ordo_core::{
    ClusterTime, DestinationNumber, Effect, InterfaceId, Sequence, Slot, StageNumber, State, Status,
};
use std::collections::BTreeMap;

/// A destination's (checkpoint, epoch, (has a grant holder, has an operator hold), end of pause).
type DestinationEffectInputs = (u64, u64, (bool, bool), u64);

/// A snapshot of the parts of the state whose changes must be announced to the leader loops by effects.
#[derive(Clone, Default)]
pub struct LeaderVisibleState {
    work: BTreeMap<(InterfaceId, Sequence), (u32, ClusterTime)>,
    watermarks: BTreeMap<InterfaceId, Sequence>,
    versions: BTreeMap<InterfaceId, u64>,
    destinations: BTreeMap<(InterfaceId, DestinationNumber), DestinationEffectInputs>,
    /// For each stage that has had an outage: its `generation`, which counts suspensions, resumptions and failed
    /// probes, and the sequence of its probe, if any.
    stages: BTreeMap<(InterfaceId, StageNumber), (u32, Option<Sequence>)>,
}

impl LeaderVisibleState {
    pub fn of(state: &State) -> Self {
        let mut watched = Self::default();
        for interface in state.interfaces() {
            let id = interface.id;
            let pending = |slot: &Slot| slot.status == Status::Pending;
            let pending = interface.slots().filter(|(_, slot)| pending(slot));
            watched
                .work
                .extend(pending.map(|(s, slot)| ((id, s), (slot.turn.0, slot.not_before))));
            watched.watermarks.insert(id, interface.watermark);
            watched.versions.insert(id, interface.config_version);
            for (stage, there) in &interface.stages {
                let probe = there.outage.as_ref().and_then(|outage| outage.probe);
                let seen = (there.generation, probe.map(|(sequence, _)| sequence));
                watched.stages.insert((id, *stage), seen);
            }
            for (number, d) in interface.destinations.iter().enumerate() {
                let number = DestinationNumber(u8::try_from(number).expect("small"));
                let seen = (
                    d.checkpoint.0,
                    d.epoch.0,
                    (d.holder.is_some(), d.operator_hold().is_some()),
                    d.suspended_until.0,
                );
                watched.destinations.insert((id, number), seen);
            }
        }
        watched
    }

    /// Asserts that `effects` contains an effect for each change since `before`.
    pub fn assert_changes_have_effects(&self, before: &Self, effects: &[Effect]) {
        let expect = |changed: bool, effect: Effect| {
            assert!(
                !changed || effects.contains(&effect),
                "{effect:?} is missing from: {effects:?}"
            );
        };
        for (&(interface, sequence), now) in &self.work {
            let changed = before.work.get(&(interface, sequence)) != Some(now);
            expect(
                changed,
                Effect::Work {
                    interface,
                    sequence,
                },
            );
        }
        for (&interface, now) in &self.watermarks {
            let was = before
                .watermarks
                .get(&interface)
                .copied()
                .unwrap_or(Sequence::ZERO);
            expect(was != *now, Effect::Released { interface });
        }
        for (&(interface, stage), now) in &self.stages {
            // A stage's state is also created when a failure there is excused. That suspends nothing, so treat a
            // missing state like the initial one.
            let changed = before.stages.get(&(interface, stage)).unwrap_or(&(0, None)) != now;
            expect(changed, Effect::Stage { interface, stage });
        }
        for &interface in before.versions.keys() {
            let is_gone = !self.versions.contains_key(&interface);
            expect(is_gone, Effect::Interface { interface });
        }
        for (&interface, now) in &self.versions {
            let changed = before.versions.get(&interface) != Some(now);
            expect(changed, Effect::Interface { interface });
        }
        for (&(interface, destination), now) in &self.destinations {
            // The destinations of a new interface need no effect yet.
            let was = before.destinations.get(&(interface, destination));
            let changed = was.is_some_and(|was| was != now);
            expect(
                changed,
                Effect::Destination {
                    interface,
                    destination,
                },
            );
        }
    }

    /// Asserts that the effects with which a new leader resumes cover all pending work, interfaces, destinations and
    /// stages.
    pub fn assert_resumed_by(&self, effects: &[Effect]) {
        let work = |effect: &Effect| match effect {
            Effect::Work {
                interface,
                sequence,
            } => Some((*interface, *sequence)),
            _ => None,
        };
        let resumed_work: Vec<_> = effects.iter().filter_map(work).collect();
        let expected: Vec<_> = self.work.keys().copied().collect();
        assert_eq!(resumed_work, expected, "work resumed");
        let interfaces = self
            .versions
            .keys()
            .map(|&interface| Effect::Interface { interface });
        let destinations = self.destinations.keys();
        let destinations = destinations.map(|&(interface, destination)| Effect::Destination {
            interface,
            destination,
        });
        let stages = self.stages.keys();
        let stages = stages.map(|&(interface, stage)| Effect::Stage { interface, stage });
        for effect in interfaces.chain(destinations).chain(stages) {
            assert!(effects.contains(&effect), "{effect:?} was not resumed");
        }
    }
}
