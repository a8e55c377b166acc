//! Checks the assignments that a worker claims to hold in its reports, hello and lease extensions. Each must be in the
//! worker's scope, and must not be held by a worker of another identity.
//!
//! An assignment that was sent on the same stream needs no check. For any other, only the machine thread knows the
//! holder.

use super::super::stream::ClientStreamState;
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

/// Maximum number of unreported assignments that a stream remembers. At the limit it forgets them all, because
/// assignments whose leases expired may never be reported and would accumulate.
const SENT_MAX: usize = 16_384;

/// An assignment that a worker claims to hold, preceded by its index in the frame.
type Claim = (usize, HeldAssignment);
/// The failure of each refused claim of a worker to hold an assignment, by the claim's index in the frame.
pub(super) type DeniedClaims = BTreeMap<usize, Failure>;

/// The assignments that were sent on one stream and not reported yet. Each message maps to (stage, turn, applied log
/// index at the time of sending).
#[derive(Default)]
pub(super) struct SentAssignments(FixedMap<MessageRef, (Arc<str>, Turn, u64)>);

impl SentAssignments {
    pub(super) fn add(&mut self, assignment: Assignment, applied_index: u64) {
        if self.0.len() >= SENT_MAX {
            self.0.clear();
        }
        self.0.insert(
            assignment.message,
            (assignment.stage, assignment.turn, applied_index),
        );
    }

    /// Forgets the reported assignments. If the caller is audited, also checks each report whose assignment this stream
    /// did not send. Returns the denied reports, and for each report the applied log index when the assignment was
    /// sent, or 0 if this stream did not send the assignment.
    pub(super) async fn check_reports(
        &mut self,
        stream: &ClientStreamState,
        reports: &[v1::WorkReport],
    ) -> Result<(DeniedClaims, Vec<u64>), Failure> {
        let mut began_indexes = vec![0; reports.len()];
        let mut claims = Vec::new();
        for (at, report) in reports.iter().enumerate() {
            // A report without a valid interface id is refused later anyway.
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
                // A completion is also valid in every later turn, so check the reporting worker against the message's
                // holder regardless of the turn.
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
            DeniedClaims::new()
        };
        Ok((denied, began_indexes))
    }

    /// Returns the lease extensions for assignments that this stream did not send, which therefore have to be checked.
    pub(super) fn unsent_among(&self, extensions: &[HeldAssignment]) -> Vec<Claim> {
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

/// Checks a worker's claims to hold assignments against the caller's scope and against the assignments' current
/// holders, and returns the refused claims.
pub(super) async fn check(
    stream: &ClientStreamState,
    claims: Vec<Claim>,
) -> Result<DeniedClaims, Failure> {
    let (claims, mut denied) = check_scope(stream, claims).await?;
    denied.append(&mut check_holders(stream, claims).await?);
    Ok(denied)
}

/// Splits a worker's claims to hold assignments into those that the caller's role grants permit and those that are
/// denied. A claim on an unknown interface has no effect, and is permitted.
pub(super) async fn check_scope(
    stream: &ClientStreamState,
    claims: Vec<Claim>,
) -> Result<(Vec<Claim>, DeniedClaims), Failure> {
    let caller = &stream.caller;
    let mut permitted = Vec::new();
    let mut denied = DeniedClaims::new();
    let mut last = None;
    let mut view = None;
    for (at, claim) in claims {
        let id = claim.message.interface;
        if last.replace(id) != Some(id) {
            view = view_of(&stream.context, id).await?;
        }
        let lacks = || {
            // Name the interface by its id, because the caller may not learn the name of an interface outside its
            // scope.
            let text = format!(
                "{} does not have the role worker on the interface with the id {id}, stage {}",
                caller.name(),
                quoted(&claim.stage)
            );
            Failure::new(Reason::PermissionDenied, text)
        };
        let checked = match &view {
            Some(view) if !caller.has_role(Role::Worker, &view.name, &claim.stage) => {
                caller.deny(lacks)
            }
            _ => Ok(()),
        };
        match checked {
            Ok(()) => permitted.push((at, claim)),
            Err(failure) => drop(denied.insert(at, failure)),
        }
    }
    Ok((permitted, denied))
}

/// Returns a denial for each of a worker's claims to hold a message that a worker of another identity holds.
pub(super) async fn check_holders(
    stream: &ClientStreamState,
    mut claims: Vec<Claim>,
) -> Result<DeniedClaims, Failure> {
    if claims.is_empty() {
        return Ok(DeniedClaims::new());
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
