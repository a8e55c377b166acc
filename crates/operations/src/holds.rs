//! Lists the holds that make up a problem, groups them by reason, and retries or skips them in bulk.

mod batches;
mod plan;
mod unheld;

pub use plan::{HoldAction, HoldFailure, HoldOutcome, HoldPlan, PlannedHold};

use std::cmp::Reverse;
use std::collections::BTreeMap;

use ordo_client::Admin;
use ordo_client::proto::{self, Held, ListHeldRequest, ProblemKind};
use ordo_format::Row;
use ordo_format::values::shell_word;
use ordo_wire::reason_id::within;
use serde::Serialize;
use utoipa::ToSchema;

use crate::command::option;
use crate::reasons::{self, ExactReason};
use crate::resume::PlanError;
use crate::{is_key_hold, query};

/// Maximum number of holds in a plan.
pub const HOLDS_MAX: usize = 50_000;
/// Maximum number of reason groups to list.
const REASONS_MAX: usize = 20;

/// Selects holds within one problem. Every nonempty field must match.
#[derive(Clone, Debug, Default)]
pub struct HoldSelection {
    /// The id of the problem; required.
    pub problem_id: String,
    /// Only interfaces whose names start with this prefix.
    pub prefix: String,
    /// Only the interface with this name. Overrides `prefix`.
    pub interface: String,
    /// Only holds with this reason: the id of a [`HoldReason`] group, or of one exact reason within it.
    pub reason_id: String,
}

/// The holds that a `HoldSelection` matched.
#[derive(Clone, Debug, Default)]
pub struct SelectedHolds {
    /// The problem that the holds belong to.
    pub problem: proto::Problem,
    /// The matching holds up to the caller's limit, ordered by interface.
    pub held: Vec<Held>,
    /// Number of matching holds beyond the limit.
    pub omitted: u64,
}

/// Holds whose reasons differ at most in numbers and ids.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct HoldReason {
    /// Twelve hexadecimal digits that select these holds.
    pub id: String,
    /// The reason of the first of these holds, as it was given.
    pub reason: String,
    /// Number of holds.
    pub holds: u64,
    /// The 20 most frequent exact reasons of these holds; empty if all have the same reason.
    pub exact: Vec<ExactReason>,
}

/// Returns true if the holds of this kind of problem can be retried or skipped.
pub const fn is_decidable(kind: ProblemKind) -> bool {
    matches!(
        kind,
        ProblemKind::HeadHeld | ProblemKind::DestinationHeld | ProblemKind::KeysHeld
    ) || is_outage(kind)
        || is_unproven(kind)
}

/// Returns true if this kind of problem concerns messages that keep failing, and wait because nothing shows that their
/// stage or receiver works.
pub const fn is_unproven(kind: ProblemKind) -> bool {
    matches!(
        kind,
        ProblemKind::MessageKeepsFailing | ProblemKind::MessageBlocksOthers
    )
}

/// Returns true if this kind of problem concerns a stage or destination that is suspended, and whose first waiting
/// message is tried again after a delay.
const fn is_suspension(kind: ProblemKind) -> bool {
    matches!(
        kind,
        ProblemKind::StageSuspended
            | ProblemKind::DestinationUnreachable
            | ProblemKind::DestinationRetrying
            | ProblemKind::MessageSuspendsStage
            | ProblemKind::MessageSuspendsDestination
    )
}

/// Returns true if this kind of problem concerns a failing dependency. Besides holds, such a problem covers plain dead
/// letters, final rejections, and messages that wait for the circuit breaker.
pub const fn is_outage(kind: ProblemKind) -> bool {
    matches!(
        kind,
        ProblemKind::DependencyFailing
            | ProblemKind::FailureBurst
            | ProblemKind::FailedInOutage
            | ProblemKind::ManyRejections
    )
}

/// For each interface of a problem, by name: the blocking message when the leader detected the problem.
type BlockedHeads = BTreeMap<String, proto::ProblemExample>;

impl HoldSelection {
    /// Reads the selected holds or expired orders, keeping the first `limit` and counting the rest.
    pub async fn read(&self, admin: &Admin, limit: usize) -> Result<SelectedHolds, PlanError> {
        self.read_matching(admin, limit, |_, _| true).await
    }

    async fn read_matching(
        &self,
        admin: &Admin,
        limit: usize,
        is_wanted: impl Fn(ProblemKind, &Held) -> bool,
    ) -> Result<SelectedHolds, PlanError> {
        let (problem, heads) = self.find(admin).await?;
        let kind = problem.kind();
        if is_suspension(kind) {
            let mut held = unheld::waiting_heads(&problem, heads);
            held.retain(|held| is_wanted(kind, held));
            let omitted = held.split_off(limit.min(held.len())).len() as u64;
            return Ok(SelectedHolds {
                problem,
                held,
                omitted,
            });
        }
        if !is_decidable(kind) && kind != ProblemKind::OrdersExpired {
            return Err(PlanError::WrongKind(format!(
                "problem {} has no held message to which that applies; see `ordo status` for its commands",
                self.problem_id
            )));
        }
        let mut request = ListHeldRequest {
            prefix: problem.common_prefix.clone(),
            ..ListHeldRequest::default()
        };
        let is_of_dependency = is_outage(problem.kind()) || is_unproven(problem.kind());
        if is_of_dependency || problem.kind() == ProblemKind::KeysHeld {
            request.problem_id.clone_from(&self.problem_id);
        }
        let mut holds = SelectedHolds {
            problem,
            ..SelectedHolds::default()
        };
        loop {
            let page = admin.list_held(request.clone()).await?;
            let last = if page.more {
                page.held.last().cloned()
            } else {
                None
            };
            for held in page.held {
                if !self.selects(&holds.problem, &heads, &held)
                    || !is_wanted(holds.problem.kind(), &held)
                {
                } else if holds.held.len() < limit {
                    holds.held.push(held);
                } else {
                    holds.omitted += 1;
                }
            }
            // There can be a million final rejections, so derive the number of omitted holds from the problem's count
            // instead of reading them all.
            if holds.omitted > 0 && holds.problem.final_rejections > 0 && self.reason_id.is_empty()
            {
                let unread = holds.problem.count.saturating_sub(holds.held.len() as u64);
                holds.omitted = holds.omitted.max(unread);
                return Ok(holds);
            }
            let has_more = |last: &Held| heads.keys().next_back() >= Some(&last.interface);
            let Some(last) = last.filter(has_more) else {
                return Ok(holds);
            };
            request.after_destination = if last.key.is_empty() && !is_of_dependency {
                String::new()
            } else {
                last.destination
            };
            (request.after, request.after_key) = (last.interface, last.key);
            request.after_generation = last.generation;
            request.after_sequence = last.sequence;
        }
    }

    async fn find(&self, admin: &Admin) -> Result<(proto::Problem, BlockedHeads), PlanError> {
        let id = &self.problem_id;
        let gone = || PlanError::NotFound(query::no_such_problem(id));
        // An empty id would match every problem.
        if id.is_empty() {
            return Err(gone());
        }
        let prefix = match self.interface.as_str() {
            "" => self.prefix.as_str(),
            name => name,
        };
        let found = query::statuses_of_problem(admin, id, prefix).await?;
        let (problem, statuses) = found.ok_or_else(gone)?;
        let examples = statuses
            .into_iter()
            .filter_map(|status| status.problem?.examples.pop());
        let heads: BlockedHeads = examples
            .filter(|example| self.interface.is_empty() || example.interface == self.interface)
            .map(|example| (example.interface.clone(), example))
            .collect();
        if heads.is_empty() {
            Err(gone())
        } else {
            Ok((problem, heads))
        }
    }

    fn selects(&self, problem: &proto::Problem, heads: &BlockedHeads, held: &Held) -> bool {
        let Some(head) = heads.get(&held.interface) else {
            return false;
        };
        let is_of_problem = match problem.kind() {
            // The leader has already filtered by problem. Do not compare the destination, because one receiver may
            // serve destinations with different names.
            kind if is_outage(kind) || is_unproven(kind) => {
                return self.selects_reason(&held.reason);
            }
            ProblemKind::KeysHeld => is_key_hold(held),
            ProblemKind::OrdersExpired => held.expired_orders > 0,
            // Require the sequence and turn that the leader saw, because a message that has failed since then may have
            // a different reason.
            _ => {
                !is_key_hold(held)
                    && held.ahead.is_none()
                    && (head.sequence, head.turn) == (held.sequence, held.turn)
            }
        };
        is_of_problem
            && held.destination == problem.destination
            && self.selects_reason(&held.reason)
    }

    fn selects_reason(&self, reason: &str) -> bool {
        if self.reason_id.is_empty() {
            return true;
        }
        let id = reason_id(reason);
        self.reason_id == id || self.reason_id == within(&id, reason)
    }

    /// Formats the `ordo resolve` command that applies `action` to the selected holds. Returns `None` if the
    /// interface's name starts with `-`.
    pub fn command(&self, action: HoldAction) -> Option<String> {
        let mut command = "ordo resolve".to_owned();
        let mut prefix = self.prefix.as_str();
        if self.interface.starts_with('-') {
            return None;
        } else if !self.interface.is_empty() {
            command += &format!(" {}", shell_word(&self.interface));
            prefix = "";
        }
        command += &option("problem", &self.problem_id);
        command += &option("prefix", prefix);
        command += &option("reason-id", &self.reason_id);
        Some(format!("{command} {}", action.word()))
    }
}

impl SelectedHolds {
    /// Groups the holds by reason, and returns the 20 largest groups, largest first.
    pub fn reasons(&self) -> Vec<HoldReason> {
        let mut groups: BTreeMap<String, Vec<&str>> = BTreeMap::new();
        for held in &self.held {
            groups
                .entry(reason_id(&held.reason))
                .or_default()
                .push(&held.reason);
        }
        let mut groups: Vec<_> = groups.into_iter().collect();
        groups.sort_by_key(|(_, all)| Reverse(all.len()));
        let listed = groups.into_iter().take(REASONS_MAX);
        listed.map(|(id, all)| HoldReason::of(id, all)).collect()
    }
}

impl HoldReason {
    /// Builds a reason group by counting the exact reasons in `all`, which must not be empty.
    fn of(id: String, mut all: Vec<&str>) -> Self {
        let reason = all[0].to_owned();
        all.sort_unstable();
        let mut parts: Vec<_> = all.chunk_by(|a, b| a == b).collect();
        parts.sort_by_key(|part| Reverse(part.len()));
        let listed = if parts.len() > 1 {
            reasons::LISTED_MAX
        } else {
            0
        };
        let exact = parts.iter().take(listed).map(|part| ExactReason {
            id: within(&id, part[0]),
            reason: part[0].to_owned(),
            count: part.len() as u64,
        });
        Self {
            exact: exact.collect(),
            holds: all.len() as u64,
            id,
            reason,
        }
    }

    /// Returns the table rows for this reason group: one for the whole group, marked if the reasons differ, then up to
    /// `shown_max` for exact reasons.
    pub fn rows(&self, shown_max: usize) -> impl Iterator<Item = Self> {
        let row = |id: &str, reason: String, holds: u64| Self {
            id: id.to_owned(),
            reason,
            holds,
            exact: Vec::new(),
        };
        let whole = reasons::describe(&self.reason, self.exact.is_empty(), self.exact.len());
        let parts = self.exact.iter().take(shown_max);
        let parts = parts.map(move |part| row(&part.id, part.reason.clone(), part.count));
        std::iter::once(row(&self.id, whole, self.holds)).chain(parts)
    }
}

/// Returns the id of a reason's group: the upper 48 bits of the FNV-1a hash of the normalized reason, in hexadecimal.
fn reason_id(reason: &str) -> String {
    let mut hash: u64 = 0xcbf2_9ce4_8422_2325;
    ordo_core::normalize_reason(reason, |part| {
        for byte in part {
            hash = (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        }
    });
    format!("{:012x}", hash >> 16)
}

impl Row for HoldReason {
    const HEADINGS: &'static [&'static str] = &["reason id", ">holds", "reason"];

    fn cells(&self) -> Vec<String> {
        vec![self.id.clone(), self.holds.to_string(), self.reason.clone()]
    }
}

#[cfg(test)]
mod tests;
