//! What has become of one origin at one destination, and whether a repair may send it there.

use super::families::{Family, Member, Snapshot, Target};
use ordo_core::limits::EDITS_MAX;
use ordo_core::{
    Attempts, DeadLetterKey, DestinationSet, EventKind, EventRow, Sequence, Status, WaitingCopy,
    WaitingPlace,
};
use ordo_wire::v1::{self, RepairKind, RepairReason, RepairSelection};

/// Where one copy stands at a destination.
#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Waiting(WaitingPlace),
    Delivered,
    /// Delivered, with a late rejection that is still open.
    Rejected,
    /// Delivered, with a late rejection that an operator has dealt with.
    Dismissed,
    Cancelled,
    Discarded,
    /// Filtered, or routed elsewhere.
    Passed,
}

/// An origin at a destination.
pub(super) struct Standing<'a> {
    pub(super) target: &'a Target,
    family: &'a Family,
    /// The last copy, and its state. It has the newest version, or one that an operator has gone back to.
    newest: &'a Member,
    state: State,
    /// The copies that were meant for the destination.
    copies: Vec<&'a Member>,
    /// Those that it has received, and those of them whose late rejections are open.
    delivered: Vec<&'a Member>,
    pub(super) rejected: Vec<Sequence>,
    /// Those that it can still receive, each with all the destinations that await it.
    pub(super) waiting: Vec<(WaitingCopy, DestinationSet)>,
    /// True if the newest version has an operator's contents.
    is_edited: bool,
}

/// A repair sends a copy of this member, and perhaps warns.
pub(super) struct Approval<'a> {
    pub(super) source: &'a Member,
    pub(super) warning: Option<RepairReason>,
}

impl<'a> Standing<'a> {
    pub(super) fn of(snapshot: &Snapshot, family: &'a Family, target: &'a Target) -> Self {
        let first = &family.members[0];
        let is_reprocessed = |it: &Member| {
            it.details.resend_of.is_some() && it.details.only_for != DestinationSet::NONE
        };
        let mut standing = Self {
            target,
            family,
            newest: first,
            state: State::Passed,
            copies: Vec::new(),
            delivered: Vec::new(),
            rejected: Vec::new(),
            waiting: Vec::new(),
            // The history that says who made this version may have expired.
            is_edited: first.message.body.edits() > 0 && !is_reprocessed(first),
        };
        let applies = |event: &&EventRow| {
            let config = &snapshot.config;
            event.place == target.name
                || config.destination_number(&event.place).is_none()
                || config.stage_number(&event.place).is_some()
        };
        let mut restarted = Vec::new();
        let mut edited_versions = Vec::new();
        for member in &family.members {
            let sequence = member.message.sequence;
            restarted.extend(
                member
                    .events
                    .iter()
                    .filter(|it| it.kind == EventKind::Reprocessed)
                    .filter_map(EventRow::copy),
            );
            let waiting = member
                .waiting
                .iter()
                .find(|(_, awaiting)| awaiting.contains(target.number));
            let meant_for = member.destinations.union(member.details.only_for);
            let is_meant = target
                .state
                .number_at(sequence, target.number)
                .is_some_and(|it| meant_for.contains(it));
            if !is_meant && waiting.is_none() && sequence != member.message.body.origin() {
                continue;
            }
            let events = Vec::from_iter(member.events.iter().filter(applies));
            standing.copies.push(member);
            standing.waiting.extend(waiting);
            // Only a restart from the original has a reason.
            let is_resend = standing
                .delivered
                .iter()
                .any(|it| it.message.body == member.message.body);
            let is_edited = match events.iter().rfind(|it| it.kind == EventKind::Edited) {
                Some(edit) => edit.reason.is_empty(),
                None if is_resend => edited_versions.contains(&member.message.body),
                None => standing.is_edited && !restarted.contains(&sequence),
            };
            edited_versions.extend((is_edited && !is_resend).then_some(member.message.body));
            let state = waiting
                .map(|(it, _)| State::Waiting(it.place))
                .or_else(|| settled_state(member, target, &events));
            // A canceled or discarded resend withdraws nothing.
            if is_resend && matches!(state, Some(State::Cancelled | State::Discarded)) {
                continue;
            }
            standing.is_edited = is_edited;
            if let Some(state) = state {
                standing.add(member, state);
            }
        }
        standing
    }

    fn add(&mut self, member: &'a Member, state: State) {
        if matches!(state, State::Delivered | State::Rejected | State::Dismissed) {
            self.delivered.push(member);
        }
        if state == State::Rejected {
            self.rejected.push(member.message.sequence);
        }
        self.newest = member;
        self.state = state;
    }

    /// True if the destination has received some version.
    pub(super) fn was_delivered(&self) -> bool {
        !self.delivered.is_empty()
    }

    /// True if a released copy may have reached the destination without a refusal, or an earlier one that was withdrawn.
    pub(super) fn may_have_been_sent(&self, copy: &WaitingCopy) -> bool {
        let (state, sequence) = (&self.target.state, copy.at.sequence);
        let member = self
            .copies
            .iter()
            .find(|it| it.message.sequence == sequence);
        let came_during_hold = member
            .zip(state.operator_hold())
            .is_some_and(|(it, hold)| it.details.made_at.max(it.message.accepted_at) > hold.since);
        let is_refused = sequence == state.checkpoint.next() && state.refused.is_some();
        sequence <= self.target.sent_through && !came_during_hold && !is_refused
            || self.may_have_arrived_before()
    }

    fn may_have_arrived_before(&self) -> bool {
        !self.was_delivered()
            && self
                .copies
                .iter()
                .flat_map(|it| &it.events)
                .any(|it| it.may_have_arrived_before(&self.target.name))
    }

    /// True if the stages sent nothing of it to the destination.
    pub(super) fn was_passed(&self) -> bool {
        self.state == State::Passed
    }

    /// The decision by which it must not be sent unless an operator names it.
    fn withdrawal(&self) -> Option<RepairReason> {
        match self.state {
            _ if self.is_corrected() => Some(RepairReason::Cancelled),
            State::Cancelled => Some(RepairReason::Cancelled),
            State::Discarded => Some(RepairReason::Discarded),
            State::Dismissed => Some(RepairReason::Dismissed),
            _ => None,
        }
    }

    /// The decision that sending its original would undo.
    pub(super) fn decision(&self) -> Option<RepairReason> {
        self.withdrawal()
            .or(self.is_edited.then_some(RepairReason::Edited))
    }

    fn is_corrected(&self) -> bool {
        self.family
            .members
            .iter()
            .flat_map(|it| &it.events)
            .any(|it| it.kind == EventKind::Corrected)
    }

    /// The newest version, if the destination has it and can be sent the same bytes again.
    pub(super) fn repeatable(&self) -> Result<&'a Member, RepairReason> {
        match self.withdrawal() {
            Some(reason) => Err(reason),
            None if self.waiting.is_empty()
                && matches!(self.state, State::Delivered | State::Rejected) =>
            {
                self.kept(self.newest)
            }
            None if self.was_delivered() && self.was_passed() => Err(RepairReason::Replaced),
            None if self.was_delivered() => Err(RepairReason::SentAgain),
            None => Err(RepairReason::NotDelivered),
        }
    }

    fn kept(&self, member: &'a Member) -> Result<&'a Member, RepairReason> {
        if self.has_event(member, EventKind::Edited) {
            return Err(RepairReason::EditNotKept);
        }
        self.family
            .has_bodies
            .then_some(member)
            .ok_or(RepairReason::NotKept)
    }

    fn has_event(&self, member: &Member, kind: EventKind) -> bool {
        member
            .events
            .iter()
            .any(|it| it.kind == kind && it.place == self.target.name)
    }

    /// Decides whether a repair sends a selected origin to the destination.
    pub(super) fn judge(
        &self,
        request: &v1::RepairMessagesRequest,
    ) -> Result<Approval<'a>, RepairReason> {
        if request.selection() == RepairSelection::Missing {
            return self.judge_missing();
        }
        let is_named = request.selection() == RepairSelection::Named;
        let is_newest = |it: &Member| it.message.body == self.newest.message.body;
        let mut selected = self.copies.iter().filter(|it| it.is_selected).peekable();
        if !is_named && selected.peek().is_none() && request.kind() != RepairKind::HandBack {
            return Err(RepairReason::OtherOutcome);
        }
        let is_replaced = selected.peek().is_some()
            && !selected.any(|it| is_newest(it))
            && request.kind() != RepairKind::HandBack;
        let replaced = is_replaced.then_some(RepairReason::Replaced);
        let (source, warning) = match request.kind() {
            RepairKind::Resend if is_named => {
                let named = self.last_selected_delivery()?;
                (
                    self.kept(named)?,
                    self.withdrawal()
                        .or((!is_newest(named)).then_some(RepairReason::Replaced)),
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
            RepairKind::Edit => (self.newest, self.withdrawal().or(replaced)),
            RepairKind::Reprocess if is_named => match self.decision() {
                Some(reason @ RepairReason::Cancelled)
                    if self.is_corrected() || !self.was_delivered() =>
                {
                    return Err(reason);
                }
                Some(reason @ RepairReason::Edited) if !self.waiting.is_empty() => {
                    return Err(reason);
                }
                decision => (self.newest, decision.or(replaced)),
            },
            RepairKind::HandBack if self.was_delivered() || self.may_have_arrived_before() => {
                return Err(RepairReason::Delivered);
            }
            RepairKind::HandBack if self.was_passed() => return Err(RepairReason::OtherOutcome),
            RepairKind::Reprocess | RepairKind::HandBack | RepairKind::Unspecified => {
                // A replacement that has failed has repaired nothing.
                let has_failed = matches!(
                    self.state,
                    State::Waiting(WaitingPlace::Failed | WaitingPlace::Parked)
                );
                match self.decision().or(replaced.filter(|_| !has_failed)) {
                    Some(reason) => return Err(reason),
                    None => (self.newest, None),
                }
            }
        };
        let sent_again = self
            .newest
            .details
            .resend_of
            .map(|_| RepairReason::SentAgain);
        if !self.has_outcome(request.selection()) {
            return Err(sent_again.unwrap_or(RepairReason::OtherOutcome));
        }
        self.check_contents(request.kind())?;
        Ok(Approval {
            source,
            warning: warning.or(sent_again),
        })
    }

    /// A receiver that is behind gets the last version that it has lost, unless another copy is on its way.
    fn judge_missing(&self) -> Result<Approval<'a>, RepairReason> {
        let lost = self.last_selected_delivery()?;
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

    /// The destination's dead letters that have the same contents as a member, each with its number of edits.
    pub(super) fn refused_copies_of(&self, member: &Member) -> Vec<(DeadLetterKey, u16)> {
        self.waiting
            .iter()
            .filter(|(copy, _)| copy.at.destination.is_some() && copy.body == member.message.body)
            .map(|(copy, _)| (copy.at, copy.body.edits()))
            .collect()
    }

    fn last_selected_delivery(&self) -> Result<&'a Member, RepairReason> {
        let last = self.delivered.iter().rfind(|member| member.is_selected);
        last.copied().ok_or(RepairReason::NotDelivered)
    }

    fn check_contents(&self, kind: RepairKind) -> Result<(), RepairReason> {
        let family = self.family;
        match kind {
            _ if !family.has_bodies => Err(RepairReason::NotKept),
            RepairKind::Reprocess | RepairKind::HandBack if family.original_bytes.is_none() => {
                Err(RepairReason::NotKept)
            }
            RepairKind::Reprocess | RepairKind::Edit if family.edits >= EDITS_MAX => {
                Err(RepairReason::EditsFull)
            }
            _ => Ok(()),
        }
    }

    fn has_outcome(&self, selection: RepairSelection) -> bool {
        let (state, sequence) = (&self.target.state, self.newest.message.sequence);
        let attempts = if sequence == state.checkpoint.next() {
            state.head_attempts()
        } else {
            let number = state.number_at(sequence, self.target.number);
            number
                .and_then(|it| self.newest.details.settlement(it))
                .map_or(Attempts::default(), |it| it.attempts)
        };
        match selection {
            RepairSelection::Unspecified | RepairSelection::Named | RepairSelection::Missing => {
                true
            }
            RepairSelection::NotAccepted => self.state != State::Delivered,
            RepairSelection::Rejected => self.state == State::Rejected || attempts.is_refused(),
            RepairSelection::Unacknowledged => {
                attempts.is_unacknowledged()
                    && self.state != State::Rejected
                    && !self.has_event(self.newest, EventKind::Noted)
            }
        }
    }
}

/// The state of a copy that does not wait for a destination; `None` if it goes on as another copy.
fn settled_state(member: &Member, target: &Target, events: &[&EventRow]) -> Option<State> {
    let has = |kind| events.iter().any(|it| it.kind == kind);
    let sequence = member.message.sequence;
    let number = target
        .state
        .number_at(sequence, target.number)
        .filter(|it| member.destinations.contains(*it));
    let is_delivered = member.status == Status::Ready
        && number.is_some_and(|it| {
            !member
                .rejected
                .union(member.details.parked_for)
                .union(member.details.cancelled_for)
                .contains(it)
        });
    if is_delivered {
        let replies = &target.state.extension.replies;
        let last = events.iter().rfind(|it| {
            it.place == target.name
                && matches!(it.kind, EventKind::RejectedLate | EventKind::Dismissed)
        });
        let is_open = |event: &EventRow| {
            replies.late_unlisted > 0 && Some(event.at) > target.all_dismissed_at
                || replies.late.iter().any(|(at, _)| *at == sequence)
        };
        Some(match last {
            None => State::Delivered,
            Some(event) if event.kind == EventKind::RejectedLate && is_open(event) => {
                State::Rejected
            }
            Some(_) => State::Dismissed,
        })
    } else if has(EventKind::Cancelled) {
        Some(State::Cancelled)
    } else if has(EventKind::Discarded) {
        Some(State::Discarded)
    } else {
        (number.is_none() || member.status == Status::Filtered).then_some(State::Passed)
    }
}
