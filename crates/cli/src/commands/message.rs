//! `ordo message`.

use std::time::Duration;

use anyhow::Result;
use ordo_client::proto::{self, FindMessagesRequest};
use ordo_client::{Admin, Bytes, MessageSelector, Uuid};

use super::needs_reader;
use crate::args::{self, Global};
use crate::output::Output;
use crate::values;
use crate::views::{HistoryRow, Message, MessageRow};

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Show a message's status and history: stages, attempts, reasons and times.
    Show(Show),
    /// Find messages by id, key, header or time.
    Find(Find),
    /// Show the combined history of a message and its copies, created by redrives, resends and resolved key holds.
    History(Show),
}

#[derive(Debug, clap::Args)]
pub struct Find {
    /// The interface's name.
    interface: String,
    /// Match this message id. Older messages are found only if the interface has --index-ids.
    #[arg(long, value_name = "UUID", conflicts_with_all = ["key", "header"])]
    id: Option<Uuid>,
    /// Match this message key, given as text or as `hex:` followed by hexadecimal digits.
    #[arg(long, value_parser = values::key, conflicts_with = "header")]
    key: Option<Bytes>,
    /// Match this header value. The interface must index the header (--index-header).
    #[arg(long, value_name = "NAME=VALUE", value_parser = args::header)]
    header: Option<proto::Header>,
    /// Match messages accepted less than this long ago, such as 2h.
    #[arg(long, value_name = "TIME", value_parser = values::span)]
    newer_than: Option<Duration>,
    /// Match messages accepted more than this long ago.
    #[arg(long, value_name = "TIME", value_parser = values::span)]
    older_than: Option<Duration>,
    /// List only sequences after this one.
    #[arg(long, value_name = "SEQUENCE", default_value_t = 0)]
    after: u64,
    /// Maximum number of messages to list, up to 1,000.
    #[arg(long, value_name = "COUNT", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    limit: u32,
}

#[derive(Debug, clap::Args)]
pub struct Show {
    /// The interface's name.
    interface: String,
    /// The message's sequence, or its id (a UUID).
    #[arg(value_name = "SEQUENCE|ID", value_parser = selector)]
    message: MessageSelector,
}

/// Parses a message's sequence or id.
pub fn selector(text: &str) -> Result<MessageSelector, String> {
    if let Ok(sequence) = text.parse() {
        return if sequence > 0 {
            Ok(MessageSelector::Sequence(sequence))
        } else {
            Err("sequences begin at 1".to_owned())
        };
    }
    let id = Uuid::parse_str(text).map_err(|_| "expected a sequence or a UUID".to_owned())?;
    Ok(MessageSelector::Id(id))
}

pub async fn run(global: &Global, command: Command) -> Result<()> {
    let (admin, output) = (global.admin()?, Output::new(global.output));
    match command {
        Command::Show(show) => {
            let answer = admin
                .get_message_response(&show.interface, show.message)
                .await?;
            output.card(&Message::new(
                answer.message.unwrap_or_default(),
                answer.withheld,
            ))
        }
        Command::Find(find) => {
            let (messages, more) = found(&admin, find.request()).await?;
            let rows: Vec<_> = messages.into_iter().map(MessageRow).collect();
            output.rows(&rows, "no matching messages")?;
            if let Some(after) = more {
                eprintln!("more messages match; continue with --after {after}");
            }
            Ok(())
        }
        Command::History(show) => {
            let message = admin.get_message(&show.interface, show.message).await?;
            let request = FindMessagesRequest {
                interface: show.interface,
                origin: message.origin,
                limit: 1_000,
                ..FindMessagesRequest::default()
            };
            let (messages, more) = found(&admin, request).await?;
            output.rows(&HistoryRow::of(messages), "its history is no longer kept")?;
            if let Some(after) = more {
                eprintln!("history truncated: there are more copies after sequence {after}");
            }
            Ok(())
        }
    }
}

/// Asks until there are as many messages as wanted, or no more: of those that a node looks at, few may be of the time.
/// Returns the sequence to go on after, if there are more.
pub async fn found(
    admin: &Admin,
    mut request: FindMessagesRequest,
) -> Result<(Vec<Message>, Option<u64>)> {
    let mut messages = Vec::new();
    loop {
        let found = admin.find_messages(request.clone()).await?;
        if found.withheld && (!request.key.is_empty() || request.header.is_some()) {
            return Err(needs_reader("searching by key or header"));
        }
        request.limit = request
            .limit
            .saturating_sub(u32::try_from(found.messages.len())?);
        messages.extend(
            found
                .messages
                .into_iter()
                .map(|message| Message::new(message, found.withheld)),
        );
        if !found.more {
            return Ok((messages, None));
        }
        if request.limit == 0 {
            return Ok((messages, Some(found.through_sequence)));
        }
        request.after_sequence = found.through_sequence;
    }
}

impl Find {
    fn request(self) -> FindMessagesRequest {
        let now = super::now();
        let id = self.id.map(|id| Bytes::copy_from_slice(id.as_bytes()));
        FindMessagesRequest {
            interface: self.interface,
            message_id: id.unwrap_or_default(),
            key: self.key.unwrap_or_default(),
            header: self.header,
            accepted_from_ms: values::ago(now, self.newer_than),
            accepted_before_ms: values::ago(now, self.older_than),
            after_sequence: self.after,
            limit: self.limit,
            ..FindMessagesRequest::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_named_by_sequence_or_id() {
        assert_eq!(selector("17"), Ok(MessageSelector::Sequence(17)));
        let id = "67e55044-10b1-426f-9247-bb680e5fe0c8";
        assert!(matches!(selector(id), Ok(MessageSelector::Id(found)) if found.to_string() == id));
        assert!(selector("0").is_err() && selector("x").is_err());
    }
}
