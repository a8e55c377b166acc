//! What a migration asks of an interface: its first sequence, and whether it takes new messages.

use super::Interface;
use crate::ids::Sequence;
use crate::reply::Refusal;

impl Interface {
    /// True once it has assigned a sequence.
    #[must_use]
    pub fn has_had_messages(&self) -> bool {
        self.last_sequence >= self.first_sequence
    }

    /// Checks that it has assigned a sequence to a message.
    ///
    /// # Errors
    /// If the sequence is before its first or beyond its last.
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

    /// True if one of its destinations has an operator hold.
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

    /// True for the interface whose grant makes a route of the JMS bridge the active one.
    #[must_use]
    pub fn is_bridge_lock(&self) -> bool {
        self.config.managed_by == "jms-bridge" || self.name.starts_with("jms-bridge/")
    }

    /// Refuses whatever would add a message or an order while it is switched back, or waits for its first sequence.
    pub(crate) const fn check_takes_messages(&self) -> Result<(), Refusal> {
        match (self.forwarding, self.first_sequence_pending) {
            (true, _) => Err(Refusal::SwitchedBack),
            (_, true) => Err(Refusal::FirstSequencePending),
            _ => Ok(()),
        }
    }

    /// Checks a change of its first sequence.
    ///
    /// A consumer remembers the checkpoint of its grant as its position, and so does a branch point. After a decrease,
    /// either would acknowledge messages that were never delivered.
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

    /// Checks that nothing is left, or can still arrive, that the other system would overtake.
    pub(crate) fn check_switch_back(&self) -> Result<(), Refusal> {
        if self.config.draining {
            self.check_drained("switching back")
        } else {
            Err(Refusal::NotDraining)
        }
    }
}
