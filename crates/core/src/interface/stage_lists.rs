//! The stage lists of an interface whose stages were changed live, while it had messages.
//!
//! A live change touches no message. Each stage keeps its number, which is then no longer its position, and a *stage
//! list* is an ordered list of stage numbers. A message follows the list that was current for its origin. If the
//! message was restarted from its original, its details name the list instead. An interface without a live change
//! stores no lists.

use super::{DeadLetter, Interface, MessageDetails, Slot, Status};
use crate::config::{InterfaceConfig, StageConfig};
use crate::ids::{BodyId, Sequence, StageNumber};
use crate::limits::{STAGE_LISTS_MAX, STAGE_NUMBERS_MAX, STAGES_MAX};
use crate::reply::Refusal;
use serde::{Deserialize, Serialize};

/// The maximum number of messages, and of dead letters, that are examined to compute one [`StageUse`].
const EXAMINED_MAX: usize = 1_000;
/// The maximum number of dead letters whose sequences a [`StageUse`] lists.
const NAMED_MAX: usize = 10;

/// The identity list `0, 1, 2, ...`, whose prefix serves as the stage list of an interface whose stages were never
/// changed while it had messages.
static BY_POSITION: [StageNumber; STAGES_MAX] = {
    let mut numbers = [StageNumber(0); STAGES_MAX];
    let mut position = 0;
    while position < STAGES_MAX {
        numbers[position] = StageNumber(position as u8);
        position += 1;
    }
    numbers
};

/// One version of an interface's ordered stages, with the range of origins that follow this version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct StageList {
    /// The configuration version that introduced this stage list; 0 for the first list.
    version: u64,
    /// The stage list applies to the origins `after + 1 ..= through`.
    after: Sequence,
    through: Sequence,
    /// The last sequence, including copies, whose message uses this stage list; 0 if there is none, or while this is
    /// the current list.
    used_through: Sequence,
    stages: Vec<StageNumber>,
}

/// An interface's current and former stage lists. A list that is no longer in use is kept for displaying message
/// histories, until its room is needed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StageLists {
    /// The stage lists, oldest first. The last list is the current one.
    lists: Vec<StageList>,
    /// The stage number that marks a message as having passed all its stages.
    end: StageNumber,
}

/// The messages and dead letters that still have to pass a stage which a `--live` update has removed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StageUse {
    /// The number of pending messages that still need the stage. This is an upper bound, because all messages beyond
    /// the scan limit are counted.
    pub messages: u64,
    /// The lowest and highest sequence of the counted pending messages; `None` if there are none.
    pub sequences: Option<(Sequence, Sequence)>,
    /// The number of dead letters whose redrive would pass the stage, including those that are parked or being
    /// redriven.
    pub dead_letters: u64,
    /// The sequences of the first few dead letters that need the stage.
    pub first_dead_letters: Vec<Sequence>,
}

impl StageLists {
    pub(super) const NONE: Self = Self {
        lists: Vec::new(),
        end: StageNumber(0),
    };

    /// Returns the first sequence to which the current stage list applies; `None` if the stages were never changed
    /// while the interface had messages.
    #[must_use]
    pub fn changed_at(&self) -> Option<Sequence> {
        self.lists.last().map(|list| list.after.next())
    }

    /// Returns the version of the current list, which goes into [`MessageDetails::stage_list`] when a message restarts
    /// from its original.
    pub(crate) fn current_version(&self) -> u64 {
        self.lists.last().map_or(0, |list| list.version)
    }

    /// Returns the version of the stage list that a message follows; `None` if that list has been dropped.
    pub(super) fn version_of(&self, body: BodyId, details: Option<&MessageDetails>) -> Option<u64> {
        if self.lists.is_empty() {
            return Some(0);
        }
        self.find(body, details).map(|at| self.lists[at].version)
    }

    fn find(&self, body: BodyId, details: Option<&MessageDetails>) -> Option<usize> {
        let named = details.map_or(0, |details| details.stage_list);
        self.lists.iter().rposition(|list| match named {
            0 => list.after < body.origin() && body.origin() <= list.through,
            version => list.version == version,
        })
    }

    /// Returns a message's stages in order. The result is empty if the message's list has been dropped, which never
    /// happens to a pending message.
    #[must_use]
    pub fn of(
        &self,
        config: &InterfaceConfig,
        body: BodyId,
        details: Option<&MessageDetails>,
    ) -> &[StageNumber] {
        if self.lists.is_empty() {
            return &BY_POSITION[..config.stages.len()];
        }
        self.find(body, details)
            .map_or(&[], |at| &self.lists[at].stages)
    }

    fn earlier(&self) -> &[StageList] {
        self.lists.split_last().map_or(&[], |(_, earlier)| earlier)
    }
}

/// Returns the suffix of `list` that begins with `stage`, which is empty if `stage` is not in the list.
fn starting_at(list: &[StageNumber], stage: StageNumber) -> &[StageNumber] {
    &list[list.iter().take_while(|number| **number != stage).count()..]
}

impl Interface {
    /// The stage that a message is in, and those that follow it.
    #[must_use]
    pub fn stages_left(&self, slot: &Slot) -> &[StageNumber] {
        starting_at(self.stages_of(slot), slot.stage)
    }

    /// The stages that a dead letter's message would pass if it were redriven.
    #[must_use]
    pub fn stages_left_of(&self, dead_letter: &DeadLetter) -> &[StageNumber] {
        let list = self.stage_lists.of(
            &self.config,
            dead_letter.body,
            dead_letter.details.as_deref(),
        );
        starting_at(list, dead_letter.stage)
    }

    fn stages_of(&self, slot: &Slot) -> &[StageNumber] {
        self.stage_lists
            .of(&self.config, slot.body, slot.details.as_deref())
    }

    /// Returns the stage that follows `stage` for this message, or the end marker if `stage` is the last.
    #[must_use]
    pub fn stage_after(&self, slot: &Slot, stage: StageNumber) -> StageNumber {
        let next = starting_at(self.stages_of(slot), stage).get(1);
        next.copied().unwrap_or_else(|| self.end_of_stages())
    }

    /// The stage in which a new message begins.
    pub(crate) fn first_stage(&self) -> StageNumber {
        let StageLists { lists, end } = &self.stage_lists;
        lists
            .last()
            .map_or(StageNumber(0), |list| *list.stages.first().unwrap_or(end))
    }

    /// Returns the stage number that marks a message as having passed all its stages.
    pub(crate) fn end_of_stages(&self) -> StageNumber {
        if self.stage_lists.lists.is_empty() {
            StageNumber(self.config.stages.len() as u8)
        } else {
            self.stage_lists.end
        }
    }

    /// If the copy that gets `sequence` follows a former stage list, marks that list as in use until the copy is
    /// finished.
    pub(crate) fn note_list_of_copy(&mut self, sequence: Sequence, slot: &Slot) {
        let found = self.stage_lists.find(slot.body, slot.details.as_deref());
        if let Some(at) = found.filter(|at| *at < self.stage_lists.earlier().len()) {
            self.extras.stage_lists.lists[at].used_through = sequence;
            self.dirty.config = true;
        }
    }

    /// Computes the stage lists and [`InterfaceConfig::numbered_stages`] that result from an update to `stages`. Unused
    /// former lists are dropped if their room is needed.
    ///
    /// # Errors
    /// If too many lists or stages would be in use.
    pub(crate) fn lists_with(
        &self,
        stages: &[StageConfig],
    ) -> Result<(StageLists, Vec<StageConfig>), Refusal> {
        let end = self.end_of_stages();
        let open_list = |version, after, stages| StageList {
            version,
            after,
            through: Sequence(u64::MAX),
            used_through: Sequence::ZERO,
            stages,
        };
        let mut lists = self.stage_lists.lists.clone();
        let mut last = lists
            .pop()
            .unwrap_or_else(|| open_list(0, Sequence::ZERO, BY_POSITION[..end.0.into()].to_vec()));
        let is_changed = !self.has_stages(stages);
        if is_changed {
            last.through = self.last_sequence;
            if last.after < last.through {
                last.used_through = last.through;
            }
        }
        lists.push(last);
        loop {
            if lists.len() + usize::from(is_changed) <= STAGE_LISTS_MAX
                && let Some((numbered, numbers)) = self.number_stages(&lists, stages)
            {
                lists.extend(
                    is_changed
                        .then(|| open_list(self.config_version + 1, self.last_sequence, numbers)),
                );
                return Ok((StageLists { lists, end }, numbered));
            }
            let is_unused = |list: &StageList| {
                list.used_through <= self.finished_through()
                    && self.dead_letters.of_list(list.version).next().is_none()
            };
            let unused = lists.iter().position(is_unused);
            lists.remove(unused.ok_or(Refusal::StageListsFull(lists.len()))?);
        }
    }

    /// Assigns a number to each of `stages`: its existing number in `lists`, or else a free one. Returns all stage
    /// configurations indexed by number, and the numbers of `stages`. `None` if the free numbers run out.
    fn number_stages(
        &self,
        lists: &[StageList],
        stages: &[StageConfig],
    ) -> Option<(Vec<StageConfig>, Vec<StageNumber>)> {
        let mut numbered = [None; STAGE_NUMBERS_MAX];
        for number in lists.iter().flat_map(|list| &list.stages) {
            numbered[usize::from(number.0)] = self.config.stage(*number);
        }
        let end = usize::from(self.end_of_stages().0);
        let mut numbers = Vec::new();
        for stage in stages {
            let known = numbered
                .iter()
                .position(|known| known.is_some_and(|known| known.name == stage.name));
            let number = known.or_else(|| {
                (0..STAGE_NUMBERS_MAX).find(|at| *at != end && numbered[*at].is_none())
            })?;
            numbered[number] = Some(stage);
            numbers.push(StageNumber(number as u8));
        }
        let last = numbered.iter().rposition(Option::is_some).unwrap_or(0);
        let numbered = numbered[..=last.max(end)]
            .iter()
            .map(|stage| stage.cloned().unwrap_or_else(|| StageConfig::named("")));
        Some((numbered.collect(), numbers))
    }

    /// Iterates over the stages that a `--live` update has removed, but that messages or dead letters still have to
    /// pass.
    pub fn removed_stages(&self) -> impl Iterator<Item = (StageNumber, StageUse)> {
        let numbers = (0..self.config.numbered_stages.len() as u8).map(StageNumber);
        numbers
            .filter(|stage| self.is_removed(*stage))
            .filter_map(|stage| Some((stage, self.use_of(stage)?)))
    }

    /// Iterates over the suspended stages. Removed stages that no message needs are left out, because no probe will
    /// ever end their outages.
    pub fn suspended_stages(&self) -> impl Iterator<Item = StageNumber> {
        self.stages.keys().copied().filter(|stage| {
            self.outage(*stage).is_some()
                && (!self.is_removed(*stage) || self.use_of(*stage).is_some())
        })
    }

    fn is_removed(&self, stage: StageNumber) -> bool {
        self.stage_lists
            .lists
            .last()
            .is_some_and(|list| !list.stages.contains(&stage))
    }

    fn use_of(&self, stage: StageNumber) -> Option<StageUse> {
        let lists = || {
            self.stage_lists
                .earlier()
                .iter()
                .filter(|list| list.stages.contains(&stage))
        };
        let leads_there = |list: &StageList, from: Option<_>| {
            from.is_some_and(|from| starting_at(&list.stages, from).contains(&stage))
        };
        let mut found = StageUse::default();
        for list in lists() {
            let counts = self
                .dead_letters
                .of_list(list.version)
                .filter(|(from, _)| leads_there(list, *from));
            found.dead_letters += counts.map(|(_, count)| count).sum::<u64>();
        }
        let first = self
            .dead_letters
            .iter()
            .take(EXAMINED_MAX)
            .filter(|dead_letter| {
                let (version, from) = self
                    .dead_letters
                    .redrive_start_of(dead_letter, &self.stage_lists);
                lists().any(|list| Some(list.version) == version && leads_there(list, from))
            });
        found.first_dead_letters = first
            .take(NAMED_MAX.min(found.dead_letters as usize))
            .map(|dead_letter| dead_letter.sequence)
            .collect();

        let mut add = |first: Sequence, last: Sequence| {
            found.messages += last.0 - first.0 + 1;
            found.sequences.get_or_insert((first, last)).1 = last;
        };
        let through = lists().map(|list| list.used_through).max()?;
        let mut unreleased = self
            .unreleased()
            .take_while(|(sequence, _)| *sequence <= through);
        for (sequence, slot) in unreleased.by_ref().take(EXAMINED_MAX) {
            // Skip redrives, which were already counted above as dead letters.
            if slot.status == Status::Pending
                && slot.redrive_of().is_none()
                && self.stages_left(slot).contains(&stage)
            {
                add(sequence, sequence);
            }
        }
        if let Some((sequence, _)) = unreleased.next() {
            add(sequence, through);
        }
        (found.messages + found.dead_letters > 0).then_some(found)
    }
}
