//! The fields of a restore's loss report that a drill needs. Their names match the output of `ordo restore -o json`.

use serde::Deserialize;
use uuid::Uuid;

use crate::name::Name;

/// The loss report of a restore or a recovery, which says up to which point each interface was kept.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Loss {
    /// The incarnation of the cluster whose data was restored.
    pub old_incarnation: u32,
    /// The incarnation of the new cluster.
    pub incarnation: u32,
    /// All interfaces of the new cluster.
    pub interfaces: Vec<InterfaceLoss>,
}

/// The part of a loss report that says which messages of one interface were kept.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct InterfaceLoss {
    /// The interface's name.
    pub name: Name,
    /// The last sequence that was kept. Later sequences are lost.
    pub last_sequence: u64,
    /// The last sequence that certainly refers to the same message in the old and the new cluster.
    pub shared_sequence: u64,
    /// The watermark at the last log entry that was known to be committed.
    pub branch_point: u64,
    /// Id of the message at `last_sequence`; `None` if no message was kept.
    pub last_message_id: Option<Uuid>,
    /// The last kept number of each producer that uses producer sequences.
    pub producers: Vec<ProducerLoss>,
}

/// The part of a loss report that says which messages of one numbering producer were kept.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct ProducerLoss {
    /// The producer's name.
    pub name: Name,
    /// The last producer sequence that was kept. Later ones are lost.
    pub last_number: u64,
}

impl Loss {
    pub(super) fn of(&self, interface: &Name) -> Option<&InterfaceLoss> {
        self.interfaces.iter().find(|loss| loss.name == *interface)
    }
}
