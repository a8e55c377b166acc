//! Finds the delivered messages to which a receiver's reply may refer, and describes the replies that a destination is
//! waiting for.

use super::StateReader;
use crate::access::Caller;
use crate::calls::ids::bytes_of;
use crate::calls::leadership::not_leader;
use crate::leader::{DestinationKey, LeaderView};
use ordo_core::access::Role;
use ordo_core::limits::REPLIES_AT_ONCE;
use ordo_core::{Destination, Sequence};
use ordo_wire::awaited::{awaited_to_proto, habits_to_proto, learned_habits};
use ordo_wire::status::Failure;
use ordo_wire::v1;
use std::ops::RangeInclusive;

const ANY_SENDER: RangeInclusive<u32> = 0..=u32::MAX;
/// Maximum number of messages in the result of one lookup for the messages that await a given reply.
const FOUND_MAX: usize = 32;
/// Maximum number of entries in the index of awaited replies that one query examines.
const EXAMINED_MAX: usize = 256;
/// Number of lookups for awaited replies that are answered at a time on the machine thread.
const QUERIES_AT_ONCE: usize = 16;
/// Maximum number of messages with overdue replies that are listed when a destination's awaited replies are described.
const LISTED_MAX: usize = 100;

impl StateReader {
    pub(crate) async fn awaited_replies(
        &self,
        caller: &Caller,
        request: v1::FindAwaitedRepliesRequest,
    ) -> Result<v1::FindAwaitedRepliesResponse, Failure> {
        let count = request.queries.len();
        if count > REPLIES_AT_ONCE {
            let text =
                format!("queries has {count} entries; at most {REPLIES_AT_ONCE} are allowed");
            return Err(Failure::field("queries", text));
        }
        self.confirm_leadership().await?;
        let mut results = Vec::with_capacity(count);
        for queries in request.queries.chunks(QUERIES_AT_ONCE) {
            let queries = queries.to_vec();
            let caller = caller.clone();
            let look = move |view: LeaderView<'_>| {
                let found = queries.into_iter().map(|query| find(&view, &caller, query));
                view.leads().then(|| found.collect::<Vec<_>>())
            };
            results.extend(
                self.read(true, look)
                    .await?
                    .ok_or_else(|| not_leader(&self.context))?,
            );
        }
        Ok(v1::FindAwaitedRepliesResponse { results })
    }
}

fn find(view: &LeaderView<'_>, caller: &Caller, query: v1::ReplyQuery) -> v1::AwaitingMessages {
    let search = |terms: &[(bool, RangeInclusive<u32>)]| {
        let mut entries = terms.iter().flat_map(|(is_addressed, senders)| {
            view.messages_awaiting_reply(query.id_hash, *is_addressed, senders.clone())
        });
        let messages = entries
            .by_ref()
            .take(EXAMINED_MAX)
            .filter_map(|(key, sequence)| message_of(view, caller, key, sequence));
        v1::AwaitingMessages {
            messages: messages.take(FOUND_MAX).collect(),
            more: entries.next().is_some(),
        }
    };
    if query.sender_hash == 0 {
        return search(&[(true, ANY_SENDER), (false, ANY_SENDER)]);
    }
    // Search this sender's messages first, so that other senders' messages cannot crowd them out of the result.
    let sender = query.sender_hash;
    let mut terms = vec![
        (false, sender..=sender),
        (true, sender..=sender),
        (false, 0..=sender - 1),
    ];
    terms.extend(sender.checked_add(1).map(|next| (false, next..=u32::MAX)));
    search(&terms)
}

fn message_of(
    view: &LeaderView<'_>,
    caller: &Caller,
    key: DestinationKey,
    sequence: Sequence,
) -> Option<v1::AwaitingMessage> {
    let interface = view.state.interface(key.interface)?;
    let destination = interface.destination(key.destination)?;
    let awaited = destination.awaited()?;
    let reply = awaited.get(sequence)?;
    let is_owed = awaited.owes(sequence);
    let name = interface.destination_name(key.destination);
    let is_visible =
        !caller.is_enforced() || caller.has_role(Role::Consumer, &interface.name, name);
    is_visible.then(|| v1::AwaitingMessage {
        interface: interface.name.to_string(),
        interface_id: bytes_of(interface.id.0),
        destination: name.to_owned(),
        sequence: sequence.0,
        epoch: destination.epoch.0,
        awaited: Some(awaited_to_proto(reply.key, 0)),
        is_doubtful: reply.is_doubtful,
        is_owed,
        is_overdue: is_owed && awaited.is_overdue(reply, view.reply_clock(destination)),
    })
}

/// Returns human-readable sentences that say which replies of the destination `name` are overdue, and what the gateway
/// has learned about the receiver.
pub(super) fn describe_awaited_replies(
    name: &str,
    destination: &Destination,
    view: &LeaderView<'_>,
) -> Vec<String> {
    let Some(awaited) = destination.awaited() else {
        return Vec::new();
    };
    let mut sentences = Vec::new();
    let clock = view.reply_clock(destination);
    let count = awaited.overdue(clock);
    if count > 0 {
        let sequences = awaited.listed_overdue(clock).take(LISTED_MAX);
        let mut listed: Vec<String> = sequences.map(|sequence| format!("#{sequence}")).collect();
        let others = count - listed.len() as u64;
        if others > 0 {
            listed.push(format!("{others} not listed"));
        }
        let kind = if awaited.extension.missing.is_empty() {
            "committed"
        } else {
            "delivered"
        };
        sentences.push(format!(
            "destination {name} has {kind} messages whose replies are overdue: {}",
            listed.join(", ")
        ));
    }
    let habits = learned_habits(habits_to_proto(Some(awaited)), destination.dependency.0);
    for (is_learned, habit, setting) in [
        (
            habits.answers_unasked(),
            "answers messages that ask for no reply",
            "replies",
        ),
        (
            habits.replies_later(),
            "sends application replies after its commits",
            "application_replies",
        ),
        (
            habits.replies_at_listener(),
            "sends its application replies to a listener",
            "files_in_commit_order",
        ),
        (habits.answers_acks(), "answers acknowledgments", "answers"),
        (
            habits.answers_responses(),
            "answers responses such as ORL",
            "answers",
        ),
    ] {
        if is_learned {
            sentences.push(format!("the gateway has learned that the receiver of {name} {habit}; send.{setting} replaces that guess"));
        }
    }
    sentences
}
