//! Command-line options that select dead letters, and the calls that fetch the selection.

use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;
use clap::ValueEnum;
use ordo_client::proto::{DeadLetter, DeadLetterCause, DeadLetterFilter, ListDeadLettersRequest};
use ordo_client::{Admin, proto};
use ordo_operations::dead_letters;

use crate::args;
use crate::commands::expected::{ExpectedInstance, ExpectedPlan};
use crate::commands::names::NamesFrom;
use crate::commands::{needs_reader, now};
use crate::exit::UsageError;
use crate::values;

/// Selects dead letters: every option that is given has to fit.
#[derive(Debug, Default, PartialEq, Eq, clap::Args)]
pub struct DeadLetterFilterArgs {
    /// Match messages that failed in this stage.
    #[arg(long, value_name = "NAME")]
    stage: Option<String>,
    /// Match messages that failed at this destination.
    #[arg(long, value_name = "NAME")]
    pub destination: Option<String>,
    /// Match this failure cause.
    #[arg(long, value_enum)]
    cause: Option<Cause>,
    /// Match messages that failed more than this long ago, such as 2h.
    #[arg(long, value_name = "TIME", value_parser = values::span)]
    older_than: Option<Duration>,
    /// Match messages that failed less than this long ago, such as 15m.
    #[arg(long, value_name = "TIME", value_parser = values::span)]
    newer_than: Option<Duration>,
    /// Match this message key, given as text or as `hex:` followed by hexadecimal digits.
    #[arg(long, value_parser = values::key)]
    key: Option<Bytes>,
    /// Match reasons that contain this text, ignoring case.
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    /// Match this group, whose reasons differ at most in numbers and ids, or one exact reason of it. `ordo dlq summary`
    /// shows the ids of both.
    #[arg(long, value_name = "ID", value_parser = args::not_blank)]
    group: Option<String>,
    /// With --group: match only what `ordo status` had counted when it printed this value. That leaves out later
    /// failures, and dead letters that wait for the decision about their key.
    #[arg(long, value_name = "MS", requires = "group", conflicts_with = "older_than", value_parser = clap::value_parser!(u64).range(1..))]
    as_counted: Option<u64>,
}

/// One interface, or many.
#[derive(Debug, clap::Args)]
pub struct InterfaceScopeArgs {
    /// The interface's name.
    #[arg(value_parser = args::not_blank, conflicts_with_all = ["prefix", "names_from", "all"])]
    pub interface: Option<String>,
    /// Select the interfaces whose names start with this prefix.
    #[arg(long, value_parser = args::not_blank, conflicts_with = "all")]
    prefix: Option<String>,
    #[command(flatten)]
    pub names: NamesFrom,
    /// Select all interfaces.
    #[arg(long, conflicts_with = "names_from")]
    all: bool,
}

impl InterfaceScopeArgs {
    /// Combines these interfaces with `filter` into a selection of dead letters.
    pub fn with_filter(self, filter: DeadLetterFilter) -> dead_letters::DeadLetterCriteria {
        dead_letters::DeadLetterCriteria {
            prefix: self.prefix.unwrap_or_default(),
            interface: self.interface.unwrap_or_default(),
            names: self.names.names_from,
            filter,
        }
    }
}

/// Causes of a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
#[value(rename_all = "snake_case")]
enum Cause {
    /// A worker rejected it.
    Rejected,
    /// It reached the stage's max_attempts.
    Attempts,
    /// It reached the stage's max_losses: too many workers were lost while processing it.
    Losses,
    /// It was deferred past the stage's deadline.
    Deadline,
    /// A receiver rejected it, or an operator skipped it for a destination.
    DeliveryRejected,
    /// It reached the destination's max_attempts.
    DeliveryAttempts,
    /// It reached the destination's max_losses: too many consumers were lost while it was in flight.
    DeliveryLosses,
    /// It did not fail, but is parked because its key is held.
    HeldKey,
}

impl From<Cause> for DeadLetterCause {
    fn from(cause: Cause) -> Self {
        match cause {
            Cause::Rejected => Self::Rejected,
            Cause::Attempts => Self::Attempts,
            Cause::Losses => Self::Losses,
            Cause::Deadline => Self::Deadline,
            Cause::DeliveryRejected => Self::DeliveryRejected,
            Cause::DeliveryAttempts => Self::DeliveryAttempts,
            Cause::DeliveryLosses => Self::DeliveryLosses,
            Cause::HeldKey => Self::HeldKey,
        }
    }
}

impl DeadLetterFilterArgs {
    /// Returns the name of a filter option whose value is blank, usually because of an unset shell variable. A blank
    /// value would match every dead letter.
    pub fn blank_option(&self) -> Option<&'static str> {
        let options = [
            ("--stage", &self.stage),
            ("--destination", &self.destination),
            ("--reason", &self.reason),
        ];
        options
            .into_iter()
            .find_map(|(option, value)| value.as_ref()?.trim().is_empty().then_some(option))
    }

    /// Converts the options to the wire filter. Relative times such as `--older-than` are resolved with this machine's
    /// clock.
    pub fn to_proto(&self) -> DeadLetterFilter {
        self.at(now())
    }

    fn at(&self, now: Duration) -> DeadLetterFilter {
        DeadLetterFilter {
            stage: self.stage.clone().unwrap_or_default(),
            destination: self.destination.clone().unwrap_or_default(),
            cause: self
                .cause
                .map_or(0, |cause| DeadLetterCause::from(cause).into()),
            failed_from_ms: values::ago(now, self.newer_than),
            failed_before_ms: match self.as_counted {
                Some(last_ms) => last_ms.saturating_add(1),
                None => values::ago(now, self.older_than),
            },
            as_counted: self.as_counted.is_some(),
            key: self.key.clone().unwrap_or_default(),
            reason: self.reason.clone().unwrap_or_default(),
            group: self.group.clone().unwrap_or_default(),
            ..DeadLetterFilter::default()
        }
    }
}

/// The clap ids of the options that select many dead letters, and therefore conflict with a single sequence.
pub const BULK_OPTIONS: [&str; 11] = [
    "stage",
    "cause",
    "older_than",
    "newer_than",
    "key",
    "reason",
    "group",
    "as_counted",
    "prefix",
    "names_from",
    "all",
];

/// One dead letter, or all that fit.
#[derive(Debug, clap::Args)]
pub struct DeadLetterSelectionArgs {
    /// The interface's name. Without it, --prefix, --names-from or --all selects many interfaces.
    #[arg(value_parser = args::not_blank, required_unless_present_any = ["prefix", "names_from", "all"], conflicts_with = "names_from")]
    pub interface: Option<String>,
    /// The message's sequence. If omitted, the command applies to every dead letter that matches all given filters.
    /// With a sequence, --destination is needed only if several destinations rejected the message.
    #[arg(
        value_parser = clap::value_parser!(u64).range(1..),
        conflicts_with_all = BULK_OPTIONS
    )]
    pub sequence: Option<u64>,
    /// Act only if the message is still at this turn, as shown by `ordo dlq show`.
    #[arg(
        long,
        value_parser = clap::value_parser!(u32).range(1..),
        requires = "sequence",
        conflicts_with = "dry_run",
        conflicts_with_all = BULK_OPTIONS
    )]
    pub turn: Option<u32>,
    #[command(flatten)]
    pub filter: DeadLetterFilterArgs,
    /// Select the interfaces whose names start with this prefix.
    #[arg(long, value_parser = args::not_blank, conflicts_with = "interface")]
    prefix: Option<String>,
    #[command(flatten)]
    pub names: NamesFrom,
    /// Select all dead letters of the interface, or, without an interface's name, all interfaces.
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    pub expected: ExpectedInstance,
    #[command(flatten)]
    pub plan: ExpectedPlan,
}

impl DeadLetterSelectionArgs {
    /// Returns the admin client for the command. If the selection names one interface, the client is pinned to one
    /// instance of that interface. Fails if `--instance` or `--plan-id` does not suit the selection.
    pub async fn admin(&self, admin: &Admin, dry_run: bool) -> Result<Admin> {
        let Some(interface) = &self.interface else {
            return self.expected.forbid().map(|()| admin.clone());
        };
        self.plan.forbid()?;
        self.expected.pin(admin, interface, dry_run).await
    }

    /// Fails unless a sequence, a filter, a set of interfaces or `--all` is given. Without a sequence, also refuses
    /// blank filter values.
    pub fn check(&self) -> Result<(), UsageError> {
        if let (None, Some(option)) = (self.sequence, self.filter.blank_option()) {
            return Err(UsageError(format!(
                "{option} is empty; give it a value, or use --all alone for all dead letters of the interface"
            )));
        }
        let none = self.sequence.is_none()
            && !self.is_scoped()
            && self.filter == DeadLetterFilterArgs::default();
        if none && !self.all {
            Err(UsageError(
                "specify a sequence, a filter, or --all for all dead letters of the interface"
                    .to_owned(),
            ))
        } else {
            Ok(())
        }
    }

    /// Requires confirmation for `--all` without an interface name, because an unset shell variable in place of the
    /// name produces the same command line. `--group` is exempt, because its id refers to dead letters that an operator
    /// has already inspected.
    pub fn check_confirmed(&self, is_confirmed: bool) -> Result<(), UsageError> {
        let is_confirmed = is_confirmed || self.plan.is_given();
        if is_confirmed || self.interface.is_some() || self.is_scoped() || self.has_group() {
            return Ok(());
        }
        let text = "--all without an interface's name selects the dead letters of all interfaces; name an interface, \
                    give --prefix or --group, or confirm with --yes";
        Err(UsageError(text.to_owned()))
    }

    fn is_scoped(&self) -> bool {
        self.prefix.is_some() || self.names.is_given()
    }

    pub fn has_group(&self) -> bool {
        self.filter.group.is_some()
    }

    /// Converts the interfaces and the filter into a bulk selection, ignoring any sequence.
    pub fn to_bulk_selection(&self) -> dead_letters::DeadLetterCriteria {
        dead_letters::DeadLetterCriteria {
            prefix: self.prefix.clone().unwrap_or_default(),
            interface: self.interface.clone().unwrap_or_default(),
            names: self.names.names_from.clone(),
            filter: self.filter.to_proto(),
        }
    }
}

/// Identifies a dead letter.
#[derive(Debug, clap::Args)]
pub struct DeadLetterIdArgs {
    /// The interface's name.
    pub interface: String,
    /// The message's sequence.
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    pub sequence: u64,
    /// The destination that rejected the message. Needed only if several did.
    #[arg(long, value_name = "NAME")]
    pub destination: Option<String>,
}

impl DeadLetterIdArgs {
    /// Returns the dead letter's destination: `--destination` if given, and otherwise the result of a lookup. An empty
    /// name means a dead letter of a stage. Fails if several destinations have a dead letter for the sequence.
    pub async fn destination(&self, admin: &Admin) -> Result<String> {
        if let Some(destination) = &self.destination {
            return Ok(destination.clone());
        }
        let after = self.sequence - 1;
        let page = admin.list_dead_letters(&self.interface, after, 0).await?;
        Ok(only_destination(&page.dead_letters, self.sequence)?)
    }
}

/// Returns the destination of the only dead letter with `sequence`, and fails if there are several. If there is none,
/// returns an empty name and leaves the error to the caller's next request.
fn only_destination(
    dead_letters: &[proto::DeadLetter],
    sequence: u64,
) -> Result<String, UsageError> {
    let of_it = dead_letters
        .iter()
        .filter(|dead_letter| dead_letter.sequence == sequence);
    let names: Vec<&str> = of_it
        .map(|dead_letter| dead_letter.destination.as_str())
        .collect();
    match names[..] {
        [] => Ok(String::new()),
        [name] => Ok(name.to_owned()),
        _ => Err(UsageError(format!(
            "several destinations rejected #{sequence}; choose one of {} with --destination",
            names.join(", ")
        ))),
    }
}

/// Fetches up to `limit` dead letters that match `filter` and follow sequence `after`. The returned flag is true if the
/// node withheld their contents.
pub async fn fetch_dead_letters(
    admin: &Admin,
    interface: &str,
    filter: &DeadLetterFilter,
    mut after: u64,
    limit: usize,
) -> Result<(Vec<DeadLetter>, bool)> {
    let mut dead_letters = Vec::new();
    let mut withheld = false;
    while dead_letters.len() < limit {
        let request = ListDeadLettersRequest {
            interface: interface.to_owned(),
            after_sequence: after,
            limit: 0,
            filter: Some(filter.clone()),
        };
        let page = admin.list_dead_letters_with(request).await?;
        withheld |= page.withheld;
        if withheld && !filter.key.is_empty() {
            return Err(needs_reader("filtering by key"));
        }
        let Some(last) = page.dead_letters.last() else {
            break;
        };
        after = last.sequence;
        dead_letters.extend(page.dead_letters);
        if !page.more {
            break;
        }
    }
    dead_letters.truncate(limit);
    Ok((dead_letters, withheld))
}

#[cfg(test)]
mod tests {

    use super::*;

    fn dead_letter(sequence: u64, destination: &str) -> DeadLetter {
        DeadLetter {
            sequence,
            destination: destination.to_owned(),
            ..DeadLetter::default()
        }
    }

    #[test]
    fn the_only_dead_letter_of_a_sequence_is_meant_and_of_several_one_is_asked_for() {
        let dead_letters = [
            dead_letter(7, ""),
            dead_letter(8, "lab"),
            dead_letter(9, "billing"),
            dead_letter(9, "lab"),
        ];
        assert_eq!(only_destination(&dead_letters, 7).unwrap(), "");
        assert_eq!(only_destination(&dead_letters, 8).unwrap(), "lab");
        assert_eq!(only_destination(&dead_letters, 10).unwrap(), "");
        let several = only_destination(&dead_letters, 9).unwrap_err().to_string();
        assert!(
            several.contains("#9") && several.contains("billing, lab"),
            "{several}"
        );
    }

    #[test]
    fn ages_are_counted_from_now() {
        let filter = DeadLetterFilterArgs {
            older_than: Some(Duration::from_secs(60)),
            newer_than: Some(Duration::from_secs(3_600)),
            cause: Some(Cause::DeliveryRejected),
            ..DeadLetterFilterArgs::default()
        };
        let wire = filter.at(Duration::from_secs(10_000));
        assert_eq!(
            (wire.failed_from_ms, wire.failed_before_ms),
            (6_400_000, 9_940_000)
        );
        assert_eq!(wire.cause(), DeadLetterCause::DeliveryRejected);
        let any = DeadLetterFilterArgs::default().at(Duration::from_secs(10_000));
        assert_eq!(any, DeadLetterFilter::default());
        let before_1970 = filter.at(Duration::from_secs(10));
        assert_eq!(before_1970.failed_before_ms, 1, "0 would match everything");
    }
}
