//! The limits and times of `ReportGateway`, on which gateways and nodes must agree.

use crate::v1::ClusterProblemKind as Kind;
use std::time::Duration;

/// The interval between two reports of a gateway.
pub const REPORT_EVERY: Duration = Duration::from_secs(5);
/// The time for which a warning about a sender outlasts its last occurrence.
pub const SENDER_WARNING_LASTS: Duration = Duration::from_secs(3_600);
/// Most warnings of one kind in a report.
pub const WARNINGS_PER_KIND_MAX: usize = 32;
/// Most passes in a report, and most warnings that the leader keeps for one identity.
pub const SUBJECTS_MAX: usize = 1_024;
/// Most bytes in the text of a warning.
pub const TEXT_BYTES_MAX: usize = 512;
/// The kinds of warnings that a gateway reports.
pub const KINDS: [Kind; 4] = [
    Kind::GatewayUnnoticedRefusal,
    Kind::GatewayRepeatedRefusals,
    Kind::GatewayUnansweredRepeats,
    Kind::GatewayCertificate,
];

/// Returns true if a warning of this kind ends when its sender gets through.
#[must_use]
pub const fn ends_with_pass(kind: Kind) -> bool {
    matches!(
        kind,
        Kind::GatewayRepeatedRefusals | Kind::GatewayUnansweredRepeats
    )
}

/// A duration as the `age_ms` of a warning or a pass.
#[must_use]
pub fn age_ms(age: Duration) -> u64 {
    u64::try_from(age.as_millis()).unwrap_or(u64::MAX)
}
