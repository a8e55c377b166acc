//! The console page that groups and lists dead letters across interfaces, and its CSV export.

use axum::http::{StatusCode, Uri};
use axum::response::Response;
use ordo_client::proto::{DeadLetterCause, DeadLetterFilter, Role};
use ordo_format::values::shell_word;
use ordo_operations::dead_letters::{self, DeadLetterCriteria, DeadLetterPlan, Summary};
use ordo_operations::{DeadLetterRow, command, instance, now_ms};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{EXACT_REASONS_MAX, admin_without_contents};
use crate::console::csv::{self, Csv};
use crate::console::{Page, PageFailure, link, number, parse_query, respond};
use crate::places;
use crate::session::Visitor;

const PAGE_ROWS: u32 = 50;
/// Maximum number of calls to the cluster that one page makes to count dead letters. The same limit applies separately
/// to listing them.
const CALLS_MAX: usize = 3;
/// Maximum number of dead letters in a CSV export.
const EXPORT_ROWS_MAX: u32 = 50_000;
/// Maximum number of calls to the cluster that list the dead letters of one export.
const EXPORT_CALLS_MAX: usize = 200;

/// The choices of the time filter, as (value of the `within` parameter, label, duration in milliseconds).
const PERIODS: [(&str, &str, u64); 4] = [
    ("15m", "In the last 15 minutes", 900_000),
    ("1h", "In the last hour", 3_600_000),
    ("24h", "In the last 24 hours", 86_400_000),
    ("7d", "In the last 7 days", 604_800_000),
];

/// The dead letter filter in a console URL. Filtering by message key or reason text is left out, because those values
/// may identify a patient and must not appear in a URL.
#[derive(Clone, Debug, Default, Deserialize, Serialize, PartialEq, Eq)]
#[serde(default)]
pub(super) struct Filter {
    prefix: String,
    interface: String,
    group: String,
    stage: String,
    destination: String,
    cause: String,
    within: String,
    /// The `last_failed_at_ms` of the problem that linked to this page. If set, the filter matches only the dead
    /// letters which that problem counted.
    as_counted: String,
}

impl Filter {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns each field of the filter as (URL parameter, label, CLI option, value).
    fn fields(&self) -> [(&'static str, &'static str, &'static str, &str); 8] {
        [
            ("interface", "Interface", "", &self.interface),
            ("prefix", "Prefix", "--prefix=", &self.prefix),
            ("group", "Group", "--group=", &self.group),
            ("stage", "Stage", "--stage=", &self.stage),
            (
                "destination",
                "Destination",
                "--destination=",
                &self.destination,
            ),
            ("cause", "Cause", "--cause=", &self.cause),
            ("within", "Failed within", "--newer-than=", &self.within),
            (
                "as_counted",
                "Counted through",
                "--as-counted=",
                &self.as_counted,
            ),
        ]
    }

    /// Returns a URL for `path` with this filter, in which one parameter is replaced by `changed`, a (name, value)
    /// pair.
    fn link_with(&self, path: &str, changed: (&str, &str)) -> String {
        let fields = self.fields().map(|(name, .., value)| (name, value));
        let mut parameters: Vec<_> = fields
            .into_iter()
            .filter(|(name, _)| *name != changed.0)
            .collect();
        parameters.push(changed);
        link(path, &parameters)
    }

    /// Returns the URL of the first page of dead letters that match this filter.
    pub(super) fn link(&self) -> String {
        self.link_with("/dead-letters", ("cursor", ""))
    }

    pub(super) fn facts(&self) -> Vec<(&'static str, String)> {
        let given = self
            .fields()
            .into_iter()
            .filter(|(.., value)| !value.is_empty());
        given
            .map(|(name, label, _, value)| match (name, value.parse()) {
                ("as_counted", Ok(at_ms)) => (label, ordo_operations::time(at_ms)),
                _ => (label, value.to_owned()),
            })
            .collect()
    }

    /// Returns the CLI command that is equivalent to the previewed `plan`. The command includes the instance or plan
    /// id, which ties it to the previewed state.
    pub(super) fn confirmed_command(&self, verb: &str, plan: &DeadLetterPlan) -> String {
        let confirmation = match plan.summary.interfaces.first() {
            Some(only) if !self.interface.is_empty() => instance::option(&only.instance),
            _ => command::option("plan-id", &plan.id()),
        };
        self.command(verb, &confirmation)
    }

    /// Returns the command `ordo dlq VERB` with this filter as options, followed by the options in `more`.
    pub(super) fn command(&self, verb: &str, more: &str) -> String {
        let given = self
            .fields()
            .into_iter()
            .filter(|(.., option, value)| !option.is_empty() && !value.is_empty());
        let mut options: String = given
            .map(|(.., option, value)| format!(" {option}{}", shell_word(value)))
            .collect();
        if !self.interface.is_empty() {
            let options = if options.is_empty() {
                " --all"
            } else {
                &options
            };
            return command::about(
                &format!("dlq {verb}"),
                &self.interface,
                "",
                &format!("{options}{more}"),
            );
        }
        if self.prefix.is_empty() {
            options += if self.group.is_empty() {
                " --all --yes"
            } else {
                " --all"
            };
        }
        format!("ordo dlq {verb}{options}{more}")
    }

    pub(super) fn selection(&self) -> Result<DeadLetterCriteria, PageFailure> {
        let unknown = |name: &str, value: &str, allowed: Vec<String>| {
            PageFailure::invalid(format!(
                "{name} is {value:?}; allowed: {}",
                allowed.join(", ")
            ))
        };
        let mut filter = DeadLetterFilter {
            group: self.group.clone(),
            stage: self.stage.clone(),
            destination: self.destination.clone(),
            ..DeadLetterFilter::default()
        };
        if !self.cause.is_empty() {
            let cause = causes().find(|(_, word)| *word == self.cause);
            let allowed = || causes().map(|(_, word)| word).collect();
            filter.set_cause(
                cause
                    .ok_or_else(|| unknown("cause", &self.cause, allowed()))?
                    .0,
            );
        }
        if !self.within.is_empty() {
            let period = PERIODS.iter().find(|(value, ..)| *value == self.within);
            let allowed = || PERIODS.map(|(value, ..)| value.to_owned()).into();
            let (.., ms) = period.ok_or_else(|| unknown("within", &self.within, allowed()))?;
            filter.failed_from_ms = now_ms().saturating_sub(*ms);
        }
        if !self.as_counted.is_empty() {
            let allowed = || vec!["milliseconds since 1970".to_owned()];
            let last_ms = self.as_counted.parse::<u64>();
            let last_ms =
                last_ms.map_err(|_| unknown("as_counted", &self.as_counted, allowed()))?;
            (filter.as_counted, filter.failed_before_ms) = (true, last_ms.saturating_add(1));
        }
        Ok(DeadLetterCriteria {
            prefix: self.prefix.clone(),
            interface: self.interface.clone(),
            names: None,
            filter,
        })
    }
}

fn causes() -> impl Iterator<Item = (DeadLetterCause, String)> {
    let causes = (1..).map_while(|number| DeadLetterCause::try_from(number).ok());
    causes.map(|cause| {
        (
            cause,
            ordo_operations::word(cause.as_str_name(), "DEAD_LETTER_CAUSE_"),
        )
    })
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct CursorQuery {
    cursor: String,
}

pub(super) async fn show(visitor: Visitor, uri: Uri) -> Response {
    respond(&visitor, load(&visitor, &uri).await)
}

async fn load(visitor: &Visitor, uri: &Uri) -> Result<Page, PageFailure> {
    let filter: Filter = parse_query(uri)?;
    let CursorQuery { cursor } = parse_query(uri)?;
    let admin = admin_without_contents(visitor);
    let selection = filter.selection()?;
    // With a time filter, the nodes count by reading dead letters from disk instead of using counters in memory. A
    // single such call takes as long as a page can afford to wait.
    let counting_calls = if filter.within.is_empty() {
        CALLS_MAX
    } else {
        1
    };
    let (mut summary, list) = tokio::try_join!(
        selection.summarize(&admin, counting_calls),
        selection.page(&admin, &cursor, PAGE_ROWS, CALLS_MAX),
    )?;
    selection.count_reasons(&admin, &mut summary, 1).await?;
    let may_operate = |interface: &str| visitor.may(Role::Operator, interface);
    Ok(page(
        &filter,
        cursor.is_empty(),
        &summary,
        &list,
        &may_operate,
    ))
}

fn page(
    filter: &Filter,
    is_first: bool,
    summary: &Summary,
    list: &dead_letters::Page,
    may_operate: &dyn Fn(&str) -> bool,
) -> Page {
    let links = |id: &str| {
        let link = |path| filter.link_with(path, ("group", id));
        json!({
            "list": link("/dead-letters"),
            "redrive": link("/actions/redrive"),
            "discard": link("/actions/discard"),
        })
    };
    let shown_max = match summary.groups.len() {
        1 => usize::MAX,
        _ => EXACT_REASONS_MAX,
    };
    // Only a decision about its key ends a dead letter that holds the key or is parked. The rows that this page
    // lists of a group stand for all of it.
    let is_discardable = |row: &DeadLetterRow| !row.holds_key && !row.parked;
    let may_discard = |group: &dead_letters::DeadLetterGroup| {
        let mut rows = list
            .dead_letters
            .iter()
            .filter(|row| group.may_include(row))
            .peekable();
        rows.peek().is_none() || rows.any(is_discardable)
    };
    let groups = summary.groups.iter().map(|group| {
        let (parts, rest) = group.split(shown_max);
        let parts = parts
            .iter()
            .map(|part| json!({ "part": part, "links": links(&part.id) }));
        json!({
            "group": group,
            "may_discard": may_discard(group),
            "description": group.description(),
            "links": links(&group.id),
            "parts": parts.collect::<Vec<_>>(),
            "rest": rest,
        })
    });
    let dead_letters = list.dead_letters.iter();
    let dead_letters = dead_letters
        .map(|dead_letter| json!({ "dead_letter": dead_letter, "may_operate": may_operate(&dead_letter.interface) }));
    let any = |label: &str| std::iter::once((String::new(), label.to_owned()));
    let causes = causes().map(|(_, word)| (word.clone(), word.replace('_', " ")));
    let periods = PERIODS.map(|(value, label, _)| (value.to_owned(), label.to_owned()));
    let all = ("all", if filter.is_empty() { "1" } else { "" });
    let next = &list.next_cursor;
    let values = json!({
        "filter": filter,
        "is_filtered": !filter.is_empty(),
        "causes": any("Any").chain(causes).collect::<Vec<_>>(),
        "periods": any("At any time").chain(periods).collect::<Vec<_>>(),
        "total": summary.dead_letters,
        "parked": summary.parked(),
        "may_discard": summary.groups.iter().any(may_discard),
        "interfaces": summary.interfaces.len(),
        "other": summary.other,
        "complete": summary.complete,
        "groups": groups.collect::<Vec<_>>(),
        "dead_letters": dead_letters.collect::<Vec<_>>(),
        "may_operate": summary.interfaces.iter().any(|entry| may_operate(&entry.interface)),
        "links": {
            "redrive": filter.link_with("/actions/redrive", all),
            "discard": filter.link_with("/actions/discard", all),
            "selected": filter.link_with("/actions/selected", ("cursor", "")),
            "export": filter.link_with("/dead-letters.csv", ("cursor", "")),
            "all_groups": Filter { as_counted: String::new(), ..filter.clone() }.link_with("/dead-letters", ("group", "")),
            "first": (!is_first).then(|| filter.link()),
            "next": (!next.is_empty()).then(|| filter.link_with("/dead-letters", ("cursor", next))),
        },
    });
    Page::new("decisions/dead_letters.html", values).section("dead-letters")
}

pub(super) async fn export(visitor: Visitor, uri: Uri) -> Response {
    csv::download(&visitor, build_export(&visitor, &uri).await)
}

/// Builds the CSV export of the dead letters that match the filter. Refuses a selection that is too large, because a
/// truncated file would look complete.
async fn build_export(visitor: &Visitor, uri: &Uri) -> Result<Csv, PageFailure> {
    let _place = places::try_acquire()?;
    let filter: Filter = parse_query(uri)?;
    let admin = admin_without_contents(visitor);
    let selection = filter.selection()?;
    let too_many = || {
        let text = format!(
            "The console exports at most {} dead letters. Narrow the filter, or use `ordo dlq list -o json`.",
            number(EXPORT_ROWS_MAX.into())
        );
        PageFailure::new(StatusCode::CONFLICT, text).titled("There are too many to export")
    };
    if selection.summarize(&admin, CALLS_MAX).await?.dead_letters > EXPORT_ROWS_MAX.into() {
        return Err(too_many());
    }
    let list = selection
        .page(&admin, "", EXPORT_ROWS_MAX + 1, EXPORT_CALLS_MAX)
        .await?;
    if !list.next_cursor.is_empty() {
        return Err(too_many());
    }
    let mut file = Csv::new("dead-letters", &COLUMNS);
    for dead_letter in list.dead_letters {
        file.row(&cells(dead_letter));
    }
    Ok(file)
}

const COLUMNS: [&str; 11] = [
    "interface",
    "sequence",
    "message_id",
    "stage",
    "destination",
    "cause",
    "reason",
    "attempts",
    "failed_at",
    "origin",
    "redriven_as",
];

fn cells(dead_letter: DeadLetterRow) -> [String; COLUMNS.len()] {
    [
        dead_letter.interface,
        dead_letter.sequence.to_string(),
        dead_letter.message_id,
        dead_letter.stage,
        dead_letter.destination,
        dead_letter.cause,
        dead_letter.reason,
        dead_letter.attempts.to_string(),
        csv::time(dead_letter.failed_at_ms),
        dead_letter.origin.to_string(),
        ordo_operations::unless_zero(dead_letter.redriven_as),
    ]
}

#[cfg(test)]
mod tests {

    use ordo_client::proto::DeadLetter;
    use ordo_operations::dead_letters::{DeadLetterGroup, InterfaceDeadLetters};
    use ordo_operations::reasons::ExactReason;

    use super::*;
    use crate::console::testing::{MARKUP, render};

    fn filter(query: &str) -> Filter {
        serde_urlencoded::from_str(query).unwrap()
    }

    #[test]
    fn a_filter_is_the_same_in_a_link_a_command_and_a_request() {
        let some = filter("cause=delivery_rejected&prefix=lab/&within=1h");
        assert_eq!(
            some.link(),
            "/dead-letters?prefix=lab%2F&cause=delivery_rejected&within=1h"
        );
        assert_eq!(
            some.command("redrive", ""),
            "ordo dlq redrive --prefix=lab/ --cause=delivery_rejected --newer-than=1h"
        );
        let request = some.selection().unwrap().filter;
        assert_eq!(request.cause(), DeadLetterCause::DeliveryRejected);
        assert!(request.failed_from_ms > 0);
        for (query, arguments) in [
            ("", "--all --yes"),
            ("interface=rad", "rad --all"),
            ("stage=a b", "--stage='a b' --all --yes"),
            ("group=G", "--group=G --all"),
            ("interface=--all&group=G", "--group=G -- --all"),
        ] {
            let expected = format!("ordo dlq discard {arguments}");
            assert_eq!(filter(query).command("discard", ""), expected);
        }
        for wrong in ["cause=unspecified", "cause=luck", "within=2h"] {
            assert!(filter(wrong).selection().is_err(), "{wrong}");
        }
    }

    #[test]
    fn the_page_keeps_markup_as_text_and_offers_actions_only_to_operators() {
        let text = || MARKUP.to_owned();
        let mut summary = Summary {
            dead_letters: 3,
            groups: vec![DeadLetterGroup {
                id: text(),
                stage: text(),
                destination: text(),
                cause: text(),
                reason: text(),
                is_exact: false,
                reasons: vec![ExactReason {
                    id: text(),
                    reason: text(),
                    count: 1,
                }],
                dead_letters: 2,
                interfaces: 1,
                first_failed_at_ms: 1,
                last_failed_at_ms: 2,
                example_interface: text(),
                example_sequence: 17,
            }],
            other: 1,
            interfaces: vec![InterfaceDeadLetters {
                interface: text(),
                instance: text(),
                dead_letters: 3,
                through_sequence: 17,
                being_redriven: 0,
                last_failed_at_ms: 2,
            }],
            complete: false,
        };
        let dead_letter = |redriven_as, parked| {
            let dead_letter = DeadLetter {
                interface: text(),
                stage: text(),
                reason: text(),
                redriven_as,
                parked,
                ..DeadLetter::default()
            };
            DeadLetterRow::new(dead_letter, true)
        };
        let list = dead_letters::Page {
            dead_letters: vec![
                dead_letter(0, false),
                dead_letter(18, false),
                dead_letter(0, true),
            ],
            next_cursor: text(),
        };
        let filter = Filter {
            interface: text(),
            group: text(),
            stage: text(),
            ..Filter::default()
        };
        let html = render(page(&filter, false, &summary, &list, &|_| true));
        assert_eq!(html.matches("name=\"letter\"").count(), 1);
        assert!(html.contains("Discard"));
        let html = render(page(&filter, true, &summary, &list, &|_| false));
        assert!(!html.contains("name=\"letter\"") && !html.contains("Discard"));
        let mut holder = dead_letter(0, false);
        holder.holds_key = true;
        let group = &mut summary.groups[0];
        group.destination.clone_from(&holder.destination);
        group.cause.clone_from(&holder.cause);
        let held = dead_letters::Page {
            dead_letters: vec![holder],
            next_cursor: String::new(),
        };
        let html = render(page(&filter, true, &summary, &held, &|_| true));
        assert!(html.contains("Redrive") && !html.contains("Discard"));
        let none = Summary {
            complete: true,
            ..Summary::default()
        };
        let html = render(page(
            &Filter::default(),
            true,
            &none,
            &Default::default(),
            &|_| true,
        ));
        assert!(html.contains("No dead letters"));
    }
}
