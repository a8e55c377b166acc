//! The limits and defaults of the state machine.
//!
//! Several limits are safe only in relation to others. They are in one place, so that those relations can be asserted
//! at compile time.

/// Bytes in an interface's name.
pub const INTERFACE_NAME_BYTES_MAX: usize = 255;
/// Bytes in a stage's, destination's or producer's name.
pub const NAME_BYTES_MAX: usize = 255;
/// Stages of one interface.
pub const STAGES_MAX: usize = 32;
/// Lists of stages that one interface keeps after live changes, including the current one.
pub const STAGE_LISTS_MAX: usize = 16;
/// Numbers for the stages of those lists, one of which stands for their end.
pub const STAGE_NUMBERS_MAX: usize = 64;
/// Destinations of one interface.
pub const DESTINATIONS_MAX: usize = 16;
/// Numbered producers of one interface.
pub const PRODUCERS_MAX: usize = 1_000;
/// The last number that a producer may be said to have: there are always further ones.
pub const PRODUCER_SEQUENCE_MAX: u64 = u64::MAX >> 1;
/// The highest sequence at which an interface may start.
pub const FIRST_SEQUENCE_MAX: u64 = 100_000_000_000_000;
/// Bytes of the reason of an operator hold.
pub const HOLD_REASON_BYTES_MAX: usize = 255;
/// Operator holds of one destination, each with another reason.
pub const OPERATOR_HOLDS_MAX: usize = 8;
/// Ids that are tried for one message made from another: those that a client has used before are skipped.
pub const DERIVED_IDS_TRIED: u32 = 1_000;
/// Milliseconds by which wall clocks may differ, or one may step, before that counts as a wrong clock.
pub const CLOCK_TOLERANCE_MS: u64 = 2_000;
/// Headers of one message.
pub const HEADERS_MAX: usize = 64;
/// Bytes of one message's header names and values.
pub const HEADER_BYTES_MAX: usize = 16 * 1024;
/// Bytes of a reason given by a worker or a consumer; a longer one is refused.
pub const REASON_BYTES_MAX: usize = 1_024;
/// Answers to checkpoint + 1 that a destination keeps for people.
pub const TRIES_MAX: usize = 8;
/// Bytes of a reason that are kept with each of them: they are in memory, for every destination.
pub const TRY_REASON_BYTES_MAX: usize = 256;
/// Notes on one message that are kept.
pub const NOTES_MAX: usize = 8;
/// Unmatched rejections of a destination whose ids are remembered, so that a repeated report counts once.
pub const UNMATCHED_IDS_MAX: usize = 64;
/// Owed replies that a destination lists.
pub const OWED_REPLIES_MAX: usize = 10_000;
/// Replies that may never come, of each of the two kinds. All interfaces get an equal share, up to [`OWED_REPLIES_MAX`].
pub const UNOWED_REPLIES_MAX: usize = 400_000;
/// Replies that one request looks up, closes or marks as doubtful.
pub const REPLIES_AT_ONCE: usize = 256;
/// Bytes of a note's code.
pub const NOTE_CODE_BYTES_MAX: usize = 32;
/// Bytes of a note's text; a longer one is refused.
pub const NOTE_TEXT_BYTES_MAX: usize = 1_024;
/// Bytes that are kept of a receiver's whole reply.
pub const REPLY_BYTES_MAX: usize = 16 * 1_024;
/// Late rejections of one destination whose sequences are kept. Further ones are only counted.
pub const LATE_REJECTIONS_MAX: usize = 1_000;
/// Bytes of the key that messages of one patient or order share.
pub const KEY_BYTES_MAX: usize = 255;
/// Messages that one held key may park.
pub const PARKED_MAX: usize = 10_000;
/// Bytes of the state that a worker may keep with a message that it defers.
pub const DEFER_STATE_BYTES_MAX: usize = 4 * 1_024;
/// Time that a message may spend in one stage after its first deferral, in milliseconds, by default.
pub const DEADLINE_MS_DEFAULT: u64 = 30 * 24 * 60 * 60 * 1_000;
/// Most milliseconds that a stage may allow for that.
pub const DEADLINE_MS_MAX: u64 = DEADLINE_MS_DEFAULT;
/// Pause of a stage after a worker found something that it needs unavailable and named no time, in milliseconds.
pub const PAUSE_MS_DEFAULT: u64 = 1_000;
/// The longest pause between two probes of a suspended stage, by default, in milliseconds.
pub const PAUSE_MS_MAX_DEFAULT: u32 = 5 * 60 * 1_000;
/// The longest pause between two probes that a stage may set, in milliseconds.
pub const PAUSE_MS_MAX: u32 = 24 * 60 * 60 * 1_000;
/// The longest time for which a failed message may be held before it is skipped, in milliseconds.
pub const HOLD_MS_MAX: u64 = 90 * 24 * 60 * 60 * 1_000;
/// Shortest time of a silence alarm, in milliseconds.
pub const SILENCE_MS_MIN: u64 = 1_000;
/// Longest time of a silence alarm, in milliseconds.
pub const SILENCE_MS_MAX: u64 = 366 * 24 * 60 * 60 * 1_000;
/// Edits of one message.
pub const EDITS_MAX: u16 = 1_000;
/// Sequences that one repair selects.
pub const REPAIR_SEQUENCES_MAX: usize = 200_000;
/// Bytes of a repair's id, and of the digest of its preview.
pub const REPAIR_ID_BYTES_MAX: usize = 64;
/// Finished repairs whose ids an interface remembers.
pub const REPAIRS_REMEMBERED: usize = 32;
/// Separate runs of copies in the check of a repair. A further one is merged with the last.
pub const REPAIR_RUNS_MAX: usize = 64;
/// Sequences since its plan among which the last command of a repair looks for new messages.
pub const REPAIR_ARRIVALS_MAX: u64 = 10_000;
/// Headers by whose values an interface's messages can be found.
pub const INDEXED_HEADERS_MAX: usize = 8;
/// Headers whose values an interface keeps with its records.
pub const KEPT_HEADERS_MAX: usize = 8;
/// Bytes of such a value that are kept.
pub const KEPT_VALUE_BYTES_MAX: usize = 256;
/// Events of one log entry that a watch gets in one row.
pub const WATCH_EVENTS_MAX: usize = 1_000;
/// Days of cluster time for which audit rows are kept, by default, plus the rest of their own day.
pub const AUDIT_DAYS_DEFAULT: u32 = 90;
/// Most days for which audit rows may be kept.
pub const AUDIT_DAYS_MAX: u32 = 3_660;
/// Tokens, including revoked and expired ones. At the limit a new one evicts one of those that has no grants.
pub const TOKENS_MAX: usize = 100_000;
/// Bytes of a token's name.
pub const TOKEN_NAME_BYTES_MAX: usize = 200;
/// Bytes of an identity, with its prefix.
pub const IDENTITY_BYTES_MAX: usize = 255;
/// Identities that have grants.
pub const IDENTITIES_MAX: usize = 100_000;
/// Grants of one identity.
pub const GRANTS_PER_IDENTITY_MAX: usize = 256;
/// Serial numbers of denied certificates.
pub const DENIED_SERIALS_MAX: usize = 10_000;
/// The `breaker_failures` of the safe preset.
pub const BREAKER_FAILURES_DEFAULT: u32 = 5;
/// The lowest `breaker_failures`. With 1, no bad message could ever fail.
pub const BREAKER_FAILURES_MIN: u32 = 2;
/// The highest `breaker_failures`, and the length of a breaker's lists.
pub const BREAKER_FAILURES_MAX: u32 = 20;
/// Most breakers. Beyond that, a new one replaces one that has had no failure for long.
pub const BREAKERS_MAX: usize = 100_000;
/// Time without a failure after which a breaker may be removed, in milliseconds.
pub const BREAKER_KEPT_MS: u64 = 7 * 24 * 3_600_000;
/// Most failed messages that are listed with a dependency's outages. The status shows the others by their reasons only.
pub const CASUALTIES_MAX: usize = 10_000;
/// Listed final rejections, in all interfaces together, from which on rejections are not final and leave dead letters.
pub const LISTED_REJECTIONS_MAX: u64 = 1_000_000;
/// Time between two probes of a dependency, in milliseconds.
pub const PROBE_MS: u64 = 15_000;
/// Bytes of the name that an operator gives.
pub const ACTOR_BYTES_MAX: usize = 255;
/// Items of one order that comes in parts.
pub const ORDER_ITEMS_MAX: usize = 10_000;
/// Orders of one interface that have no sequence yet.
pub const ORDERS_MAX: usize = 10_000;
/// Time that a producer has to finish an order, by default, in milliseconds.
pub const ORDER_TTL_MS_DEFAULT: u64 = 24 * 60 * 60 * 1_000;
/// Most milliseconds that a producer may ask for.
pub const ORDER_TTL_MS_MAX: u64 = 30 * 24 * 60 * 60 * 1_000;
/// Bytes of a payload, by default.
pub const PAYLOAD_BYTES_DEFAULT: u32 = 1024 * 1024;
/// Most bytes of a payload that an interface may allow.
pub const PAYLOAD_BYTES_MAX: u32 = 16 * 1024 * 1024;
/// Unreleased sequences of an interface, by default.
pub const WINDOW_DEFAULT: u32 = 100_000;
/// Most unreleased sequences that an interface may allow.
pub const WINDOW_MAX: u32 = 10_000_000;
/// Released messages that the slowest destination has not acknowledged, by default.
pub const BACKLOG_DEFAULT: u64 = 10_000_000;
/// Finished messages remembered for deduplication, by default.
pub const DEDUP_MESSAGES_DEFAULT: u32 = 1_000;
/// Most finished messages that an interface may remember for deduplication.
pub const DEDUP_MESSAGES_MAX: u32 = 1_000_000;
/// Finished messages remembered for deduplication by all interfaces together: if more are configured, each interface
/// gets at most an equal share. At some 40 bytes each they fit into the memory of a node with default limits.
pub const DEDUP_MESSAGES_TOTAL_MAX: u64 = 32_000_000;
/// Consecutive finished messages remembered for one interface, including those that the system made itself.
pub const REMEMBERED_MAX: usize = (1 << 20) - 1;
/// Hours of cluster time for which finished messages are remembered, plus the rest of the last hour.
pub const DEDUP_HOURS: u64 = 24;
/// Hours of cluster time for which the records of finished messages are kept, by default, plus the rest of the last hour.
pub const RECORD_HOURS_DEFAULT: u32 = 7 * 24;
/// Most hours for which an interface may keep the records and payloads of finished messages.
pub const KEEP_HOURS_MAX: u32 = 90 * 24;
/// Producers' sessions that an interface keeps apart; the one inactive for longest is dropped first.
pub const SESSIONS_MAX: usize = 16;
/// Finished messages, in all interfaces together, that are remembered beyond the last `dedup_messages` because their
/// producers' sessions may not have received the answers.
pub const UNRECEIVED_TOTAL_MAX: u64 = 2_000_000;
/// Most finished messages that are forgotten when one more finishes.
pub const FORGOTTEN_A_MESSAGE: usize = 64;
/// Most finished messages that one command forgets.
pub const FORGOTTEN_AT_ONCE: usize = 10_000;
/// Most stored ids that one proposal removes.
pub const IDS_FORGOTTEN_AT_ONCE: usize = 2_000;
/// Discarded messages, in all interfaces together, whose ids stay known; beyond it an interface keeps an equal share.
pub const DISCARDED_TOTAL_MAX: u64 = 1_000_000;
/// Steps of long work that the commands of one log entry share. A step releases, passes over, reports, screens or finishes
/// one message. What is left is done by [`Continue`](crate::Continue) commands in later entries.
pub const STEPS_PER_ENTRY: u64 = 65_536;
/// Steps that each command may take beyond those, so that one large backlog does not delay the other interfaces.
pub const STEPS_PER_COMMAND: u64 = 64;
/// Sequences for other destinations that a checkpoint passes over after an answer, whatever steps are left. A leader has
/// no more of them between the checkpoint and what it has sent, so the next answer is always about the head.
pub const PASSED_AT_ONCE: u64 = 10_000;
/// Sequences ahead of a destination that are screened for its held keys.
pub const SCREENED_AHEAD: u64 = 1_024;
/// Earlier numbers that a destination remembers, to read the records of what it received under them.
pub const RENUMBERINGS_MAX: usize = 64;
/// Restores in the history of one cluster.
pub const RESTORES_MAX: usize = 1_000;
/// Interfaces in one [`ReleaseInterfaces`](crate::ReleaseInterfaces).
pub const RELEASED_AT_ONCE: usize = 1_000;
/// Hours of cluster time after the release of a restored interface's ingest in which deduplication forgets nothing
/// for its age.
pub const RESEND_HOURS: u64 = DEDUP_HOURS;
/// Failed attempts of a stage or a delivery, by default.
pub const ATTEMPTS_DEFAULT: u32 = 3;
/// Most failed attempts that a configuration may allow.
pub const ATTEMPTS_MAX: u32 = 1_000;
/// Losses of a stage, by default.
pub const LOSSES_DEFAULT: u32 = 3;
/// Most losses that a configuration may allow.
pub const LOSSES_MAX: u32 = 1_000;
/// Length of a lease, by default, in milliseconds.
pub const LEASE_MS_DEFAULT: u32 = 30_000;
/// The shortest lease, in milliseconds.
pub const LEASE_MS_MIN: u32 = 100;
/// The longest lease, in milliseconds.
pub const LEASE_MS_MAX: u32 = 24 * 60 * 60 * 1_000;
/// The longest time for which a stage may let one worker hold a message, in milliseconds.
pub const WORK_MS_MAX: u32 = 7 * 24 * 60 * 60 * 1_000;
/// The first back-off, by default, in milliseconds.
pub const BACKOFF_MS_DEFAULT: u32 = 1_000;
/// The longest back-off, by default, in milliseconds.
pub const BACKOFF_MS_MAX_DEFAULT: u32 = 60_000;
/// The longest back-off that a stage may set, in milliseconds.
pub const BACKOFF_MS_MAX: u32 = 24 * 60 * 60 * 1_000;
/// The longest pause a consumer may ask for, in milliseconds.
pub const POSTPONE_MS_MAX: u64 = 24 * 60 * 60 * 1_000;
/// Stands in the place of a pause for one that only an operator ends: the destination is held.
pub const HOLD_MS: u64 = u64::MAX;
/// Unacknowledged deliveries, by default.
pub const IN_FLIGHT_DEFAULT: u32 = 1_000;
/// Most unacknowledged deliveries that a destination may allow.
pub const IN_FLIGHT_MAX: u32 = 100_000;
/// Dead letters of one interface, by default.
pub const DEAD_LETTERS_DEFAULT: u32 = 100_000;
/// Largest groups of an interface's dead letters that a summary takes. The rest are counted together.
pub const DEAD_LETTER_GROUPS_LISTED: usize = 32;
/// Bytes of one interface's dead letters, by default.
pub const DEAD_LETTER_BYTES_DEFAULT: u64 = 1024 * 1024 * 1024;

/// Messages of one interface that a producer may have unanswered, by the interface's `dedup_messages`: half as many, at
/// least one, so that whatever it replays is still known (guarantee 4). There are never more than one command may forget,
/// because all of them are forgotten once the producer has received the answers.
#[must_use]
pub const fn unanswered_max(dedup_messages: u32) -> usize {
    match dedup_messages as usize / 2 {
        0 => 1,
        half if half > FORGOTTEN_AT_ONCE => FORGOTTEN_AT_ONCE,
        half => half,
    }
}

const _: () = assert!(
    2 * unanswered_max(DEDUP_MESSAGES_DEFAULT) <= DEDUP_MESSAGES_DEFAULT as usize,
    "what a producer replays is known"
);
const _: () = assert!(
    crate::access::TOKEN_PREFIX.len() + TOKEN_NAME_BYTES_MAX <= IDENTITY_BYTES_MAX
        && IDENTITY_BYTES_MAX <= ACTOR_BYTES_MAX,
    "every token has an identity, and every identity can be an actor"
);
const _: () = assert!(DESTINATIONS_MAX <= 16, "a DestinationSet has 16 bits");
const _: () = assert!(STAGE_NUMBERS_MAX <= 64, "a set of stages has 64 bits");
const _: () = assert!(
    BACKOFF_MS_DEFAULT <= BACKOFF_MS_MAX_DEFAULT && BACKOFF_MS_MAX_DEFAULT <= BACKOFF_MS_MAX
);
const _: () = assert!(PAYLOAD_BYTES_DEFAULT <= PAYLOAD_BYTES_MAX && WINDOW_DEFAULT <= WINDOW_MAX);
const _: () = assert!(
    DEDUP_MESSAGES_MAX as usize <= REMEMBERED_MAX,
    "what an interface may have to know fits"
);
const _: () = assert!(
    25_000 * DEDUP_MESSAGES_DEFAULT as u64 <= DEDUP_MESSAGES_TOTAL_MAX,
    "25,000 interfaces have what they are promised"
);
const _: () = assert!(
    DEDUP_HOURS <= RECORD_HOURS_DEFAULT as u64,
    "what is known has a record"
);
