//! The limits and intervals of the `ReportGateway` call, on which gateways and nodes must agree.

use crate::v1::ClusterProblemKind as Kind;
use std::time::Duration;

/// The interval between two consecutive reports from a gateway.
pub const REPORT_EVERY: Duration = Duration::from_secs(5);
/// How long a gateway's warning about a sender stays active after the last occurrence.
pub const SENDER_WARNING_LASTS: Duration = Duration::from_secs(3_600);
/// Maximum number of warnings of one kind in a gateway's report.
pub const WARNINGS_PER_KIND_MAX: usize = 32;
/// Maximum number of passes (notices that a warned-about sender has got through) in a gateway's report, and of warnings
/// that the leader keeps for one identity.
pub const SUBJECTS_MAX: usize = 1_024;
/// Maximum length of a warning's text.
pub const TEXT_BYTES_MAX: usize = 512;
/// The kinds of warnings that a gateway reports.
pub const KINDS: [Kind; 4] = [
    Kind::GatewayUnnoticedRefusal,
    Kind::GatewayRepeatedRefusals,
    Kind::GatewayUnansweredRepeats,
    Kind::GatewayCertificate,
];

/// Returns true if a warning of this kind is cleared once the sender that it concerns gets a message through.
#[must_use]
pub const fn ends_with_pass(kind: Kind) -> bool {
    matches!(
        kind,
        Kind::GatewayRepeatedRefusals | Kind::GatewayUnansweredRepeats
    )
}

/// Converts a duration to the `age_ms` field of a `GatewayWarning` or a `SenderPass`, saturating on overflow.
#[must_use]
pub fn age_ms(age: Duration) -> u64 {
    u64::try_from(age.as_millis()).unwrap_or(u64::MAX)
}
