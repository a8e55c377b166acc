//! Reconstructs what has happened to one origin at one destination, and decides whether a repair may send the message
//! there.

use super::families::{DestinationSnapshot, FamilyMember, OriginFamily, RepairSnapshot};
use ordo_core::{
    Attempts, DeadLetterKey, DestinationSet, EditStart, EventKind, EventRow, OperatorEdit,
    Sequence, Status, WaitingCopy, WaitingPlace,
};
use ordo_wire::v1::{self, RepairKind, RepairReason, RepairSelection};

/// The state of one version of a message at one destination.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum VersionState {
    Waiting(WaitingPlace),
    Delivered,
    /// Delivered, with a late rejection that is still open.
    Rejected,
    /// Delivered, with a late rejection that an operator has dealt with.
    Dismissed,
    Cancelled,
    Discarded,
    /// The message got a final rejection, in a stage or from the destination's receiver.
    FinallyRejected,
    /// The message got a final rejection, was listed for an operator's attention, and was then dismissed by the
    /// operator.
    FinalRejectionDismissed,
    /// The destination still lacks the message: a repair withdrew it before delivery, and the replacement was canceled.
    Owed,
    /// A stage filtered the message, or routed it to other destinations only.
    Bypassed,
}

/// One version of a message (the origin or a copy), as seen from a destination that the version was meant for.
#[derive(Clone, Copy)]
pub(super) struct DestinationVersion<'a> {
    pub(super) member: &'a FamilyMember,
    /// The version's state at the destination; `None` if a later copy has taken its place, for example after a move or
    /// a redrive.
    pub(super) state: Option<VersionState>,
    /// True if the destination has received these contents before.
    pub(super) is_resend: bool,
    is_edited: bool,
}

/// The versions of one origin that one destination has received, and those that it still awaits.
pub(super) struct DeliveryHistory<'a> {
    pub(super) target: &'a DestinationSnapshot,
    family: &'a OriginFamily,
    /// The version currently in effect, which `state` describes: the last one that was neither replaced nor rolled
    /// back. This version has the newest contents, unless an operator has resent an older one.
    pub(super) newest: &'a FamilyMember,
    state: VersionState,
    /// The versions that were meant for the destination, in order of sequence.
    pub(super) copies: Vec<DestinationVersion<'a>>,
    /// The versions that the destination has received. `rejected` lists those with an open late rejection.
    delivered: Vec<&'a FamilyMember>,
    pub(super) rejected: Vec<Sequence>,
    /// The copies that the destination can still receive, each with all the destinations that await it.
    pub(super) waiting: Vec<(WaitingCopy, DestinationSet)>,
    /// True if the version in effect has contents edited by an operator.
    pub(super) is_edited: bool,
    /// The operator's edit in the version in effect, if the edit is still stored and can go through the stages again.
    pub(super) reprocessable_edit: Option<&'a OperatorEdit>,
    /// True if the record of the latest version for this destination has expired, so that the outcome is unknown.
    has_expired: bool,
}

/// The decision to send a copy of `source`, with an optional warning for the operator.
pub(super) struct Approval<'a> {
    pub(super) source: &'a FamilyMember,
    pub(super) warning: Option<RepairReason>,
}

impl<'a> DeliveryHistory<'a> {
    /// Builds the history of `family` (an origin and its copies) at the destination `target`, by replaying these
    /// versions in order of sequence.
    pub(super) fn of(
        snapshot: &RepairSnapshot,
        family: &'a OriginFamily,
        target: &'a DestinationSnapshot,
    ) -> Self {
        let first = &family.members[0];
        let is_reprocessed = |member: &FamilyMember| {
            member.details.resend_of.is_some() && member.details.only_for != DestinationSet::NONE
        };
        let mut standing = Self {
            target,
            family,
            newest: first,
            state: VersionState::Bypassed,
            copies: Vec::new(),
            delivered: Vec::new(),
            rejected: Vec::new(),
            waiting: Vec::new(),
            reprocessable_edit: None,
            has_expired: false,
            // The event that created the body of the origin's first version may have expired. A body other than the
            // original counts as an operator's edit, unless that version is a reprocessed copy.
            is_edited: first.message.body.edits() > 0 && !is_reprocessed(first),
        };
        let mut restarted = Vec::new();
        let mut edited_versions = Vec::new();
        for member in &family.members {
            let sequence = member.message.sequence;
            restarted.extend(
                member
                    .events
                    .iter()
                    .filter(|event| event.kind == EventKind::Reprocessed)
                    .filter_map(EventRow::copy),
            );
            let waiting = member
                .waiting
                .iter()
                .find(|(_, awaiting)| awaiting.contains(target.number));
            if !standing.includes_member(member, waiting.is_some()) {
                continue;
            }
            let events: Vec<_> = member
                .events
                .iter()
                .filter(|event| concerns_destination(snapshot, target, event))
                .collect();
            standing.waiting.extend(waiting);
            let is_resend = standing
                .delivered
                .iter()
                .any(|delivered| delivered.message.body == member.message.body);
            // Restarting a message's stages from its original also writes an `Edited` event, but with a reason. An
            // event without a reason is an operator's edit.
            let is_edited = member.details.edit().is_some()
                || match events.iter().rfind(|event| event.kind == EventKind::Edited) {
                    Some(edit) => edit.reason.is_empty(),
                    None if is_resend => edited_versions.contains(&member.message.body),
                    None => standing.is_edited && !restarted.contains(&sequence),
                };
            edited_versions.extend((is_edited && !is_resend).then_some(member.message.body));
            let state = waiting
                .map(|(copy, _)| VersionState::Waiting(copy.place))
                .or_else(|| settled_state(member, target, &events));
            standing.apply_version(DestinationVersion {
                member,
                state,
                is_resend,
                is_edited,
            });
        }
        let has_lost_copy = standing.has_lost_copy(snapshot);
        standing.has_expired =
            standing.copies.is_empty() || has_lost_copy && standing.waiting.is_empty();
        standing.reprocessable_edit = standing.find_reprocessable_edit(snapshot);
        standing
    }

    /// Returns true if `member`, the origin's next version, belongs in this destination's history: it was meant for the
    /// destination, redrives the previous version, is awaited by the destination, or is the origin.
    fn includes_member(&self, member: &FamilyMember, is_awaited: bool) -> bool {
        let target = self.target;
        let sequence = member.message.sequence;
        let meant_for = member.destinations.union(member.details.only_for);
        let is_meant = target
            .state
            .number_at(sequence, target.number)
            .is_some_and(|number| meant_for.contains(number));
        // The redrive of a failed copy continues that copy's history at this destination, even if the stages have
        // since routed the message elsewhere.
        let is_redrive = self.copies.last().is_some_and(|last| {
            matches!(last.member.status, Status::Failed(_))
                && last.member.events.iter().any(|event| {
                    event.kind == EventKind::Redriven && event.copy() == Some(sequence)
                })
        });
        is_meant || is_redrive || is_awaited || sequence == member.message.body.origin()
    }

    /// Appends `version` to the history and puts it into effect, unless it is a copy that was abandoned without
    /// abandoning the message.
    ///
    /// Canceling a resend or a repair's copy gives up only that copy, not the message. So does discarding a resend, or
    /// discarding a repair's copy if the destination has received some version.
    fn apply_version(&mut self, version: DestinationVersion<'a>) {
        let DestinationVersion {
            member,
            state,
            is_resend,
            is_edited,
        } = version;
        let is_of_repair =
            member.details.resend_of.is_some() && member.details.planned_as().is_some();
        let is_only_copy = match state {
            Some(VersionState::Cancelled) => is_resend || is_of_repair,
            Some(VersionState::Discarded) => is_resend || is_of_repair && self.was_delivered(),
            _ => false,
        };
        if is_only_copy {
            self.roll_back(version);
        } else {
            self.is_edited = is_edited;
            if let Some(state) = state {
                self.add(member, state);
            }
        }
        self.copies.push(version);
    }

    /// Returns true if an event names a copy that is later than the version in effect, and whose record has expired.
    fn has_lost_copy(&self, snapshot: &RepairSnapshot) -> bool {
        let members = &self.family.members;
        members
            .iter()
            .flat_map(|member| &member.events)
            .filter(|event| concerns_destination(snapshot, self.target, event))
            .filter_map(EventRow::copy)
            .any(|copy| {
                (self.newest.message.sequence.next()..=snapshot.forgotten_through).contains(&copy)
                    && members.iter().all(|member| member.message.sequence != copy)
            })
    }

    /// Returns the operator's edit in the version in effect, if the stage at which the edit starts still exists, its
    /// contents are still stored, and the version was not edited again at this destination.
    fn find_reprocessable_edit(&self, snapshot: &RepairSnapshot) -> Option<&'a OperatorEdit> {
        let newest = self.newest;
        newest.details.edit().filter(|edit| {
            let has_stage = match &edit.start {
                EditStart::FirstStage => true,
                EditStart::Stage { name, .. } => snapshot
                    .config
                    .stages
                    .iter()
                    .any(|stage| stage.name == *name),
                EditStart::Delivery => false,
            };
            has_stage
                && self.family.original_bytes.contains_key(&edit.number)
                && !self.has_event(newest, EventKind::Edited)
        })
    }

    /// Rolls the history back to the state before a copy that was canceled or discarded.
    ///
    /// For example, a repair reprocesses 5 as 9, and an operator cancels 9. If 5 was delivered, it stays in effect as
    /// `Delivered`. If the repair withdrew 5 before delivery, the destination has neither, and 5 becomes `Owed`.
    fn roll_back(&mut self, copy: DestinationVersion<'a>) {
        let planned_as = copy.member.details.planned_as();
        let replaced = self
            .copies
            .iter()
            .rfind(|earlier| earlier.member.details.planned_as() != planned_as);
        if !self.was_delivered() && replaced.is_none_or(|earlier| earlier.state.is_none()) {
            self.newest = replaced.unwrap_or(&copy).member;
            self.state = VersionState::Owed;
        }
        let in_force = self
            .copies
            .iter()
            .find(|earlier| std::ptr::eq(earlier.member, self.newest));
        self.is_edited = in_force.unwrap_or(&copy).is_edited;
    }

    /// Returns the newest version if it has finished its stages, and otherwise the last delivered version, falling back
    /// to the newest if none was delivered. A version still in the stages may lack the payload and key that they
    /// produce.
    pub(super) fn processed(&self) -> &'a FamilyMember {
        match self.delivered.last() {
            Some(delivered) if self.newest.status != Status::Ready => delivered,
            _ => self.newest,
        }
    }

    fn members(&self) -> impl Iterator<Item = &'a FamilyMember> {
        self.copies.iter().map(|copy| copy.member)
    }

    fn add(&mut self, member: &'a FamilyMember, state: VersionState) {
        if matches!(
            state,
            VersionState::Delivered | VersionState::Rejected | VersionState::Dismissed
        ) {
            self.delivered.push(member);
        }
        if state == VersionState::Rejected {
            self.rejected.push(member.message.sequence);
        }
        self.newest = member;
        self.state = state;
    }

    /// Returns true if the destination has received any version of the message.
    pub(super) fn was_delivered(&self) -> bool {
        !self.delivered.is_empty()
    }

    /// Returns true if the receiver may have the message although this released copy is unacknowledged. Either the copy
    /// may have been sent and was not refused, or an earlier copy may have arrived before a repair withdrew it. A copy
    /// that was created during the current operator hold cannot have been sent.
    pub(super) fn may_have_been_sent(&self, copy: &WaitingCopy) -> bool {
        let state = &self.target.state;
        let sequence = copy.at.sequence;
        let member = self
            .members()
            .find(|member| member.message.sequence == sequence);
        let came_during_hold = member
            .zip(state.operator_hold())
            .is_some_and(|(member, hold)| {
                member.details.made_at.max(member.message.accepted_at) > hold.since
            });
        let is_refused = sequence == state.checkpoint.next() && state.refused.is_some();
        sequence <= self.target.sent_through && !came_during_hold && !is_refused
            || self.may_have_arrived_before()
    }

    pub(super) fn may_have_arrived_before(&self) -> bool {
        !self.was_delivered()
            && self
                .members()
                .flat_map(|member| &member.events)
                .any(|event| event.may_have_arrived_before(&self.target.name))
    }

    /// Returns true if the stages filtered the version in effect, or routed it away from this destination.
    pub(super) fn was_bypassed(&self) -> bool {
        self.state == VersionState::Bypassed
    }

    /// Returns true if an operator has discarded the message, and the sender has not corrected it since.
    pub(super) fn is_discarded(&self) -> bool {
        self.withdrawal_reason() == Some(RepairReason::Discarded)
    }

    /// Returns true if the message got a final rejection, whether dismissed or not, and the sender has not corrected it
    /// since.
    pub(super) fn is_finally_rejected(&self) -> bool {
        matches!(
            self.state,
            VersionState::FinallyRejected | VersionState::FinalRejectionDismissed
        ) && !self.is_corrected()
    }

    /// Returns true if the version in effect is the dead letter of a final rejection.
    fn has_untold_rejection(&self) -> bool {
        self.state == VersionState::Waiting(WaitingPlace::Failed)
            && (self.newest.is_rejected_in_stage()
                || self.has_event(self.newest, EventKind::RejectionFinal))
    }

    /// Returns why the message must not be sent unless an operator selects it by sequence: a correction, a
    /// cancellation, a discard, a final rejection, a dismissed rejection, or the expiry of the history that would show
    /// such a decision.
    fn withdrawal_reason(&self) -> Option<RepairReason> {
        match self.state {
            _ if self.is_corrected() => Some(RepairReason::Cancelled),
            VersionState::Cancelled => Some(RepairReason::Cancelled),
            VersionState::Discarded => Some(RepairReason::Discarded),
            VersionState::Dismissed | VersionState::FinalRejectionDismissed => {
                Some(RepairReason::Dismissed)
            }
            VersionState::FinallyRejected => Some(RepairReason::FinallyRejected),
            _ if self.has_expired => Some(RepairReason::HistoryExpired),
            _ => None,
        }
    }

    /// Returns the earlier decision that reprocessing would undo: a `withdrawal_reason`, or an edit that cannot go
    /// through the stages again.
    pub(super) fn prior_decision(&self) -> Option<RepairReason> {
        self.withdrawal_reason()
            .or((self.is_edited && self.reprocessable_edit.is_none())
                .then_some(RepairReason::Edited))
    }

    fn is_corrected(&self) -> bool {
        self.family
            .members
            .iter()
            .flat_map(|member| &member.events)
            .any(|event| event.kind == EventKind::Corrected)
    }

    /// Returns the version in effect if the destination has received it and the same bytes can be sent again, or else
    /// the reason why not.
    pub(super) fn repeatable(&self) -> Result<&'a FamilyMember, RepairReason> {
        match self.withdrawal_reason() {
            Some(reason) => Err(reason),
            None if self.waiting.is_empty()
                && matches!(self.state, VersionState::Delivered | VersionState::Rejected) =>
            {
                self.kept(self.newest)
            }
            None if self.was_delivered() && self.was_bypassed() => Err(RepairReason::Replaced),
            None if self.was_delivered() => Err(RepairReason::SentAgain),
            None => Err(RepairReason::NotDelivered),
        }
    }

    fn kept(&self, member: &'a FamilyMember) -> Result<&'a FamilyMember, RepairReason> {
        if self.has_event(member, EventKind::Edited) {
            return Err(RepairReason::EditNotKept);
        }
        self.family
            .has_bodies
            .then_some(member)
            .ok_or(RepairReason::NotKept)
    }

    fn has_event(&self, member: &FamilyMember, kind: EventKind) -> bool {
        member
            .events
            .iter()
            .any(|event| event.kind == kind && event.place == self.target.name)
    }

    /// Decides whether a repair sends a selected origin to the destination, or returns the reason to leave it out.
    ///
    /// A selection by filter must not undo an earlier decision or repair by accident. If the operator names the
    /// sequence, most such reasons become warnings. For example, 5 was reprocessed as 9, and both are delivered.
    /// Reprocessing with a filter that matches only 5 leaves it out as `Replaced`. Naming 5 reprocesses it with that
    /// warning.
    pub(super) fn judge(
        &self,
        request: &v1::RepairMessagesRequest,
    ) -> Result<Approval<'a>, RepairReason> {
        if request.selection() == RepairSelection::Missing {
            return self.judge_missing();
        }
        let replaced = self.check_selected_versions(request)?;
        if let Some(approval) = self.judge_final_rejection(request) {
            return approval;
        }
        let Approval { source, warning } = self.choose_source(request, replaced)?;
        let sent_again = self
            .newest
            .details
            .resend_of
            .map(|_| RepairReason::SentAgain);
        if !self.has_outcome(request.selection()) {
            return Err(sent_again.unwrap_or(RepairReason::OtherOutcome));
        }
        self.check_contents(request)?;
        let unusual = match self.reprocessable_edit.map(|edit| &edit.start) {
            _ if self.state == VersionState::Owed => Some(RepairReason::CopyCancelled),
            Some(EditStart::Stage { .. }) if !request.has_contents => {
                Some(RepairReason::EditSkipsStages)
            }
            _ => sent_again,
        };
        Ok(Approval {
            source,
            warning: warning.or(unusual),
        })
    }

    /// Compares the selected versions with the version in effect. Returns `Some(Replaced)` if they are all older and
    /// have other contents, unless the request selects the messages in which a repair check found differences. Fails if
    /// a filter has selected no version that was meant for this destination. A hand-back is exempt from both rules.
    fn check_selected_versions(
        &self,
        request: &v1::RepairMessagesRequest,
    ) -> Result<Option<RepairReason>, RepairReason> {
        let is_named = request.selection() == RepairSelection::Named;
        let mut selected = self
            .members()
            .filter(|member| member.is_selected)
            .peekable();
        if !is_named && selected.peek().is_none() && request.kind() != RepairKind::HandBack {
            return Err(RepairReason::OtherOutcome);
        }
        let is_replaced = selected.peek().is_some()
            && request.selection() != RepairSelection::Differing
            && !selected.any(|member| {
                self.has_newest_contents(member)
                    || member.message.sequence > self.newest.message.sequence
            })
            && request.kind() != RepairKind::HandBack;
        Ok(is_replaced.then_some(RepairReason::Replaced))
    }

    /// Returns true if `member` has the same contents as the version in effect.
    fn has_newest_contents(&self, member: &FamilyMember) -> bool {
        member.message.body == self.newest.message.body
    }

    /// Chooses the version to copy by the rules for the request's kind, or returns the reason to leave the message out.
    /// `replaced` is the result of `check_selected_versions`.
    fn choose_source(
        &self,
        request: &v1::RepairMessagesRequest,
        replaced: Option<RepairReason>,
    ) -> Result<Approval<'a>, RepairReason> {
        let is_named = request.selection() == RepairSelection::Named;
        let (source, warning) = match request.kind() {
            RepairKind::Resend if is_named => {
                let delivered = self.last_selected_delivery();
                let named =
                    delivered.or_else(|reason| self.selected_before_added().ok_or(reason))?;
                (
                    self.kept(named)?,
                    self.withdrawal_reason()
                        .or((!self.has_newest_contents(named)).then_some(RepairReason::Replaced)),
                )
            }
            RepairKind::Resend => (self.repeatable()?, None),
            RepairKind::Edit if !self.was_delivered() => return Err(RepairReason::NotDelivered),
            RepairKind::Edit
                if self
                    .waiting
                    .iter()
                    .any(|(_, awaiting)| *awaiting != DestinationSet::of(self.target.number)) =>
            {
                return Err(RepairReason::SentAgain);
            }
            RepairKind::Edit => (self.processed(), self.withdrawal_reason().or(replaced)),
            RepairKind::Reprocess if is_named => (
                self.newest,
                self.check_named_reprocessing(request, replaced)?,
            ),
            RepairKind::HandBack if self.was_delivered() || self.may_have_arrived_before() => {
                return Err(RepairReason::Delivered);
            }
            RepairKind::HandBack if self.state == VersionState::Owed => {
                return Err(RepairReason::Cancelled);
            }
            RepairKind::Redrive => return Err(RepairReason::NoDeadLetter),
            RepairKind::HandBack if self.was_bypassed() => return Err(RepairReason::OtherOutcome),
            RepairKind::Reprocess | RepairKind::HandBack | RepairKind::Unspecified => {
                // An earlier replacement is no reason to leave the message out if that replacement has failed, is
                // parked or was canceled, because the destination has not received it.
                let has_failed = matches!(
                    self.state,
                    VersionState::Waiting(WaitingPlace::Failed | WaitingPlace::Parked)
                        | VersionState::Owed
                );
                let replaced = if has_failed { None } else { replaced };
                match self.prior_decision().or(replaced) {
                    Some(reason) => return Err(reason),
                    None => (self.newest, None),
                }
            }
        };
        Ok(Approval { source, warning })
    }

    /// Returns the warning, if any, for reprocessing a message that the operator has named. An earlier decision is only
    /// a warning, except in three cases, which fail: the sender has corrected the message; its only version was
    /// canceled before delivery; or a copy is waiting, an edit would be lost, and the request has no new contents.
    fn check_named_reprocessing(
        &self,
        request: &v1::RepairMessagesRequest,
        replaced: Option<RepairReason>,
    ) -> Result<Option<RepairReason>, RepairReason> {
        match self.prior_decision() {
            Some(reason @ RepairReason::Cancelled)
                if self.is_corrected() || !self.was_delivered() && self.copies.len() == 1 =>
            {
                Err(reason)
            }
            // The request's new contents replace the input of the first stage, so they cannot include an earlier
            // edit made at a later point. Warn that such an edit is undone.
            None | Some(RepairReason::Edited) if request.has_contents => {
                let start = self.reprocessable_edit.map(|edit| &edit.start);
                let is_undone = self.is_edited && start != Some(&EditStart::FirstStage);
                Ok(replaced.or(is_undone.then_some(RepairReason::Edited)))
            }
            Some(reason @ RepairReason::Edited) if !self.waiting.is_empty() => Err(reason),
            decision => Ok(decision.or(replaced)),
        }
    }

    /// Decides whether to copy a message that got a final rejection, if the operator has selected it by sequence or as
    /// rejected. Otherwise returns `None`, and the general rules leave the message out, because the sender may have
    /// replaced it.
    fn judge_final_rejection(
        &self,
        request: &v1::RepairMessagesRequest,
    ) -> Option<Result<Approval<'a>, RepairReason>> {
        let is_wanted = match request.selection() {
            RepairSelection::Named => true,
            RepairSelection::Rejected => self.state != VersionState::FinalRejectionDismissed,
            _ => false,
        };
        if !is_wanted || !(self.is_finally_rejected() || self.has_untold_rejection()) {
            return None;
        }
        let approval = match request.kind() {
            _ if request.without_final_rejections => Err(RepairReason::FinallyRejected),
            RepairKind::Resend | RepairKind::Edit if self.newest.is_rejected_in_stage() => {
                Err(RepairReason::RejectedInStage)
            }
            RepairKind::Resend => self.kept(self.newest),
            RepairKind::Reprocess | RepairKind::Edit => Ok(self.newest),
            _ => return None,
        };
        Some(approval.and_then(|source| {
            self.check_contents(request)?;
            let warning = Some(RepairReason::FinallyRejected);
            Ok(Approval { source, warning })
        }))
    }

    /// Chooses the version to resend to a receiver that has lost messages which it had acknowledged. The receiver gets
    /// the last version that it lost, unless another copy is already on the way.
    fn judge_missing(&self) -> Result<Approval<'a>, RepairReason> {
        let lost = self.last_selected_delivery()?;
        // A lost copy is not needed if the receiver again has the message from which that copy was made. For example,
        // the receiver loses 6 to 10, acknowledges their copies 11 to 15, and then reports position 7. It has 6 and 7
        // again, so 11 and 12 are left out.
        if let Some(gap) = self.target.state.extension.gap
            && let Some(from) = gap.regained_from
            && let Some(source) = lost.details.resend_of
            && (from..gap.from).contains(&source)
            && self.delivered.iter().any(|member| {
                member.message.sequence == source && member.message.body == lost.message.body
            })
        {
            return Err(RepairReason::Delivered);
        }
        if self
            .waiting
            .iter()
            .any(|(copy, _)| copy.place != WaitingPlace::Failed)
        {
            return Err(RepairReason::SentAgain);
        }
        Ok(Approval {
            source: self.kept(lost)?,
            warning: None,
        })
    }

    /// Returns the destination's dead letters that have the same contents as `member`, each with its number of edits.
    pub(super) fn refused_copies_of(&self, member: &FamilyMember) -> Vec<(DeadLetterKey, u16)> {
        self.waiting
            .iter()
            .filter(|(copy, _)| copy.at.destination.is_some() && copy.body == member.message.body)
            .map(|(copy, _)| (copy.at, copy.body.edits()))
            .collect()
    }

    fn last_selected_delivery(&self) -> Result<&'a FamilyMember, RepairReason> {
        let last = self.delivered.iter().rfind(|member| member.is_selected);
        last.copied().ok_or(RepairReason::NotDelivered)
    }

    /// Returns the last selected version that was released for all destinations before this one was added.
    fn selected_before_added(&self) -> Option<&'a FamilyMember> {
        self.family.selected().rfind(|member| {
            let then = self
                .target
                .state
                .number_at(member.message.sequence, self.target.number);
            then.is_none()
                && member.status == Status::Ready
                && member.destinations == DestinationSet::ALL
        })
    }

    fn check_contents(&self, request: &v1::RepairMessagesRequest) -> Result<(), RepairReason> {
        let family = self.family;
        let has_original = request.has_contents
            || self.reprocessable_edit.is_some()
            || family.original_bytes.contains_key(&0);
        match request.kind() {
            _ if !family.has_bodies => Err(RepairReason::NotKept),
            RepairKind::Reprocess | RepairKind::HandBack if !has_original => {
                Err(RepairReason::NotKept)
            }
            RepairKind::Reprocess | RepairKind::Edit if !family.has_room_for_edits() => {
                Err(RepairReason::EditsFull)
            }
            _ => Ok(()),
        }
    }

    fn has_outcome(&self, selection: RepairSelection) -> bool {
        let state = &self.target.state;
        let sequence = self.newest.message.sequence;
        let attempts = if sequence == state.checkpoint.next() {
            state.head_attempts()
        } else {
            let number = state.number_at(sequence, self.target.number);
            number
                .and_then(|number| self.newest.details.settlement(number))
                .map_or(Attempts::default(), |settlement| settlement.attempts)
        };
        match selection {
            RepairSelection::Unspecified
            | RepairSelection::Named
            | RepairSelection::Missing
            | RepairSelection::Differing => true,
            RepairSelection::NotAccepted => self.state != VersionState::Delivered,
            RepairSelection::Rejected => {
                self.state == VersionState::Rejected || attempts.is_refused()
            }
            RepairSelection::Unacknowledged => {
                attempts.is_unacknowledged()
                    && self.state != VersionState::Rejected
                    && !self.has_event(self.newest, EventKind::Noted)
            }
        }
    }
}

/// Returns true if `event` is part of the history at the destination `target`. That is so unless the event's `place`
/// names another destination and no stage.
fn concerns_destination(
    snapshot: &RepairSnapshot,
    target: &DestinationSnapshot,
    event: &EventRow,
) -> bool {
    let config = &snapshot.config;
    event.place == target.name
        || config.destination_number(&event.place).is_none()
        || config.stage_number(&event.place).is_some()
}

/// Returns the state of a version that the destination no longer awaits, or `None` if a later copy has taken its place.
fn settled_state(
    member: &FamilyMember,
    target: &DestinationSnapshot,
    events: &[&EventRow],
) -> Option<VersionState> {
    let has = |kind| events.iter().any(|event| event.kind == kind);
    let sequence = member.message.sequence;
    let number = target
        .state
        .number_at(sequence, target.number)
        .filter(|number| member.destinations.contains(*number));
    let is_delivered = member.status == Status::Ready
        && number.is_some_and(|number| {
            !member
                .rejected
                .union(member.details.parked_for)
                .union(member.details.cancelled_for)
                .contains(number)
        });
    if is_delivered {
        let replies = &target.state.extension.replies;
        let last = events.iter().rfind(|event| {
            event.place == target.name
                && matches!(event.kind, EventKind::RejectedLate | EventKind::Dismissed)
        });
        let is_open = |event: &EventRow| {
            replies.late_unlisted > 0 && Some(event.at) > target.all_dismissed_at
                || replies.late.iter().any(|(at, _)| *at == sequence)
        };
        Some(match last {
            None => VersionState::Delivered,
            Some(event) if event.kind == EventKind::RejectedLate && is_open(event) => {
                VersionState::Rejected
            }
            Some(_) => VersionState::Dismissed,
        })
    } else if member.is_rejected_in_stage()
        || number.is_some_and(|number| member.rejected.contains(number))
            && events
                .iter()
                .any(|event| event.kind == EventKind::RejectionFinal && event.place == target.name)
    {
        Some(if has(EventKind::Dismissed) || has(EventKind::Discarded) {
            VersionState::FinalRejectionDismissed
        } else {
            VersionState::FinallyRejected
        })
    } else if has(EventKind::Cancelled) {
        Some(VersionState::Cancelled)
    } else if has(EventKind::Discarded) {
        Some(VersionState::Discarded)
    } else {
        (number.is_none() || member.status == Status::Filtered).then_some(VersionState::Bypassed)
    }
}
