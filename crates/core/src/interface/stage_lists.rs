//! The lists of stages of an interface whose stages were changed live.
//!
//! A change touches no message. A stage keeps its number, which is then no longer its position, and a list is a sequence
//! of numbers. A message has the list that was current for its origin, unless it was started again from its original:
//! then its details name one. An interface without a live change stores none of this.

use super::{DeadLetter, Details, Interface, Slot, Status};
use crate::config::{InterfaceConfig, StageConfig};
use crate::ids::{BodyId, Sequence, StageNumber};
use crate::limits::{STAGE_LISTS_MAX, STAGE_NUMBERS_MAX, STAGES_MAX};
use crate::reply::Refusal;
use serde::{Deserialize, Serialize};

/// Messages and dead letters that are examined for one [`StageUse`].
const EXAMINED_MAX: usize = 1_000;
/// Dead letters that it names.
const NAMED_MAX: usize = 10;

/// The stages of an interface without a live change.
static BY_POSITION: [StageNumber; STAGES_MAX] = {
    let mut numbers = [StageNumber(0); STAGES_MAX];
    let mut position = 0;
    while position < STAGES_MAX {
        numbers[position] = StageNumber(position as u8);
        position += 1;
    }
    numbers
};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct StageList {
    /// The version of the configuration that introduced it; 0 for the first.
    version: u64,
    /// It is the list of the origins `after + 1 ..= through`.
    after: Sequence,
    through: Sequence,
    /// The last sequence that has it, copies included; 0 for none, and while it is the current list.
    used_through: Sequence,
    stages: Vec<StageNumber>,
}

/// An interface's lists. Those that are no longer in use stay for histories, until their place is needed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StageLists {
    /// The current one is the last.
    lists: Vec<StageList>,
    /// The stage of a message that has passed all of its stages.
    end: StageNumber,
}

/// What still needs a stage that was removed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StageUse {
    /// Number of pending messages. Those beyond the examined ones all count.
    pub messages: u64,
    /// Bounds of their sequences.
    pub sequences: Option<(Sequence, Sequence)>,
    /// Number of dead letters, including those that are parked or being redriven.
    pub dead_letters: u64,
    /// The sequences of the first of these.
    pub first_dead_letters: Vec<Sequence>,
}

impl StageLists {
    pub(super) const NONE: Self = Self {
        lists: Vec::new(),
        end: StageNumber(0),
    };

    /// The first sequence of the current list, if that has replaced another one.
    #[must_use]
    pub fn changed_at(&self) -> Option<Sequence> {
        self.lists.last().map(|list| list.after.next())
    }

    /// The value of [`Details::stage_list`] for a message that starts from its original now.
    pub(crate) fn current_version(&self) -> u64 {
        self.lists.last().map_or(0, |list| list.version)
    }

    /// The version of a message's list; `None` if that is forgotten.
    pub(super) fn version_of(&self, body: BodyId, details: Option<&Details>) -> Option<u64> {
        if self.lists.is_empty() {
            return Some(0);
        }
        self.find(body, details).map(|at| self.lists[at].version)
    }

    fn find(&self, body: BodyId, details: Option<&Details>) -> Option<usize> {
        let named = details.map_or(0, |details| details.stage_list);
        self.lists.iter().rposition(|list| match named {
            0 => list.after < body.origin() && body.origin() <= list.through,
            version => list.version == version,
        })
    }

    /// A message's stages, in order. None are known if its list is forgotten, which a pending message's never is.
    #[must_use]
    pub fn of(
        &self,
        config: &InterfaceConfig,
        body: BodyId,
        details: Option<&Details>,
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

/// The part of a list that begins with `stage`.
fn starting_at(list: &[StageNumber], stage: StageNumber) -> &[StageNumber] {
    &list[list.iter().take_while(|number| **number != stage).count()..]
}

impl Interface {
    /// The stage that a message is in, and those that follow it.
    #[must_use]
    pub fn stages_left(&self, slot: &Slot) -> &[StageNumber] {
        starting_at(self.stages_of(slot), slot.stage)
    }

    /// The stages that the redrive of a dead letter passes.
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

    /// What follows a stage in a message's list.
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

    /// The stage of a message that has passed all of its stages.
    pub(crate) fn end_of_stages(&self) -> StageNumber {
        if self.stage_lists.lists.is_empty() {
            StageNumber(self.config.stages.len() as u8)
        } else {
            self.stage_lists.end
        }
    }

    /// Keeps an earlier list in use until the copy that gets `sequence` is finished.
    pub(crate) fn note_list_of_copy(&mut self, sequence: Sequence, slot: &Slot) {
        let found = self.stage_lists.find(slot.body, slot.details.as_deref());
        if let Some(at) = found.filter(|at| *at < self.stage_lists.earlier().len()) {
            self.rare.stage_lists.lists[at].used_through = sequence;
            self.dirty.config = true;
        }
    }

    /// The lists, and [`InterfaceConfig::numbered_stages`], after an update to these stages.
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

    /// Gives `stages` the numbers that they have in `lists`, or else free ones. `None` if there are too few.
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

    /// The stages that the current list lacks, and that messages or dead letters still need.
    pub fn removed_stages(&self) -> impl Iterator<Item = (StageNumber, StageUse)> {
        let numbers = (0..self.config.numbered_stages.len() as u8).map(StageNumber);
        numbers
            .filter(|stage| self.is_removed(*stage))
            .filter_map(|stage| Some((stage, self.use_of(stage)?)))
    }

    /// The stages that are suspended, without removed ones that nothing needs: no probe will end their outages.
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
                    .progress_of(dead_letter, &self.stage_lists);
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
            // A redrive is counted as its dead letter.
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
