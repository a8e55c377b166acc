//! Decides which of the messages that await a reply a late one means.

use ordo_client::proto::{AwaitingMessage, AwaitingMessages, ReplyQuery};

use super::{LateReply, WITHDRAWN};
use crate::config::SendConfig;

/// Lookups for a reply whose message the cluster does not await: its acknowledgment may be under way. That is about 13 s.
pub(super) const LOOKUPS_MAX: u32 = 12;
/// Lookups after which the acknowledgments that were under way when a reply came are usually committed.
pub(super) const LOOKUPS_SETTLED: u32 = 4;

#[derive(Debug, PartialEq)]
pub(super) enum Meaning {
    /// It is too early to say.
    Open,
    One(AwaitingMessage),
    /// One of these or of some others, the likeliest first.
    Several(Vec<AwaitingMessage>),
    Repetition,
    Unknown,
}

pub(super) fn covers(table: &SendConfig, message: &AwaitingMessage) -> bool {
    let has_interface = match table.prefix() {
        Some(prefix) => message.interface.starts_with(prefix),
        None => table.interface == message.interface,
    };
    has_interface && table.destination == message.destination
}

pub(super) fn is_withdrawn(message: &AwaitingMessage) -> bool {
    message.awaited.unwrap_or_default().replier_hash == WITHDRAWN
}

impl LateReply {
    pub(super) fn query(&self) -> ReplyQuery {
        let certain = self.hint.as_ref().filter(|hint| hint.is_certain);
        match certain.and_then(|hint| hint.message.awaited) {
            Some(awaited) => ReplyQuery {
                id_hash: awaited.id_hash,
                sender_hash: awaited.sender_hash,
            },
            None => self.reply.query(),
        }
    }

    fn names(&self, message: &AwaitingMessage) -> bool {
        self.reply.addressee != 0
            && message.awaited.unwrap_or_default().sender_hash == self.reply.addressee
    }

    /// Keeps the messages that went to this reply's receiver, and that its header does not rule out.
    pub(super) fn narrow(
        &self,
        found: &mut AwaitingMessages,
        is_ours: impl Fn(&AwaitingMessage) -> bool,
    ) {
        let messages = &mut found.messages;
        // The cluster lists the named ones first.
        let has_all_named = messages.last().is_some_and(|last| !self.names(last));
        messages.retain(is_ours);
        let is_of_replier = |message: &AwaitingMessage| {
            message.awaited.unwrap_or_default().replier_hash == self.reply.replier
        };
        if self.origin.is_none() && self.reply.replier != 0 && messages.iter().any(is_of_replier) {
            messages.retain(|message| is_of_replier(message) || is_withdrawn(message));
        }
        // If its commit named somebody else, this addressee is not one that the receiver puts into all replies.
        if messages
            .iter()
            .any(|message| self.names(message) && !message.awaited.unwrap_or_default().is_addressed)
        {
            messages.retain(|message| self.names(message));
        }
        found.more &= !(has_all_named && messages.iter().any(|message| self.names(message)));
        messages.sort_by_key(is_withdrawn);
    }

    /// `found` has the messages of this reply's receiver. `is_alone` says that this receiver gets only one interface.
    pub(super) fn meaning(&self, found: AwaitingMessages, lookups: u32, is_alone: bool) -> Meaning {
        let reply = &self.reply;
        let mut messages = found.messages;
        let mut more = found.more;
        let is_named = |message: &AwaitingMessage| self.names(message);
        let may_wait = lookups < LOOKUPS_MAX;
        let has_unlisted = self.rival.is_some() || (self.is_resent && !is_alone);
        let mut has_rival =
            self.rival == Some(reply.addressee) || (has_unlisted && !messages.iter().all(is_named));
        if let Some(hint) = &self.hint {
            let hinted = hint.message.clone();
            let is_hinted = |message: &AwaitingMessage| {
                message.interface_id == hinted.interface_id
                    && message.destination == hinted.destination
                    && message.sequence == hinted.sequence
            };
            if hint.is_certain || !reply.is_of_application() {
                messages.retain(is_hinted);
                more = false;
            }
            let names_other = hint.addressee != Some(reply.addressee)
                && messages.iter().any(|message| {
                    is_named(message)
                        && hint.addressee.is_some()
                            == message.awaited.unwrap_or_default().is_addressed
                });
            let may_be_other =
                !is_alone && !hint.is_certain && hint.addressee != Some(reply.addressee);
            if let Some(place) = messages.iter().position(is_hinted) {
                messages.swap(0, place);
            } else if names_other {
                messages.retain(is_named);
            } else if (hinted.awaited.is_some() && may_wait && !more)
                || (may_be_other && lookups < LOOKUPS_SETTLED)
            {
                return Meaning::Open;
            } else if messages.is_empty() && !more && hint.is_news {
                return Meaning::One(hinted);
            } else if messages.is_empty() && !more {
                return Meaning::Repetition;
            } else {
                has_rival = true;
                if hinted.awaited.is_some() && more {
                    messages.insert(0, hinted);
                }
            }
        }
        let is_plain =
            messages.iter().all(is_named) && self.hint.as_ref().is_some_and(|hint| !hint.has_twin);
        match &messages[..] {
            [] if may_wait => Meaning::Open,
            [] => Meaning::Unknown,
            // The acknowledgment of another message with this id may be under way.
            _ if !is_alone && !is_plain && lookups < LOOKUPS_SETTLED => Meaning::Open,
            [only] if !more && !has_rival && !only.is_doubtful => Meaning::One(messages.remove(0)),
            _ => Meaning::Several(messages),
        }
    }
}

#[cfg(test)]
mod tests;
