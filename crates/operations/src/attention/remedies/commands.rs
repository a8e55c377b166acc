//! Renders a remedy's action as a command line.

use ordo_client::proto;

use super::{Remedy, RemedyAction, next_release};
use crate::behind::Behind;
use crate::command::{about, hold_with, option, scope};
use crate::holds::{HoldAction, HoldSelection, is_outage};
use crate::instance;
use crate::resume::KEEP_OPERATOR_HOLD;

/// A command line, by the interfaces that it selects.
enum Line {
    /// For all of the problem's interfaces, or for none in particular.
    Whole(String),
    /// For the first of the problem's interfaces.
    First(String),
}

/// Returns the remedy that performs `action` for a problem that was found among the interfaces under `prefix`. Returns
/// `None` if the command cannot name the interface, because it would take a name that starts with `-` for an option.
pub(super) fn render(
    problem: &proto::Problem,
    prefix: &str,
    action: RemedyAction,
    purpose: &str,
) -> Option<Remedy> {
    let (command, remark) = match line(problem, prefix, action)? {
        Line::First(command) if problem.interfaces != 1 => (command, " (first interface)"),
        Line::First(command) | Line::Whole(command) => (command, ""),
    };
    Some(Remedy {
        purpose: format!("{purpose}{remark}"),
        command,
        action: Some(action),
    })
}

fn line(problem: &proto::Problem, prefix: &str, action: RemedyAction) -> Option<Line> {
    use RemedyAction as Do;
    let example = problem.examples.first().cloned().unwrap_or_default();
    let proto::ProblemExample {
        interface,
        sequence,
        turn,
        ..
    } = &example;
    // A single interface is selected by name, because the problem's id may also match interfaces outside this listing.
    let is_single = problem.interfaces == 1;
    let instance = instance::option(&example.instance);
    let only_instance = if is_single { instance.as_str() } else { "" };
    let destination = option("destination", &problem.destination);
    let under_prefix = option("prefix", prefix);
    let of_problem = option("problem", &problem.id) + &under_prefix;
    let whole = |words: &str| Line::Whole(format!("ordo {words}"));
    let first = |command: &str, options: &str| Line::First(about(command, interface, "", options));
    let with_sequence = |command: &str, rest: &str| {
        (!interface.starts_with('-')).then(|| first(command, &format!(" {sequence}{rest}")))
    };
    let all = |command: &str, selection: &str, options: &str| {
        if is_single {
            first(command, options)
        } else {
            whole(&format!("{command}{selection}{options}"))
        }
    };
    let dead_letters = |command: &str, options: &str| {
        let counted = option("as-counted", &crate::unless_zero(problem.last_failed_at_ms));
        match option("group", &problem.dead_letter_group).as_str() {
            "" => first(command, options),
            group => all(
                command,
                &scope(prefix),
                &format!("{group}{counted}{options}"),
            ),
        }
    };
    let resume = |turn: &str| {
        first(
            "delivery resume",
            &format!("{destination}{turn}{instance}{KEEP_OPERATOR_HOLD}"),
        )
    };
    let [resend_missing, forgo_missing] =
        Behind::commands(interface, &example.instance, &problem.destination, *turn);
    Some(match action {
        Do::Explain => first("why", ""),
        Do::ShowMessage => Line::First(about(
            "message show",
            interface,
            &format!(" {sequence}"),
            "",
        )),
        Do::ShowInterface => first("interface show", ""),
        Do::ShowNodes => whole("cluster status"),
        Do::ShowRepair => all("repair show", &under_prefix, ""),
        Do::ListInterfaces => whole(&format!("interface list{of_problem}")),
        Do::ListWorkers => whole("clients --workers"),
        Do::ListConsumers => whole("clients --consumers"),
        Do::ListHeld => whole(&format!("held{of_problem}")),
        Do::ListReceivers => whole(&format!("held{under_prefix}")),
        Do::ListRejected => first("message list", &format!(" --outcome rejected{destination}")),
        Do::ListDeadLetters => dead_letters("dlq list", " --limit 20"),
        Do::CountDeadLetters => dead_letters("dlq summary", ""),
        Do::Decide(decision) => Line::Whole(decide(problem, prefix, interface, decision)?),
        Do::RetryMessage => with_sequence("resolve", &format!(" retry --turn {turn}{instance}"))?,
        Do::SkipMessage => with_sequence("resolve", &format!(" skip --turn {turn}{instance}"))?,
        // Each probe or automatic retry raises the turn, so a printed one would soon be stale.
        Do::SkipSuspect => with_sequence("resolve", &format!(" skip{destination}{instance}"))?,
        Do::RetryDelivery if is_single => resume(""),
        Do::RetryDelivery => whole(&format!("delivery resume{of_problem}")),
        Do::SendAgain => resume(&format!(" --turn {turn}")),
        Do::SkipDelivery => first(
            "delivery skip",
            &format!("{destination} --sequence {sequence} --turn {turn}{instance}"),
        ),
        Do::MarkReceived => first(
            "delivery received",
            &format!("{destination} --through {sequence}{instance}"),
        ),
        // A turn would become stale if another hold ended first.
        Do::EndHold if is_single => first(
            "delivery resume",
            &format!("{destination}{instance}{}", hold_with(&problem.reason)),
        ),
        Do::EndHold => whole(&format!("delivery resume{of_problem} --operator-holds")),
        Do::ResendMissing if is_single => Line::First(resend_missing),
        Do::ResendMissing => whole(&format!("resend --missing{under_prefix}{destination}")),
        Do::ForgoMissing => Line::First(forgo_missing),
        Do::ResendRejected => first(
            "resend",
            &format!(" --outcome rejected{destination} --repeat-later{instance} --dry-run"),
        ),
        Do::DismissRejected => {
            with_sequence("delivery dismiss", &format!("{destination}{instance}"))?
        }
        Do::DismissUnmatched => first(
            "delivery dismiss",
            &format!("{destination} --unmatched {}{instance}", problem.count),
        ),
        Do::DismissOverdue => all(
            "delivery dismiss",
            &scope(prefix),
            &format!("{destination} --overdue{only_instance}"),
        ),
        Do::Redrive => dead_letters("dlq redrive", &format!(" --repeat-later{only_instance}")),
        Do::RedriveOriginals => {
            let group = option("group", &problem.restartable_group);
            all(
                "dlq redrive",
                &scope(prefix),
                &format!("{group} --from-original --repeat-later --dry-run"),
            )
        }
        Do::Discard => dead_letters("dlq discard", only_instance),
        Do::FinishRepair => all("resend", &under_prefix, " --finish"),
        Do::RepairAgain => all("repair again", &under_prefix, " --dry-run"),
        Do::RepairInterface => first("interface repair", ""),
        Do::ResumeInterface => first("interface resume", ""),
        Do::Release => first("interface release", next_release(problem.detail()).1),
        Do::RaisePayloadLimit => first("interface update", " --payload-max 16MiB"),
        Do::DeleteLock => first("interface delete", " --discard"),
    })
}

/// Returns the `ordo resolve` command that decides all of a problem's holds or messages.
fn decide(
    problem: &proto::Problem,
    prefix: &str,
    first: &str,
    decision: HoldAction,
) -> Option<String> {
    let (prefix, interface) = match problem.interfaces {
        1 if first.starts_with('-') => (first, ""),
        1 => (prefix, first),
        _ => (prefix, ""),
    };
    let selection = HoldSelection {
        problem_id: problem.id.clone(),
        prefix: prefix.to_owned(),
        interface: interface.to_owned(),
        reason_id: String::new(),
    };
    let options = match (decision, is_outage(problem.kind())) {
        (HoldAction::Retry, true) => " --repeat-later",
        (HoldAction::Skip, false) => " --dry-run",
        _ => "",
    };
    Some(selection.command(decision)? + options)
}
