//! `ordo message`: finds, lists, counts and shows messages, and reads their payloads.

mod count;
mod filters;
mod list;
mod search;

pub use filters::Filters;

use std::time::Duration;

use anyhow::{Result, bail};
use ordo_client::proto::{
    self, FindMessagesRequest, MessagePart, ReadMessageRequest, SearchMessagesRequest,
};
use ordo_client::{Admin, Bytes, MessageSelector, Uuid};
use ordo_operations::resend::{last_edited_for, newest_version};
use ordo_operations::search::MessageContents;

use super::needs_reader;
use crate::args::{self, Global};
use crate::exit::{NotFoundError, UsageError};
use crate::output::{self, Output};
use crate::values;
use crate::views::{HistoryRow, Message, MessageRow};

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Show a message's status, its result for each destination, and its history: stages, attempts, reasons and times.
    Show(Show),
    /// List messages, newest first: by time, outcome, destination, key, header, or what their payloads contain.
    ///
    /// A message is listed if it passes every filter. The columns are the headers that the interface keeps
    /// (--keep-header). They and the key need the role reader, as do --key, --header, --contains and --field, and are
    /// audited. A search of payloads reads each kept payload in the time range; Ctrl-C prints what it has found, and how
    /// to continue.
    List(Box<list::List>),
    /// Count accepted, failed and resent messages by day or hour.
    ///
    /// Accepted are the messages from producers. Resent are the copies that resends, redrives and repairs made. Failed
    /// are those of both that failed in a stage or were refused by a receiver. The counts reach back as far as the
    /// records are kept (--keep-records).
    Count(count::Count),
    /// Find messages by control id, key, header, id, sequence or time, in one interface or many.
    Find(Find),
    /// Print the payload of a message that is unfinished, a dead letter, or kept after its delivery.
    ///
    /// Needs the role reader, and is audited. With table output it prints only the payload, byte for byte unless the
    /// output is a terminal; JSON output also has the key and the headers. To save the exact bytes, redirect the output:
    /// `ordo message read LAB 17 >order.hl7`.
    Read(Read),
    /// Show the combined history of a message and its copies, created by redrives, resends and resolved key holds.
    History(Show),
}

#[derive(Debug, clap::Args)]
#[group(required = true, multiple = false)]
struct MessageScopeArgs {
    /// The interface's name.
    #[arg(value_parser = crate::args::not_blank)]
    interface: Option<String>,
    /// Select the interfaces whose names start with this prefix.
    #[arg(long, value_parser = crate::args::not_blank)]
    prefix: Option<String>,
    /// Select all interfaces.
    #[arg(long)]
    all: bool,
}

#[derive(Debug, clap::Args)]
pub struct Read {
    /// The interface's name.
    interface: String,
    /// The message's sequence.
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    sequence: u64,
    /// Print the version for this destination, if the message was edited for it alone. With --reply: whose reply to
    /// print, unless only one is kept.
    #[arg(long, value_name = "NAME", value_parser = args::not_blank)]
    destination: Option<String>,
    /// Print the payload as it was ingested. If a stage has replaced it, that needs --keep-original on the interface.
    #[arg(long, conflicts_with_all = ["destination", "reply"])]
    original: bool,
    /// Print the receiver's last reply that was not a plain acceptance, up to 16 KiB.
    #[arg(long)]
    reply: bool,
    /// Print the newest version, which an edit or a repair may have made under another sequence. With --original, print
    /// what that version entered its first stage with, which may be an edit. Needs the role operator too. An edit that was
    /// made while the message blocked a destination is not kept after its delivery, and the command then fails.
    #[arg(long, conflicts_with = "reply")]
    newest: bool,
}

#[derive(Debug, clap::Args)]
#[command(
    override_usage = "ordo message find [OPTIONS] <INTERFACE> [TEXT]\n       \
                            ordo message find [OPTIONS] <--prefix <PREFIX>|--all> [TEXT]"
)]
pub struct Find {
    /// The interface's name. Omit it with --prefix or --all.
    #[arg(value_parser = args::not_blank, required_unless_present_any = ["prefix", "all"])]
    interface: Option<String>,
    /// Match this text as control id (MSH-10), key, value of an indexed header, message id or sequence. Without the
    /// role reader, only ids and sequences are searched.
    #[arg(value_parser = args::not_blank, conflicts_with_all = ["prefix", "all"])]
    text: Option<String>,
    /// Search the interfaces whose names start with this prefix.
    #[arg(long, value_parser = args::not_blank, conflicts_with = "all")]
    prefix: Option<String>,
    /// Search all interfaces.
    #[arg(long)]
    all: bool,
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
    #[arg(long, value_name = "SEQUENCE", default_value_t = 0, conflicts_with_all = ["text", "prefix", "all", "cursor"])]
    after: u64,
    /// Continue a search for a text, or of many interfaces, where it was cut off.
    #[arg(long, value_parser = args::not_blank)]
    cursor: Option<String>,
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
    let admin = global.admin()?;
    let output = Output::new(global.output);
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
        Command::Read(read) => read.run(&admin, output).await,
        Command::Count(count) => count.run(&admin, output).await,
        Command::List(list) => list.run(&admin, output).await,
        Command::Find(find) if find.is_search() => {
            search::run(&admin, output, find.search()?).await
        }
        Command::Find(find) => {
            let (messages, more) = find_messages(&admin, find.request()).await?;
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
            let (messages, more) = find_messages(&admin, request).await?;
            output.rows(&HistoryRow::of(messages), "its history is no longer kept")?;
            let outcome = Message::from(message).outcome.text;
            if !outcome.is_empty() && !output.is_json() {
                output.remark(&format!("outcome: {outcome}"))?;
            }
            if let Some(after) = more {
                eprintln!("history truncated: there are more copies after sequence {after}");
            }
            Ok(())
        }
    }
}

/// Pages through `FindMessages` until `request.limit` messages are found or none remain. Several calls may be needed,
/// because few of the messages that a node scans in one call may fall in the time range. If more messages remain, also
/// returns the sequence after which to continue.
pub async fn find_messages(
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

impl Read {
    async fn run(mut self, admin: &Admin, output: Output) -> Result<()> {
        if self.reply && self.destination.is_none() {
            self.destination = Some(self.only_replier(admin).await?);
        }
        if self.newest {
            self.sequence = newest_version(
                admin,
                &self.interface,
                self.sequence,
                self.destination.as_slice(),
            )
            .await?
            .ok_or_else(|| {
                crate::exit::NotFoundError(
                    "a record has expired, so the newest version is unknown".to_owned(),
                )
            })?;
            output::note(&format!("the newest version is #{}", self.sequence));
            if !self.original && self.destination.is_none() {
                let edited_for = last_edited_for(admin, &self.interface, self.sequence, &[]);
                self.destination = Some(edited_for.await?);
            }
        }
        let part = match (self.original, self.reply) {
            (true, _) if self.newest => MessagePart::BeforeStages,
            (true, _) => MessagePart::Original,
            (_, true) => MessagePart::Reply,
            _ => MessagePart::Unspecified,
        };
        let request = ReadMessageRequest {
            interface: self.interface,
            sequence: self.sequence,
            destination: self.destination.unwrap_or_default(),
            payload_bytes_max: 0,
            part: part.into(),
        };
        let contents = admin.read_message(request).await?;
        let kept = contents.payload.len();
        let whole = contents.payload_bytes;
        if self.reply && (kept as u64) < whole {
            output::note(&format!(
                "only the first {kept} of the reply's {whole} bytes were kept"
            ));
        }
        if output.is_json() {
            output.done("", &MessageContents::from(contents))
        } else {
            output::payload(&contents.payload)
        }
    }

    /// Returns the only destination whose reply to the message is stored. Fails if there is no such destination, or
    /// more than one.
    async fn only_replier(&self, admin: &Admin) -> Result<String> {
        let admin = admin.clone().without_contents();
        let selector = MessageSelector::Sequence(self.sequence);
        let results = admin.get_message(&self.interface, selector).await?.results;
        let kept = results.into_iter().filter(|result| result.reply_bytes > 0);
        match &kept.map(|result| result.destination).collect::<Vec<_>>()[..] {
            [] => bail!(NotFoundError(format!(
                "{} #{}: no reply is kept",
                self.interface, self.sequence
            ))),
            [only] => Ok(only.clone()),
            names => bail!(UsageError(format!(
                "several destinations replied; choose one of {} with --destination",
                names.join(", ")
            ))),
        }
    }
}

impl Find {
    /// Returns true if the query needs the `SearchMessages` RPC, and not `FindMessages`.
    fn is_search(&self) -> bool {
        self.spans_many_interfaces() || self.text.is_some() || self.cursor.is_some()
    }

    fn spans_many_interfaces(&self) -> bool {
        self.all || self.prefix.is_some()
    }

    fn search(mut self) -> Result<SearchMessagesRequest> {
        // With `--prefix` or `--all` there is no interface argument, so clap has parsed the search text into
        // `interface`.
        let text = if self.spans_many_interfaces() {
            self.interface.take()
        } else {
            self.text.take()
        };
        if text.is_some() && (self.id.is_some() || self.key.is_some() || self.header.is_some()) {
            bail!(UsageError(
                "give only one of TEXT, --id, --key and --header".to_owned()
            ));
        }
        let prefix = self.prefix.take();
        let cursor = self.cursor.take();
        let request = self.request();
        Ok(SearchMessagesRequest {
            prefix: prefix.unwrap_or_default(),
            interface: request.interface,
            text: text.unwrap_or_default(),
            message_id: request.message_id,
            key: request.key,
            header: request.header,
            accepted_from_ms: request.accepted_from_ms,
            accepted_before_ms: request.accepted_before_ms,
            limit: request.limit,
            cursor: cursor.unwrap_or_default(),
        })
    }

    fn request(self) -> FindMessagesRequest {
        let now = super::now();
        let id = self.id.map(|id| Bytes::copy_from_slice(id.as_bytes()));
        FindMessagesRequest {
            interface: self.interface.unwrap_or_default(),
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
