//! Decides to which of the messages that await a reply a late reply refers.

use ordo_client::proto::{AwaitedReply, AwaitingMessage, AwaitingMessages, ReplyQuery};

use super::{LateReply, MatchEvidence, MatchHint, WITHDRAWN_REPLIER};
use crate::config::SendConfig;

/// Maximum number of lookups for a late reply, which take about 13 s in total. A reply can overtake the gateway's
/// acknowledgment of its message, so the cluster may not list the message at first.
pub(super) const LOOKUPS_MAX: u32 = 12;
/// The number of lookups after which the acknowledgments that were in flight when a late reply arrived are usually
/// committed.
pub(super) const LOOKUPS_SETTLED: u32 = 4;

/// The result of matching a late reply to the messages that await one.
#[derive(Debug, PartialEq)]
pub(super) enum MatchResult {
    /// Nothing can be decided yet, so the reply has to be looked up again.
    Undecided,
    One(AwaitingMessage),
    /// The reply is ambiguous. These are the candidates, the likeliest first; there may be others that the cluster did
    /// not list.
    Several(Vec<AwaitingMessage>),
    Repetition,
    Unknown,
}

/// The state in the cluster of the message to which a late reply probably refers, judging by the reply's connection.
#[derive(Clone, Copy, PartialEq)]
enum HintStatus {
    /// The connection on which the reply arrived suggests no particular message.
    None,
    Listed,
    /// The cluster does not list the message as awaiting a reply yet, but the gateway's acknowledgment of the delivery
    /// may still be in flight.
    Expected,
    /// The message awaits no further reply.
    Finished,
}

fn awaited_reply_of(message: &AwaitingMessage) -> AwaitedReply {
    message.awaited.unwrap_or_default()
}

pub(super) fn is_same(one: &AwaitingMessage, other: &AwaitingMessage) -> bool {
    is_same_destination(one, other) && one.sequence == other.sequence
}

fn is_same_destination(one: &AwaitingMessage, other: &AwaitingMessage) -> bool {
    one.interface_id == other.interface_id && one.destination == other.destination
}

/// Removes each candidate message for a late reply that was resent after its reply became overdue, so that only the
/// copy remains a candidate.
fn drop_resent_originals(messages: &mut Vec<AwaitingMessage>) {
    let all = messages.clone();
    messages.retain(|message| {
        let is_copy = |other: &AwaitingMessage| {
            is_same_destination(other, message)
                && other.sequence > message.sequence
                && awaited_reply_of(other).sender_hash == awaited_reply_of(message).sender_hash
        };
        !(message.is_overdue && all.iter().any(is_copy))
    });
}

pub(super) fn covers(table: &SendConfig, message: &AwaitingMessage) -> bool {
    let has_interface = match table.prefix() {
        Some(prefix) => message.interface.starts_with(prefix),
        None => table.interface == message.interface,
    };
    has_interface && table.destination == message.destination
}

fn is_withdrawn(message: &AwaitingMessage) -> bool {
    awaited_reply_of(message).replier_hash == WITHDRAWN_REPLIER
}

impl LateReply {
    pub(super) fn query(&self) -> ReplyQuery {
        let hint = self.hint.as_ref();
        let certain = hint.filter(|hint| hint.evidence == MatchEvidence::Certain);
        match certain.and_then(|hint| hint.message.awaited) {
            Some(awaited) => ReplyQuery {
                id_hash: awaited.id_hash,
                sender_hash: awaited.sender_hash,
            },
            None => self.reply.query(),
        }
    }

    /// Returns true if an operator has skipped or canceled `message`, according to the cluster or to the gateway's
    /// record for the reply's connection.
    pub(super) fn is_for_withdrawn(&self, message: &AwaitingMessage) -> bool {
        let is_hinted = |hint: &MatchHint| hint.is_withdrawn && is_same(&hint.message, message);
        is_withdrawn(message) || self.hint.as_ref().is_some_and(is_hinted)
    }

    /// Returns true if the reply is addressed (MSH-5 and MSH-6) to the sender of `message`.
    fn is_addressed_to_sender_of(&self, message: &AwaitingMessage) -> bool {
        self.reply.addressee != 0 && awaited_reply_of(message).sender_hash == self.reply.addressee
    }

    /// Narrows the candidates in `found` to those with the best evidence, and sorts the likeliest first. `address_of`
    /// returns the address of a message's receiver, or `None` if that receiver cannot have sent the reply.
    ///
    /// A message that the reply's connection identifies beyond doubt wins. Otherwise the reply's own sender and
    /// addressee (MSH-3 to MSH-6) select among the candidates.
    pub(super) fn narrow<'a>(
        &mut self,
        found: &mut AwaitingMessages,
        lookups: u32,
        address_of: impl Fn(&AwaitingMessage) -> Option<&'a str>,
    ) {
        let messages = &mut found.messages;
        // The cluster first lists the messages that the reply's addressee sent. If the last entry has another sender,
        // the list's truncation has dropped none of the addressee's messages.
        let has_all_named = messages
            .last()
            .is_some_and(|last| !self.is_addressed_to_sender_of(last));
        messages.retain(|message| address_of(message).is_some());
        drop_resent_originals(messages);
        if self.source.is_none() {
            self.narrow_by_replier(messages, address_of);
        }
        // The reply's addressee (MSH-5 and MSH-6) is evidence only if the receiver does not use the same addressee in
        // all replies. A commit that was addressed to somebody else proves that the addressee varies.
        let is_singled_out = |message| {
            self.is_addressed_to_sender_of(message) && !awaited_reply_of(message).is_addressed
        };
        if messages.iter().any(is_singled_out) {
            messages.retain(|message| self.is_addressed_to_sender_of(message));
        }
        let has_named = messages
            .iter()
            .any(|message| self.is_addressed_to_sender_of(message));
        found.more &= !(has_all_named && has_named);
        messages.sort_by_key(is_withdrawn);
        if self.hint.is_some() {
            self.narrow_by_hint(found);
        } else if lookups > LOOKUPS_SETTLED && !has_named && !messages.is_empty() {
            self.keep_first_candidates(messages, lookups);
        }
    }

    /// Narrows the candidate messages for a reply that arrived at a listener. If the reply's sender (MSH-3 and MSH-4)
    /// is the system that committed some candidates, only those and the withdrawn ones remain. Then, if some receivers
    /// owe a reply, only their messages remain.
    fn narrow_by_replier<'a>(
        &self,
        messages: &mut Vec<AwaitingMessage>,
        address_of: impl Fn(&AwaitingMessage) -> Option<&'a str>,
    ) {
        let is_of_replier = |message: &AwaitingMessage| {
            self.reply.replier != 0 && awaited_reply_of(message).replier_hash == self.reply.replier
        };
        if messages.iter().any(is_of_replier) {
            messages.retain(|message| is_of_replier(message) || is_withdrawn(message));
        }
        let owed = messages.iter().filter(|message| message.is_owed);
        let owing: Vec<_> = owed.map(&address_of).collect();
        messages.retain(|message| owing.is_empty() || owing.contains(&address_of(message)));
    }

    /// Narrows the candidate messages by the hint, the message that the reply's connection suggests. A conclusive hint
    /// excludes all other candidates. A weaker hint is dropped if the hinted message is not a candidate and the reply's
    /// addressee points to another one. Otherwise the hinted message is only sorted first.
    fn narrow_by_hint(&mut self, found: &mut AwaitingMessages) {
        let Some(hint) = &self.hint else {
            return;
        };
        let messages = &mut found.messages;
        let is_hinted = |message: &AwaitingMessage| is_same(message, &hint.message);
        let names_other = hint.addressee != Some(self.reply.addressee)
            && messages.iter().any(|message| {
                !is_hinted(message)
                    && self.is_addressed_to_sender_of(message)
                    && hint.addressee.is_some() == awaited_reply_of(message).is_addressed
            });
        // Once an ambiguous reply has been counted against a group of candidate messages without being matched to one,
        // the group's remaining replies must only be counted too, even if they could be matched. The last reply then
        // ends all of the group's waits.
        let is_counting = messages
            .iter()
            .any(|message| message.is_doubtful && message.is_owed && !message.is_overdue);
        let is_unbroken = hint.evidence == MatchEvidence::Unbroken
            && hint.adds_to_history
            && !names_other
            && !is_counting;
        if hint.evidence == MatchEvidence::Certain || is_unbroken || !self.reply.is_of_application()
        {
            messages.retain(is_hinted);
            found.more = false;
        } else if names_other && !messages.iter().any(is_hinted) {
            messages.retain(|message| self.is_addressed_to_sender_of(message));
            self.hint = None;
        } else {
            messages.sort_by_key(|message| !is_hinted(message));
        }
    }

    /// For a reply whose first lookups found no candidate message, keeps only the candidates from the earliest lookup
    /// that found any. A message that appears only at the last lookup is no candidate, because its own reply has had no
    /// time to arrive.
    fn keep_first_candidates(&mut self, messages: &mut Vec<AwaitingMessage>, lookups: u32) {
        if lookups >= LOOKUPS_MAX {
            self.late_candidates.get_or_insert_default();
        }
        let latecomers = self.late_candidates.get_or_insert_with(|| messages.clone());
        messages.retain(|message| latecomers.iter().any(|first| is_same(first, message)));
    }

    /// Decides to which of the [narrowed](Self::narrow) candidates the reply refers. `is_alone` is true if the receiver
    /// gets the messages of only one interface.
    ///
    /// The first arm of the final `match` that fits applies, and `tests.rs` has an example for each.
    pub(super) fn resolve_match(
        &self,
        found: AwaitingMessages,
        lookups: u32,
        is_alone: bool,
    ) -> MatchResult {
        let AwaitingMessages { mut messages, more } = found;
        let hint = self.hint.as_ref();
        let is_listed = |hint: &MatchHint| {
            messages
                .first()
                .is_some_and(|first| is_same(first, &hint.message))
        };
        let hinted = match hint {
            None => HintStatus::None,
            Some(hint) if is_listed(hint) => HintStatus::Listed,
            Some(hint) if hint.message.awaited.is_some() => HintStatus::Expected,
            Some(_) => HintStatus::Finished,
        };
        let is_only = hinted == HintStatus::Listed && messages.len() == 1;
        let are_named = messages
            .iter()
            .all(|message| self.is_addressed_to_sender_of(message));
        let is_plain = hint.is_some_and(|hint| match hint.evidence {
            MatchEvidence::Certain => true,
            MatchEvidence::Unbroken if hint.adds_to_history && is_only => true,
            MatchEvidence::Ambiguous => false,
            _ if messages.is_empty() => hint.addressee == Some(self.reply.addressee),
            _ => are_named,
        });
        let has_unlisted = self.rival_sender.is_some() || (self.is_resent && !is_alone);
        let has_rival =
            more || self.rival_sender == Some(self.reply.addressee) || (has_unlisted && !are_named);
        let may_wait = lookups < LOOKUPS_MAX;
        let own = hint.map(|hint| hint.message.clone());
        match (hinted, &messages[..], own) {
            // The gateway's acknowledgment of the reply's message may still be in flight, so the cluster does not list
            // the message as awaiting a reply yet.
            (HintStatus::Expected, ..) if may_wait && !more => MatchResult::Undecided,
            (HintStatus::None, [], _) if may_wait => MatchResult::Undecided,
            (HintStatus::None, [], _) => MatchResult::Unknown,
            // Another interface may have a message with this control id whose acknowledgment is still in flight.
            _ if !is_alone && !is_plain && lookups < LOOKUPS_SETTLED => MatchResult::Undecided,
            // A candidate message that only a later lookup found may have been sent after this reply arrived. If so,
            // its own reply will remove it from the candidates before the last lookup.
            _ if !is_alone && self.late_candidates.is_some() && may_wait => MatchResult::Undecided,
            (HintStatus::Expected, _, Some(own)) if more => {
                messages.insert(0, own);
                MatchResult::Several(messages)
            }
            (_, [], Some(own)) if hint.is_some_and(|hint| hint.adds_to_history) => {
                MatchResult::One(own)
            }
            (_, [], _) => MatchResult::Repetition,
            (HintStatus::None | HintStatus::Listed, [only], _)
                if !has_rival && !only.is_doubtful =>
            {
                MatchResult::One(messages.remove(0))
            }
            _ => MatchResult::Several(messages),
        }
    }
}

/// Counts a reply against its candidate messages, and returns for each candidate how its wait for a reply changes.
///
/// If several owed replies cannot be told apart, all waits end together with the last reply. For example, wards A and B
/// both wait for a reply to control id 7. The first reply only marks A's message as doubtful, and the second ends both
/// waits.
pub(super) fn count_reply(messages: &[AwaitingMessage]) -> Vec<WaitChange> {
    let mut uncounted = (0..messages.len())
        .filter(|place| messages[*place].is_owed && !messages[*place].is_doubtful);
    let first = uncounted.next();
    let is_last = uncounted.next().is_none();
    let has_owed = messages.iter().any(|message| message.is_owed);
    let count = |(place, message): (usize, &AwaitingMessage)| {
        if (message.is_owed && is_last) || (!has_owed && place == 0) {
            WaitChange::Closed
        } else if message.is_doubtful || (message.is_owed && Some(place) != first) {
            WaitChange::Unchanged
        } else {
            WaitChange::Doubtful
        }
    };
    messages.iter().enumerate().map(count).collect()
}

/// How a late reply changes a candidate message's wait for a reply.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum WaitChange {
    Unchanged,
    /// The message keeps waiting, but the ambiguous reply may have been meant for it. No later reply is therefore
    /// recorded in the message's history.
    Doubtful,
    Closed,
}

#[cfg(test)]
mod tests;
