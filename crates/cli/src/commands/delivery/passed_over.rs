//! Finds the messages that were accepted after a restore and that `ordo delivery received` would mark as delivered
//! without sending them.
//!
//! Ordo cannot distinguish a resend of a lost message from a new message. With several senders, one sender's new
//! messages may precede another's resends, so an operator has to review these messages.

use anyhow::Result;
use ordo_client::Admin;
use ordo_client::proto::{FindMessagesRequest, Interface};

use super::received::CONTROL_ID;
use crate::commands::message::find_messages;
use crate::views::Message;

/// Maximum number of skipped messages to list individually.
const NAMED_MAX: u32 = 100;

#[derive(Default)]
pub struct PassedOverMessages {
    pub count: u64,
    first: Vec<Message>,
}

impl PassedOverMessages {
    /// Finds the messages after `checkpoint`, up to `through`, that were accepted after the restore. If `is_named`, the
    /// operator identified message `through` by control id, so the receiver is known to have that message, which is
    /// therefore excluded.
    pub async fn find(
        admin: &Admin,
        interface: &Interface,
        checkpoint: u64,
        through: u64,
        is_named: bool,
    ) -> Result<Self> {
        let after_sequence = match interface.branches.last() {
            Some(branch) => branch.last_sequence.max(checkpoint),
            // An interface that inherited a restore hold from a template was created after the restore, so every
            // message is newer than the restore.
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
        let (mut first, _) = find_messages(admin, request).await?;
        first.retain(|message| message.sequence <= last);
        let count = last - after_sequence;
        Ok(Self { count, first })
    }

    /// Returns the sequences of the listed messages, which are at most the first `NAMED_MAX`.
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

/// Formats a message's sequence and HL7 control id. The id is omitted if the header is missing, as for a caller without
/// the role `reader`.
fn name_of(message: &Message) -> String {
    match message.headers.get(CONTROL_ID) {
        Some(control_id) => format!("#{} ({control_id:?})", message.sequence),
        None => format!("#{}", message.sequence),
    }
}
