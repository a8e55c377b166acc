//! What a message passes on to its copies, so that a repair does not depend on the records of earlier ones.

use super::Details;
use crate::ids::{DestinationSet, MessageKey, Sequence};
use serde::{Deserialize, Serialize};

/// How a message came to have its key and contents. Since feature level 7.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    /// True once a stage or an operator has replaced the producer's key.
    pub is_rekeyed: bool,
    /// The key that was replaced, if the producer gave one.
    pub producer_key: Option<MessageKey>,
    /// The sequence under which a repair appended it, or 0. It stays when the message moves.
    pub planned_as: Sequence,
    /// The edit from which its contents come.
    pub edit: Option<Box<OperatorEdit>>,
}

/// Contents that an operator has written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperatorEdit {
    /// Its number among the edits of the origin; 0 in a command that brings new contents.
    pub number: u16,
    /// The key with which it started.
    pub key: Option<MessageKey>,
    /// Where it started.
    pub start: EditStart,
}

/// Where edited contents enter the pipeline.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EditStart {
    /// They pass all stages.
    FirstStage,
    /// They replace the result of the stages before this one.
    Stage {
        /// The stage.
        name: String,
        /// The destinations that those stages had chosen.
        chosen: DestinationSet,
    },
    /// They pass no stage.
    Delivery,
}

impl Details {
    /// The key that its producer gave it. Below feature level 7 that is not stored, and this is the current key.
    #[must_use]
    pub fn producer_key(&self) -> Option<&MessageKey> {
        match &self.lineage {
            Some(lineage) if lineage.is_rekeyed => lineage.producer_key.as_ref(),
            _ => self.key.as_ref(),
        }
    }

    /// The key with which it would begin its stages again.
    #[must_use]
    pub fn starting_key(&self) -> Option<&MessageKey> {
        self.edit()
            .map_or(self.producer_key(), |edit| edit.key.as_ref())
    }

    /// The edit from which its contents come.
    #[must_use]
    pub fn edit(&self) -> Option<&OperatorEdit> {
        self.lineage.as_ref()?.edit.as_deref()
    }

    /// The sequence under which a repair appended it.
    #[must_use]
    pub fn planned_as(&self) -> Option<Sequence> {
        Some(self.lineage.as_ref()?.planned_as).filter(|sequence| sequence.0 > 0)
    }

    /// Replaces its key, and remembers the producer's.
    pub(crate) fn rekey(&mut self, key: Option<MessageKey>) {
        if key == self.key {
            return;
        }
        let replaced = std::mem::replace(&mut self.key, key);
        let lineage = self.lineage.get_or_insert_default();
        if !lineage.is_rekeyed {
            lineage.is_rekeyed = true;
            lineage.producer_key = replaced;
        }
    }

    /// Records that its contents and its current key are those of an edit.
    pub(crate) fn note_edit(&mut self, number: u16, start: EditStart) {
        let key = self.key.clone();
        self.lineage.get_or_insert_default().edit =
            Some(Box::new(OperatorEdit { number, key, start }));
    }
}
