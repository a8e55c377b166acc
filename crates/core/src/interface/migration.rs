//! The interface state and checks that a migration needs: the first sequence, and whether new messages are accepted.

use super::Interface;
use crate::ids::Sequence;
use crate::reply::Refusal;

impl Interface {
    /// Returns true if the interface has ever assigned a sequence.
    #[must_use]
    pub fn has_had_messages(&self) -> bool {
        self.last_sequence >= self.first_sequence
    }

    /// Checks that `given` is a sequence that this interface has assigned.
    ///
    /// # Errors
    /// If the sequence is before the interface's first sequence or beyond the last.
    pub fn check_sequence(&self, given: Sequence) -> Result<(), Refusal> {
        let first = self.first_sequence;
        if given == Sequence::ZERO || given > self.last_sequence {
            Err(Refusal::UnknownSequence(given, self.last_sequence))
        } else if given < first {
            Err(Refusal::BeforeFirstSequence { given, first })
        } else {
            Ok(())
        }
    }

    /// Returns true if any destination has an operator hold or a repair hold.
    #[must_use]
    pub fn has_operator_hold(&self) -> bool {
        let mut destinations = self.destinations.iter();
        destinations.any(|destination| destination.operator_hold().is_some())
    }

    /// Gives each destination the operator holds of the template's destination with the same name.
    pub(crate) fn copy_operator_holds(&mut self, template: &Self) {
        for (number, original) in template.numbered_destinations() {
            if let Some(own) = self
                .config
                .destination_number(template.destination_name(number))
            {
                self.destinations[usize::from(own.0)].change_details(|details| {
                    details
                        .extension
                        .operator_holds
                        .clone_from(&original.extension.operator_holds)
                });
            }
        }
    }

    /// Returns true if this interface serves as a lock for the JMS bridge: the bridge instance that has the grant runs
    /// the route.
    #[must_use]
    pub fn is_bridge_lock(&self) -> bool {
        self.config.is_of_bridge_lock(&self.name)
    }

    /// Returns an error if the interface cannot accept new messages or multipart orders, because it is switched back or
    /// its first sequence is pending.
    pub(crate) const fn check_takes_messages(&self) -> Result<(), Refusal> {
        match (self.forwarding, self.first_sequence_pending) {
            (true, _) => Err(Refusal::SwitchedBack),
            (_, true) => Err(Refusal::FirstSequencePending),
            _ => Ok(()),
        }
    }

    /// Checks that the interface's first sequence may be changed to `given`.
    ///
    /// The interface must never have had a message. The value cannot be lowered once there was a consumer or a restore:
    /// a consumer remembers its grant's checkpoint as its position, and a branch point records the watermark. After a
    /// decrease, either would acknowledge messages that were never delivered.
    pub(crate) fn check_first_sequence(&self, given: Sequence) -> Result<(), Refusal> {
        let first = self.first_sequence;
        if self.has_had_messages() {
            return Err(Refusal::FirstSequenceUsed { given, first });
        }
        let mut epochs = self
            .destinations
            .iter()
            .map(|destination| destination.epoch);
        let had_consumer = epochs.any(|epoch| epoch > self.incarnation.first_epoch());
        if given < first && (had_consumer || !self.branches().is_empty()) {
            Err(Refusal::FirstSequenceLowered { given, first })
        } else {
            Ok(())
        }
    }

    /// Checks that the interface is draining and fully drained. Otherwise the other system's new messages could
    /// overtake messages that are still in Ordo or can still arrive.
    pub(crate) fn check_switch_back(&self) -> Result<(), Refusal> {
        if self.config.draining {
            self.check_drained("switching back")
        } else {
            Err(Refusal::NotDraining)
        }
    }
}
