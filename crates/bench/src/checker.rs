//! Checks that one interface delivers every message, in order and unchanged.

use ordo_client::{Delivery, SkipReason, Uuid};

use super::workload::BenchWorkload;

/// Checks the deliveries of one interface against the workload.
#[derive(Debug)]
pub struct DeliveryChecker {
    interface: usize,
    /// The sequence of the last delivery; 0 before the first.
    last: u64,
}

/// The content of a delivery, reduced to the parts that are checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeliveredItem {
    /// A message, with the message number read from its payload; `None` if the payload has the wrong size.
    Message(Option<u64>),
    /// A skip marker, with the reason for skipping.
    Skip(SkipReason),
}

impl DeliveredItem {
    /// Extracts the message number or the skip reason from a delivery.
    pub fn of(delivery: &Delivery, workload: &BenchWorkload) -> Self {
        match delivery.skip_reason() {
            None => Self::Message(workload.number_in(delivery.payload())),
            Some(reason) => Self::Skip(reason),
        }
    }
}

impl DeliveryChecker {
    /// Creates a checker for the interface with this index, which expects sequence 1 first.
    pub fn new(interface: usize) -> Self {
        Self { interface, last: 0 }
    }

    /// Checks the next delivery.
    ///
    /// # Errors
    /// The delivery has an unexpected sequence, id, payload or skip reason. The text describes the mismatch.
    pub fn check(
        &mut self,
        workload: &BenchWorkload,
        sequence: u64,
        message_id: Uuid,
        arrived: DeliveredItem,
    ) -> Result<(), String> {
        let expected = self.last + 1;
        // Continue from the received sequence, so that a gap is reported only once.
        self.last = sequence;
        let name = &workload.names()[self.interface];
        if sequence != expected {
            return Err(format!(
                "{name}: received sequence {sequence}, expected {expected}"
            ));
        }
        let number = workload.number(self.interface, sequence);
        if message_id != workload.message_id(number) {
            return Err(format!("{name}: {sequence} has another message's id"));
        }
        match (arrived, workload.fails(number)) {
            (DeliveredItem::Message(found), false) if found == Some(number) => Ok(()),
            (DeliveredItem::Skip(reason), true) if reason == workload.skip_reason() => Ok(()),
            (DeliveredItem::Message(_), false) => {
                Err(format!("{name}: {sequence} has the wrong payload"))
            }
            (DeliveredItem::Message(_), true) => Err(format!(
                "{name}: {sequence} was delivered although it should fail"
            )),
            (DeliveredItem::Skip(reason), _) => Err(format!(
                "{name}: {sequence} was skipped as {}",
                reason.as_str_name()
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERFACES: usize = 2;
    const INTERFACE: usize = 1;

    /// Messages of which some fail, and the first two sequences of the second interface at which one does not and one does.
    fn workload() -> (BenchWorkload, u64, u64) {
        let workload = BenchWorkload::new(7, INTERFACES, 16, 300);
        let first = |fails| {
            let mut sequences = 1..;
            let found = sequences
                .find(|sequence| workload.fails(workload.number(INTERFACE, *sequence)) == fails);
            found.unwrap_or(0)
        };
        let passes = first(false);
        let fails = first(true);
        (workload, passes, fails)
    }

    /// Checks one delivery of the second interface after those before it.
    fn check(
        workload: &BenchWorkload,
        sequence: u64,
        arrived: DeliveredItem,
    ) -> Result<(), String> {
        let mut checker = DeliveryChecker::new(INTERFACE);
        checker.last = sequence - 1;
        let id = workload.message_id(workload.number(INTERFACE, sequence));
        checker.check(workload, sequence, id, arrived)
    }

    fn right(workload: &BenchWorkload, sequence: u64) -> DeliveredItem {
        let number = workload.number(INTERFACE, sequence);
        if workload.fails(number) {
            DeliveredItem::Skip(SkipReason::Rejected)
        } else {
            DeliveredItem::Message(Some(number))
        }
    }

    #[test]
    fn everything_in_its_place_is_right() {
        let (workload, ..) = workload();
        let mut checker = DeliveryChecker::new(INTERFACE);
        for sequence in 1..=100 {
            let id = workload.message_id(workload.number(INTERFACE, sequence));
            let arrived = right(&workload, sequence);
            assert_eq!(checker.check(&workload, sequence, id, arrived), Ok(()));
        }
    }

    #[test]
    fn a_gap_and_a_repeat_are_one_problem_each() {
        let (workload, ..) = workload();
        let mut checker = DeliveryChecker::new(INTERFACE);
        let results = [1, 2, 4, 5, 5, 6].map(|sequence| {
            let id = workload.message_id(workload.number(INTERFACE, sequence));
            let arrived = right(&workload, sequence);
            checker.check(&workload, sequence, id, arrived).is_ok()
        });
        assert_eq!(results, [true, true, false, true, false, true]);
    }

    #[test]
    fn a_message_in_the_place_of_another_is_wrong() {
        let (workload, passes, _) = workload();
        let number = workload.number(INTERFACE, passes);
        for wrong in [
            Some(number + INTERFACES as u64),
            Some(number - 1),
            Some(0),
            None,
        ] {
            assert!(check(&workload, passes, DeliveredItem::Message(wrong)).is_err());
        }
        let mut checker = DeliveryChecker::new(INTERFACE);
        let other = workload.message_id(workload.number(INTERFACE, 2));
        let arrived = right(&workload, 1);
        assert!(checker.check(&workload, 1, other, arrived).is_err());
    }

    #[test]
    fn only_the_chosen_ones_are_skipped_and_all_of_them() {
        let (workload, passes, fails) = workload();
        let skip = DeliveredItem::Skip;
        assert!(check(&workload, passes, skip(SkipReason::Rejected)).is_err());
        assert!(check(&workload, fails, skip(SkipReason::Losses)).is_err());
        let number = workload.number(INTERFACE, fails);
        assert!(check(&workload, fails, DeliveredItem::Message(Some(number))).is_err());
        assert!(check(&workload, fails, skip(SkipReason::Rejected)).is_ok());
        let retried = workload.with_retries(true);
        assert!(check(&retried, fails, skip(SkipReason::Rejected)).is_err());
        assert!(check(&retried, fails, skip(SkipReason::Attempts)).is_ok());
    }
}
