//! The options that select messages, for `ordo message list` and `ordo resend`.

use std::time::Duration;

use anyhow::{Result, bail};
use clap::builder::{PossibleValuesParser, TypedValueParser};
use ordo_client::Bytes;
use ordo_client::proto::{Header, OutcomeFilter, PayloadFilter};
use ordo_operations::browse::{self, MessageListFilter};
use ordo_operations::{iso_time, parse_time};

use crate::commands::now;
use crate::exit::UsageError;
use crate::{args, values};

#[derive(Debug, Default, PartialEq, clap::Args)]
pub struct Filters {
    /// Match messages accepted at or after this time, which needs a zone: 2026-01-05T08:00Z,
    /// 2026-01-05T09:00:30+01:00, or as commands and the console show it.
    #[arg(long, value_name = "TIMESTAMP", value_parser = timestamp, conflicts_with = "newer_than")]
    from: Option<u64>,
    /// Match messages accepted before this time.
    #[arg(long, value_name = "TIMESTAMP", value_parser = timestamp, conflicts_with = "older_than")]
    before: Option<u64>,
    /// Match messages that were accepted, or completed or failed in a stage, at or after this time.
    #[arg(long, value_name = "TIMESTAMP", value_parser = timestamp)]
    processed_from: Option<u64>,
    /// Match messages that had not been delivered before this time: to --destination, or else to all destinations.
    #[arg(long, value_name = "TIMESTAMP", value_parser = timestamp)]
    delivered_from: Option<u64>,
    /// Match messages accepted less than this long ago, such as 2h.
    #[arg(long, value_name = "TIME", value_parser = values::span)]
    newer_than: Option<Duration>,
    /// Match messages accepted more than this long ago.
    #[arg(long, value_name = "TIME", value_parser = values::span)]
    older_than: Option<Duration>,
    /// Match this outcome of the sequence itself, for --destination or else for any. `failed`: in a stage, or rejected
    /// by the receiver. `parked`: its key was held. `waiting`: in a stage, or not yet acknowledged.
    /// `unacknowledged`: it was sent, and the last attempt got no reply. `rejected`: the receiver refused it, also after
    /// its delivery, or a stage finally rejected it.
    #[arg(long, value_parser = outcomes())]
    outcome: Option<OutcomeFilter>,
    /// Match this message key, given as text or as `hex:` followed by hexadecimal digits.
    #[arg(long, value_parser = values::key)]
    key: Option<Bytes>,
    /// Match this header value. The interface must index the header (--index-header).
    #[arg(long, value_name = "NAME=VALUE", value_parser = args::header)]
    header: Option<Header>,
    /// Match payloads that contain this text. A finished message's payload must be kept (--keep-payload).
    #[arg(long, value_name = "TEXT", value_parser = browse::text_filter, group = "search")]
    contains: Option<PayloadFilter>,
    /// Match HL7 payloads in which a field equals a value (PID-3.1=12345) or contains it (OBR-4~CBC).
    #[arg(long, value_name = "FIELD=VALUE|FIELD~TEXT", value_parser = browse::field_filter, group = "search")]
    field: Option<PayloadFilter>,
    /// Apply --contains or --field to the payloads as they were ingested (--keep-original).
    #[arg(long, requires = "search")]
    original: bool,
}

fn outcomes() -> impl TypedValueParser<Value = OutcomeFilter> {
    let names = browse::OUTCOMES.map(|(name, _)| name);
    PossibleValuesParser::new(names).try_map(|name| browse::outcome(&name))
}

/// Parses a timestamp with a time zone into milliseconds since the Unix epoch. Zero is refused, because a node would
/// interpret it as no bound.
fn timestamp(text: &str) -> Result<u64, &'static str> {
    parse_time(text).filter(|ms| *ms > 0).ok_or(
        "expected a time after 1970 with its zone, such as 2026-01-05T08:00Z, 2026-01-05T09:00+01:00 or '2026-01-05 09:00 UTC+1'",
    )
}

impl Filters {
    /// Returns true if the start of the time range depends on when the command runs.
    pub const fn has_relative_start(&self) -> bool {
        self.newer_than.is_some()
    }

    /// Converts the options to a filter that is not yet restricted to any interface or destination. Relative times are
    /// resolved with this machine's clock.
    pub fn filter(&self) -> Result<MessageListFilter> {
        let now = now();
        let from = self.from.unwrap_or(values::ago(now, self.newer_than));
        let before = self.before.unwrap_or(values::ago(now, self.older_than));
        if before > 0 && from >= before {
            bail!(UsageError(format!(
                "the time range is empty: it starts at {} and ends at {}",
                iso_time(from),
                iso_time(before)
            )));
        }
        let payload = self.contains.clone().or_else(|| self.field.clone());
        Ok(MessageListFilter {
            accepted_from_ms: from,
            accepted_before_ms: before,
            processed_from_ms: self.processed_from.unwrap_or(0),
            delivered_from_ms: self.delivered_from.unwrap_or(0),
            outcome: self.outcome.unwrap_or_default(),
            key: self.key.clone().unwrap_or_default(),
            header: self.header.clone(),
            payload: payload.map(|filter| PayloadFilter {
                in_original: self.original,
                ..filter
            }),
            ..MessageListFilter::default()
        })
    }
}
