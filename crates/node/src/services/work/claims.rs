//! Checks the assignments that a worker names in reports, holds and extensions: they must be in its scope, and not held
//! by a worker of another identity.
//!
//! An assignment that was sent on the stream needs no check. For any other, only the machine thread knows the holder.

use super::super::stream::Stream;
use super::super::views::view_of;
use crate::calls::leadership::stopped;
use crate::fixed_map::FixedMap;
use crate::leader::{Assignment, HeldAssignment, LeaderView, MessageRef};
use ordo_core::access::Role;
use ordo_core::{InterfaceId, Sequence, Turn};
use ordo_wire::request::{quoted, uuid_of};
use ordo_wire::status::Failure;
use ordo_wire::v1::{self, Reason, work_report};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Unreported assignments after which a stream forgets them all. Those whose leases have ended may never be reported.
const SENT_MAX: usize = 16_384;

/// An assignment that a worker names, and its position in the frame.
type Claim = (usize, HeldAssignment);
/// Refused claims, by their position in the frame.
pub(super) type Denied = BTreeMap<usize, Failure>;

/// The unreported assignments of one stream, with their stages, their turns, and the applied log index when they were
/// sent.
#[derive(Default)]
pub(super) struct Sent(FixedMap<MessageRef, (Arc<str>, Turn, u64)>);

impl Sent {
    pub(super) fn add(&mut self, assignment: Assignment, applied_index: u64) {
        if self.0.len() >= SENT_MAX {
            self.0.clear();
        }
        self.0.insert(
            assignment.message,
            (assignment.stage, assignment.turn, applied_index),
        );
    }

    /// Returns the reports that are refused, and for each report the log index at which its try began, or 0 if that was
    /// on another stream. Only an audited caller's claims are checked.
    pub(super) async fn check_reports(
        &mut self,
        stream: &Stream,
        reports: &[v1::WorkReport],
    ) -> Result<(Denied, Vec<u64>), Failure> {
        let mut began_indexes = vec![0; reports.len()];
        let mut claims = Vec::new();
        for (at, report) in reports.iter().enumerate() {
            // Without a valid id the report is refused anyway.
            let Ok(id) = uuid_of("interface_id", &report.interface_id) else {
                continue;
            };
            let message = MessageRef {
                interface: InterfaceId(id),
                sequence: Sequence(report.sequence),
            };
            let sent = self.0.remove(&message);
            if let Some((stage, turn, index)) = sent
                && *stage == report.stage
                && turn.0 == report.turn
            {
                began_indexes[at] = index;
                continue;
            }
            let turn = match report.outcome {
                // It counts in every later turn, too.
                Some(work_report::Outcome::Complete(_)) => Turn(u32::MAX),
                _ => Turn(report.turn),
            };
            let stage = report.stage.clone();
            claims.push((
                at,
                HeldAssignment {
                    message,
                    stage,
                    turn,
                    running: None,
                },
            ));
        }
        let denied = if stream.caller.is_audited() {
            check(stream, claims).await?
        } else {
            Denied::new()
        };
        Ok((denied, began_indexes))
    }

    /// The extensions that have to be checked.
    pub(super) fn others_among(&self, extensions: &[HeldAssignment]) -> Vec<Claim> {
        let is_other = |held: &&HeldAssignment| {
            let sent = self.0.get(&held.message);
            sent.is_none_or(|(stage, turn, _)| **stage != held.stage || *turn != held.turn)
        };
        extensions
            .iter()
            .filter(is_other)
            .cloned()
            .enumerate()
            .collect()
    }
}

/// Returns the claims that are refused.
pub(super) async fn check(stream: &Stream, claims: Vec<Claim>) -> Result<Denied, Failure> {
    let (claims, mut denied) = check_scope(stream, claims).await?;
    denied.append(&mut check_holders(stream, claims).await?);
    Ok(denied)
}

/// Separates the claims that the caller's grants permit from the others. A claim on an unknown interface has no effect,
/// and passes.
pub(super) async fn check_scope(
    stream: &Stream,
    claims: Vec<Claim>,
) -> Result<(Vec<Claim>, Denied), Failure> {
    let caller = &stream.caller;
    let mut permitted = Vec::new();
    let mut denied = Denied::new();
    let mut last = None;
    let mut view = None;
    for (at, claim) in claims {
        let id = claim.message.interface;
        if last.replace(id) != Some(id) {
            view = view_of(&stream.context, id).await?;
        }
        let lacks = || {
            // The interface's name is outside the caller's scope.
            let text = format!(
                "{} does not have the role worker on the interface with the id {id}, stage {}",
                caller.name(),
                quoted(&claim.stage)
            );
            Failure::new(Reason::PermissionDenied, text)
        };
        let checked = match &view {
            Some(view) if !caller.has(Role::Worker, &view.name, &claim.stage) => caller.deny(lacks),
            _ => Ok(()),
        };
        match checked {
            Ok(()) => permitted.push((at, claim)),
            Err(failure) => drop(denied.insert(at, failure)),
        }
    }
    Ok((permitted, denied))
}

/// Refuses the claims on what workers of other identities hold.
pub(super) async fn check_holders(
    stream: &Stream,
    mut claims: Vec<Claim>,
) -> Result<Denied, Failure> {
    if claims.is_empty() {
        return Ok(Denied::new());
    }
    let context = &stream.context;
    let caller = &stream.caller;
    let identity = caller.identity().cloned();
    let of_others = move |view: LeaderView<'_>| {
        claims.retain(|(_, claim)| view.is_held_by_another(claim, identity.as_deref()));
        claims
    };
    let of_others = context
        .ask(of_others)
        .await
        .ok_or_else(|| stopped(context))?;
    let deny = |(at, claim): Claim| {
        let denied = caller.deny(|| {
            let text = format!(
                "sequence {} of the interface with the id {} is assigned to a worker of another identity",
                claim.message.sequence, claim.message.interface
            );
            Failure::new(Reason::PermissionDenied, text)
        });
        denied.err().map(|failure| (at, failure))
    };
    Ok(of_others.into_iter().filter_map(deny).collect())
}
