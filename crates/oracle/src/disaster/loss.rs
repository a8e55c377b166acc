//! The part of a loss report that a drill reads. The fields have the names of `ordo restore -o json`.

use serde::Deserialize;
use uuid::Uuid;

use crate::name::Name;

/// What a restore or a recovery has kept.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Loss {
    /// The incarnation that was restored.
    pub old_incarnation: u32,
    /// The incarnation of the new cluster.
    pub incarnation: u32,
    /// All interfaces of the new cluster.
    pub interfaces: Vec<InterfaceLoss>,
}

/// What was kept of one interface.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct InterfaceLoss {
    /// The interface's name.
    pub name: Name,
    /// Later sequences are lost.
    pub last_sequence: u64,
    /// Later sequences may have been other messages in the old cluster.
    pub shared_sequence: u64,
    /// The release watermark at the last entry that was known to be committed.
    pub branch_point: u64,
    /// The id of the message with the last sequence.
    pub last_message_id: Option<Uuid>,
    /// The producers that number their messages.
    pub producers: Vec<ProducerLoss>,
}

/// What was kept of one numbered producer.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct ProducerLoss {
    /// The producer's name.
    pub name: Name,
    /// Later numbers are lost.
    pub last_number: u64,
}

impl Loss {
    pub(super) fn of(&self, interface: &Name) -> Option<&InterfaceLoss> {
        self.interfaces.iter().find(|loss| loss.name == *interface)
    }
}
