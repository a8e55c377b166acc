//! `ForgetFinished` and `ForgetIds`: drop old finished messages from deduplication, with their records and payloads.
//!
//! The leader proposes these commands, even for idle interfaces, so that all replicas forget the same messages at the
//! same log index. Records are removed by ranges, which are split around dead letters and open late rejections because
//! those keep their history.

use super::{CommandContext, InterfaceContext};
use crate::command::{ForgetFinished, ForgetIds};
use crate::ids::Sequence;
use crate::mutation::{Key, Mutation};
use crate::reply::{Refusal, Reply};

impl CommandContext<'_> {
    pub(super) fn forget_ids(&mut self, command: &ForgetIds) -> Result<Reply, Refusal> {
        let mut context = self.interface(command.interface)?;
        for id in &command.ids {
            context.delete(Key::StoredId(command.interface, *id));
        }
        Ok(Reply::Done)
    }

    /// Deletes the expired deduplication entries, payloads and records of finished messages. Everything that
    /// deduplication still needs is kept, as is the history of every dead letter that does not expire. A large amount
    /// takes several commands; see [`State::forgettable`](crate::State::forgettable).
    pub(super) fn forget_finished(&mut self, command: &ForgetFinished) -> Result<Reply, Refusal> {
        let mut context = self.interface(command.interface)?;
        if context.interface.is_held() {
            return Ok(Reply::Done);
        }
        context.expire_dedup_entries();
        if context.interface.is_expiry_suspended(context.level) {
            return Ok(Reply::Done);
        }
        let interface = &*context.interface;
        let now = context.clock.cluster_time;
        let old = interface.bodies_expired_through(now);
        context.forget_bodies(old);
        let interface = &*context.interface;
        let through = command
            .through
            .min(Sequence(interface.known_from().0.saturating_sub(1)));
        let mut from = interface.forgotten_through.next();
        if through < from {
            return Ok(Reply::Done);
        }
        let dead_letters = || {
            interface
                .dead_letters
                .iter_from(from)
                .map(|dead_letter| dead_letter.sequence)
        };
        let rejected = || interface.rejected_messages.iter_from(from);
        let mut through = context.limit_to_batch(through, dead_letters());
        through = context.limit_to_batch(through, rejected());
        if interface.config.keep_payload_hours > 0 && interface.bodies_forgotten_through < old {
            // Do not forget messages whose payloads are still stored. Their entries in `hours` determine when those
            // payloads expire.
            through = through.min(interface.bodies_forgotten_through);
        }
        if through < from {
            return Ok(Reply::Done);
        }
        let mut kept: Vec<Sequence> = rejected().take_while(|at| *at <= through).collect();
        context.expire_rejections(from, through);
        let dead_letters = context.interface.dead_letters.iter_from(from);
        let dead_letters = dead_letters.map(|dead_letter| dead_letter.sequence);
        kept.extend(dead_letters.take_while(|at| *at <= through));
        let interface = &mut *context.interface;
        kept.sort_unstable();
        kept.dedup();
        interface.forgotten_through = through;
        if interface
            .hours
            .forget(through, interface.finished_through())
        {
            interface.dirty.hours = true;
        }
        context.forget_terms(through);
        for kept in kept {
            if from < kept {
                context.mutations.push(Mutation::Forget {
                    interface: command.interface,
                    from,
                    through: Sequence(kept.0 - 1),
                });
            }
            from = kept.next();
        }
        if from <= through {
            context.mutations.push(Mutation::Forget {
                interface: command.interface,
                from,
                through,
            });
        }
        Ok(Reply::Done)
    }
}

impl InterfaceContext<'_> {
    /// Deletes a message's record and events if they have expired and no dead letter or late rejection still needs
    /// them.
    pub(super) fn forget_unused_history(&mut self, sequence: Sequence) {
        if !self.interface.has_history(sequence) {
            self.mutations.push(Mutation::Forget {
                interface: self.interface.id,
                from: sequence,
                through: sequence,
            });
        }
    }
}
