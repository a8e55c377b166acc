//! The reference model of key holds, which apply to all destinations or to one, and of operator holds.

use super::levels;
use super::model::{DeadLetter, DeliveredContent, InterfaceModel, KeyHoldModel, Message, Status};
use ordo_core::{
    DestinationNumber, EndDeliveryHold, EventKind, FailCause, HoldDelivery, MessageKey, OnFailure,
    Refusal, Reply,
};

/// The reason that is recorded in the dead letter of a parked message.
pub const PARKED: &str = "an earlier message of its key failed";

impl InterfaceModel {
    pub fn hold(&self, scope: Option<u8>, key: Option<&MessageKey>) -> Option<&KeyHoldModel> {
        self.held
            .iter()
            .find(|it| it.scope == scope && Some(&it.key) == key)
    }

    pub fn hold_key(&mut self, scope: Option<u8>, key: MessageKey, failed: u64) {
        self.holds += 1;
        self.held.push(KeyHoldModel {
            scope,
            key,
            generation: self.holds,
            failed,
        });
    }

    /// Returns the dead letters that wait for the end of a key hold: the failed message and the parked ones.
    pub fn kept_by(&self, held: &KeyHoldModel) -> impl Iterator<Item = &DeadLetter> {
        self.dead_letters.iter().filter(|l| {
            let is_its = l.key.1 == held.scope && l.message.key.as_ref() == Some(&held.key);
            is_its && (l.parked || l.key.0 == held.failed)
        })
    }

    /// Returns the sequences that are parked under a key hold, ordered by origin.
    pub fn parked(&self, held: &KeyHoldModel) -> Vec<u64> {
        let mut parked: Vec<_> = self.kept_by(held).filter(|l| l.parked).collect();
        parked.sort_by_key(|l| (l.message.root, l.key));
        parked.iter().map(|l| l.key.0).collect()
    }

    /// Returns true if the message's key is held in `scope`, and a dead letter under that hold has the same or an
    /// earlier origin.
    pub fn follows_held(&self, scope: Option<u8>, message: &Message) -> bool {
        self.hold(scope, message.key.as_ref())
            .is_some_and(|held| self.kept_by(held).any(|l| l.message.root <= message.root))
    }

    pub fn holds_keys_for(&self, number: usize) -> bool {
        self.config.destinations[number].on_failure == OnFailure::HoldKey
    }

    /// Returns the messages after `sequence` that have the same key as `of` and an earlier origin.
    fn earlier_behind(&self, sequence: u64, of: &Message) -> impl Iterator<Item = &Message> {
        let behind = self.messages.iter().skip(sequence as usize);
        behind.filter(|m| m.key.is_some() && m.key == of.key && m.root < of.root)
    }

    /// Returns true if releasing `head` would overtake an earlier origin of the same key that is further back in the
    /// queue. The head must then move to the tail.
    pub fn overtakes(&self, head: &Message) -> bool {
        let passes_stages = |m: &Message| {
            m.only_for.is_some() || m.resend_of.is_none() && m.redriven_for().is_none()
        };
        let may_come = |m: &Message| match m.status {
            Status::Pending | Status::Ready => true,
            Status::Failed(_) => !m.is_without_dead_letter(),
            Status::Filtered | Status::Cancelled | Status::Parked => false,
        };
        let mut earlier = self.earlier_behind(self.watermark(), head);
        self.level >= levels::KEY_ORDER_AT_RELEASE
            && (self.config.hold_key || self.level >= levels::KEY_ORDER_WITHOUT_HOLDS)
            && head.status == Status::Ready
            && passes_stages(head)
            && earlier.any(|m| passes_stages(m) && may_come(m))
    }

    /// Holds the key of a message that a destination has just refused, if the destination holds keys. If the key is
    /// already held, parks the new dead letter under the existing hold.
    pub fn hold_refused_key(&mut self, number: usize, sequence: u64) {
        let scope = Some(number as u8);
        let key = self.message_mut(sequence).key.clone();
        if self.hold(scope, key.as_ref()).is_some() {
            self.dead_letters.last_mut().expect("it was refused").parked = true;
        } else if let Some(key) = key
            && self.holds_keys_for(number)
        {
            self.hold_key(scope, key, sequence);
        } else {
            return;
        }
        self.destinations[number].screened = sequence;
    }

    /// Screens the released messages of each destination for key order, which makes them sendable. Returns true if any
    /// destination advanced.
    pub fn screen(&mut self) -> bool {
        let mut has_moved = false;
        for number in 0..self.destinations.len() {
            for sequence in self.sendable(number) + 1..=self.watermark() {
                if !self.screen_one(number, sequence) {
                    break;
                }
                self.destinations[number].screened = sequence;
                has_moved = true;
            }
        }
        has_moved
    }

    pub fn sendable(&self, number: usize) -> u64 {
        self.checkpoint(number)
            .max(self.destinations[number].screened)
    }

    /// Screens one message for a destination. Parks the message if its key is held, or moves it to the tail if it would
    /// overtake an earlier origin. Returns false if the dead letters have no room for parking it.
    fn screen_one(&mut self, number: usize, sequence: u64) -> bool {
        let scope = Some(number as u8);
        let message = self.message(sequence).expect("it is released");
        let is_held = self.follows_held(scope, message);
        let keeps_order =
            self.holds_keys_for(number) || self.held.iter().any(|it| it.scope == scope);
        let overtakes = self.earlier_behind(sequence, message).any(|m| {
            m.redriven_for() == Some(number)
                && matches!(m.status_for(number), Status::Pending | Status::Ready)
        });
        if self.content_for(sequence, number) != DeliveredContent::Message
            || !(is_held || keeps_order && overtakes)
        {
            return true;
        }
        if is_held && !self.has_capacity_to_park(message) {
            return false;
        }
        let block = self.assign_new_ids(
            (!is_held)
                .then_some((sequence, scope))
                .into_iter()
                .collect::<Vec<_>>(),
        );
        let mut dead_letter = self.dead_letter_for((number, sequence), FailCause::HeldKey, PARKED);
        dead_letter.parked = true;
        self.add_dead_letter(dead_letter);
        self.message_mut(sequence).parked_for.push(number);
        self.message_mut(sequence).events.push(EventKind::Parked);
        self.reenter(block);
        true
    }

    fn one_or_all(&self, only: Option<DestinationNumber>) -> Result<Vec<usize>, Refusal> {
        match only {
            Some(only) => self.number_of(only).map(|number| vec![number]),
            None => Ok((0..self.destinations.len())
                .filter(|number| !self.is_removed(*number))
                .collect()),
        }
    }

    pub fn hold_delivery(&mut self, c: &HoldDelivery) -> Result<Reply, Refusal> {
        let mut destinations = Vec::new();
        for number in self.one_or_all(c.destination)? {
            let there = &mut self.destinations[number];
            let may_add = self.level >= levels::HOLD_REASONS || there.operator_holds.is_empty();
            if may_add && !there.operator_holds.contains(&c.reason) {
                there.operator_holds.push(c.reason.clone());
                there.turn += 1;
                destinations.push(self.config.destinations[number].name.clone());
            }
        }
        Ok(Reply::OperatorHolds {
            destinations,
            ended: Vec::new(),
        })
    }

    pub fn end_delivery_hold(&mut self, c: &EndDeliveryHold) -> Result<Reply, Refusal> {
        if let Some((destination, turn)) = c.destination.zip(c.turn) {
            self.check_turn(destination, turn)?;
        }
        let is_meant = |reason: &mut String| c.reason.as_ref().is_none_or(|it| it == reason);
        let mut destinations = Vec::new();
        let mut ended = Vec::new();
        for number in self.one_or_all(c.destination)? {
            let name = &self.config.destinations[number].name;
            let there = &mut self.destinations[number];
            let over: Vec<_> = there.operator_holds.extract_if(.., is_meant).collect();
            if !over.is_empty() {
                there.turn += 1;
                destinations.push(name.clone());
                ended.extend(over.into_iter().map(|reason| (name.clone(), reason)));
            }
        }
        Ok(Reply::OperatorHolds {
            destinations,
            ended,
        })
    }
}
