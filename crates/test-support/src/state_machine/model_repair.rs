//! The reference model of operators' commands: decisions, redrives, cancellations, ending key holds, resends and
//! reprocessing.

use super::levels;
use super::model::{Body, DeadLetter, InterfaceModel, Message, ModelWait, Status, size_of};
use bytes::Bytes;
use ordo_core::{
    BodyId, Cancel, DeadLetterKey, Decision, DestinationNumber, DiscardDeadLetters, Edit,
    EventKind, GiveUpCause, MessageId, MessageKey, RedriveDeadLetter, RedriveDeadLetters, Refusal,
    Reply, Reprocess, Resend, ResendMessage, Resolve, ResolveKey, Sequence, Turn, WatchKind,
    merge_headers,
};

/// The key of a dead letter: the sequence, and the destination number if the message failed in delivery.
type ModelDeadLetterKey = (u64, Option<u8>);

pub fn key(key: DeadLetterKey) -> ModelDeadLetterKey {
    (key.sequence.0, key.destination.map(|d| d.0))
}

impl InterfaceModel {
    fn idle_dead_letter(&self, key_: DeadLetterKey) -> Result<&DeadLetter, Refusal> {
        let at = key(key_);
        let dead_letter = self
            .dead_letter(at)
            .ok_or(Refusal::UnknownDeadLetter(key_))?;
        if self.waits_for_its_key(at) {
            return Err(Refusal::KeyIsHeld(key_.sequence));
        }
        match dead_letter.redriven_as {
            None => Ok(dead_letter),
            Some(sequence) => Err(Refusal::BeingRedriven(Sequence(sequence))),
        }
    }

    /// Returns true if the dead letter is under a key hold. Such a dead letter changes only through a decision about
    /// the key, or by being cancelled.
    pub fn waits_for_its_key(&self, at: ModelDeadLetterKey) -> bool {
        self.held
            .iter()
            .any(|held| self.kept_by(held).any(|l| l.key == at))
    }

    pub fn discard(&mut self, c: DeadLetterKey, now: u64) -> Result<Reply, Refusal> {
        self.idle_dead_letter(c)?;
        self.discard_one(key(c), now);
        Ok(Reply::Done)
    }

    /// Keeps the id of a message known to deduplication for another day after an operator has given up on the message.
    pub fn retain_id(&mut self, root: u64, now: u64) {
        let is_known = self.is_known(root) || self.message_mut(root).variant;
        if is_known && self.level >= levels::RETAINED_IDS {
            self.message_mut(root).variant = true;
            self.message_mut(root).retained_since = Some(now);
        }
    }

    pub fn discard_one(&mut self, at: ModelDeadLetterKey, now: u64) {
        let root = self.message_mut(at.0).root;
        self.retain_id(root, now);
        self.message_mut(at.0).events.push(EventKind::Discarded);
        self.dead_letters
            .retain(|dead_letter| dead_letter.key != at);
        self.emit_watch_event(at.0, at.1.map(usize::from), WatchKind::Discarded);
        self.let_correct(root, None);
        if self.is_in_place(at) {
            self.give_up(at.0, GiveUpCause::Discarded);
        }
    }

    pub fn let_correct(&mut self, root: u64, rejection: Option<super::model::Rejection>) {
        let sent_as = self.message(root).expect("in range").sent_as;
        let newest = self.variants(sent_as).last().copied();
        if newest.or_else(|| self.known(sent_as)) == Some(root) {
            let root = self.message_mut(root);
            root.variant = true;
            root.discarded = true;
            root.rejection = rejection;
        }
    }

    /// Discards several dead letters atomically: if one is refused, none is discarded.
    pub fn discard_many(&mut self, c: &DiscardDeadLetters, now: u64) -> Result<Reply, Refusal> {
        let mut keys = c.keys.clone();
        keys.sort();
        keys.dedup();
        for key in &keys {
            self.idle_dead_letter(*key)?;
        }
        for key in keys {
            self.discard(key, now)?;
        }
        Ok(Reply::Done)
    }

    /// Returns true if the dead letter would be redriven under its own sequence, because it failed in a stage and is
    /// not released yet.
    fn is_in_place(&self, at: ModelDeadLetterKey) -> bool {
        at.1.is_none() && !self.message(at.0).expect("it had a sequence").released
    }

    pub fn redrive(&mut self, c: &RedriveDeadLetter) -> Result<Reply, Refusal> {
        let at = key(c.key);
        self.idle_dead_letter(c.key)?;
        let in_place = self.is_in_place(at);
        if !in_place && c.in_place_only {
            return Err(Refusal::Released(c.key.sequence));
        }
        let old = self.dead_letter(at).expect("it was just read").message.id;
        let id = if in_place { old } else { self.derived_id(old) };
        if let Some(edit) = &c.edit {
            self.edit_dead_letter(at, edit);
        }
        if in_place {
            self.redrive_in_place(at.0);
            let sequence = c.key.sequence;
            return Ok(Reply::Redriven { in_place, sequence });
        }
        self.reenter(vec![(at, id)]);
        Ok(Reply::Redriven {
            in_place,
            sequence: Sequence(self.last()),
        })
    }

    fn redrive_in_place(&mut self, sequence: u64) {
        let at = (sequence, None);
        let mut dead_letters = self.dead_letters.iter_mut();
        let dead_letter = dead_letters
            .find(|dead_letter| dead_letter.key == at)
            .expect("it failed");
        dead_letter.redriven_as = Some(sequence);
        let failed = dead_letter.message.clone();
        self.note_redrive(at);
        self.note_decision(sequence);
        let outages = self
            .stages
            .get(failed.stage)
            .map_or(0, |stage| stage.outages);
        let message = self.message_mut(sequence);
        if (failed.stage, failed.stages_passed()) != (message.stage, message.stages_passed()) {
            message.outages_before = outages;
        }
        message.stage = failed.stage;
        message.list = failed.list;
        message.key = failed.key;
        message.named = failed.named;
        message.defer_state = failed.defer_state;
        message.events.push(EventKind::Redriven);
        message.body = failed.body;
        message.edit = failed.edit;
        message.headers_set = failed.headers_set;
        message.status = if message.stages_left().is_empty() {
            Status::Ready
        } else {
            Status::Pending
        };
        message.turn += 1;
        message.entered = message.turn;
        message.reset_stage_counters();
        message.redrive_of = Some(at);
    }

    /// Redrives several dead letters atomically: if one is refused, none is redriven.
    pub fn redrive_many(&mut self, c: &RedriveDeadLetters) -> Result<Reply, Refusal> {
        let mut keys = c.keys.clone();
        keys.sort();
        keys.dedup();
        for key in &keys {
            self.idle_dead_letter(*key)?;
        }
        let keys: Vec<ModelDeadLetterKey> = keys.into_iter().map(key).collect();
        let (here, tail): (Vec<ModelDeadLetterKey>, Vec<ModelDeadLetterKey>) =
            keys.iter().partition(|at| self.is_in_place(**at));
        self.check_backlog(tail.len())?;
        let block = if self.level >= levels::REDRIVES_BY_ORIGIN {
            self.block_by_origin(tail)
        } else {
            self.assign_new_ids(tail)
        };
        let watermark = Sequence(self.watermark());
        for at in &here {
            self.redrive_in_place(at.0);
        }
        let first = Sequence(self.last() + 1);
        let messages = block.len() as u64;
        self.reenter(block);
        Ok(Reply::RedrivenAll {
            watermark,
            first,
            messages,
        })
    }

    /// Derives an unused id from `old` for a copy of the message. The id also depends on the counter `redrives`, which
    /// is raised until the id is unused.
    pub fn derived_id(&mut self, old: MessageId) -> MessageId {
        loop {
            self.redrives += 1;
            let id = old.derived(self.redrives);
            let is_order = self.orders.iter().any(|order| order.id == id);
            if self.known(id).is_none() && self.variants(id).is_empty() && !is_order {
                return id;
            }
        }
    }

    fn check_backlog(&self, count: usize) -> Result<(), Refusal> {
        let count = count as u64;
        let backlog = self.config.backlog;
        if self.watermark() - self.finished() + count > backlog {
            Err(Refusal::BlockTooLarge { count, backlog })
        } else {
            Ok(())
        }
    }

    /// Assigns a new derived id to each message that is about to re-enter at the tail.
    pub fn assign_new_ids(
        &mut self,
        members: Vec<ModelDeadLetterKey>,
    ) -> Vec<(ModelDeadLetterKey, MessageId)> {
        let mut block = Vec::new();
        for at in members {
            let id = self.message(at.0).expect("it had a sequence").id;
            block.push((at, self.derived_id(id)));
        }
        block
    }

    fn block_by_origin(
        &mut self,
        members: Vec<ModelDeadLetterKey>,
    ) -> Vec<(ModelDeadLetterKey, MessageId)> {
        let mut block = self.assign_new_ids(members);
        block.sort_by_key(|((s, _), _)| (self.message(*s).expect("in range").root, *s));
        block
    }

    /// Appends a copy of each message under the new id. A failed or parked message is copied from its dead letter, and
    /// any other message from its current state.
    pub fn reenter(&mut self, block: Vec<(ModelDeadLetterKey, MessageId)>) {
        for ((sequence, _), _) in &block {
            let message = self.message_mut(*sequence);
            if !message.released {
                message.status = Status::Parked;
                message.turn += 1;
            }
        }
        for (at, id) in block {
            let next = self.last() + 1;
            let message = self.message_mut(at.0);
            message.events.push(EventKind::Redriven);
            let idle = self.dead_letter(at).filter(|l| l.redriven_as.is_none());
            let (mut again, redriven) = match idle {
                Some(dead_letter) => {
                    let mut again = dead_letter.message.clone();
                    again.turn = 1;
                    again.entered = 1;
                    again.reset_stage_counters();
                    again.redrive_of = Some(at);
                    (again, Some(at))
                }
                None => {
                    let old = self.message_mut(at.0);
                    let again = old.clone();
                    let redriven = old.redrive_of.take();
                    (again, redriven)
                }
            };
            for dead_letter in &mut self.dead_letters {
                if Some(dead_letter.key) == redriven {
                    dead_letter.redriven_as = Some(next);
                    dead_letter.parked = false;
                }
            }
            if let Some(at) = redriven {
                self.note_redrive(at);
            }
            again.id = id;
            again.session = None;
            self.push_copy(again);
        }
    }

    /// Appends a copy of a message at the tail, after resetting the fields that a copy does not inherit.
    pub fn push_copy(&mut self, mut message: Message) {
        message.ends = vec![None; self.destinations.len()];
        message.released = false;
        message.finished_at = None;
        message.derived = true;
        message.variant = false;
        message.events.clear();
        message.cancelled_for.clear();
        message.parked_for.clear();
        message.original = None;
        message.keeps_root = false;
        let root = message.root;
        if self.is_known(root) {
            self.message_mut(root).variant = true;
        }
        let stage = self.stages.get(message.stage);
        message.outages_before = stage.map_or(0, |stage| stage.outages);
        self.push(message);
    }

    /// Stores edited contents for the origin `root`. Returns the number of the edit and the new contents.
    pub fn edit(&mut self, root: u64, edit: &Edit) -> (u16, Body) {
        let stored = self.stored.iter().filter(|(of, _, _)| *of == root);
        let number = stored
            .filter(|(_, edit, _)| *edit <= ordo_core::limits::EDITS_MAX)
            .map(|(_, edit, _)| edit + 1)
            .max()
            .unwrap_or(1);
        self.stored.insert((root, number, None));
        if !edit.headers.is_empty() {
            self.stored.insert((root, number, Some(0)));
        }
        let body = Body {
            payload: edit.payload.clone(),
            headers: merge_headers(1, [(0, edit.headers.clone())]),
        };
        (number, body)
    }

    fn edit_dead_letter(&mut self, at: ModelDeadLetterKey, edit: &Edit) {
        let root = self.dead_letter(at).expect("it is there").message.root;
        let (number, body) = self.edit(root, edit);
        let holds_key = self.waits_for_its_key(at);
        let mut dead_letters = self.dead_letters.iter_mut();
        let dead_letter = dead_letters
            .find(|dead_letter| dead_letter.key == at)
            .expect("it is there");
        dead_letter.message.headers_set = size_of(&edit.headers);
        dead_letter.message.edit = number;
        dead_letter.message.body = body;
        if edit.is_original && self.level >= levels::ORIGINALS {
            let message = &mut dead_letter.message;
            if let Some(destination) = at.1 {
                message.only_for = Some(vec![destination]);
            }
            message.named = message.only_for.clone();
            message.start_with(&self.list);
            message.defer_state = Bytes::new();
            if let Some(key) = &message.producer_key
                && !holds_key
            {
                message.key.clone_from(key);
            }
        } else if self.level >= levels::REPROCESSED_EDITS
            && self.config.keep_original
            && !dead_letter.message.stages_left().is_empty()
        {
            self.stored.insert((root, u16::MAX - number, None));
        }
        self.message_mut(at.0).events.push(EventKind::Edited);
    }

    fn check_unreleased(&self, given: Sequence) -> Result<&Message, Refusal> {
        let last = Sequence(self.last());
        let message = self.message(given.0);
        match message.ok_or(Refusal::UnknownSequence(given, last))? {
            message if message.released => Err(Refusal::Released(given)),
            message
                if message.given_up == Some(GiveUpCause::Rejected)
                    && self.dead_letter((given.0, None)).is_none() =>
            {
                Err(Refusal::FinallyRejected(given))
            }
            message => Ok(message),
        }
    }

    /// Checks the turn that a command for a dead letter may name. If a turn is given, the message must be unreleased
    /// and in that turn.
    pub fn check_seen(&self, sequence: Sequence, given: Option<Turn>) -> Result<(), Refusal> {
        let Some(given) = given else { return Ok(()) };
        match Turn(self.check_unreleased(sequence)?.turn) {
            current if current == given => Ok(()),
            current => Err(Refusal::StaleDecision { given, current }),
        }
    }

    /// Applies an operator's decision about an unreleased message, or the timeout of the message's hold.
    pub fn resolve(&mut self, c: &Resolve, now: u64) -> Result<Reply, Refusal> {
        let sequence = c.sequence.0;
        let message = self.check_unreleased(c.sequence)?;
        let current = Turn(message.turn);
        if let Some(given) = c.turn.filter(|given| *given != current) {
            return Err(Refusal::StaleDecision { given, current });
        }
        if matches!(c.decision, Decision::Retry)
            && self.level >= levels::RETRY_DELAYED
            && self.end_delay(sequence, now)
        {
            return Ok(Reply::Resolved {
                turn: current,
                released: 0,
            });
        }
        if matches!(c.decision, Decision::Skip) && self.skip_suspect(sequence, now) {
            return Ok(Reply::Resolved {
                turn: current.next(),
                released: 0,
            });
        }
        let message = self.message(sequence).expect("in range");
        if !matches!(message.status, Status::Failed(_)) {
            return Err(Refusal::NotFailed(c.sequence));
        }
        let is_next = sequence == self.watermark() + 1;
        let waits = self.wait_reason(message);
        let at = DeadLetterKey::of(c.sequence);
        match &c.decision {
            Decision::BypassBreaker => unreachable!("the model has no breaker"),
            Decision::Retry => {
                self.idle_dead_letter(at)?;
                self.redrive_in_place(sequence);
            }
            Decision::Edit(edit) => {
                self.idle_dead_letter(at)?;
                self.edit_dead_letter((sequence, None), edit);
                self.redrive_in_place(sequence);
            }
            Decision::Skip => self.give_up(sequence, GiveUpCause::ByOperator),
            Decision::TimeUp => match waits {
                Some(ModelWait::Until(until)) if is_next && until <= self.clock => {
                    self.give_up(sequence, GiveUpCause::ByTime);
                }
                _ => return Err(Refusal::StillHeld(c.sequence)),
            },
        }
        Ok(Reply::Resolved {
            turn: Turn(self.message(sequence).expect("in range").turn),
            released: 0,
        })
    }

    fn give_up(&mut self, sequence: u64, by: GiveUpCause) {
        if by != GiveUpCause::ByTime {
            self.note_decision(sequence);
        }
        let message = self.message_mut(sequence);
        message.turn += 1;
        if message.given_up != Some(GiveUpCause::Rejected) {
            message.given_up = Some(by);
        }
        message.events.push(EventKind::GivenUp);
    }

    /// Resets the count of consecutive failures if the operator's decision is about the first unreleased message.
    fn note_decision(&mut self, sequence: u64) {
        if sequence == self.watermark() + 1 {
            self.failures = 0;
        }
    }

    /// Cancels a message that is not released.
    pub fn cancel(&mut self, c: &Cancel) -> Result<Reply, Refusal> {
        let at = (c.sequence.0, None);

        match self.check_unreleased(c.sequence)?.status {
            Status::Cancelled => return Ok(Reply::Done),
            Status::Filtered | Status::Parked => {
                return Err(Refusal::SkipMarker(c.sequence));
            }
            Status::Pending | Status::Ready => {}
            Status::Failed(_) => self
                .dead_letters
                .retain(|dead_letter| dead_letter.key != at),
        }
        let message = self.message_mut(c.sequence.0);
        message.status = Status::Cancelled;
        message.turn += 1;
        message.events.push(EventKind::Cancelled);
        Ok(Reply::Done)
    }

    /// Cancels a message whose dead letter is under a key hold.
    pub fn cancel_kept(&mut self, c: &Cancel, now: u64) -> Reply {
        let at = (c.sequence.0, c.destination.map(|d| d.0));
        let root = self.message_mut(at.0).root;
        self.retain_id(root, now);
        self.dead_letters.retain(|l| l.key != at);
        self.emit_watch_event(at.0, at.1.map(usize::from), WatchKind::Cancelled);
        self.message_mut(at.0).events.push(EventKind::Cancelled);
        // A key hold ends once no dead letter waits under it.
        let mut held = self.held.clone();
        held.retain(|held| self.kept_by(held).next().is_some());
        self.held = held;
        Reply::Done
    }

    /// Returns the unreleased sequences of `key` that could still be delivered.
    fn unreleased_of(&self, key: &MessageKey) -> Vec<u64> {
        let of_key = |sequence: &u64| {
            let message = self.message(*sequence).expect("in range");
            let goes_on = match message.status {
                Status::Pending | Status::Ready => true,
                Status::Failed(_) => message.given_up.is_none(),
                Status::Filtered | Status::Cancelled | Status::Parked => false,
            };
            message.key.as_ref() == Some(key) && goes_on
        };
        (self.watermark() + 1..=self.last())
            .filter(of_key)
            .collect()
    }

    /// Ends the hold of a key, and appends copies of the key's undelivered messages in origin order.
    pub fn resolve_key(&mut self, c: &ResolveKey) -> Result<Reply, Refusal> {
        let scope = c.destination.map(|d| d.0);
        let held = self.hold(scope, Some(&c.key)).cloned();
        let held = held.ok_or(Refusal::KeyNotHeld)?;
        let given = c.generation;
        let current = held.generation;
        if given != current {
            return Err(Refusal::StaleHold { given, current });
        }
        let mut members = self.parked(&held);
        let failed = self.dead_letter((held.failed, scope)).is_some();
        match c.decision {
            Decision::Edit(_) if !failed => {
                return Err(Refusal::UnknownDeadLetter(DeadLetterKey {
                    sequence: Sequence(held.failed),
                    destination: c.destination,
                }));
            }
            Decision::Retry | Decision::Edit(_) if failed => members.push(held.failed),
            _ => {}
        }
        if scope.is_none() {
            members.extend(self.unreleased_of(&c.key));
            self.check_backlog(members.len())?;
        }
        let block = self.block_by_origin(members.into_iter().map(|s| (s, scope)).collect());
        if let Decision::Edit(edit) = &c.decision {
            self.edit_dead_letter((held.failed, scope), edit);
        }
        self.held.retain(|held| held.generation != current);
        let first = Sequence(self.last() + 1);
        let messages = block.len() as u64;
        self.reenter(block);
        Ok(Reply::Reentered { first, messages })
    }

    /// Returns the messages that must re-enter at the tail, with their new ids, when a stage gives `sequence` the key
    /// `key` while an earlier origin of that key is further back in the queue.
    pub fn block_behind(
        &mut self,
        sequence: u64,
        key: &MessageKey,
    ) -> Vec<(ModelDeadLetterKey, MessageId)> {
        let root_of = |s: u64| self.message(s).expect("in range").root;
        let root = root_of(sequence);
        let mut members = self.unreleased_of(key);
        let has_it = members.contains(&sequence);
        let earlier = |s: &u64| *s > sequence && root_of(*s) < root;
        if !self.config.hold_key || has_it || !members.iter().any(earlier) {
            return Vec::new();
        }
        members.retain(|s| root_of(*s) > root);
        members.push(sequence);
        self.block_by_origin(members.into_iter().map(|s| (s, None)).collect())
    }

    /// Returns an error if the destination has not acknowledged one of the messages, or if a message's payload or
    /// record has expired.
    fn check_done_with(
        &self,
        destination: DestinationNumber,
        messages: &[ResendMessage],
    ) -> Result<(), Refusal> {
        let checkpoint = self.checkpoint(self.number_of(destination)?);
        for there in messages {
            if there.sequence.0 > checkpoint {
                return Err(Refusal::NotFinished(there.sequence));
            }
            let root = self.message(there.sequence.0).expect("it is finished").root;
            if !self.is_stored(root) || !self.has_history(there.sequence.0) {
                return Err(Refusal::Trimmed(there.sequence));
            }
        }
        Ok(())
    }

    /// Builds copies of `messages` for the destinations in `named`, and the reply to return once the caller has
    /// appended them.
    fn copies(
        &mut self,
        messages: &[ResendMessage],
        named: &[u8],
        event: EventKind,
    ) -> Result<(Vec<Message>, Reply), Refusal> {
        self.check_backlog(messages.len())?;
        let mut block = Vec::new();
        for there in messages {
            let message = self.message_mut(there.sequence.0);
            let body = BodyId::of(Sequence(message.root)).edited(message.edit);
            assert_eq!(there.body, body, "recorded body of {}", there.sequence);
            message.events.push(event);
            let mut again = message.clone();
            again.id = self.derived_id(again.id);
            again.turn = 1;
            again.entered = 1;
            again.reset_stage_counters();
            again.defer_state = Bytes::new();
            again.key.take_if(|_| self.level < levels::KEYS_OF_COPIES);
            again.session = None;
            again.named = Some(named.to_vec());
            again.redrive_of = None;
            again.resend_of = Some(there.sequence.0);
            block.push(again);
        }
        let first = Sequence(self.last() + 1);
        let messages = block.len() as u64;
        Ok((block, Reply::Reentered { first, messages }))
    }

    /// Resends delivered messages to one destination.
    pub fn resend(&mut self, c: &Resend) -> Result<Reply, Refusal> {
        let number = c.destination.0;
        self.check_done_with(c.destination, &c.messages)?;
        for there in &c.messages {
            let message = self.message(there.sequence.0).expect("it is finished");
            let is_held =
                self.follows_held(None, message) || self.follows_held(Some(number), message);
            if is_held && self.level >= levels::KEYS_OF_COPIES {
                return Err(Refusal::OvertakesHeld(there.sequence));
            }
        }
        let (block, reply) = self.copies(&c.messages, &[number], EventKind::Resent)?;
        for mut again in block {
            again.headers_set = (0, 0);
            again.start_with(&self.list[self.list.len() - 1..]);
            again.only_for = None;
            self.push_operators_copy(again, false);
        }
        Ok(reply)
    }

    /// Sends originals through the stages again, each origin once and in origin order.
    pub fn reprocess(&mut self, c: &Reprocess) -> Result<Reply, Refusal> {
        let first_of = |root| c.messages.iter().find(|(it, _)| it.body.origin().0 == root);
        let (messages, originals): (Vec<_>, Vec<_>) =
            (1..=self.last()).filter_map(first_of).cloned().unzip();
        for destination in c.destinations.numbers() {
            self.check_done_with(destination, &messages)?;
        }
        let named: Vec<u8> = c.destinations.numbers().map(|d| d.0).collect();
        let (block, reply) = self.copies(&messages, &named, EventKind::Reprocessed)?;
        for (mut again, original) in block.into_iter().zip(originals) {
            (again.edit, again.body) = self.edit(again.root, &original);
            again.headers_set = size_of(&original.headers);
            again.start_with(&self.list);
            again.only_for = Some(named.clone());
            if let Some(key) = &again.producer_key {
                again.key.clone_from(key);
            }
            self.push_operators_copy(again, true);
        }
        Ok(reply)
    }
}
