//! The console action that dismisses late rejections: it records that messages which a receiver rejected after delivery
//! need no resend.

use ordo_client::proto::DismissRejectionsRequest;
use ordo_client::{Admin, CallError};
use ordo_operations::command::{about, option};
use ordo_operations::instance;

use super::subject::Target;
use super::{Outcome, PreparedAction, Preview, counted, nothing_to_do};
use crate::console::{PageFailure, link, number};
use crate::session::Visitor;

/// Prepares the dismissal of a late rejection. If `target` has no sequence, the action dismisses all open rejections of
/// the destination.
pub(super) async fn prepare(
    visitor: &Visitor,
    target: &Target,
) -> Result<PreparedAction, PageFailure> {
    let interface = target.read_interface(visitor).await?;
    let state = target.destination_in(&interface)?;
    let state = state.ok_or_else(|| PageFailure::invalid("The address names no destination."))?;
    let name = &interface.name;
    let destination = &state.name;
    let open = if target.unmatched {
        state.unmatched_rejections
    } else {
        state.late_rejections
    };
    if open == 0 {
        return Err(nothing_to_do(format!(
            "{name} has no open rejection of {destination}."
        )));
    }
    let (verb, sequence) = match target.sequence {
        Some(sequence) => (
            format!("Dismiss the rejection of #{sequence}"),
            format!(" {sequence}"),
        ),
        None if target.unmatched => (
            format!("Dismiss {}", counted(open, "unmatched rejection")),
            String::new(),
        ),
        None => (
            format!("Dismiss {}", counted(open, "rejection")),
            String::new(),
        ),
    };
    let instance = instance::of(&interface);
    let mut options = option("destination", destination) + &instance::option(&instance);
    let mut effect = "A dismissed rejection is no longer a problem.".to_owned();
    if target.unmatched {
        options += &format!(" --unmatched {open}");
    } else {
        effect += " It stays in the message's history.";
    }
    let list = [
        ("interface", name.as_str()),
        ("destination", destination),
        ("outcome", "rejected"),
    ];
    let preview = Preview {
        title: verb.clone(),
        verb,
        interface: name.clone(),
        instance,
        sequence: target.sequence.unwrap_or(0),
        facts: vec![
            ("Destination", destination.clone()),
            ("Open rejections", number(open)),
        ],
        effects: vec![effect],
        warnings: vec![
            "Nothing is sent again, and the receiver has not filed what it rejected.".to_owned(),
        ],
        command: about("delivery dismiss", name, &sequence, &options),
        back: link("/messages", &list),
        ..Preview::default()
    };
    let request = DismissRejectionsRequest {
        final_rejections: false,
        interface: name.clone(),
        destination: destination.clone(),
        sequences: target.sequence.into_iter().collect(),
        overdue: false,
        unmatched: if target.unmatched { open } else { 0 },
    };
    Ok(PreparedAction::new(preview, move |admin| async move {
        let result = dismiss(&admin, request, open).await;
        result.unwrap_or_else(|error| Outcome::of(Err(error)))
    }))
}

async fn dismiss(
    admin: &Admin,
    request: DismissRejectionsRequest,
    shown: u64,
) -> Result<Outcome, CallError> {
    if request.sequences.is_empty() && request.unmatched == 0 {
        let destinations = admin.get_interface(&request.interface).await?.destinations;
        if destinations
            .iter()
            .any(|state| state.name == request.destination && state.late_rejections != shown)
        {
            let text = "The preview is out of date: the number of open rejections has changed.";
            return Ok(Outcome::of_many(text.to_owned(), false, Vec::new()));
        }
    }
    let answer = admin.dismiss_rejections(request).await?;
    let text = format!(
        "Dismissed: {}. Still open: {}.",
        counted(answer.dismissed, "rejection"),
        number(answer.left)
    );
    Ok(Outcome::of_many(text, answer.dismissed > 0, Vec::new()))
}
