//! `Restore` begins a new incarnation with every interface held, and `ReleaseInterfaces` ends those holds.
//!
//! Clients may have seen a later history than the one that was restored. Each interface therefore records its branch
//! point and raises its epochs (guarantee 20), and the holds let an operator reconcile senders and receivers before
//! traffic resumes.
//!
//! Reverting or cloning nodes gives one incarnation several histories. Positions, cursors and idempotency keys name
//! only the incarnation, so after such a fork none of them is trusted, whichever history is restored.

use super::{CommandContext, InterfaceContext};
use crate::audit::AuditRow;
use crate::command::{ReleaseInterfaces, Restore, RunPosition};
use crate::effect::Effect;
use crate::hours::retention_hour_ms;
use crate::ids::{ClusterTime, Incarnation, InterfaceId, ProducerSession, Sequence};
use crate::incarnation::RestorePoint;
use crate::interface::{BranchPoint, Interface, RestoreState, destination_number};
use crate::level::FeatureLevel;
use crate::limits::{RESEND_HOURS, RESTORES_MAX, SESSIONS_MAX};
use crate::mutation::{Key, Mutation, Row};
use crate::reply::{Refusal, Reply};
use crate::shared_history::SharedInterface;
use crate::state::State;

impl CommandContext<'_> {
    pub(super) fn restore(&mut self, command: &Restore) -> Result<Reply, Refusal> {
        self.check_level(FeatureLevel::RESTORES, "a restore")?;
        if !command.forked.is_empty() {
            self.check_level(
                FeatureLevel::FORK_RESTORES,
                "a restore after a revert or clone",
            )?;
        }
        let given = command.incarnation;
        let current = self.state.incarnation();
        if given <= current {
            return Err(Refusal::OldIncarnation { given, current });
        }
        if self.state.restores.len() >= RESTORES_MAX {
            return Err(Refusal::RestoresFull);
        }
        let ids: Vec<InterfaceId> = self
            .state
            .interfaces()
            .map(|interface| interface.id)
            .collect();
        let shared = command.shared.as_deref();
        for id in &ids {
            let mut context = self.any_interface(*id)?;
            if command.forked.contains(&current) {
                let before_fork = SharedInterface::before_fork(context.interface);
                context.begin_incarnation(given, Some(&before_fork));
            } else {
                context
                    .begin_incarnation(given, shared.and_then(|shared| shared.interfaces.get(id)));
            }
            for incarnation in &command.forked {
                context.mark_forked(*incarnation);
            }
        }
        let state = &mut *self.state;
        state.restores.push(RestorePoint {
            incarnation: given,
            previous: current,
            previous_cluster: command.previous_cluster,
            log_index: shared.map_or(command.log_index, |shared| shared.log_index),
            audit_number: shared.map_or(state.audit.last, |shared| shared.audit_number),
            restored_to: command.restored_to,
            at: state.clock.wall_time,
        });
        for restore in &mut state.restores {
            if command.forked.contains(&restore.previous) {
                restore.log_index = 0;
                restore.audit_number = 0;
            }
        }
        let row = Row::Restores(state.restores.clone());
        state.mutations.push(Mutation::Put(Key::Restores, row));
        // Reset the term and number of the last applied proposal, because the new cluster's Raft terms may be lower
        // than the old cluster's.
        state.clock.position = RunPosition::default();
        let detail = format!(
            "cluster {} through log entry {}, from incarnation {current} to {given}; interfaces held: {}",
            command.previous_cluster,
            command.log_index,
            ids.len()
        );
        self.add_audit_row(AuditRow {
            actor: command.actor.clone(),
            why: command.why.clone(),
            action: "restore".to_owned(),
            detail,
            ..AuditRow::default()
        });
        Ok(Reply::Done)
    }

    pub(super) fn release_interfaces(
        &mut self,
        command: &ReleaseInterfaces,
    ) -> Result<Reply, Refusal> {
        self.check_level(FeatureLevel::RESTORES, "releasing interfaces")?;
        let mut interfaces = 0;
        for id in &command.interfaces {
            if self
                .state
                .interface(*id)
                .is_some_and(|interface| command.affects(interface))
            {
                self.any_interface(*id)?.end_holds(command);
                interfaces += 1;
            }
        }
        Ok(Reply::Released { interfaces })
    }
}

impl ReleaseInterfaces {
    /// Returns true if `interface` has a restore hold of a kind that this command ends.
    #[must_use]
    pub fn affects(&self, interface: &Interface) -> bool {
        self.ingest && interface.is_ingest_held() || self.delivery && interface.is_delivery_held()
    }

    /// Builds the single audit row that covers all interfaces released by this command.
    pub(super) fn audit_row(&self, state: &State) -> AuditRow {
        let interfaces = self.interfaces.iter().filter_map(|id| state.interface(*id));
        let changed = interfaces.filter(|interface| self.affects(interface));
        let mut names: Vec<&str> = changed.map(|interface| &*interface.name).collect();
        names.sort_unstable();
        names.dedup();
        let holds = match (self.ingest, self.delivery) {
            (true, true) => "ingest and delivery",
            (true, false) => "ingest",
            (false, _) => "delivery",
        };
        let (interface, detail) = match names[..] {
            [] => ("", holds.to_owned()),
            [name] => (name, holds.to_owned()),
            [first, .., last] => {
                let count = names.len();
                let detail = format!("{holds} of {count} interfaces, from {first} to {last}");
                ("", detail)
            }
        };
        AuditRow {
            action: "release".to_owned(),
            interface: interface.to_owned(),
            detail,
            ..AuditRow::default()
        }
    }
}

impl InterfaceContext<'_> {
    /// Moves the interface to the new `incarnation`: records the branch point, starts the restore holds and fences all
    /// consumers.
    ///
    /// `before_tail`, if given, is the interface's last state known to be shared with the old history, and limits the
    /// branch point.
    fn begin_incarnation(
        &mut self,
        incarnation: Incarnation,
        before_tail: Option<&SharedInterface>,
    ) {
        let interface = &mut *self.interface;
        let now = self.clock.cluster_time;
        let mut branch = BranchPoint {
            incarnation: std::mem::replace(&mut interface.incarnation, incarnation),
            watermark: interface.watermark,
            last_sequence: interface.last_sequence,
        };
        if let Some(shared) = before_tail {
            branch.watermark = branch.watermark.min(shared.watermark);
            branch.last_sequence = branch.last_sequence.min(shared.last_sequence);
        }
        let known_messages = (interface.remembered.counted() + interface.slots.len()) as u64;
        interface.touch_config();
        self.change_holds(|restored| {
            restored.branches.push(branch);
            restored.delivery_held = true;
            restored.ingest_clock.stop(now.0);
            restored.resends_until = ClusterTime::NEVER;
            restored.known_messages = known_messages;
            restored.received_before.clear();
        });
        for number in (0..self.interface.destinations.len()).map(destination_number) {
            self.forget_positions(number, branch.watermark);
            self.begin_epoch(number);
            let destination = self.destination(number);
            destination.epoch = destination.epoch.max(incarnation.first_epoch());
            destination.holder = None;
        }
        if let Some(shared) = before_tail {
            self.adopt_edits(shared);
        }
    }

    /// Marks an earlier incarnation as forked, so that receivers' positions from it are no longer trusted. This
    /// includes positions that currently hold a destination.
    fn mark_forked(&mut self, incarnation: Incarnation) {
        let mut branches = self.interface.branches().iter();
        let place = branches.position(|branch| branch.incarnation == incarnation);
        let Some(place) = place else {
            return;
        };
        if self.interface.has_forked(incarnation) {
            return;
        }
        self.change_restored(|restored| {
            restored.forked.push(incarnation);
            restored.branches[place].watermark = Sequence::ZERO;
        });
        for number in (0..self.interface.destinations.len()).map(destination_number) {
            let ahead = self.destination(number).ahead().copied();
            if let Some(mut ahead) = ahead.filter(|ahead| ahead.incarnation == incarnation) {
                ahead.branch = None;
                self.change_receiver(number, |receiver| receiver.ahead = Some(ahead));
            }
        }
    }

    /// Assigns to the new incarnation all edits of older messages that were made after the `shared` state, in log
    /// entries not known to be committed. The old cluster may have used the same edit numbers for different contents.
    fn adopt_edits(&mut self, shared: &SharedInterface) {
        let id = self.interface.id;
        let incarnation = self.interface.incarnation;
        let edited = self.interface.edits.range(..=shared.last_sequence);
        let edited = edited.filter_map(|(origin, edits)| {
            let before = shared.edits.get(origin).copied().unwrap_or(0);
            (*edits > before).then_some((*origin, before + 1))
        });
        for (origin, first) in edited.collect::<Vec<_>>() {
            let later = self.interface.extras.later_edits.entry(origin).or_default();
            later.retain(|(edit, _)| *edit < first);
            later.push((first, incarnation));
            let row = Row::LaterEdits(later.clone());
            self.put(Key::LaterEdits(id, origin), row);
        }
    }

    /// Gives a new interface the restore holds in `template`. The restore may have lost an interface of the same name,
    /// whose sender has to resend before anything new is accepted or delivered. The new interface has no earlier
    /// incarnation, so it gets no branch point.
    pub(super) fn copy_restore_holds(&mut self, template: &RestoreState) {
        let now = self.clock.cluster_time;
        self.change_holds(|restored| {
            restored.delivery_held = template.delivery_held;
            restored.resends_until = template.resends_until;
            if template.ingest_clock.is_stopped() {
                restored.ingest_clock.stop(now.0);
            }
        });
    }

    fn end_holds(&mut self, command: &ReleaseInterfaces) {
        let now = self.clock.cluster_time;
        self.change_holds(|restored| {
            restored.delivery_held &= !command.delivery;
            if command.ingest && restored.ingest_clock.is_stopped() {
                restored.ingest_clock.start(now.0);
                restored.resends_until = now.after_ms(RESEND_HOURS * retention_hour_ms());
            }
        });
    }

    /// Applies `change` to the interface's restore holds, and updates what depends on them: the cluster's totals, the
    /// silence alarm and the interface's clock.
    fn change_holds(&mut self, change: impl FnOnce(&mut RestoreState)) {
        self.totals.held.remove(self.interface);
        let was_expecting = self.interface.expects_messages();
        self.change_restored(change);
        self.start_silence_alarm(was_expecting);
        self.totals.held.add(self.interface);
        self.set_paused(self.interface.config.paused);
        let interface = self.interface.id;
        self.emit_effect(Effect::Interface { interface });
    }

    fn change_restored(&mut self, change: impl FnOnce(&mut RestoreState)) {
        let restored = self.interface.restored.get_or_insert_default();
        change(restored);
        let row = Row::Restored(restored.clone());
        self.put(Key::Restored(self.interface.id), row);
    }

    /// Returns true if `received` comes from a history lost in a restore. `received` is the sequence in the last
    /// response that the producer session got, as reported with its new message `sequence`.
    ///
    /// A producer that survived the restore keeps reporting that response until it gets a new one. The value is
    /// recognizable only while it is at or beyond the message's own sequence. The value is therefore remembered,
    /// because the new history may reach that sequence before the producer has received any new response.
    pub(super) fn was_received_before_restore(
        &mut self,
        session: ProducerSession,
        received: Sequence,
        sequence: Sequence,
    ) -> bool {
        let Some(restored) = self.interface.restored.as_deref() else {
            return false;
        };
        if restored.received_before.contains(&(session, received)) {
            return true;
        }
        if received >= sequence {
            self.change_restored(
                |RestoreState {
                     received_before, ..
                 }| {
                    received_before.retain(|(other, _)| *other != session);
                    if received_before.len() == SESSIONS_MAX {
                        received_before.remove(0);
                    }
                    received_before.push((session, received));
                },
            );
        }
        received >= sequence
    }
}
