//! The holds that a problem consists of, their reasons, and one decision about all of them.

mod batches;
mod plan;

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
use crate::{is_of_key, query};

/// Most holds in a plan.
pub const HOLDS_MAX: usize = 50_000;
/// Most reasons that are listed.
const REASONS_MAX: usize = 20;

/// Which holds of a problem are meant. Every field that is not empty has to match.
#[derive(Clone, Debug, Default)]
pub struct HoldSelection {
    /// The id of a problem. It is required.
    pub problem_id: String,
    /// The prefix of the interfaces' names.
    pub prefix: String,
    /// The name of one interface. It replaces the prefix.
    pub interface: String,
    /// The id of a [`HoldReason`], or of one of its exact reasons.
    pub reason_id: String,
}

/// The selected holds.
#[derive(Clone, Debug, Default)]
pub struct Holds {
    /// The problem that they belong to.
    pub problem: proto::Problem,
    /// The first ones, by interface.
    pub held: Vec<Held>,
    /// Number of those beyond the limit.
    pub omitted: u64,
}

/// Holds whose reasons differ at most in numbers and ids.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct HoldReason {
    /// Twelve hexadecimal digits that select these holds.
    pub id: String,
    /// The reason of the first one, as it was given.
    pub reason: String,
    /// Number of holds.
    pub holds: u64,
    /// Their 20 most frequent exact reasons; empty if all have the same.
    pub exact: Vec<ExactReason>,
}

/// Returns true if the holds of such a problem can be retried or skipped.
pub const fn is_decidable(kind: ProblemKind) -> bool {
    matches!(
        kind,
        ProblemKind::HeadHeld | ProblemKind::DestinationHeld | ProblemKind::KeysHeld
    ) || is_outage(kind)
}

/// Returns true if such a problem is about a dependency. Beside holds, it then has plain dead letters, final rejections
/// and messages that wait for the circuit breaker.
pub const fn is_outage(kind: ProblemKind) -> bool {
    matches!(
        kind,
        ProblemKind::DependencyFailing
            | ProblemKind::FailureBurst
            | ProblemKind::FailedInOutage
            | ProblemKind::ManyRejections
    )
}

/// For each interface of a problem, the sequence and the turn at which the leader found it.
type Heads = BTreeMap<String, (u64, u32)>;

impl HoldSelection {
    /// Reads the holds or expired orders, and keeps the first `limit`.
    pub async fn read(&self, admin: &Admin, limit: usize) -> Result<Holds, PlanError> {
        self.read_matching(admin, limit, |_| true).await
    }

    async fn read_matching(
        &self,
        admin: &Admin,
        limit: usize,
        is_wanted: impl Fn(&Held) -> bool,
    ) -> Result<Holds, PlanError> {
        let (problem, heads) = self.find(admin).await?;
        let mut request = ListHeldRequest {
            prefix: problem.common_prefix.clone(),
            ..ListHeldRequest::default()
        };
        let is_of_outage = is_outage(problem.kind());
        if is_of_outage || problem.kind() == ProblemKind::KeysHeld {
            request.problem_id.clone_from(&self.problem_id);
        }
        let mut holds = Holds {
            problem,
            ..Holds::default()
        };
        loop {
            let page = admin.list_held(request.clone()).await?;
            let last = if page.more {
                page.held.last().cloned()
            } else {
                None
            };
            for held in page.held {
                if !self.selects(&holds.problem, &heads, &held) || !is_wanted(&held) {
                } else if holds.held.len() < limit {
                    holds.held.push(held);
                } else {
                    holds.omitted += 1;
                }
            }
            // There can be a million final rejections, which are not read only to be counted.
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
            request.after_destination = if last.key.is_empty() && !is_of_outage {
                String::new()
            } else {
                last.destination
            };
            (request.after, request.after_key) = (last.interface, last.key);
            request.after_generation = last.generation;
            request.after_sequence = last.sequence;
        }
    }

    async fn find(&self, admin: &Admin) -> Result<(proto::Problem, Heads), PlanError> {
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
        if !is_decidable(problem.kind()) && problem.kind() != ProblemKind::OrdersExpired {
            return Err(PlanError::WrongKind(format!(
                "problem {id} is not about held messages, held keys, expired orders or an outage; see `ordo status` for its commands"
            )));
        }
        let examples = statuses
            .into_iter()
            .filter_map(|status| status.problem?.examples.pop());
        let heads: Heads = examples
            .filter(|example| self.interface.is_empty() || example.interface == self.interface)
            .map(|example| (example.interface, (example.sequence, example.turn)))
            .collect();
        if heads.is_empty() {
            Err(gone())
        } else {
            Ok((problem, heads))
        }
    }

    fn selects(&self, problem: &proto::Problem, heads: &Heads, held: &Held) -> bool {
        let Some(head) = heads.get(&held.interface) else {
            return false;
        };
        let is_of_problem = match problem.kind() {
            // The leader has selected them. One receiver may serve destinations with different names.
            kind if is_outage(kind) => return self.selects_reason(&held.reason),
            ProblemKind::KeysHeld => is_of_key(held),
            ProblemKind::OrdersExpired => held.expired_orders > 0,
            // A message that has failed since the leader's survey may have another reason.
            _ => !is_of_key(held) && held.ahead.is_none() && *head == (held.sequence, held.turn),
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

    /// The command that decides about these holds; `None` if the interface's name looks like an option.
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

impl Holds {
    /// The 20 most frequent reasons, in that order.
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
    /// Counts the reasons of one group, of which there is at least one.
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

    /// What a list shows for it: the whole, marked as such if the reasons differ, followed by `shown_max` exact ones.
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

/// The upper 48 bits of the FNV-1a hash of the normalized reason.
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
