//! Applies entries and commands to the reference model.

use super::levels;
use super::model::{
    Body, DeliveryEnd, Destination, InterfaceModel, Message, Model, ModelWait, Producer, Stage,
    Status, size_of,
};
use bytes::Bytes;
use ordo_core::limits::{CLOCK_TOLERANCE_MS, DESTINATIONS_MAX};
use ordo_core::{
    Command, CreateInterface, DeleteInterface, DestinationConfig, Entry, Epoch, EventKind, Grant,
    GrantEnd, IdUses, Ingest, InterfaceConfig, Lookup, MessageId, Refusal, RefuseIngest, Reply,
    Sequence, SetProducerSequence, StageConfig, StoredId, UpdateInterface, merge_headers,
};
use std::collections::BTreeSet;
use uuid::Uuid;

impl Model {
    pub fn apply(&mut self, entry: &Entry) -> Vec<Reply> {
        let passed = entry.cluster_time.0.saturating_sub(self.time);
        self.time += passed;
        for modelled in &mut self.interfaces {
            modelled.advance_clocks(passed);
        }
        self.wall = self.wall.max(entry.wall_time.0);
        let is_set_back = self.level >= levels::CLOCK_SET_BACK
            && self.wall - entry.wall_time.0 > CLOCK_TOLERANCE_MS;
        let wall = if is_set_back {
            entry.wall_time.0
        } else {
            self.wall
        };
        let last = self.position;
        let new = entry.position;
        let higher = (new.term, new.run) > (last.term, last.run);
        if higher {
            self.position = ordo_core::RunPosition { n: 0, ..new };
        }
        let same = (new.term, new.run) == (self.position.term, self.position.run);
        let follows = same && new.n == self.position.n + 1;
        if follows {
            self.position = new;
        }
        self.watch_events.clear();
        let mut replies = Vec::new();
        for command in &entry.commands {
            let reply = self.run(command, follows, wall);
            replies.push(reply.unwrap_or_else(Reply::Refused));
            for modelled in &mut self.interfaces {
                self.watch_events.append(&mut modelled.watch_events);
            }
        }
        replies
    }

    fn run(&mut self, command: &Command, follows: bool, wall: u64) -> Result<Reply, Refusal> {
        self.check_level(command)?;
        let id = match command {
            Command::CreateInterface(c) => return self.create(c),
            Command::DeleteInterface(c) => return self.delete(c),
            Command::Operate(c) => {
                let reply = self.run(&c.command, follows, wall)?;
                let leaves_row = match &reply {
                    Reply::OperatorHolds { destinations, .. } => !destinations.is_empty(),
                    Reply::Dismissed { dismissed, .. } => *dismissed > 0,
                    _ => true,
                };
                if leaves_row {
                    self.actions += 1;
                }
                return Ok(reply);
            }
            Command::RecordAction(_) => {
                self.actions += 1;
                return Ok(Reply::Done);
            }
            Command::RaiseLevel(c) => {
                self.level = self.level.max(c.level);
                for modelled in &mut self.interfaces {
                    modelled.level = self.level;
                }
                return Ok(Reply::Done);
            }
            Command::Ingest(_) | Command::RefuseIngest(_) if !follows => {
                return Err(Refusal::Superseded);
            }
            command => command.interface(),
        };
        let now = self.time;
        let modelled = self
            .interfaces
            .iter_mut()
            .find(|modelled| modelled.id == id);
        let modelled = modelled.ok_or(Refusal::UnknownInterface(id))?;
        let watermark = modelled.watermark();
        let reply = match command {
            Command::Ingest(c) => modelled.ingest(c)?,
            Command::RefuseIngest(c) => modelled.refuse_ingest(c)?,
            Command::ForgoVerdicts(c) => {
                c.sequences
                    .iter()
                    .for_each(|it| modelled.forgo_verdict(it.0));
                Reply::Done
            }
            Command::Report(c) => modelled.report(c, now)?,
            Command::Loss(c) => modelled.loss(c, now)?,
            Command::Grant(c) => modelled.grant(c, now)?,
            Command::GrantEnd(c) => modelled.grant_end(c, (now, wall))?,
            Command::Answer(c) => modelled.answer(c, (now, wall))?,
            Command::UpdateInterface(c) => modelled.update(c, now)?,
            Command::DiscardDeadLetter(c) => {
                modelled.check_seen(c.key.sequence, c.turn)?;
                modelled.discard(c.key, now)?
            }
            Command::RedriveDeadLetter(c) => {
                modelled.check_seen(c.key.sequence, c.turn)?;
                modelled.redrive(c)?
            }
            Command::ForgetFinished(c) => {
                modelled.forget(c.through.0, now);
                Reply::Done
            }
            Command::ForgetIds(c) => {
                modelled.stored_ids.retain(|id, _| !c.ids.contains(id));
                Reply::Done
            }
            Command::SkipDelivery(c) => modelled.skip_delivery(c, now)?,
            Command::ResumeDelivery(c) => modelled.resume_delivery(c, now)?,
            Command::NoteDelivery(c) => modelled.note_delivery(c)?,
            Command::SetProducerSequence(c) => modelled.set_producer_sequence(c)?,
            Command::ProbeStage(c) => modelled.probe_stage(c, now)?,
            Command::ExpireDeadline(c) => modelled.expire(c)?,
            Command::Resolve(c) => match c.destination {
                None => modelled.resolve(c, now)?,
                Some(destination) => modelled.resolve_delivery(destination, c, now)?,
            },
            Command::Cancel(c) => match c.destination {
                _ if modelled.waits_for_its_key((c.sequence.0, c.destination.map(|d| d.0))) => {
                    modelled.cancel_kept(c, now)
                }
                None => modelled.cancel(c)?,
                Some(destination) => modelled.cancel_delivery(destination, c.sequence, now)?,
            },
            Command::ResolveKey(c) => modelled.resolve_key(c)?,
            Command::RedriveDeadLetters(c) => modelled.redrive_many(c)?,
            Command::DiscardDeadLetters(c) => modelled.discard_many(c, now)?,
            Command::Resend(c) => modelled.resend(c)?,
            Command::BeginOrder(c) => modelled.begin_order(c, now)?,
            Command::AddItems(c) => modelled.add_items(c, now)?,
            Command::FinishOrder(c) => modelled.finish_order(c, now)?,
            Command::AbandonOrder(c) => modelled.abandon_order(c, now)?,
            Command::ExpireOrder(c) => modelled.expire_order(c, now)?,
            Command::HoldDelivery(c) => modelled.hold_delivery(c)?,
            Command::EndDeliveryHold(c) => modelled.end_delivery_hold(c)?,
            Command::Reprocess(c) => modelled.reprocess(c)?,
            Command::DismissRejections(c) => modelled.dismiss(c)?,
            Command::LiftQuarantine(_) => Reply::Done,
            Command::CreateInterface(_)
            | Command::DeleteInterface(_)
            | Command::Operate(_)
            | Command::RaiseLevel(_)
            | Command::RecordAction(_) => unreachable!("answered above"),
            Command::GrantPrefix(_)
            | Command::PresentPosition(_)
            | Command::ChangeAccess(_)
            | Command::SetFirstSequence(_)
            | Command::SetForwarding(_)
            | Command::Restore(_)
            | Command::ReleaseInterfaces(_)
            | Command::MarkReceived(_)
            | Command::HashState(_)
            | Command::RepairMessages(_)
            | Command::ManageRepair(_)
            | Command::CountUnmatched(_)
            | Command::DismissUnmatched(_)
            | Command::TrackReplies(_)
            | Command::DismissOverdue(_)
            | Command::DismissFinalRejections(_)
            | Command::QuarantineInterface(_)
            | Command::Continue(_) => unreachable!("the model does not have {command:?}"),
        };
        modelled.settle(now);
        // Fill in the checkpoint only now, so that it includes the messages that `settle` skipped because the
        // destination does not get them.
        Ok(match (reply, command) {
            (Reply::Answered { .. }, Command::Answer(c)) => Reply::Answered {
                checkpoint: Sequence(modelled.checkpoint(c.destination.0.into())),
            },
            (Reply::Granted { epoch, .. }, Command::Grant(c)) => Reply::Granted {
                epoch,
                checkpoint: Sequence(modelled.checkpoint(c.destination.0.into())),
            },
            // Read the turn again: releasing the message may have moved it to the tail at once, which raises the turn.
            (Reply::Resolved { .. }, Command::Resolve(c))
                if c.destination.is_none() && c.sequence.0 > modelled.finished() =>
            {
                Reply::Resolved {
                    turn: ordo_core::Turn(modelled.message_mut(c.sequence.0).turn),
                    released: modelled.watermark() - watermark,
                }
            }
            (Reply::Resolved { turn, .. }, _) => Reply::Resolved {
                turn,
                released: modelled.watermark() - watermark,
            },
            (reply, _) => reply,
        })
    }

    /// Refuses a command that needs a higher feature level than the current one.
    fn check_level(&self, command: &Command) -> Result<(), Refusal> {
        let needs = |needed, feature: Option<&str>| match feature {
            Some(feature) if self.level < needed => Err(Refusal::FeatureLevel {
                feature: feature.to_owned(),
                needed,
                level: self.level,
            }),
            _ => Ok(()),
        };
        match command {
            Command::CreateInterface(c) => {
                let all = c.start.needed_levels().chain(c.config.needed_levels());
                all.filter(|it| it.0 >= levels::SETTINGS_CHECKED_IN_APPLY)
                    .try_for_each(|(level, setting)| needs(level, Some(setting)))
            }
            Command::UpdateInterface(c) => needs(
                levels::ORIGINALS,
                c.config.keep_original.then_some("keep_original"),
            ),
            Command::ChangeAccess(_) => needs(
                levels::ACCESS_CONTROL,
                Some("changing tokens, roles or the audit retention"),
            ),
            Command::HoldDelivery(_) => needs(levels::OPERATOR_HOLDS, Some("an operator hold")),
            Command::EndDeliveryHold(c) => {
                needs(levels::OPERATOR_HOLDS, Some("an operator hold"))?;
                needs(
                    levels::HOLD_REASONS,
                    c.reason.as_ref().map(|_| "ending a hold by its reason"),
                )
            }
            Command::ForgoVerdicts(_) => {
                needs(levels::AWAITED_VERDICTS, Some("awaiting a verdict"))
            }
            Command::Reprocess(_) => needs(levels::ORIGINALS, Some("reprocessing")),
            Command::DismissRejections(_) => {
                needs(levels::LATE_REJECTIONS, Some("dismissing late rejections"))
            }
            Command::SetFirstSequence(_) => needs(levels::MIGRATION, Some("first_sequence")),
            Command::SetForwarding(_) => needs(
                levels::MIGRATION,
                Some("switching an interface back or over"),
            ),
            _ => Ok(()),
        }
    }

    fn delete(&mut self, c: &DeleteInterface) -> Result<Reply, Refusal> {
        let mut interfaces = self.interfaces.iter();
        let at = interfaces.position(|modelled| modelled.id == c.interface);
        let at = at.ok_or(Refusal::UnknownInterface(c.interface))?;
        let modelled = &self.interfaces[at];
        let orders = modelled.orders.len() as u64;
        let undelivered = modelled.last() - modelled.finished() + orders;
        let dead_letters = modelled.dead_letters.len() as u64;
        if !c.discard {
            check_drained("deleting it", undelivered, dead_letters)?;
        }
        self.interfaces.remove(at);
        Ok(Reply::Done)
    }

    fn create(&mut self, c: &CreateInterface) -> Result<Reply, Refusal> {
        if self
            .interfaces
            .iter()
            .any(|modelled| modelled.name == c.name)
        {
            return Err(Refusal::InterfaceExists(c.name.clone()));
        }
        if let Some(there) = self
            .interfaces
            .iter()
            .find(|modelled| modelled.id == c.interface)
        {
            return Err(Refusal::InterfaceExists(there.name.clone()));
        }
        self.interfaces.push(InterfaceModel {
            level: self.level,
            id: c.interface,
            name: c.name.clone(),
            version: 1,
            config: c.config.clone(),
            messages: Vec::new(),
            destinations: vec![Destination::default(); c.config.destinations.len()],
            dropped: BTreeSet::new(),
            dead_letters: Vec::new(),
            producers: Vec::new(),
            stored_ids: Default::default(),
            orders: Vec::new(),
            forgotten: 0,
            kept_rejected: Vec::new(),
            dedup_evicted_through: 0,
            sessions: Vec::new(),
            unreceived: Vec::new(),
            redrives: 0,
            clock: self.time,
            stages: c
                .config
                .stages
                .iter()
                .map(|it| Stage::new(it, self.time))
                .collect(),
            list: (0..=c.config.stages.len()).collect(),
            failures: 0,
            held: Vec::new(),
            holds: 0,
            stored: BTreeSet::new(),
            payloads_gone: 0,
            watch_events: Vec::new(),
        });
        Ok(Reply::Configured {
            interface: c.interface,
            config_version: 1,
        })
    }
}

impl Stage {
    fn new(config: &StageConfig, clock: u64) -> Self {
        Self {
            config: config.clone(),
            clock,
            generation: 0,
            outages: 0,
            outage: None,
            suspect: None,
        }
    }
}

impl InterfaceModel {
    /// Advances the clocks by `ms`. A paused interface stops all of its clocks, and a suspended stage stops its own.
    fn advance_clocks(&mut self, ms: u64) {
        if self.config.paused {
            return;
        }
        self.clock += ms;
        for stage in &mut self.stages {
            if stage.outage.is_none() {
                stage.clock += ms;
            }
        }
    }

    pub fn ingest(&mut self, c: &Ingest) -> Result<Reply, Refusal> {
        let repeated = self.repeated_rejection(c);
        let reply = self.ingest_as(c, repeated)?;
        if let Reply::Ingested {
            sequence,
            duplicate: true,
        } = reply
            && !c.awaits_verdict
        {
            self.forgo_verdict(sequence.0);
        }
        Ok(reply)
    }

    /// Returns the stored uses of a message's id.
    pub fn id_uses(&self, id: StoredId) -> IdUses {
        let first = self
            .stored_ids
            .get(&StoredId::first_of(id.message_id))
            .copied();
        let has_contents = |first: &Sequence| {
            let digest = self.message(first.0).expect("it was accepted").digest;
            StoredId::new(id.message_id, digest) == id
        };
        let same = self.stored_ids.get(&id).copied();
        let same = same.or(first.filter(has_contents));
        IdUses { same, first }
    }

    /// Ingests a message. If it is validated again, `repeated` has the message that it replaces, and whether the sender
    /// was told of the rejection.
    pub fn ingest_as(
        &mut self,
        c: &Ingest,
        repeated: Option<(u64, bool)>,
    ) -> Result<Reply, Refusal> {
        let (known, corrects) = match c.lookup {
            _ if repeated.is_some() => (None, repeated.map(|(newest, _)| newest)),
            Lookup::Found(sequence) => (Some(sequence.0), None),
            _ => self.look_up_incoming(c.message_id, c.digest),
        };
        let conflict = match (c.lookup, known, corrects) {
            (Lookup::Conflict(first), None, None) => Some(Err(Refusal::ConflictingPayload(first))),
            _ => None,
        };
        let own_id = match (known, corrects) {
            (Some(known), _)
                if c.lookup == Lookup::Found(Sequence(known))
                    && !self.message_mut(known).variant =>
            {
                c.message_id
            }
            (Some(known), _) => self.message(known).expect("it is known").id,
            (None, Some(_)) => self.derived_id(c.message_id),
            (None, None) => c.message_id,
        };
        let again = known.map(|sequence| {
            if self.message(sequence).expect("it is known").digest == c.digest {
                Ok(Reply::Ingested {
                    sequence: Sequence(sequence),
                    duplicate: true,
                })
            } else {
                Err(Refusal::ConflictingPayload(Sequence(sequence)))
            }
        });
        let again = again.or(conflict);
        let is_order = self.orders.iter().any(|order| order.id == c.message_id);
        if let Some((name, number)) = &c.numbered {
            let last = self.producers.iter().find(|p| p.name == *name).cloned();
            let expected = last.as_ref().map_or(1, |p| p.last + 1);
            let given = *number;
            if given > expected {
                return Err(Refusal::ProducerGap { given, expected });
            }
            if given < expected {
                let last = last.expect("a number is used");
                let used = Refusal::ProducerSequenceUsed { given, expected };
                return match (again, given == last.last, last.message_id == own_id) {
                    // The producer reused its latest number for a different message id.
                    (_, true, false) => Err(used),
                    // A known id gets the same response as the first time, as it would without producer numbers.
                    (Some(again), _, _) => again,
                    (None, true, true) => match last.sequence {
                        Some(sequence)
                            if last.compares_contents
                                && self.message_mut(sequence).digest != c.digest =>
                        {
                            Err(Refusal::ConflictingPayload(Sequence(sequence)))
                        }
                        Some(sequence) => Ok(Reply::Ingested {
                            sequence: Sequence(sequence),
                            duplicate: true,
                        }),
                        None => Err(Refusal::ProducerRefused(given)),
                    },
                    (None, false, _) => Err(used),
                };
            }
            let sequence = match &again {
                None if is_order => None,
                None => Some(self.last() + 1),
                Some(Ok(_)) => known,
                Some(Err(_)) => None,
            };
            self.number(name, given, own_id, sequence);
        }
        if let Some(again) = again {
            return again;
        }
        if is_order {
            return Err(Refusal::IsOrder(c.message_id));
        }
        if let Some((session, received)) = c.session {
            self.note_session(session.0.get(), received.0, self.last() + 1);
        }
        let body = Body {
            payload: c.payload.clone(),
            headers: merge_headers(0, [(0, c.headers.clone())]),
        };
        if let Some(old) = corrects {
            let old = self.message_mut(old);
            old.discarded = false;
            old.events.push(EventKind::Corrected);
        }
        let sequence = self.last() + 1;
        let has_original = self.config.keep_original && self.list.len() > 1;
        if !has_original || self.level < levels::SINGLE_ORIGINALS {
            self.stored.insert((sequence, 0, None));
        }
        let stored_as = match c.lookup {
            Lookup::Skipped => None,
            Lookup::Unused => Some(StoredId::first_of(c.message_id)),
            _ => Some(c.stored_id()),
        };
        self.stored_ids
            .extend(stored_as.map(|id| (id, Sequence(sequence))));
        if !c.headers.is_empty() {
            self.stored.insert((sequence, 0, Some(0)));
        }
        self.push(Message {
            id: own_id,
            digest: c.digest,
            body,
            edit: 0,
            headers_set: size_of(&c.headers),
            status: Status::Pending,
            stage: self.list[0],
            list: self.list.clone(),
            turn: 1,
            entered: 1,
            attempts: 0,
            losses: 0,
            timeouts: 0,
            deferrals: 0,
            defer_state: Bytes::new(),
            deadline: None,
            outages_before: self
                .stages
                .get(self.list[0])
                .map_or(0, |stage| stage.outages),
            not_before: 0,
            failed_at: 0,
            given_up: None,
            key: c.key.clone(),
            producer_key: None,
            named: None,
            cancelled_for: Vec::new(),
            parked_for: Vec::new(),
            only_for: None,
            original: has_original.then(|| c.payload.clone()),
            keeps_root: false,
            retained_since: None,
            ends: vec![None; self.destinations.len()],
            released: false,
            finished_at: None,
            redrive_of: None,
            resend_of: None,
            session: c.session.map(|(session, _)| session.0.get()),
            derived: false,
            sent_as: c.message_id,
            root: sequence,
            variant: corrects.is_some(),
            discarded: false,
            corrects,
            sender: if c.awaits_verdict
                && self.level >= levels::AWAITED_VERDICTS
                && repeated.is_none_or(|(_, was_told)| was_told)
            {
                ordo_core::SenderState::AwaitsVerdict
            } else {
                ordo_core::SenderState::Accepted
            },
            rejection: None,
            events: Vec::new(),
        });
        let rejection = corrects.and_then(|old| self.message_mut(old).rejection);
        if let Some(at) = rejection.and_then(|rejection| rejection.dead_letter) {
            self.close_untold_rejection(at);
        }
        Ok(Reply::Ingested {
            sequence: Sequence(self.last()),
            duplicate: false,
        })
    }

    pub fn push(&mut self, mut message: Message) {
        message.status = if message.stages_left().is_empty() {
            Status::Ready
        } else {
            Status::Pending
        };
        self.messages.push(message);
    }

    fn number(&mut self, name: &str, number: u64, id: MessageId, sequence: Option<u64>) {
        self.producers.retain(|p| p.name != name);
        self.producers.push(Producer {
            name: name.to_owned(),
            last: number,
            message_id: id,
            sequence,
            compares_contents: self.level >= levels::PRODUCER_DIGESTS,
        });
    }

    fn refuse_ingest(&mut self, c: &RefuseIngest) -> Result<Reply, Refusal> {
        let name = &c.numbered.0;
        let given = c.numbered.1;
        let last = self.producers.iter().find(|p| p.name == *name).cloned();
        let expected = last.as_ref().map_or(1, |p| p.last + 1);
        if given > expected {
            return Err(Refusal::ProducerGap { given, expected });
        }
        if given == expected {
            self.number(name, given, c.message_id, None);
            return Err(Refusal::ProducerRefused(given));
        }
        match last.filter(|p| p.last == given && p.message_id == c.message_id) {
            None => Err(Refusal::ProducerSequenceUsed { given, expected }),
            Some(last) => match last.sequence {
                None => Err(Refusal::ProducerRefused(given)),
                Some(sequence) => Ok(Reply::Ingested {
                    sequence: Sequence(sequence),
                    duplicate: true,
                }),
            },
        }
    }

    fn set_producer_sequence(&mut self, c: &SetProducerSequence) -> Result<Reply, Refusal> {
        let last = self.producers.iter().find(|p| p.name == c.producer);
        let given = c.from;
        let current = last.map_or(0, |p| p.last);
        if given != current {
            return Err(Refusal::StaleProducerSequence { given, current });
        }
        if c.to == 0 {
            self.producers.retain(|p| p.name != c.producer);
        } else if c.to != current {
            self.number(&c.producer, c.to, MessageId(Uuid::nil()), None);
        }
        Ok(Reply::Done)
    }

    fn grant(&mut self, c: &Grant, now: u64) -> Result<Reply, Refusal> {
        let number = usize::from(c.destination.0);
        if self.destination(number).is_none() {
            return Err(Refusal::UnknownDestination(c.destination.0));
        }
        if let Some((incarnation, sequence)) = c.position {
            // These texts must match the ones in `ordo-core`.
            if incarnation.0 != 1 {
                let text = format!("of incarnation {incarnation}; the interface's is 1");
                return Err(Refusal::Position(text));
            }
            if sequence.0 > self.watermark() {
                let text = format!(
                    "{sequence}, beyond the release watermark {}",
                    self.watermark()
                );
                return Err(Refusal::Position(text));
            }
            if sequence.0 > self.checkpoint(number) {
                self.note_repeats(number);
                self.acknowledge_through(number, sequence.0, now);
            }
        }
        let destination = &mut self.destinations[number];
        destination.epoch += 1;
        destination.holder = Some((c.consumer, c.name.clone()));
        Ok(Reply::Granted {
            epoch: Epoch(destination.epoch),
            checkpoint: Sequence::ZERO,
        })
    }

    fn grant_end(&mut self, c: &GrantEnd, times: (u64, u64)) -> Result<Reply, Refusal> {
        let number = self.number_of(c.destination)?;
        let destination = &mut self.destinations[number];
        if destination.epoch == c.epoch.0
            && let Some((_, name)) = destination.holder.take()
            && self.level >= levels::DESTINATION_POLICIES
        {
            self.lose_consumer(c, &name, times);
        }
        Ok(Reply::Done)
    }

    /// Replaces the list of stages. Once stages have been changed in the mode that allows existing messages
    /// (`is_live`), every stage keeps its number. The limit on the number of stage lists is not modelled, because the
    /// driver stays below it.
    fn set_stages(&mut self, stages: &[StageConfig], is_live: bool) {
        let end = self.list[self.list.len() - 1];
        if is_live && self.stages.len() == end {
            self.stages
                .push(Stage::new(&StageConfig::named(""), self.clock));
        }
        if self.stages.len() == end {
            let stage_at = |(at, config): (usize, &StageConfig)| {
                let same = self
                    .stages
                    .get(at)
                    .filter(|it| it.config.name == config.name);
                same.cloned()
                    .unwrap_or_else(|| Stage::new(config, self.clock))
            };
            self.stages = stages.iter().enumerate().map(stage_at).collect();
            self.list = vec![stages.len()];
        } else {
            self.list = vec![end];
        }
        for (position, config) in stages.iter().enumerate() {
            let number = self
                .stages
                .iter()
                .take_while(|it| it.config.name != config.name)
                .count();
            match self.stages.get_mut(number) {
                Some(stage) => stage.config = config.clone(),
                None => self.stages.push(Stage::new(config, self.clock)),
            }
            self.list.insert(position, number);
        }
    }

    fn update(&mut self, c: &UpdateInterface, now: u64) -> Result<Reply, Refusal> {
        if c.config_version != self.version {
            return Err(Refusal::ConfigVersion {
                given: c.config_version,
                current: self.version,
            });
        }
        let stages =
            |c: &InterfaceConfig| c.stages.iter().map(|s| s.name.clone()).collect::<Vec<_>>();
        let names = |c: &InterfaceConfig| {
            c.destinations
                .iter()
                .map(|d| d.name.clone())
                .collect::<Vec<_>>()
        };
        let old = names(&self.config);
        let numbered = self.with_placeholders(&c.config);
        let keeps_numbers = numbered.is_some();
        let config = numbered.unwrap_or_else(|| c.config.clone());
        let new = names(&config);
        let change = if !c.live && stages(&c.config) != stages(&self.config) {
            Some("changing stages")
        } else if !keeps_numbers && !new.starts_with(&old) {
            Some("removing or reordering destinations")
        } else {
            None
        };
        let undelivered = self.last() - self.finished() + self.orders.len() as u64;
        let dead_letters = self.dead_letters.len() as u64;
        let (stay, go): (Vec<usize>, Vec<usize>) = (0..old.len())
            .filter(|n| !self.is_removed(*n))
            .partition(|n| new.contains(&old[*n]));
        let goes = |scope: Option<u8>| scope.is_some_and(|n| go.contains(&usize::from(n)));
        let theirs: BTreeSet<_> = self
            .dead_letters
            .iter()
            .map(|l| l.key)
            .filter(|at| goes(at.1))
            .collect();
        let discards = c.discard
            && self.level >= levels::DESTINATION_REMOVAL
            && !go.is_empty()
            && stages(&c.config) == stages(&self.config);
        if discards && !keeps_numbers {
            check_drained(
                "apart from what is discarded, removing destinations",
                self.last() - self.slowest(&stay) + self.orders.len() as u64,
                dead_letters - theirs.len() as u64,
            )?;
        } else {
            if let Some(change) = change {
                check_drained(change, undelivered, dead_letters)?;
            } else if !discards {
                check_drained(
                    "removing destinations",
                    self.watermark() - self.slowest(&go),
                    theirs.len() as u64,
                )?;
            }
            if !c.release_held {
                self.check_held(&config)?;
            }
        }
        for at in theirs {
            self.discard_one(at, now);
        }
        self.held.retain(|held| !goes(held.scope));
        self.set_stages(
            &c.config.stages,
            c.live && stages(&c.config) != stages(&self.config),
        );
        let place = |name: &String| {
            old.iter()
                .position(|there| there == name && !name.is_empty())
        };
        let places: Vec<Option<usize>> = new.iter().map(place).collect();
        // The epoch and turn under a destination name never decrease, even if the destination is removed and added
        // again.
        let highest = self.destinations.iter().map(|d| d.epoch).max();
        let turn = self.destinations.iter().map(|d| d.turn).max();
        let some_go = !keeps_numbers && places.iter().flatten().count() < old.len();
        if self.level < levels::DESTINATION_REMOVAL && !new.starts_with(&old) {
            // Destinations are renumbered, so drop the kept payloads. Otherwise a resend could reach the wrong
            // destination.
            self.payloads_gone = self.finished();
        }
        let mut added = Destination::default();
        let existing: Vec<_> = (0..old.len()).filter_map(|n| self.destination(n)).collect();
        if existing.iter().all(|d| !d.operator_holds.is_empty()) {
            added.operator_holds = existing[existing.len() - 1].operator_holds.clone();
        }
        let kept = |at: &Option<usize>| {
            let mut there = at.map_or(&added, |at| &self.destinations[at]).clone();
            if some_go || at.is_none() {
                there.epoch = highest.expect("there is always one");
                there.turn = turn.expect("there is always one");
            }
            there
        };
        self.destinations = places.iter().map(kept).collect();
        for (destination, name) in self.destinations.iter_mut().zip(&new) {
            if name.is_empty() {
                destination.operator_holds.clear();
            }
        }
        for message in &mut self.messages {
            // A new destination starts at the watermark, so it passes over all released messages.
            let start = message.released.then_some(DeliveryEnd::Passed);
            let end = |at: &Option<usize>| at.map_or(start, |at| message.ends[at]);
            let mut ends: Vec<_> = places.iter().map(end).collect();
            for number in (0..new.len()).filter(|number| new[*number].is_empty()) {
                let rest = if message.is_for(number) {
                    DeliveryEnd::Dropped
                } else {
                    DeliveryEnd::Passed
                };
                ends[number] = message.ends[number].or(message.released.then_some(rest));
            }
            message.ends = ends;
        }
        self.config = config;
        self.version += 1;
        Ok(Reply::Configured {
            interface: self.id,
            config_version: self.version,
        })
    }

    /// Returns `wanted` with a nameless placeholder at the number of each removed destination, so that no destination
    /// is renumbered. Returns `None` below feature level 8, if the remaining destinations do not come first in their
    /// old order, or if the list would be too long.
    fn with_placeholders(&self, wanted: &InterfaceConfig) -> Option<InterfaceConfig> {
        let successor = |old: &DestinationConfig| {
            wanted
                .destinations
                .iter()
                .find(|new| new.name == old.name)
                .cloned()
        };
        let old = &self.config.destinations;
        let kept: Vec<_> = old.iter().filter_map(successor).collect();
        let added = wanted.destinations.strip_prefix(kept.as_slice())?;
        let mut config = wanted.clone();
        config.destinations = old
            .iter()
            .map(|it| successor(it).unwrap_or_else(|| DestinationConfig::named("")))
            .collect();
        config.destinations.extend_from_slice(added);
        (self.level >= levels::DESTINATION_PLACEHOLDERS
            && config.destinations.len() <= DESTINATIONS_MAX)
            .then_some(config)
    }

    /// Returns the lowest checkpoint among the given destinations, or the watermark if there are none.
    fn slowest(&self, numbers: &[usize]) -> u64 {
        numbers
            .iter()
            .map(|n| self.checkpoint(*n))
            .min()
            .unwrap_or(self.watermark())
    }

    /// Refuses a configuration that would end the hold of a currently held message.
    fn check_held(&self, config: &InterfaceConfig) -> Result<(), Refusal> {
        let next = self.watermark() + 1;
        let still = |waits| match waits {
            Some(ModelWait::Until(until)) => until > self.clock,
            waits => waits.is_some(),
        };
        if let Some(message) = self.message(next)
            && still(self.held_by(message, &self.config))
            && !still(self.held_by(message, config))
        {
            return Err(Refusal::ReleasesHeld(Sequence(next)));
        }
        for (number, there) in self.destinations.iter().enumerate() {
            if config
                .destinations
                .get(number)
                .is_none_or(DestinationConfig::is_removed)
            {
                continue;
            }
            let Some((_, refused_at)) = there.refused else {
                continue;
            };
            let still = |config: &InterfaceConfig| {
                let until = self.refused_until(config, number, refused_at);
                until.is_none_or(|until| until > self.clock)
            };
            if still(&self.config) && !still(config) {
                let head = Sequence(self.checkpoint(number) + 1);
                return Err(Refusal::ReleasesHeld(head));
            }
        }
        Ok(())
    }
}

fn check_drained(change: &str, undelivered: u64, dead_letters: u64) -> Result<(), Refusal> {
    if undelivered + dead_letters == 0 {
        return Ok(());
    }
    Err(Refusal::NotDrained {
        change: change.to_owned(),
        undelivered,
        dead_letters,
    })
}
