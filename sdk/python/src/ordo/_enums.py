"""The protocol's enumerations."""

import enum
from typing import Any


class _Open(enum.Enum):
    """An enumeration that a newer server may extend. An unknown value N gets the name UNKNOWN_N."""

    @classmethod
    def _missing_(cls, value: object) -> Any:
        if not isinstance(value, int):
            return None
        member = object.__new__(cls)
        member._name_ = f"UNKNOWN_{value}"
        member._value_ = value
        return cls._value2member_map_.setdefault(value, member)


class Reason(_Open):
    """Why the cluster refused something. docs/reference/errors.md explains each value."""

    UNSPECIFIED = 0
    INVALID_FIELD = 1
    TOO_LARGE = 2
    UNKNOWN_INTERFACE = 3
    UNKNOWN_STAGE = 4
    UNKNOWN_DESTINATION = 5
    UNKNOWN_MESSAGE = 6
    UNKNOWN_DEAD_LETTER = 7
    INTERFACE_EXISTS = 8
    CONFLICTING_PAYLOAD = 9
    PRODUCER_GAP = 10
    PRODUCER_SEQUENCE_USED = 11
    WINDOW_FULL = 12
    BACKLOG_FULL = 13
    PAUSED = 14
    EARLIER_REFUSED = 15
    NODE_FULL = 16
    CONFIG_VERSION = 17
    NOT_DRAINED = 18
    STALE = 19
    EPOCH = 20
    NOT_RELEASED = 21
    NOT_HEAD = 22
    POSITION = 23
    SKIP_MARKER = 24
    BEING_REDRIVEN = 25
    RELEASED = 26
    NOT_LEADER = 27
    SUPERSEDED = 28
    OUTCOME_UNKNOWN = 29
    NOT_INITIALIZED = 30
    ALREADY_INITIALIZED = 31
    MEMBERSHIP = 32
    CAP_REACHED = 33
    REPLACED = 34
    QUARANTINED = 35
    NOT_ACKNOWLEDGED = 36
    HELD = 37
    NOT_HELD = 38
    OUT_OF_ORDER = 60
    TRIMMED = 39
    ACKNOWLEDGED = 40
    UNKNOWN_ORDER = 41
    ORDER_EXPIRED = 42
    CONFLICTING_ITEM = 43
    FEATURE_LEVEL = 44
    UNAUTHENTICATED = 45
    CREDENTIALS_EXPIRED = 46
    CREDENTIALS_REVOKED = 47
    PERMISSION_DENIED = 48
    RATE_LIMITED = 49
    UNKNOWN_IDENTITY = 50
    TOKEN_EXISTS = 51
    LAST_ADMIN = 52
    RESTORED = 53
    OLD_INCARNATION = 54
    BACKUP = 55
    IDENTITY_PROVIDER_UNAVAILABLE = 59


class SkipReason(_Open):
    """Why a skip marker is delivered in place of a message."""

    UNSPECIFIED = 0
    REJECTED = 1
    ATTEMPTS = 2
    LOSSES = 3
    FILTERED = 4
    DEADLINE = 5
    CANCELLED = 6
    HELD_KEY = 7
    REFUSED = 8


class WatchEventKind(_Open):
    """What happened to a message."""

    UNSPECIFIED = 0
    DELIVERED = 1
    SKIPPED = 2
    CANCELLED = 3
    FAILED = 4
    HELD = 5
    DISCARDED = 6


class FailureAction(_Open):
    """What a failed message does to the messages behind it."""

    UNSPECIFIED = 0
    SKIP = 1
    HOLD = 2
    HOLD_THEN_HALT = 3
    HALT = 4
    HOLD_KEY = 5


class OnReject(_Open):
    """What a rejection leads to. FINAL skips the message without a dead letter or a hold."""

    UNSPECIFIED = 0
    FAIL = 1
    FINAL = 2


class MessageStatus(_Open):
    """Where a message is in its life."""

    UNSPECIFIED = 0
    PENDING = 1
    READY = 2
    FAILED = 3
    FILTERED = 4
    DELIVERED = 5
    SKIPPED = 6
    CANCELLED = 7
    PARKED = 8


class MessageEventKind(_Open):
    """A step in a message's history."""

    UNSPECIFIED = 0
    ACCEPTED = 1
    COMPLETED = 2
    RETRIED = 3
    REJECTED = 4
    FILTERED = 5
    LOST = 6
    REDRIVEN = 7
    DELIVERY_RETRIED = 8
    DELIVERY_REJECTED = 9
    DELIVERED = 10
    SKIPPED = 11
    DISCARDED = 12
    NOTED = 13
    DELIVERY_REPEATED = 14
    CORRECTED = 15
    DEFERRED = 16
    UNAVAILABLE = 17
    TIMED_OUT = 18
    EDITED = 19
    GIVEN_UP = 20
    CANCELLED = 21
    PARKED = 22
    RESENT = 23
    DELIVERY_HELD = 24
    EXPIRED = 25
    DELIVERY_UNAVAILABLE = 26
    REJECTED_LATE = 27
    DISMISSED = 28
    REPROCESSED = 29
    REJECTION_FINAL = 30


class DeadLetterCause(_Open):
    """Why a message became a dead letter."""

    UNSPECIFIED = 0
    REJECTED = 1
    ATTEMPTS = 2
    LOSSES = 3
    DELIVERY_REJECTED = 4
    DELIVERY_ATTEMPTS = 5
    DEADLINE = 6
    HELD_KEY = 7
    DELIVERY_LOSSES = 8


class NodeRole(_Open):
    """A node's role in the cluster."""

    UNSPECIFIED = 0
    LEADER = 1
    FOLLOWER = 2
    LEARNER = 3
    CANDIDATE = 4


class Severity(_Open):
    """How urgent a problem is."""

    UNSPECIFIED = 0
    NOTICE = 1
    WARNING = 2
    CRITICAL = 3


class ProblemKind(_Open):
    """The cause of a problem."""

    UNSPECIFIED = 0
    QUARANTINED = 1
    DESTINATION_UNREACHABLE = 2
    DESTINATION_RETRYING = 3
    DESTINATION_HELD = 4
    RECEIVER_AHEAD = 5
    NO_CONSUMER = 6
    STAGE_SUSPENDED = 7
    NO_WORKERS = 8
    HEAD_HELD = 9
    HEAD_STUCK = 10
    KEYS_HELD = 11
    ORDERS_EXPIRED = 12
    DEAD_LETTERS = 13
    DEAD_LETTER_CAP = 14
    WINDOW_FULL = 15
    BACKLOG_FULL = 16
    SILENT = 17
    RESTORE_HOLD = 18
    PAUSED = 19
    DELIVERY_STUCK = 20
    SENDER_REFUSED = 21
    OPERATOR_HOLD = 22
    REJECTED_LATE = 23
    BRIDGE_DOWN = 24
    SHADOW_UNREAD = 25
    REJECTION_UNMATCHED = 26
    REPLY_OVERDUE = 27
    MESSAGE_SUSPENDS_STAGE = 28
    RECEIVER_BEHIND = 29
    REPAIR_UNFINISHED = 30
    REPAIR_UNCHECKED = 31
    REPAIR_DIFFERS = 32
    DEPENDENCY_FAILING = 33
    FAILED_IN_OUTAGE = 34
    MESSAGE_SUSPENDS_DESTINATION = 35
    RECEIVERS_DIFFER = 36
    MESSAGES_LATE = 37
    FAILURE_BURST = 38
    MANY_REJECTIONS = 39
    DEPENDENCY_HANGS = 40
    MESSAGE_KEEPS_FAILING = 41
    MESSAGE_BLOCKS_OTHERS = 42
