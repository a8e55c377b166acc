//! The RPCs `ResendMessages` and `ReprocessMessages`, each of which runs as a repair.

use super::OperatorActions;
use crate::calls::arguments::{LIST_MAX, sequence_of, sequences_of};
use crate::leader::LeaderView;
use ordo_core::limits::DESTINATIONS_MAX;
use ordo_core::{DestinationSet, Interface, Refusal, Sequence};
use ordo_wire::request::destination_or_default;
use ordo_wire::status::Failure;
use ordo_wire::v1::{self, Reason, RepairKind, RepairReason, RepairSelection};

impl OperatorActions {
    pub(crate) async fn resend(
        &self,
        request: v1::ResendMessagesRequest,
    ) -> Result<v1::ResendMessagesResponse, Failure> {
        let (field, sequences) = named_sequences(&request)?;
        let repair = v1::RepairMessagesRequest {
            interface: request.interface,
            kind: RepairKind::Resend.into(),
            destinations: vec![request.destination],
            without_final_rejections: sequences.len() > 1,
            repeat_later: request.repeat_later,
            out_of_order: request.out_of_order,
            ..Default::default()
        };
        let (done, _) = self.send_passed(repair, field, sequences).await?;
        Ok(v1::ResendMessagesResponse {
            first_sequence: done.first_sequence(),
            messages: done.messages,
            overtaken_by_key: done.total(|counts| counts.out_of_order),
            is_order_unknown: done.total(|counts| counts.unknown_order) > 0,
        })
    }

    pub(crate) async fn reprocess(
        &self,
        request: v1::ReprocessMessagesRequest,
    ) -> Result<v1::ReprocessMessagesResponse, Failure> {
        let count = request.destinations.len();
        if !(1..=DESTINATIONS_MAX).contains(&count) {
            let text =
                format!("destinations has {count} names; 1 to {DESTINATIONS_MAX} are allowed");
            return Err(Failure::field("destinations", text));
        }
        let sequences = sequences_of(&request.sequences, 1)?;
        let repair = v1::RepairMessagesRequest {
            interface: request.interface.clone(),
            kind: RepairKind::Reprocess.into(),
            destinations: request.destinations.clone(),
            dry_run: request.dry_run,
            repeat_later: request.repeat_later,
            out_of_order: request.out_of_order,
            ..Default::default()
        };
        let (done, dead_letters) = self.send_passed(repair, "sequences", sequences).await?;
        let already_delivered = request.destinations.iter().map(|name| {
            let mut all = done.destinations.iter();
            let counts = all.find(|counts| counts.name == destination_or_default(name));
            counts.map_or(0, |counts| counts.already_delivered)
        });
        let first_sequence = done.first_sequence();
        let last = |interface: &Interface, _: &LeaderView<'_>| interface.last_sequence.0;
        let last_sequence = match first_sequence {
            0 => 0,
            // The repair has succeeded, so a failure to read must not fail the call.
            first => {
                let last = self.reader.read_interface(&request.interface, true, last);
                last.await.unwrap_or(first + done.messages - 1)
            }
        };
        let cancelled = done.left_out.iter();
        let cancelled = cancelled.filter(|finding| finding.reason() == RepairReason::Cancelled);
        Ok(v1::ReprocessMessagesResponse {
            messages: done.messages,
            first_sequence,
            last_sequence,
            already_delivered: already_delivered.collect(),
            cancelled: cancelled.map(|finding| finding.messages).sum(),
            dead_letters,
            overtaken_by_key: done.total(|counts| counts.out_of_order),
            is_order_unknown: done.total(|counts| counts.unknown_order) > 0,
        })
    }

    /// Runs `repair` on `sequences`, which its destinations must have passed and which must all still be kept. Those
    /// with a dead letter there are left out, and their number is returned. `field` names the sequences in errors.
    async fn send_passed(
        &self,
        mut repair: v1::RepairMessagesRequest,
        field: &'static str,
        sequences: Vec<Sequence>,
    ) -> Result<(v1::RepairMessagesResponse, u64), Failure> {
        let mut destinations = DestinationSet::NONE;
        for name in &mut repair.destinations {
            *name = destination_or_default(name).to_owned();
            let resolved = self.reader.resolve_destination(&repair.interface, name);
            destinations.insert(resolved.await?.1);
        }
        let selected = sequences.len();
        let look = move |interface: &Interface, _: &LeaderView<'_>| {
            without_dead_letters(interface, destinations, field, sequences)
        };
        let passed = self.reader.read_interface(&repair.interface, true, look);
        repair.sequences = passed.await??;
        repair.set_selection(RepairSelection::Named);
        let dead_letters = (selected - repair.sequences.len()) as u64;
        let dry_run = v1::RepairMessagesRequest {
            dry_run: true,
            ..repair.clone()
        };
        let mut planned = self.repair_in_one_call(dry_run).await?.response;
        require_kept(&planned)?;
        if !repair.dry_run {
            planned = self.repair_in_one_call(repair).await?.response;
        }
        Ok((planned, dead_letters))
    }
}

/// Returns those of `sequences` that have no dead letter for `destinations`. Fails if one of those does not exist, or a
/// destination has not passed it.
fn without_dead_letters(
    interface: &Interface,
    destinations: DestinationSet,
    field: &'static str,
    sequences: Vec<Sequence>,
) -> Result<Vec<u64>, Failure> {
    let states = destinations
        .numbers()
        .filter_map(|number| interface.destination(number));
    let slowest = states.map(|state| state.checkpoint).min();
    let mut passed = Vec::new();
    for sequence in sequences {
        let first = interface.first_sequence;
        if sequence < first {
            let text =
                format!("{field} has {sequence}; the interface's sequences begin at {first}");
            return Err(Failure::field(field, text));
        }
        let known = interface.check_sequence(sequence);
        known.map_err(|refusal| Failure::from(&refusal))?;
        let has_dead_letter = interface.dead_letters_of(sequence).any(|dead_letter| {
            let destination = dead_letter.at().destination;
            destination.is_none_or(|number| destinations.contains(number))
        });
        if has_dead_letter {
            continue;
        }
        if Some(sequence) > slowest {
            return Err(Failure::from(&Refusal::NotFinished(sequence)));
        }
        passed.push(sequence.0);
    }
    Ok(passed)
}

/// Fails if a plan leaves out a message because the contents to send are no longer kept.
pub(super) fn require_kept(plan: &v1::RepairMessagesResponse) -> Result<(), Failure> {
    for finding in &plan.left_out {
        let cause = match finding.reason() {
            RepairReason::NotKept => "is no longer kept (settings: keep_payload, keep_original)",
            RepairReason::EditNotKept => {
                "was edited for this destination, and the edited version is not kept"
            }
            _ => continue,
        };
        let sequence = finding.sequences.first().unwrap_or(&0);
        let text = format!("sequence {sequence} {cause}: nothing was sent");
        return Err(Failure::new(Reason::Trimmed, text));
    }
    Ok(())
}

/// Returns the name of the request field that gives the first sequence, for error messages, and the requested
/// sequences. They are sorted, and there is at least one.
fn named_sequences(
    request: &v1::ResendMessagesRequest,
) -> Result<(&'static str, Vec<Sequence>), Failure> {
    if !request.sequences.is_empty() {
        if (request.from_sequence, request.through_sequence) != (0, 0) {
            let text = "both sequences and a range are given";
            return Err(Failure::field("sequences", text));
        }
        return Ok(("sequences", sequences_of(&request.sequences, 1)?));
    }
    let from = sequence_of("from_sequence", request.from_sequence)?;
    let through = Sequence(request.through_sequence);
    if through < from || through.0 - from.0 >= u64::from(LIST_MAX) {
        let text = format!(
            "through_sequence is {through}; {from} to {} is allowed: at most {LIST_MAX} sequences at once",
            from.0.saturating_add(u64::from(LIST_MAX) - 1)
        );
        return Err(Failure::field("through_sequence", text));
    }
    Ok((
        "from_sequence",
        (from.0..=through.0).map(Sequence).collect(),
    ))
}
