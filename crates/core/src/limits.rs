//! The limits and defaults of the state machine.
//!
//! Several limits are safe only in relation to others. All limits are in one place, so that those relations can be
//! asserted at compile time.

/// The maximum length of an interface's name, in bytes.
pub const INTERFACE_NAME_BYTES_MAX: usize = 255;
/// The maximum length of a stage's, destination's or producer's name, in bytes.
pub const NAME_BYTES_MAX: usize = 255;
/// The maximum number of stages of one interface.
pub const STAGES_MAX: usize = 32;
/// The maximum number of stage lists that one interface keeps after its stages were changed while it had messages
/// (`--live`), including the current list.
pub const STAGE_LISTS_MAX: usize = 16;
/// The number of distinct stage numbers across all stage lists of one interface. One number is reserved to mark the end
/// of the stages.
pub const STAGE_NUMBERS_MAX: usize = 64;
/// The maximum number of destinations of one interface.
pub const DESTINATIONS_MAX: usize = 16;
/// The maximum number of producers on one interface that give their messages their own numbers.
pub const PRODUCERS_MAX: usize = 1_000;
/// The highest value to which a producer's last number may be set. The limit leaves enough room that the numbering
/// cannot overflow.
pub const PRODUCER_SEQUENCE_MAX: u64 = u64::MAX >> 1;
/// The highest sequence at which an interface may start.
pub const FIRST_SEQUENCE_MAX: u64 = 100_000_000_000_000;
/// The maximum length of an operator hold's reason, in bytes.
pub const HOLD_REASON_BYTES_MAX: usize = 255;
/// The maximum number of operator holds on one destination, each with a different reason.
pub const OPERATOR_HOLDS_MAX: usize = 8;
/// The maximum number of derived ids that are tried for one copy of a message. An id that a client has already used is
/// skipped.
pub const DERIVED_IDS_TRIED: u32 = 1_000;
/// The number of milliseconds by which wall clocks may differ, or a clock may jump, before the clock is considered
/// wrong.
pub const CLOCK_TOLERANCE_MS: u64 = 2_000;
/// The maximum number of headers of one message.
pub const HEADERS_MAX: usize = 64;
/// The maximum total size of one message's header names and values, in bytes.
pub const HEADER_BYTES_MAX: usize = 16 * 1024;
/// The maximum length of a reason from a worker or a consumer, in bytes. A longer reason is refused.
pub const REASON_BYTES_MAX: usize = 1_024;
/// The maximum number of unsuccessful tries of its head that a destination keeps for display.
pub const TRIES_MAX: usize = 8;
/// The length in bytes to which the reason of a delivery try is truncated. The limit is low because every destination
/// keeps these reasons in memory.
pub const TRY_REASON_BYTES_MAX: usize = 256;
/// The maximum number of notes (late replies from receivers) that are kept for one message.
pub const NOTES_MAX: usize = 8;
/// The number of a receiver's rejections that match no message whose ids a destination remembers, so that a rejection
/// reported twice is counted only once.
pub const UNMATCHED_IDS_MAX: usize = 64;
/// The maximum number of replies owed by its receiver that one destination tracks individually.
pub const OWED_REPLIES_MAX: usize = 10_000;
/// The cluster-wide budget for tracking replies that a receiver does not owe and may never send. The budget applies
/// separately to replies that a message requested and to optional ones. Each interface gets an equal share, up to
/// [`OWED_REPLIES_MAX`].
pub const UNOWED_REPLIES_MAX: usize = 400_000;
/// The maximum number of awaited receiver replies that one request looks up, closes or marks as doubtful (an earlier,
/// ambiguous reply may have been the awaited one).
pub const REPLIES_AT_ONCE: usize = 256;
/// The maximum length in bytes of the code in a note, which is a receiver's late reply.
pub const NOTE_CODE_BYTES_MAX: usize = 32;
/// The maximum length in bytes of the text in a note, which is a receiver's late reply. A longer text is refused.
pub const NOTE_TEXT_BYTES_MAX: usize = 1_024;
/// The length in bytes to which a receiver's reply is truncated for storage.
pub const REPLY_BYTES_MAX: usize = 16 * 1_024;
/// The maximum number of late rejections per destination whose sequences are kept. Further late rejections are only
/// counted.
pub const LATE_REJECTIONS_MAX: usize = 1_000;
/// The maximum length of a message's key, in bytes.
pub const KEY_BYTES_MAX: usize = 255;
/// The maximum number of messages that one key hold may park.
pub const PARKED_MAX: usize = 10_000;
/// The maximum size in bytes of the state that a worker may attach to a deferred message.
pub const DEFER_STATE_BYTES_MAX: usize = 4 * 1_024;
/// The default for how long a message may stay in one stage after its first deferral, in milliseconds.
pub const DEADLINE_MS_DEFAULT: u64 = 30 * 24 * 60 * 60 * 1_000;
/// The highest deferral deadline that a stage may configure, in milliseconds.
pub const DEADLINE_MS_MAX: u64 = DEADLINE_MS_DEFAULT;
/// The pause of a stage after an `unavailable` report that gives no duration, in milliseconds.
pub const PAUSE_MS_DEFAULT: u64 = 1_000;
/// The default for the longest pause between two probes of a suspended stage, in milliseconds.
pub const PAUSE_MS_MAX_DEFAULT: u32 = 5 * 60 * 1_000;
/// The longest pause between two probes that a stage may set, in milliseconds.
pub const PAUSE_MS_MAX: u32 = 24 * 60 * 60 * 1_000;
/// The longest time for which a failed message may be held before it is skipped, in milliseconds.
pub const HOLD_MS_MAX: u64 = 90 * 24 * 60 * 60 * 1_000;
/// Shortest time of a silence alarm, in milliseconds.
pub const SILENCE_MS_MIN: u64 = 1_000;
/// Longest time of a silence alarm, in milliseconds.
pub const SILENCE_MS_MAX: u64 = 366 * 24 * 60 * 60 * 1_000;
/// The maximum number of edits of one message, including all its copies.
pub const EDITS_MAX: u16 = 1_000;
/// The maximum number of sequences that one repair may select.
pub const REPAIR_SEQUENCES_MAX: usize = 200_000;
/// The maximum length in bytes of a repair's id, and of the digest of its preview.
pub const REPAIR_ID_BYTES_MAX: usize = 64;
/// The number of finished repairs whose ids an interface remembers.
pub const REPAIRS_REMEMBERED: usize = 32;
/// The maximum number of separate sequence ranges in which a repair's copies still have to be compared with its
/// preview. A further range is merged into the last one.
pub const REPAIR_RUNS_MAX: usize = 64;
/// The maximum number of sequences, appended since the plan was made, that a repair's last command scans for newly
/// arrived messages. With more, the leader has to plan again.
pub const REPAIR_ARRIVALS_MAX: u64 = 10_000;
/// The maximum number of header names that an interface may index for searching.
pub const INDEXED_HEADERS_MAX: usize = 8;
/// The maximum number of header names whose values an interface may keep with its records.
pub const KEPT_HEADERS_MAX: usize = 8;
/// The length in bytes to which the value of a kept header is truncated.
pub const KEPT_VALUE_BYTES_MAX: usize = 256;
/// The maximum number of watch events in one stored row. A log entry with more events gets several rows.
pub const WATCH_EVENTS_MAX: usize = 1_000;
/// The default retention of audit rows in days of cluster time, counted from the end of the day on which a row was
/// written.
pub const AUDIT_DAYS_DEFAULT: u32 = 90;
/// The maximum retention of audit rows, in days.
pub const AUDIT_DAYS_MAX: u32 = 3_660;
/// The maximum number of tokens, including revoked and expired ones. At the limit, a new token evicts a revoked or
/// expired token that has no role grants.
pub const TOKENS_MAX: usize = 100_000;
/// The maximum length of a token's name, in bytes.
pub const TOKEN_NAME_BYTES_MAX: usize = 200;
/// The maximum length of an identity in bytes, including its prefix.
pub const IDENTITY_BYTES_MAX: usize = 255;
/// The maximum number of identities that have role grants.
pub const IDENTITIES_MAX: usize = 100_000;
/// The maximum number of role grants of one identity.
pub const GRANTS_PER_IDENTITY_MAX: usize = 256;
/// The maximum number of denied certificate serial numbers.
pub const DENIED_SERIALS_MAX: usize = 10_000;
/// The default number of hours for which clients let a new interface keep payloads and originals.
pub const KEEP_PAYLOAD_HOURS_DEFAULT: u32 = 24;
/// The default `breaker_failures`.
pub const BREAKER_FAILURES_DEFAULT: u32 = 5;
/// The lowest allowed `breaker_failures`. With 1, every failure would open the circuit breaker and be excused, so no
/// bad message could ever fail.
pub const BREAKER_FAILURES_MIN: u32 = 2;
/// The highest allowed `breaker_failures`, which is also the length of a circuit breaker's lists of recent failures.
pub const BREAKER_FAILURES_MAX: u32 = 20;
/// The maximum number of circuit breakers. At the limit, a new breaker replaces one that has had no failure for a long
/// time.
pub const BREAKERS_MAX: usize = 100_000;
/// The time without a failure after which a circuit breaker may be evicted, in milliseconds.
pub const BREAKER_KEPT_MS: u64 = 7 * 24 * 3_600_000;
/// The maximum number of failed messages that are attributed to a dependency's outages. The status shows any further
/// failed messages grouped only by their reasons.
pub const CASUALTIES_MAX: usize = 10_000;
/// The cluster-wide limit on final rejections that are listed for an operator. At the limit, further rejections are not
/// final and leave dead letters.
pub const LISTED_REJECTIONS_MAX: u64 = 1_000_000;
/// The cluster-wide limit on the dead letters of final rejections, which no other cap counts. At the limit, a rejection
/// is final only if its sender awaits the verdict.
pub const UNTOLD_REJECTIONS_MAX: u64 = 5_000_000;
/// How long the alarm about a dependency's final rejections outlasts the latest one, in milliseconds, if no message
/// passes.
pub const REJECTION_ALARM_MS: u64 = 3_600_000;
/// The longest time between two probes of a failing dependency, in milliseconds.
pub const PROBE_MS: u64 = 15_000;
/// The time between the tries of a waiting message that loses workers or consumers, in milliseconds.
pub const LOSS_REST_MS: u64 = 300_000;
/// The number of messages behind a failed one in a stage that are searched for one that has passed.
pub const OVERTAKERS_EXAMINED: usize = 1_024;
/// The number of an interface's messages in a stage that may fail after being overtaken, although they have opened the
/// circuit breaker.
pub const BAD_RUN_MAX: usize = 20;
/// The number of failures in an open circuit breaker's evidence up to which a destination still looks ahead.
pub const BAD_HEADS_MAX: usize = 10;
/// The number of look-ahead tries that a receiver gets however long they take.
pub const LOOK_AHEAD_MIN: usize = 4;
/// The number of look-ahead tries that a receiver gets while they take less than [`LOOK_AHEAD_SPENT_MS`] in all.
pub const LOOK_AHEAD_MAX: usize = 20;
/// The number of messages that a look-ahead may step over although each has crashed its consumer.
pub const LOOK_AHEAD_LOST_MAX: usize = 2;
/// The time after which a receiver gets no look-ahead tries beyond [`LOOK_AHEAD_MIN`], in milliseconds.
pub const LOOK_AHEAD_SPENT_MS: u64 = 2_000;
/// The time after which a receiver that has accepted nothing gets look-ahead tries again, in milliseconds.
pub const LOOK_AHEAD_AGAIN_MS: u64 = 300_000;
/// The maximum length in bytes of the operator name that an audit row records.
pub const ACTOR_BYTES_MAX: usize = 255;
/// The maximum number of items in one multipart order.
pub const ORDER_ITEMS_MAX: usize = 10_000;
/// The maximum number of unfinished multipart orders on one interface.
pub const ORDERS_MAX: usize = 10_000;
/// The default time within which a producer must finish a multipart order, in milliseconds.
pub const ORDER_TTL_MS_DEFAULT: u64 = 24 * 60 * 60 * 1_000;
/// The longest time to live that a producer may request for a multipart order, in milliseconds.
pub const ORDER_TTL_MS_MAX: u64 = 30 * 24 * 60 * 60 * 1_000;
/// The default limit on the size of a payload, in bytes.
pub const PAYLOAD_BYTES_DEFAULT: u32 = 1024 * 1024;
/// The highest payload size limit that an interface may configure, in bytes.
pub const PAYLOAD_BYTES_MAX: u32 = 16 * 1024 * 1024;
/// The default limit on an interface's unreleased messages.
pub const WINDOW_DEFAULT: u32 = 100_000;
/// The highest limit on unreleased messages that an interface may configure.
pub const WINDOW_MAX: u32 = 10_000_000;
/// The default limit on the released messages that the slowest destination has not acknowledged.
pub const BACKLOG_DEFAULT: u64 = 10_000_000;
/// The default number of finished messages that an interface remembers for deduplication.
pub const DEDUP_MESSAGES_DEFAULT: u32 = 1_000;
/// The highest `dedup_messages` that an interface may configure.
pub const DEDUP_MESSAGES_MAX: u32 = 1_000_000;
/// The cluster-wide cap on finished messages that are remembered for deduplication. If the interfaces together
/// configure more, each gets at most an equal share. At about 40 bytes per message, the total fits into the memory of a
/// node with default limits.
pub const DEDUP_MESSAGES_TOTAL_MAX: u64 = 32_000_000;
/// The maximum length of one interface's deduplication queue, including copies, which do not count toward
/// `dedup_messages`.
pub const REMEMBERED_MAX: usize = (1 << 20) - 1;
/// The hours of cluster time for which a finished message is remembered for deduplication, counted from the end of the
/// hour in which it finished.
pub const DEDUP_HOURS: u64 = 24;
/// The default retention of a finished message's record in hours of cluster time, counted from the end of the hour in
/// which the message finished.
pub const RECORD_HOURS_DEFAULT: u32 = 7 * 24;
/// The maximum retention of the records and payloads of finished messages, in hours.
pub const KEEP_HOURS_MAX: u32 = 90 * 24;
/// The maximum number of producer sessions that an interface tracks. At the limit, the least recently active session is
/// evicted.
pub const SESSIONS_MAX: usize = 16;
/// The cluster-wide cap on finished messages that are remembered beyond `dedup_messages` because their producers may
/// not have received the ingest responses.
pub const UNRECEIVED_TOTAL_MAX: u64 = 2_000_000;
/// The maximum number of old messages that are evicted from the deduplication queue each time a message finishes.
pub const FORGOTTEN_PER_MESSAGE: usize = 64;
/// The maximum number of finished messages that one command expires or evicts, which bounds the work of a log entry.
pub const FORGOTTEN_AT_ONCE: usize = 10_000;
/// The maximum number of stored message ids that one proposal deletes.
pub const IDS_FORGOTTEN_AT_ONCE: usize = 2_000;
/// The cluster-wide cap on discarded messages whose ids are retained for deduplication. At the cap, each interface
/// retains an equal share.
pub const DISCARDED_TOTAL_MAX: u64 = 1_000_000;
/// The work budget that the commands of one log entry share, in steps. A step releases one message, skips it at a
/// destination, reports it, checks it against key holds, or finishes it. [`Continue`](crate::Continue) commands in
/// later entries do any remaining work.
pub const STEPS_PER_ENTRY: u64 = 65_536;
/// The units of work (see `STEPS_PER_ENTRY`) that each command may take in addition to the log entry's shared budget,
/// so that one large backlog does not delay other interfaces.
pub const STEPS_PER_COMMAND: u64 = 64;
/// The number of messages routed only to other destinations that a checkpoint may skip after an answer, even if the log
/// entry's work budget is spent. The leader never skips more of them than this when sending, so the next answer always
/// refers to the head.
pub const PASSED_AT_ONCE: u64 = 10_000;
/// The number of sequences beyond a destination's checkpoint that apply checks against that destination's key holds.
pub const SCREENED_AHEAD: u64 = 1_024;
/// The maximum number of former destination numbers that a destination remembers, which are needed to interpret older
/// records.
pub const RENUMBERINGS_MAX: usize = 64;
/// The maximum number of restores in the history of one cluster.
pub const RESTORES_MAX: usize = 1_000;
/// The maximum number of interfaces in one [`ReleaseInterfaces`](crate::ReleaseInterfaces) command.
pub const RELEASED_AT_ONCE: usize = 1_000;
/// The hours of cluster time, from the end of a restore hold on ingest, during which senders may resend lost messages.
/// Deduplication expires nothing by age in that period.
pub const RESEND_HOURS: u64 = DEDUP_HOURS;
/// The default `max_attempts` of a stage or a destination.
pub const ATTEMPTS_DEFAULT: u32 = 3;
/// The highest `max_attempts` that a stage or a destination may configure.
pub const ATTEMPTS_MAX: u32 = 1_000;
/// The default `max_losses` of a stage or a destination.
pub const LOSSES_DEFAULT: u32 = 3;
/// The highest `max_losses` that a stage or a destination may configure.
pub const LOSSES_MAX: u32 = 1_000;
/// The default length of a worker's lease, in milliseconds.
pub const LEASE_MS_DEFAULT: u32 = 30_000;
/// The shortest lease, in milliseconds.
pub const LEASE_MS_MIN: u32 = 100;
/// The longest lease, in milliseconds.
pub const LEASE_MS_MAX: u32 = 24 * 60 * 60 * 1_000;
/// The longest time for which a stage may let one worker hold a message, in milliseconds.
pub const WORK_MS_MAX: u32 = 7 * 24 * 60 * 60 * 1_000;
/// The default initial backoff of a stage, in milliseconds.
pub const BACKOFF_MS_DEFAULT: u32 = 1_000;
/// The default maximum backoff of a stage, in milliseconds.
pub const BACKOFF_MS_MAX_DEFAULT: u32 = 60_000;
/// The highest maximum backoff that a stage may configure, in milliseconds.
pub const BACKOFF_MS_MAX: u32 = 24 * 60 * 60 * 1_000;
/// The longest pause a consumer may ask for, in milliseconds.
pub const POSTPONE_MS_MAX: u64 = 24 * 60 * 60 * 1_000;
/// A special pause length that means "hold the destination until an operator resumes it".
pub const HOLD_MS: u64 = u64::MAX;
/// The default limit on a destination's unacknowledged deliveries.
pub const IN_FLIGHT_DEFAULT: u32 = 1_000;
/// The highest limit on unacknowledged deliveries that a destination may configure.
pub const IN_FLIGHT_MAX: u32 = 100_000;
/// The default limit on the number of an interface's dead letters.
pub const DEAD_LETTERS_DEFAULT: u32 = 100_000;
/// The number of an interface's largest dead letter groups that a summary lists. The remaining groups are counted
/// together.
pub const DEAD_LETTER_GROUPS_LISTED: usize = 32;
/// The default limit on the total payload size of an interface's dead letters, in bytes.
pub const DEAD_LETTER_BYTES_DEFAULT: u64 = 1024 * 1024 * 1024;

/// Returns how many messages a producer may have in flight without a response on an interface with this
/// `dedup_messages`.
///
/// The limit is half of `dedup_messages` and at least 1, so that deduplication still recognizes everything that the
/// producer replays (guarantee 4). The limit never exceeds `FORGOTTEN_AT_ONCE`, because one command evicts all these
/// messages once the producer has received the responses.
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
