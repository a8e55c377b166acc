//! The replicated feature level, which fixes what apply does and which rows and entries are written.
//!
//! During a rolling upgrade, nodes of two versions apply the same log and must reach the same state (guarantee 16). So
//! apply follows the level in the state, not the version of the program.
//!
//! Code compares a level with the constant of a feature, such as `STORED_IDS`. Only the codecs of rows and log entries
//! use the numbered constants. No node serves below [`FeatureLevel::FLOOR`], so the features up to that level matter only
//! when old entries are replayed, and their constants are private to this crate unless the state store needs them.

use serde::{Deserialize, Serialize};
use std::fmt;

/// The number that selects a cluster's behavior. Every change to apply, to a row or to a log entry belongs to a level,
/// and takes effect only when the cluster has been raised to that level. Changes between two releases share a level.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FeatureLevel(pub u32);

impl FeatureLevel {
    /// The level of log entries in data format 1. Such entries are replayed with their original meaning, and never
    /// written.
    pub const V1: Self = Self(1);
    /// The level of data format 2, the last format of Ordo 0.1.
    pub const V2: Self = Self(2);
    /// The level introduced by Ordo 0.2.
    pub const V3: Self = Self(3);
    /// The level introduced by Ordo 0.3.
    pub const V4: Self = Self(4);
    /// The level introduced by Ordo 0.4.
    pub const V5: Self = Self(5);
    /// The level introduced by Ordo 0.5.
    pub const V6: Self = Self(6);
    /// The level introduced by Ordo 0.6.
    pub const V7: Self = Self(7);
    /// The level introduced by Ordo 0.7.
    pub const V8: Self = Self(8);
    /// The level introduced by Ordo 0.8.
    pub const V9: Self = Self(9);
    /// The level introduced by Ordo 0.9.
    pub const V10: Self = Self(10);
    /// The level of a state that has never been raised.
    pub const BASE: Self = Self::V2;
    /// The lowest level at which a node serves, which is the previous release's. A leader raises a cluster to it in its
    /// first entry, so lower levels occur only in the entries that apply replays.
    pub const FLOOR: Self = Self::V9;
    /// The highest level that this version supports.
    pub const LATEST: Self = Self::V10;

    /// Returns the level and the name of each setting in use. Each row of `settings` holds the level that a setting
    /// needs, the setting's name, and whether the setting is in use.
    pub(crate) fn needed_by(
        settings: impl IntoIterator<Item = (Self, &'static str, bool)>,
    ) -> impl Iterator<Item = (Self, &'static str)> {
        settings
            .into_iter()
            .filter_map(|(level, name, is_used)| is_used.then_some((level, name)))
    }
}

// The features, in the order of their levels.
impl FeatureLevel {
    /// Below this level, apply stores no search terms.
    pub(crate) const STORED_SEARCH_TERMS: Self = Self::V2;
    /// Below this level, apply stores no events for watches.
    pub(crate) const STORED_WATCH_EVENTS: Self = Self::V2;
    /// Below this level, an id can be forgotten while a copy or a correction of its message still depends on it.
    pub(crate) const KNOWN_IDS_OF_COPIES: Self = Self::V2;
    /// Below this level, a failed message records neither the time of its failure nor that an operator discarded it
    /// before its release.
    pub(crate) const FAILURE_DETAILS: Self = Self::V2;
    /// Below this level, an interface's clock keeps running while the interface is paused.
    pub(crate) const PAUSED_CLOCKS: Self = Self::V2;
    /// Below this level, a destination does not record the sequence at which it got its number.
    pub(crate) const DESTINATION_START: Self = Self::V2;
    /// Below this level, an interface does not count consecutive failures.
    pub(crate) const FAILURES_IN_A_ROW: Self = Self::V2;
    /// Below this level, a producer session accepts any sequence as confirmation of received responses, keeps up to
    /// half of `dedup_messages` unconfirmed responses, and forgets the expired ones all at once.
    pub(crate) const SESSION_LIMITS: Self = Self::V2;

    /// Below this level, the state stores no tokens, role grants or audit retention.
    pub(crate) const ACCESS_CONTROL: Self = Self::V3;
    /// Below this level, a destination cannot hold keys, and counts neither lost consumers nor consecutive failures.
    pub(crate) const DESTINATION_POLICIES: Self = Self::V3;
    /// Below this level, the audit row of a recorded action has no field for the interface.
    pub(crate) const AUDIT_INTERFACES: Self = Self::V3;
    /// Below this level, writing an audit row also rewrites the row with the hash chain's whole state, instead of a
    /// small row with only the latest number and hash.
    pub(crate) const AUDIT_HEAD_ROW: Self = Self::V3;
    /// Below this level, a copy does not keep its payload for its own retention time.
    pub(crate) const KEPT_BODIES_OF_COPIES: Self = Self::V3;
    /// Below this level, the work of one command is not limited by a step budget.
    pub(crate) const STEP_BUDGETS: Self = Self::V3;
    /// Below this level, an interface records no times of its last accepted and delivered messages, and has no silence
    /// alarm.
    pub(crate) const ACTIVITY_TIMES: Self = Self::V3;
    /// Below this level, the id of a message that an operator has given up is forgotten at the usual time, not a day
    /// later.
    pub(crate) const RETAINED_IDS: Self = Self::V3;
    /// Below this level, a destination cannot be removed with its backlog, and removing or reordering destinations
    /// deletes all kept payloads.
    pub(crate) const DESTINATION_REMOVAL: Self = Self::V3;
    /// Below this level, a message that would overtake an earlier one with its key moves to the tail when a stage sets
    /// the key, instead of at its release.
    pub(crate) const KEY_ORDER_AT_RELEASE: Self = Self::V3;
    /// Below this level, a multipart order has no fingerprint, and cannot be begun again to correct a discarded
    /// version.
    pub(crate) const ORDER_CORRECTIONS: Self = Self::V3;
    /// Below this level, a cluster cannot be restored, and so has no restore holds to release.
    pub(crate) const RESTORES: Self = Self::V3;
    /// Below this level, an operator cannot mark messages as received.
    pub(crate) const MARK_RECEIVED: Self = Self::V3;
    /// Below this level, dead letters that are redriven together are not sorted by their origins.
    pub(crate) const REDRIVES_BY_ORIGIN: Self = Self::V3;
    /// Below this level, the copy of a finished message has no key, so a resend can overtake a held message with that
    /// key.
    pub(crate) const KEYS_OF_COPIES: Self = Self::V3;
    /// Below this level, a worker or consumer whose access has ended causes a loss that counts toward `max_losses`,
    /// like any other disappearance.
    pub(crate) const EXCUSED_LOSSES: Self = Self::V3;
    /// Below this level, an operator cannot end the wait of a delayed message.
    pub(crate) const RETRY_DELAYED: Self = Self::V3;

    /// Below this level, only the leader checks the feature level that a setting needs, and apply does not.
    pub(crate) const SETTINGS_CHECKED_IN_APPLY: Self = Self::V4;
    /// Below this level, a message's history lacks the delivery attempts that got no answer.
    pub(crate) const UNANSWERED_ATTEMPTS: Self = Self::V4;
    /// Below this level, recorded times never decrease. After a leader's clock has run ahead, they therefore stand
    /// still until the real time catches up.
    pub(crate) const CLOCK_SET_BACK: Self = Self::V4;
    /// Below this level, a search cannot find finished messages by their outcomes in the index.
    pub(crate) const OUTCOME_INDEX: Self = Self::V4;
    /// Below this level, the headers of an edit are not indexed.
    pub(crate) const EDIT_INDEX: Self = Self::V4;
    /// Below this level, an interface has no first sequence, and cannot be switched back or over.
    pub(crate) const MIGRATION: Self = Self::V4;
    /// Below this level, an operator cannot hold a destination.
    pub(crate) const OPERATOR_HOLDS: Self = Self::V4;
    /// Below this level, every stage needs an assignment and a report of its own.
    pub(crate) const CHAINED_STAGES: Self = Self::V4;
    /// Below this level, an interface has no `kept_headers`.
    pub(crate) const KEPT_HEADERS: Self = Self::V4;

    /// Below this level, the state does not record who decided a delivery, or what the receiver replied.
    pub(crate) const SETTLEMENTS: Self = Self::V5;
    /// Below this level, a late rejection is only an informational event in the message's history.
    pub(crate) const LATE_REJECTIONS: Self = Self::V5;
    /// Below this level, an interface keeps no originals, so a message cannot be reprocessed or redriven from its first
    /// stage.
    pub(crate) const ORIGINALS: Self = Self::V5;
    /// Below this level, a destination that serves as the JMS bridge's lock does not record when it lost its grant
    /// holder.
    pub(crate) const BRIDGE_LOCK_VACANCY: Self = Self::V5;
    /// Below this level, a duplicate is recognized only if its headers are in the same order.
    pub(crate) const UNORDERED_HEADER_DIGESTS: Self = Self::V5;
    /// Below this level, a copy has no time of its own, and an interface does not track where the times of its messages
    /// go backward.
    pub(crate) const MESSAGE_TIMES: Self = Self::V5;
    /// Below this level, a destination has at most one operator hold, which cannot be ended by its reason.
    pub(crate) const HOLD_REASONS: Self = Self::V5;
    /// Below this level, an interface has no `managed_by`.
    pub(crate) const MANAGED_BY: Self = Self::V5;
    /// Below this level, an interface cannot wait for its first sequence to be set.
    pub(crate) const PENDING_FIRST_SEQUENCE: Self = Self::V5;

    /// Below this level, there are no repairs with an id, and the state lacks the facts from which they are planned.
    pub(crate) const REPAIRS: Self = Self::V6;
    /// Below this level, a late rejection ends when a copy of its message is appended, instead of when the copy is
    /// delivered.
    pub(crate) const REJECTIONS_CLOSED_ON_DELIVERY: Self = Self::V6;
    /// Below this level, the event for a receiver's late reply does not record where the receiver's code ends and its
    /// text begins.
    pub(crate) const NOTE_CODE_LENGTH: Self = Self::V6;
    /// Below this level, rejections that match no message are not counted.
    pub(crate) const UNMATCHED_REJECTIONS: Self = Self::V6;
    /// Below this level, the stages of an interface can change only when it is drained.
    pub(crate) const LIVE_STAGE_CHANGES: Self = Self::V6;
    /// Below this level, a configuration update does not record from which version on the stage names are known, or up
    /// to which time records may have expired.
    pub(crate) const UPDATE_HISTORY: Self = Self::V6;
    /// Below this level, a restore after a revert or a clone cannot set position holds.
    pub(crate) const FORK_RESTORES: Self = Self::V6;

    /// Below this level, an idle cluster does not record the passing of time, and audit rows expire only when another
    /// row is written.
    pub(crate) const IDLE_RETENTION: Self = Self::V7;
    /// Below this level, the cluster does not keep how receivers reply, or which replies they owe.
    pub(crate) const AWAITED_REPLIES: Self = Self::V7;
    /// Below this level, the cluster does not detect a receiver that has lost acknowledged messages.
    pub(crate) const RECEIVER_BEHIND: Self = Self::V7;
    /// Below this level, reprocessing ignores a message's edits, and a copy keeps the key that a stage has set.
    pub(crate) const REPROCESSED_EDITS: Self = Self::V7;
    /// Below this level, a late rejection does not keep its message from expiring.
    pub(crate) const KEPT_LATE_REJECTIONS: Self = Self::V7;
    /// Below this level, when a producer reuses its last producer sequence number, the contents are not compared with
    /// those first sent under that number.
    pub(crate) const PRODUCER_DIGESTS: Self = Self::V7;
    /// Below this level, an id is known only while it is in memory, because ids are not stored and looked up.
    pub(crate) const STORED_IDS: Self = Self::V7;
    /// Below this level, a repair uses operator holds, is neither stored nor checked, and cannot redrive.
    pub(crate) const CHECKED_REPAIRS: Self = Self::V7;
    /// Below this level, a suspended stage does not name the message that may have caused the suspension.
    pub(crate) const STAGE_SUSPECTS: Self = Self::V7;
    /// Below this level, the state store does not keep the lineage, by which two histories are told apart after the log
    /// is purged.
    pub const STORED_LINEAGE: Self = Self::V7;

    /// Below this level, the reply habits that a relay has learned are not tied to the receiver's address. The pace of
    /// replies, implied replies and missing replies are not recorded either.
    pub(crate) const RECEIVER_HABITS: Self = Self::V8;
    /// Below this level, there is no circuit breaker, and reports, answers and grants do not say which dependency they
    /// concern.
    pub(crate) const CIRCUIT_BREAKER: Self = Self::V8;
    /// Below this level, only the position of the active consumer counts, and position stores are not checked in the
    /// background.
    pub(crate) const POSITION_CHECKS: Self = Self::V8;
    /// Below this level, the delivery attempt that reported a receiver's lost messages stays in the destination's list
    /// of attempts after delivery has resumed.
    pub(crate) const GAP_ATTEMPT_REMOVED: Self = Self::V8;
    /// Below this level, a consumer cannot subscribe to all interfaces under a prefix.
    pub(crate) const PREFIX_SUBSCRIPTIONS: Self = Self::V8;
    /// Below this level, a removed destination leaves no placeholder, so removing it needs a drained interface without
    /// dead letters.
    pub(crate) const DESTINATION_PLACEHOLDERS: Self = Self::V8;
    /// Below this level, a repair resends the later messages with a redriven message's key even if the redrive fails
    /// again.
    pub(crate) const CONDITIONAL_REPEATS: Self = Self::V8;
    /// Below this level, giving up a repair's failed copy always invalidates the repair's preview, even after the
    /// repair's result has been checked.
    pub(crate) const WITHDRAWALS_AFTER_CHECK: Self = Self::V8;
    /// Below this level, a deferral does not reset a message's attempts.
    pub(crate) const DEFER_RESETS_ATTEMPTS: Self = Self::V8;

    /// Below this level, a circuit breaker counts every retry of a bad message as a sign of an outage, and the alarm
    /// for a failing dependency does not consider whether first tries fail, or on which interfaces.
    pub(crate) const CLEARED_FAILURES: Self = Self::V9;
    /// Below this level, no stage or destination can have `on_reject = final`.
    pub(crate) const FINAL_REJECTIONS: Self = Self::V9;
    /// Below this level, a watch reports a discard for all destinations without `may_come`, although one of them may
    /// still get another copy of the message.
    pub(crate) const COPIES_OUTLIVE_DISCARDS: Self = Self::V9;
    /// Below this level, a message that an operator skips or cancels while a relay writes it does not count as sent, and
    /// the reason of a skipped message does not say that the receiver may have it.
    pub(crate) const WITHDRAWN_WRITES: Self = Self::V9;
    /// Below this level, an interface that is created from a template does not get the template's restore holds.
    pub(crate) const COPIED_RESTORE_HOLDS: Self = Self::V9;
    /// Below this level, an interface with `keep_original` stores each ingested payload twice, whether or not a stage
    /// replaces the payload.
    pub(crate) const SINGLE_ORIGINALS: Self = Self::V9;

    /// Below this level, a message fails without evidence that its stage or receiver works, no destination looks ahead,
    /// and a circuit breaker can excuse an application's own rejection.
    pub const FAILURE_EVIDENCE: Self = Self::V10;
    /// Below this level, no sender marks a message as awaiting its verdict. A final rejection then never leaves a dead
    /// letter, is listed if it is one of many, and is not validated again when its sender repeats the message.
    pub const AWAITED_VERDICTS: Self = Self::V10;
    /// Below this level, an interface that does not set `breaker_failures` has no circuit breaker, a destination that
    /// does not set `max_losses` has no such limit, and a configuration does not record that either was turned off.
    pub const FAILURE_DEFAULTS: Self = Self::V10;
    /// Below this level, the header `MSH-10` is indexed only in an interface whose `indexed_headers` name it.
    pub const INDEXED_CONTROL_IDS: Self = Self::V10;
    /// Below this level, other contents under an id that is only on disk are a new message.
    pub const FIRST_USES: Self = Self::V10;
    /// Below this level, a repair repeats later messages also at a destination to which the stages send none of its
    /// copies.
    pub(crate) const ROUTED_REPEATS: Self = Self::V10;
    /// Below this level, a redriven dead letter is kept until the destinations that do not get its redrive have passed
    /// that too.
    pub(crate) const REDRIVES_END_AT_DESTINATIONS: Self = Self::V10;
    /// Below this level, an interface without key holds releases a message in front of an earlier origin of its key.
    pub(crate) const KEY_ORDER_WITHOUT_HOLDS: Self = Self::V10;
}

impl Default for FeatureLevel {
    fn default() -> Self {
        Self::BASE
    }
}

impl fmt::Display for FeatureLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
