//! Checks that every message id and payload that a worker or consumer receives came from a producer, an earlier stage
//! or an operator (guarantees 9 and 10).

use std::collections::BTreeMap;

use uuid::Uuid;

use super::{Counterexample, ensure};
use crate::history::{Content, ReportKind};
use crate::interface_history::{InterfaceHistory, SendCall};
use crate::name::Digest;

pub(super) const SENTENCE: &str = "What a worker or a consumer is handed was sent by a producer, or left so by the stage before or by an operator (guarantees 9 and 10).";
pub(super) const HEALED_ONLY: bool = false;

/// The digests of the payloads that a message may have had, each with the earliest event index from which it is
/// possible.
type Payloads = BTreeMap<Digest, usize>;

pub(super) fn check(history: &InterfaceHistory<'_>) -> Result<(), Counterexample> {
    for observation in &history.observations {
        let id = observation.message_id;
        let sent = history.sends_of.get(&id);
        let begun = sent.is_some_and(|calls| history.sends[calls[0]].at < observation.at);
        ensure!(
            begun || history.redrives.contains_key(&id) || history.may_be_bulk_copy(&id),
            [observation.at],
            "sequence {} is message {id}, which nobody had sent",
            observation.sequence
        );
    }
    let payloads = payloads(history);
    let expect = |sequence, stage: usize, digest: Digest, at| {
        let possible = payloads
            .get(&sequence)
            .and_then(|stages: &Vec<Payloads>| stages.get(stage));
        ensure!(
            possible.is_some_and(|possible| possible.get(&digest).is_some_and(|since| *since < at)),
            [at],
            "sequence {sequence} carries payload {digest} before stage {} of {}, which neither its producer nor a \
             stage before gave it",
            stage + 1,
            history.shape.stages.len()
        );
        Ok(())
    };
    for assigned in &history.assignments {
        let stage = assigned.stage;
        ensure!(
            stage.is_some(),
            [assigned.at],
            "the interface has no stage {}",
            assigned.stage_name
        );
        let stage = stage.unwrap_or_default();
        expect(assigned.sequence, stage, assigned.digest, assigned.at)?;
    }
    let end = history.shape.stages.len();
    for delivered in &history.deliveries {
        if let Content::Message { digest, .. } = delivered.content {
            expect(delivered.sequence, end, *digest, delivered.at)?;
        }
    }
    for dead_letter in &history.dead_letters {
        let stage = dead_letter.stage.unwrap_or(end);
        expect(
            dead_letter.sequence,
            stage,
            dead_letter.digest,
            dead_letter.at,
        )?;
    }
    Ok(())
}

/// Adds a possible payload, and keeps the earliest event index if the payload is already known. That happens when a
/// slow worker reports the same payload for a message's origin that another worker has already reported for the copy.
fn add(payloads: &mut Payloads, digest: Digest, since: usize) {
    let first = payloads.entry(digest).or_insert(since);
    *first = (*first).min(since);
}

/// Returns, for each sequence, the payloads that it may have had on entering each stage. A final element holds those
/// after the last stage.
fn payloads(history: &InterfaceHistory<'_>) -> BTreeMap<u64, Vec<Payloads>> {
    let mut reports: BTreeMap<u64, Vec<_>> = BTreeMap::new();
    for report in history
        .reports
        .iter()
        .filter(|report| report.may_have_effect())
    {
        reports.entry(report.sequence).or_default().push(report);
    }
    let mut payloads: BTreeMap<u64, Vec<Payloads>> = BTreeMap::new();
    // A copy's parent has a lower sequence, so iterating in order computes the parent's payloads first.
    for (sequence, id) in &history.ids {
        let parent = history
            .redrives
            .get(id)
            .and_then(|parent| payloads.get(parent));
        // The stage at which the parent (the redriven message) failed is not always known, so allow each of the
        // parent's payloads at every stage.
        let mut inherited = Payloads::new();
        for (digest, since) in parent.into_iter().flatten().flatten() {
            add(&mut inherited, *digest, *since);
        }
        for (digest, since, _) in history.edits(*sequence) {
            add(&mut inherited, digest, since);
        }
        // An id may be ambiguous between a redriven copy and a producer's correction, so allow the payloads of both.
        let mut first = inherited.clone();
        for (digest, since) in sent(history, *sequence, id) {
            add(&mut first, digest, since);
        }
        let mut stages = vec![first];
        for stage in 0..history.shape.stages.len() {
            let mut left = inherited.clone();
            let of_stage = reports.get(sequence).into_iter().flatten();
            for report in of_stage.filter(|report| report.stage == Some(stage)) {
                match report.kind {
                    ReportKind::Complete {
                        digest: Some(digest),
                        ..
                    } => {
                        add(&mut left, *digest, report.at);
                    }
                    ReportKind::Complete { digest: None, .. } => {
                        for (digest, since) in &stages[stage] {
                            add(&mut left, *digest, report.at.max(*since));
                        }
                    }
                    _ => {}
                }
            }
            stages.push(left);
        }
        payloads.insert(*sequence, stages);
    }
    payloads
}

/// Returns the payloads that producers sent under this id, narrowed to the accepted payload if that is known for this
/// sequence. If every send was refused, returns all of them, because `refused_leaves_nothing` reports that violation.
fn sent(history: &InterfaceHistory<'_>, sequence: u64, id: &Uuid) -> Payloads {
    let calls = history.sends_of.get(id).into_iter().flatten();
    let sends: Vec<&SendCall<'_>> = calls.map(|call| &history.sends[*call]).collect();
    let is_here = |send: &&&SendCall<'_>| send.accepted().is_some_and(|(_, here)| here == sequence);
    let accepted = sends.iter().find(is_here);
    let unrefused = sends.iter().any(|send| !send.refused());
    let mut payloads = Payloads::new();
    for send in &sends {
        // Consider every send of the accepted payload, because an earlier send may be the one that took effect.
        let possible = match accepted {
            Some(accepted) => accepted.digest == send.digest,
            None => !send.refused() || !unrefused,
        };
        if possible {
            add(&mut payloads, send.digest, send.at);
        }
    }
    payloads
}
