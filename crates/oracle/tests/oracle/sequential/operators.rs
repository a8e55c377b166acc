//! Reads, redrives and discards.

use super::*;

impl Sequential {
    pub(super) fn read_or_operate(&mut self) {
        let call = self.call();
        let idle: Vec<_> = self.dead_letters.keys().cloned().collect();
        if idle.is_empty() || self.chance(0.5) {
            let interface = INTERFACE.into();
            self.record("reader", EventBody::Reading { call, interface });
            self.under_way.push(Call::Read { call, read: None });
            return;
        }
        let (sequence, destination) = idle[self.random.random_range(0..idle.len())].clone();
        let in_place_only = self.chance(0.3);
        let action = if self.chance(0.3) {
            OperatorAction::Discard
        } else {
            OperatorAction::Redrive {
                in_place_only,
                from_original: false,
            }
        };
        let message_id = self.slots[sequence as usize - 1].id;
        let body = EventBody::Operate {
            call,
            interface: INTERFACE.into(),
            sequence,
            message_id,
            destination: destination.clone(),
            action,
        };
        self.record("operator", body);
        self.under_way.push(Call::Operate {
            call,
            sequence,
            destination,
            action,
            result: None,
        });
    }

    pub(super) fn apply_action(
        &mut self,
        sequence: u64,
        destination: Option<Name>,
        action: OperatorAction,
    ) -> OperateResult {
        let refused = |reason: &str| OperateResult::Refused {
            reason: reason.into(),
        };
        let key = (sequence, destination);
        let dead_letter = match self.dead_letters.get(&key) {
            None => return refused("REASON_UNKNOWN_DEAD_LETTER"),
            Some(dead_letter) if dead_letter.redriven_as > 0 => {
                return refused("REASON_BEING_REDRIVEN");
            }
            Some(dead_letter) => dead_letter.clone(),
        };
        let OperatorAction::Redrive { in_place_only, .. } = action else {
            self.dead_letters.remove(&key);
            let Slot { root, sent_as, .. } = dead_letter.slot;
            if self.variants[&sent_as].last() == Some(&root) {
                self.discarded.insert(root);
            }
            return OperateResult::Discarded;
        };
        let in_place = key.1.is_none() && sequence > self.watermark;
        if in_place_only && !in_place {
            return refused("REASON_RELEASED");
        }
        let sequence = if in_place {
            self.dead_letters.get_mut(&key).unwrap().redriven_as = sequence;
            let slot = &mut self.slots[sequence as usize - 1];
            slot.status = Status::Pending;
            slot.turn += 1;
            slot.entered = slot.turn;
            (slot.attempts, slot.losses) = (0, 0);
            slot.redrive_of = sequence;
            sequence
        } else {
            self.redrives += 1;
            let tail = self.slots.len() as u64 + 1;
            self.dead_letters.get_mut(&key).unwrap().redriven_as = tail;
            let named = key
                .1
                .clone()
                .map(|name| vec![name])
                .or(dead_letter.slot.named.clone());
            self.append(Slot {
                id: Uuid::new_v5(&dead_letter.slot.id, &self.redrives.to_be_bytes()),
                stage: dead_letter.stage.unwrap_or(self.shape.stages.len()),
                turn: 1,
                entered: 1,
                attempts: 0,
                losses: 0,
                status: Status::Pending,
                named,
                redrive_of: key.0,
                rejected: Vec::new(),
                events: Vec::new(),
                ..dead_letter.slot
            })
        };
        OperateResult::Redriven {
            in_place,
            sequence,
            overtaken: 0,
        }
    }
}
