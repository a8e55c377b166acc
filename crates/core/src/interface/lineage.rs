//! The history that a message passes on to its copies, so that a repair does not need the records of earlier versions.

use super::MessageDetails;
use crate::ids::{DestinationSet, MessageKey, Sequence};
use serde::{Deserialize, Serialize};

/// Records how a message got its current key and contents. Copies inherit this record. Since feature level 7.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    /// True once a stage or an operator has replaced the producer's key.
    pub is_rekeyed: bool,
    /// The producer's original key, if `is_rekeyed` is true and the producer gave a key.
    pub producer_key: Option<MessageKey>,
    /// The sequence under which a repair appended the message, or 0 if no repair did. The value is preserved when the
    /// message later moves to the tail.
    pub planned_as: Sequence,
    /// The operator's edit from which the message's contents stem, if any.
    pub edit: Option<Box<OperatorEdit>>,
}

/// Describes an operator's edit of a message's contents.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperatorEdit {
    /// The edit's number among the edits of the origin. A command that carries new contents has 0 here, and apply
    /// assigns the number.
    pub number: u16,
    /// The message's key at the time of the edit, before any later stage changed the key.
    pub key: Option<MessageKey>,
    /// The point in the pipeline at which the edited contents entered.
    pub start: EditStart,
}

/// Where edited contents enter the pipeline.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EditStart {
    /// The edited contents pass all stages.
    FirstStage,
    /// The edited contents enter at the named stage, and replace the result of the earlier stages.
    Stage {
        /// The name of the first stage that the edited contents pass.
        name: String,
        /// The destinations that the earlier stages had chosen.
        chosen: DestinationSet,
    },
    /// The edited contents pass no stage, and are delivered as they are.
    Delivery,
}

impl MessageDetails {
    /// Returns the key that the producer gave the message. Below feature level 7 that key is not stored, so the current
    /// key is returned.
    #[must_use]
    pub fn producer_key(&self) -> Option<&MessageKey> {
        match &self.lineage {
            Some(lineage) if lineage.is_rekeyed => lineage.producer_key.as_ref(),
            _ => self.key.as_ref(),
        }
    }

    /// Returns the key with which the message would restart its stages: the key of the operator's edit if there is one,
    /// and otherwise the producer's key.
    #[must_use]
    pub fn starting_key(&self) -> Option<&MessageKey> {
        self.edit()
            .map_or(self.producer_key(), |edit| edit.key.as_ref())
    }

    /// Returns the operator's edit from which the message's contents stem, if any.
    #[must_use]
    pub fn edit(&self) -> Option<&OperatorEdit> {
        self.lineage.as_ref()?.edit.as_deref()
    }

    /// Returns the sequence under which a repair appended the message, or `None` if no repair did.
    #[must_use]
    pub fn planned_as(&self) -> Option<Sequence> {
        Some(self.lineage.as_ref()?.planned_as).filter(|sequence| sequence.0 > 0)
    }

    /// Replaces the message's key. The first replacement saves the producer's key in the lineage.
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

    /// Records in the lineage that the message's contents and current key come from the edit with this `number`.
    pub(crate) fn note_edit(&mut self, number: u16, start: EditStart) {
        let key = self.key.clone();
        self.lineage.get_or_insert_default().edit =
            Some(Box::new(OperatorEdit { number, key, start }));
    }
}
