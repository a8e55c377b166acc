//! Prepares problems for display in the console, each with buttons that lead to a fix.

use ordo_operations::attention::{Problem, Severity};
use ordo_wire::phrases::sender_refused;
use serde::Serialize;

use super::link;

/// A predicate that takes an interface name and returns true if the user has the role `operator` on that interface.
pub(super) type MayOperate<'a> = &'a dyn Fn(&str) -> bool;

#[derive(Serialize)]
pub(super) struct ProblemView {
    #[serde(flatten)]
    problem: Problem,
    tone: &'static str,
    headline: String,
    buttons: Vec<Button>,
}

#[derive(Serialize)]
struct Button {
    label: &'static str,
    href: String,
    /// True if the button leads to the preview of a change, rather than to a read-only page.
    changes: bool,
}

impl ProblemView {
    pub(super) fn all(problems: &[Problem], may_operate: MayOperate) -> Vec<Self> {
        let view = |problem: Problem| {
            let mut examples = problem.examples.iter();
            let may_change = examples.any(|example| may_operate(&example.interface));
            let mut buttons = buttons(&problem);
            buttons.retain(|button| may_change || !button.changes);
            Self {
                tone: tone(problem.severity),
                headline: headline(&problem),
                problem,
                buttons,
            }
        };
        problems
            .iter()
            .filter_map(Problem::shown)
            .map(view)
            .collect()
    }
}

pub(super) const fn tone(severity: Severity) -> &'static str {
    match severity {
        Severity::Notice => "neutral",
        Severity::Warning => "warning",
        Severity::Critical => "critical",
    }
}

/// Returns a short label for the problem's kind, such as "Message held". The label is shown in a badge next to the
/// affected stage or destination.
pub(super) fn label(problem: &Problem) -> String {
    let kind = match problem.kind.as_str() {
        "head_held" => "message held",
        "destination_unreachable" if !problem.is_unanswered => "unavailable",
        "head_stuck" => "message stuck",
        "rejected_late" => "rejected after delivery",
        "dead_letter_cap" => "dead letter limit",
        "rejection_unmatched" => "unmatched rejection",
        "message_suspends_stage" => "message suspends stage",
        "reply_overdue" => "reply overdue",
        "shadow_unread" => "shadow not read",
        "restore_hold" => "held since a restore",
        kind => ["destination_", "stage_"]
            .iter()
            .find_map(|place| kind.strip_prefix(place))
            .unwrap_or(kind),
    };
    capitalized(&kind.replace('_', " "))
}

/// Returns the problem's description without the reason and the number of waiting messages, which the page shows on
/// separate lines.
fn headline(problem: &Problem) -> String {
    if problem.interfaces == 0 {
        capitalized(&problem.sentence)
    } else {
        problem.headline.clone()
    }
}

fn capitalized(text: &str) -> String {
    let mut characters = text.chars();
    let first = characters.next().map(|first| first.to_ascii_uppercase());
    first.into_iter().chain(characters).collect()
}

fn buttons(problem: &Problem) -> Vec<Button> {
    let only = if problem.interfaces == 1 {
        problem.examples.first()
    } else {
        None
    };
    let interface = ("interface", only.map_or("", |only| &only.interface));
    let sequence = only.map(|only| only.sequence.to_string());
    let message = [interface, ("sequence", sequence.as_deref().unwrap_or(""))];
    let as_counted = ordo_operations::unless_zero(problem.last_failed_at_ms);
    let group = [
        interface,
        ("group", &problem.dead_letter_group),
        ("as_counted", &as_counted),
    ];
    let deliveries = match only {
        Some(_) => vec![interface, ("destination", &problem.destination)],
        None => vec![("problem", problem.id.as_str())],
    };
    let button = |label, path: &str, parameters: &[(&str, &str)]| {
        let changes = path.starts_with("/actions/");
        let instance = if changes {
            only.map_or("", |only| &only.instance)
        } else {
            ""
        };
        Button {
            label,
            href: link(path, &[parameters, &[("instance", instance)]].concat()),
            changes,
        }
    };
    let resume = |label| button(label, "/actions/resume-delivery", &deliveries);
    let holds = || button("Show holds", "/holds", &[interface]);
    let consumers = || button("Show consumers", "/clients", &[("kind", "consumers")]);
    let its_holds = [interface, ("problem", problem.id.as_str())];
    let dead_letters = || button("Show dead letters", "/dead-letters", &group);
    let mut commands = problem.commands.iter();
    let may_redrive = commands.any(|remedy| remedy.command.starts_with("ordo dlq redrive"));
    match (problem.kind.as_str(), only.is_some()) {
        _ if problem.interfaces == 0 => vec![button("Show the nodes", "/cluster", &[])],
        ("destination_unreachable" | "destination_retrying", _) => vec![resume("Retry now")],
        ("dependency_failing", _) if problem.count == 0 && problem.waiting == 0 => Vec::new(),
        ("dependency_failing" | "failure_burst" | "failed_in_outage" | "many_rejections", _) => {
            let mut buttons = vec![button("Show messages", "/holds", &its_holds)];
            if problem.waiting > 0 {
                buttons.push(button(
                    "Let them fail",
                    "/actions/bypass-breaker",
                    &its_holds,
                ));
            }
            if problem.final_rejections > 0 {
                let label = "Dismiss the rejected";
                buttons.push(button(label, "/actions/skip-holds", &its_holds));
            }
            if problem.count > 0 {
                buttons.push(button(
                    "Retry the failed",
                    "/actions/retry-holds",
                    &its_holds,
                ));
            }
            buttons
        }
        ("message_keeps_failing" | "message_blocks_others", _) => vec![
            button("Show messages", "/holds", &its_holds),
            button("Let them fail", "/actions/bypass-breaker", &its_holds),
            button("Retry now", "/actions/retry-holds", &its_holds),
        ],
        ("message_suspends_destination", true) => vec![
            button("Show message", "/message", &message),
            button("Skip", "/actions/skip-delivery", &deliveries),
        ],
        ("destination_held", true) => vec![
            holds(),
            button("Skip", "/actions/skip-delivery", &deliveries),
            resume("Send again"),
        ],
        ("destination_held" | "head_held", false) | ("keys_held", _) => vec![
            button("Show holds", "/holds", &its_holds),
            button("Skip all", "/actions/skip-holds", &its_holds),
            button("Retry all", "/actions/retry-holds", &its_holds),
        ],
        ("head_held", true) => vec![
            button("Show message", "/message", &message),
            button("Skip", "/actions/skip", &message),
            button("Retry", "/actions/retry", &message),
        ],
        ("operator_hold", true) => {
            let turn = ordo_operations::unless_zero(only.map_or(0, |only| only.turn.into()));
            let hold = [
                deliveries.as_slice(),
                &[("hold", &problem.reason), ("turn", &turn)],
            ]
            .concat();
            vec![button("End hold", "/actions/end-hold", &hold)]
        }
        ("operator_hold", false) => vec![
            button("Show interfaces", "/interfaces", &deliveries),
            button("End holds", "/actions/end-hold", &deliveries),
        ],
        ("rejected_late", _) => {
            let rejected = [
                interface,
                ("destination", &problem.destination),
                ("outcome", "rejected"),
            ];
            let dismiss = only.map(|_| button("Dismiss", "/actions/dismiss", &deliveries));
            dismiss
                .into_iter()
                .chain([button("Show messages", "/messages", &rejected)])
                .collect()
        }
        ("rejection_unmatched", true) => {
            let unmatched = [deliveries.as_slice(), &[("unmatched", "true")]].concat();
            vec![button("Dismiss", "/actions/dismiss", &unmatched)]
        }
        ("repair_unfinished" | "repair_unchecked" | "repair_differs", _) => {
            vec![button("Show the repair", "/repairs", &[interface])]
        }
        ("head_stuck" | "message_suspends_stage", true) => {
            vec![button("Show message", "/message", &message)]
        }
        ("orders_expired" | "receiver_ahead" | "receiver_behind", _) => vec![holds()],
        ("dead_letters", _) if may_redrive => {
            vec![
                dead_letters(),
                button("Redrive", "/actions/redrive", &group),
            ]
        }
        ("dead_letters" | "dead_letter_cap", _) => vec![dead_letters()],
        ("messages_late", false) => vec![button("Show interfaces", "/interfaces", &deliveries)],
        ("dependency_hangs", _) if problem.stage.is_empty() => vec![consumers()],
        ("no_workers" | "dependency_hangs", _) => vec![button("Show workers", "/clients", &[])],
        ("no_consumer" | "delivery_stuck", _) => vec![consumers()],
        ("sender_refused", _) if problem.reason == sender_refused::SWITCHED_BACK => {
            vec![button(
                "Show interfaces",
                "/interfaces",
                &[("state", "forwarding")],
            )]
        }
        ("sender_refused", _) if problem.reason == sender_refused::FIRST_SEQUENCE_PENDING => {
            vec![button(
                "Show interfaces",
                "/interfaces",
                &[("problem", &problem.id)],
            )]
        }
        ("sender_refused", _)
            if !matches!(
                &*problem.reason,
                sender_refused::PAUSED | sender_refused::DRAINING
            ) =>
        {
            vec![button("Show the nodes", "/cluster", &[])]
        }
        ("paused" | "sender_refused", true) => {
            vec![button("Resume", "/actions/resume", &[interface])]
        }
        (_, true) => Vec::new(),
        (_, false) => {
            let problem = ("problem", problem.id.as_str());
            vec![button("Show interfaces", "/interfaces", &[problem])]
        }
    }
}

#[cfg(test)]
mod tests {
    use ordo_client::proto::ProblemKind;

    use super::*;
    use crate::console::samples;

    fn problem(kind: ProblemKind, interfaces: u64) -> [Problem; 1] {
        [Problem::new(
            samples::problem(kind, interfaces),
            "",
            721_000,
        )]
    }

    fn links(problems: &[Problem], may_operate: bool) -> Vec<String> {
        let views = ProblemView::all(problems, &|_| may_operate);
        let buttons = views.into_iter().flat_map(|view| view.buttons);
        buttons.map(|button| button.href).collect()
    }

    #[test]
    fn a_headline_leaves_out_what_has_a_line_of_its_own() {
        let [problem] = problem(ProblemKind::DestinationUnreachable, 500);
        let headline = headline(&problem);
        assert!(headline.starts_with("500 interfaces wait"), "{headline}");
        assert!(!headline.contains("waiting)"), "{headline}");
        assert!(!headline.contains(": "), "{headline}");
        assert_eq!(label(&problem), "Unavailable");
        let mut similar = samples::problem(ProblemKind::DeadLetters, 1);
        similar.count = 2;
        similar.reason = "code 7".to_owned();
        let similar = Problem::new(similar, "", 721_000);
        assert!(similar.sentence.ends_with(", with reasons such as: code 7"));
        assert!(!super::headline(&similar).contains("such as"));
    }

    #[test]
    fn a_button_selects_exactly_its_problem() {
        assert_eq!(
            links(&problem(ProblemKind::DestinationUnreachable, 500), true),
            ["/actions/resume-delivery?problem=0123456789ab"]
        );
        assert_eq!(
            links(&problem(ProblemKind::HeadHeld, 500), true)[1],
            "/actions/skip-holds?problem=0123456789ab"
        );
        assert_eq!(
            links(&problem(ProblemKind::KeysHeld, 1), true)[2],
            "/actions/retry-holds?interface=in%2Fward&problem=0123456789ab"
        );
        assert_eq!(
            links(&problem(ProblemKind::OperatorHold, 500), true)[1],
            "/actions/end-hold?problem=0123456789ab"
        );
        assert!(links(&problem(ProblemKind::OperatorHold, 1), true)[0].ends_with("&turn=2"));
        assert_eq!(
            links(&problem(ProblemKind::DeadLetters, 1), true),
            [
                "/dead-letters?interface=in%2Fward&group=beef",
                "/actions/redrive?interface=in%2Fward&group=beef"
            ]
        );
    }

    #[test]
    fn only_an_operator_is_offered_changes() {
        let held = problem(ProblemKind::HeadHeld, 1);
        assert_eq!(links(&held, true).len(), 3);
        assert_eq!(
            links(&held, false),
            ["/message?interface=in%2Fward&sequence=7"]
        );
    }
}
