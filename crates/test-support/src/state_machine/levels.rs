//! The feature level at which each rule of the reference model begins. The state machine's constants of the same names,
//! in `ordo_core`, are private and describe the rules.

use ordo_core::FeatureLevel;

pub(super) const ACCESS_CONTROL: FeatureLevel = FeatureLevel::V3;
pub(super) const DESTINATION_POLICIES: FeatureLevel = FeatureLevel::V3;
pub(super) const KEPT_BODIES_OF_COPIES: FeatureLevel = FeatureLevel::V3;
pub(super) const RETAINED_IDS: FeatureLevel = FeatureLevel::V3;
pub(super) const DESTINATION_REMOVAL: FeatureLevel = FeatureLevel::V3;
pub(super) const KEY_ORDER_AT_RELEASE: FeatureLevel = FeatureLevel::V3;
pub(super) const ORDER_CORRECTIONS: FeatureLevel = FeatureLevel::V3;
pub(super) const REDRIVES_BY_ORIGIN: FeatureLevel = FeatureLevel::V3;
pub(super) const KEYS_OF_COPIES: FeatureLevel = FeatureLevel::V3;
pub(super) const EXCUSED_LOSSES: FeatureLevel = FeatureLevel::V3;
pub(super) const RETRY_DELAYED: FeatureLevel = FeatureLevel::V3;
pub(super) const SETTINGS_CHECKED_IN_APPLY: FeatureLevel = FeatureLevel::V4;
pub(super) const UNANSWERED_ATTEMPTS: FeatureLevel = FeatureLevel::V4;
pub(super) const CLOCK_SET_BACK: FeatureLevel = FeatureLevel::V4;
pub(super) const MIGRATION: FeatureLevel = FeatureLevel::V4;
pub(super) const OPERATOR_HOLDS: FeatureLevel = FeatureLevel::V4;
pub(super) const LATE_REJECTIONS: FeatureLevel = FeatureLevel::V5;
pub(super) const ORIGINALS: FeatureLevel = FeatureLevel::V5;
pub(super) const HOLD_REASONS: FeatureLevel = FeatureLevel::V5;
pub(super) const LIVE_STAGE_CHANGES: FeatureLevel = FeatureLevel::V6;
pub(super) const REPROCESSED_EDITS: FeatureLevel = FeatureLevel::V7;
pub(super) const KEPT_LATE_REJECTIONS: FeatureLevel = FeatureLevel::V7;
pub(super) const PRODUCER_DIGESTS: FeatureLevel = FeatureLevel::V7;
pub(super) const STORED_IDS: FeatureLevel = FeatureLevel::V7;
pub(super) const STAGE_SUSPECTS: FeatureLevel = FeatureLevel::V7;
pub(super) const DESTINATION_PLACEHOLDERS: FeatureLevel = FeatureLevel::V8;
pub(super) const DEFER_RESETS_ATTEMPTS: FeatureLevel = FeatureLevel::V8;
pub(super) const COPIES_OUTLIVE_DISCARDS: FeatureLevel = FeatureLevel::V9;
pub(super) const WITHDRAWN_WRITES: FeatureLevel = FeatureLevel::V9;
pub(super) const SINGLE_ORIGINALS: FeatureLevel = FeatureLevel::V9;
pub(super) const AWAITED_VERDICTS: FeatureLevel = FeatureLevel::V10;
pub(super) const REDRIVES_END_AT_DESTINATIONS: FeatureLevel = FeatureLevel::V10;
pub(super) const KEY_ORDER_WITHOUT_HOLDS: FeatureLevel = FeatureLevel::V10;
