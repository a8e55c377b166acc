//! The messages from after a restore that `ordo delivery received` keeps from a receiver.
//!
//! Ordo cannot tell a lost message that was resent from a new one. With several senders, one's new messages may come
//! before the other's resent ones, so an operator has to look at them.

use anyhow::Result;
use ordo_client::Admin;
use ordo_client::proto::{FindMessagesRequest, Interface};

use super::received::CONTROL_ID;
use crate::commands::message::found;
use crate::views::Message;

/// Most messages that are named.
const NAMED_MAX: u32 = 100;

#[derive(Default)]
pub struct PassedOver {
    pub count: u64,
    first: Vec<Message>,
}

impl PassedOver {
    /// Finds those up to `through`, and that one too unless the receiver's staff have named it.
    pub async fn find(
        admin: &Admin,
        interface: &Interface,
        checkpoint: u64,
        through: u64,
        is_named: bool,
    ) -> Result<Self> {
        let after_sequence = match interface.branches.last() {
            Some(branch) => branch.last_sequence.max(checkpoint),
            // The copy of a held template has only messages from after the restore.
            None if interface.delivery_held => checkpoint,
            None => return Ok(Self::default()),
        };
        let last = through.saturating_sub(is_named.into());
        if last <= after_sequence {
            return Ok(Self::default());
        }
        let request = FindMessagesRequest {
            interface: interface.name.clone(),
            after_sequence,
            limit: NAMED_MAX,
            ..FindMessagesRequest::default()
        };
        let (mut first, _) = found(admin, request).await?;
        first.retain(|message| message.sequence <= last);
        let count = last - after_sequence;
        Ok(Self { count, first })
    }

    /// Those of the first messages.
    pub fn sequences(&self) -> Vec<u64> {
        self.first.iter().map(|message| message.sequence).collect()
    }

    pub fn warning(&self, destination: &str) -> Option<String> {
        let names: Vec<_> = self.first.iter().map(name_of).collect();
        let more = match self.count.saturating_sub(names.len() as u64) {
            0 => String::new(),
            more => format!(" and {more} more"),
        };
        (self.count > 0).then(|| {
            format!(
                "warning: {destination} does not get these messages, which were accepted after the restore: {}{more}. \
                 If one of them is new instead of resent, give the sequence before it as --through. If that no longer \
                 lowers the checkpoint, use `ordo resend`",
                names.join(", ")
            )
        })
    }
}

/// A caller without the role `reader` gets no headers.
fn name_of(message: &Message) -> String {
    match message.headers.get(CONTROL_ID) {
        Some(control_id) => format!("#{} ({control_id:?})", message.sequence),
        None => format!("#{}", message.sequence),
    }
}
