//! Prepares problems for display in the console, each with buttons that lead to a fix.

use ordo_client::proto::ProblemKind;
use ordo_operations::attention::{Problem, RemedyAction, Severity};
use ordo_operations::holds::{HoldAction, is_outage, is_unproven};
use ordo_operations::unless_zero;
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
    /// True if the page may highlight the button. It never highlights one that gives up a message.
    is_safe: bool,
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
    let kind = match problem.typed_kind {
        ProblemKind::HeadHeld => "message held",
        ProblemKind::DestinationUnreachable if !problem.is_unanswered => "unavailable",
        ProblemKind::DestinationUnreachable => "unreachable",
        ProblemKind::DestinationRetrying => "retrying",
        ProblemKind::DestinationHeld => "held",
        ProblemKind::StageSuspended => "suspended",
        ProblemKind::HeadStuck => "message stuck",
        ProblemKind::RejectedLate => "rejected after delivery",
        ProblemKind::DeadLetterCap => "dead letter limit",
        ProblemKind::RejectionUnmatched => "unmatched rejection",
        ProblemKind::ShadowUnread => "shadow not read",
        ProblemKind::RestoreHold => "held since a restore",
        _ => &problem.kind,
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

/// Returns the buttons for a problem's remedies: first those that show something, then those that lead to a change. The
/// preferred change comes last, where the page highlights it.
fn buttons(problem: &Problem) -> Vec<Button> {
    if problem.interfaces == 0 {
        return button(problem, RemedyAction::ShowNodes)
            .into_iter()
            .collect();
    }
    let actions = problem.commands.iter().filter_map(|remedy| remedy.action);
    let buttons = actions.filter_map(|action| button(problem, action));
    let (changes, mut shown): (Vec<_>, Vec<_>) = buttons.partition(|button| button.changes);
    shown.truncate(1);
    shown.into_iter().chain(changes.into_iter().rev()).collect()
}

/// Renders a remedy's action as a button. Returns `None` if the console has no page for it, or if the action is for a
/// single interface and the problem has several.
fn button(problem: &Problem, action: RemedyAction) -> Option<Button> {
    use RemedyAction as Do;
    let only = match problem.interfaces {
        1 => problem.examples.first(),
        _ => None,
    };
    let interface = ("interface", only.map_or("", |only| &only.interface));
    let sequence = unless_zero(only.map_or(0, |only| only.sequence));
    let turn = unless_zero(only.map_or(0, |only| only.turn.into()));
    let as_counted = unless_zero(problem.last_failed_at_ms);
    let id = ("problem", problem.id.as_str());
    let destination = ("destination", problem.destination.as_str());
    let message = vec![interface, ("sequence", &sequence)];
    let group = vec![
        interface,
        ("group", &problem.dead_letter_group),
        ("as_counted", &as_counted),
    ];
    let deliveries = only.map_or_else(|| vec![id], |_| vec![interface, destination]);
    let is_outage = is_outage(problem.typed_kind);
    let is_unproven = is_unproven(problem.typed_kind);
    let (label, path, mut parameters) = match (action, only.is_some()) {
        (Do::ShowMessage, true) => ("Show message", "/message", message),
        (Do::Explain, true) if is_about_one_message(problem.typed_kind) => {
            ("Show message", "/message", message)
        }
        (Do::ShowNodes, _) => ("Show the nodes", "/cluster", Vec::new()),
        (Do::ShowRepair, _) => ("Show the repair", "/repairs", vec![interface]),
        (Do::ListInterfaces, _) => ("Show interfaces", "/interfaces", vec![id]),
        (Do::ListWorkers, _) => ("Show workers", "/clients", Vec::new()),
        (Do::ListConsumers, _) => ("Show consumers", "/clients", vec![("kind", "consumers")]),
        (Do::ListHeld, _) if is_outage || is_unproven => {
            ("Show messages", "/holds", vec![interface, id])
        }
        (Do::ListHeld, _) => ("Show holds", "/holds", vec![interface, id]),
        (Do::ListReceivers | Do::ForgoMissing, _) => ("Show holds", "/holds", vec![interface]),
        (Do::ListRejected, _) => (
            "Show messages",
            "/messages",
            vec![interface, destination, ("outcome", "rejected")],
        ),
        (Do::ListDeadLetters | Do::CountDeadLetters, _) => {
            ("Show dead letters", "/dead-letters", group)
        }
        (Do::Decide(decision), _) => {
            let (label, path) = match decision {
                HoldAction::Retry if is_outage => ("Retry the failed", "/actions/retry-holds"),
                HoldAction::Retry if is_unproven => ("Retry now", "/actions/retry-holds"),
                HoldAction::Retry => ("Retry all", "/actions/retry-holds"),
                HoldAction::Skip if is_outage => ("Dismiss the rejected", "/actions/skip-holds"),
                HoldAction::Skip => ("Skip all", "/actions/skip-holds"),
                HoldAction::Bypass => ("Let them fail", "/actions/bypass-breaker"),
            };
            (label, path, vec![interface, id])
        }
        (Do::RetryMessage, true) => ("Retry", "/actions/retry", message),
        (Do::SkipMessage, true) => ("Skip", "/actions/skip", message),
        (Do::SkipDelivery | Do::SkipSuspect, true) if problem.stage.is_empty() => {
            ("Skip", "/actions/skip-delivery", deliveries)
        }
        (Do::RetryDelivery, _) => ("Retry now", "/actions/resume-delivery", deliveries),
        (Do::SendAgain, true) => ("Send again", "/actions/resume-delivery", deliveries),
        (Do::EndHold, true) => (
            "End hold",
            "/actions/end-hold",
            vec![
                interface,
                destination,
                ("hold", &problem.reason),
                ("turn", &turn),
            ],
        ),
        (Do::EndHold, false) => ("End holds", "/actions/end-hold", deliveries),
        (Do::DismissRejected, true) => ("Dismiss", "/actions/dismiss", deliveries),
        (Do::DismissUnmatched, true) => (
            "Dismiss",
            "/actions/dismiss",
            vec![interface, destination, ("unmatched", "true")],
        ),
        (Do::Redrive, _) => ("Redrive", "/actions/redrive", group),
        (Do::ResumeInterface, true) => ("Resume", "/actions/resume", vec![interface]),
        _ => return None,
    };
    let changes = path.starts_with("/actions/");
    if changes {
        parameters.extend(only.map(|only| ("instance", only.instance.as_str())));
    }
    Some(Button {
        label,
        href: link(path, &parameters),
        changes,
        is_safe: !matches!(action, Do::SkipDelivery | Do::DismissRejected),
    })
}

const fn is_about_one_message(kind: ProblemKind) -> bool {
    matches!(
        kind,
        ProblemKind::HeadStuck
            | ProblemKind::MessageSuspendsStage
            | ProblemKind::MessageSuspendsDestination
    )
}

#[cfg(test)]
mod tests {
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
            [
                "/interfaces?problem=0123456789ab",
                "/actions/resume-delivery?problem=0123456789ab"
            ]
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
