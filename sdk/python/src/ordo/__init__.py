"""Client for Ordo, a replicated sequencer. Start with `Client`, or with `ordo.blocking.Client` without asyncio."""

import pkgutil

from ._admin import Admin
from ._assignment import Assignment, Outcome
from ._client import Client, run
from ._consumer import Consumer
from ._credentials import Credentials
from ._delivery import Answer, Delivery, Position, SkipMarker
from ._enums import (
    DeadLetterCause,
    FailureAction,
    MessageEventKind,
    MessageStatus,
    NodeRole,
    OnReject,
    ProblemKind,
    Reason,
    Severity,
    SkipReason,
    WatchEventKind,
)
from ._errors import (
    ClosedError,
    OrdoError,
    OutcomeUnknownError,
    PayloadTextError,
    QueueFullError,
    RefusedError,
    UnsentError,
)
from ._model import (
    ClusterStatus,
    DeadLetter,
    DeadLetterDetails,
    DestinationConfig,
    DestinationState,
    Explanation,
    FailurePolicy,
    Interface,
    InterfaceConfig,
    MessageEvent,
    MessageRecord,
    Node,
    OpenOrder,
    OperatorHold,
    OrderState,
    Problem,
    ProblemExample,
    Redrive,
    StageConfig,
    StageSuspension,
    WatchEvent,
)
from ._orders import Orders
from ._outages import is_outage
from ._positions import PositionStore
from ._prefix import Offer
from ._producer import Producer
from ._send_queues import Accepted
from ._subscription import Subscription
from ._text import encode_hl7
from ._watch import Watch
from ._worker import Worker, WorkerStats

# isort: split
# It wraps the classes above.
from . import blocking

# Code that an application generates from the protos is in a directory ordo/v1, which this package would otherwise hide.
__path__ = pkgutil.extend_path(__path__, __name__)

__all__ = [
    "Accepted",
    "Admin",
    "Answer",
    "Assignment",
    "Client",
    "ClosedError",
    "ClusterStatus",
    "Consumer",
    "Credentials",
    "DeadLetter",
    "DeadLetterCause",
    "DeadLetterDetails",
    "Delivery",
    "DestinationConfig",
    "DestinationState",
    "Explanation",
    "FailureAction",
    "FailurePolicy",
    "Interface",
    "InterfaceConfig",
    "MessageEvent",
    "MessageEventKind",
    "MessageRecord",
    "MessageStatus",
    "Node",
    "NodeRole",
    "Offer",
    "OnReject",
    "OpenOrder",
    "OperatorHold",
    "OrderState",
    "Orders",
    "OrdoError",
    "Outcome",
    "OutcomeUnknownError",
    "PayloadTextError",
    "Position",
    "PositionStore",
    "Problem",
    "ProblemExample",
    "ProblemKind",
    "Producer",
    "QueueFullError",
    "Reason",
    "Redrive",
    "RefusedError",
    "Severity",
    "SkipMarker",
    "SkipReason",
    "StageConfig",
    "StageSuspension",
    "Subscription",
    "UnsentError",
    "Watch",
    "WatchEvent",
    "WatchEventKind",
    "Worker",
    "WorkerStats",
    "blocking",
    "encode_hl7",
    "is_outage",
    "run",
]
