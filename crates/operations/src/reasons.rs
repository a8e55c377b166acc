//! The exact failure reasons within a group of dead letters or holds. Grouping ignores numbers and ids, so that similar
//! failures end up together. Error codes are numbers too, so a reason must never be presented as the whole group's
//! unless all members share it exactly.

use serde::Serialize;
use utoipa::ToSchema;

/// Maximum number of exact reasons listed for one group.
pub(crate) const LISTED_MAX: usize = 20;

/// The members of a group that have exactly the same reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, ToSchema)]
pub struct ExactReason {
    /// An id that selects only these members. It can be used wherever the group's id can.
    pub id: String,
    /// The reason, as it was given.
    pub reason: String,
    /// Number of dead letters or holds that were found with this reason.
    pub count: u64,
}

/// Returns true if a reason contains a number or an id, so that other reasons in the same group may differ.
pub fn may_differ(reason: &str) -> bool {
    let mut has_number = false;
    ordo_core::normalize_reason(reason, |part| has_number |= part.contains(&b'#'));
    has_number
}

/// Describes a group's reasons by `example`, marking it as an example unless `is_exact`. `listed` is the number of
/// distinct exact reasons known for the group.
pub fn describe(example: &str, is_exact: bool, listed: usize) -> String {
    match (is_exact || example.is_empty(), listed) {
        (true, _) => example.to_owned(),
        (false, 0 | 1) => format!("similar reasons, such as: {example}"),
        (false, _) => format!("different reasons, such as: {example}"),
    }
}
