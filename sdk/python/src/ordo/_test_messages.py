"""What a handler gets, made without a cluster."""

import math
import time
from collections.abc import Mapping
from uuid import NAMESPACE_URL, UUID, uuid4, uuid5

from . import _pb as pb
from . import _values as values
from ._assignment import Assignment
from ._delivery import Delivery, Grant
from ._lease import Lease
from ._text import to_payload
from ._values import Data


def assignment(
    payload: Data,
    *,
    headers: Mapping[str, str] | None = None,
    key: Data = b"",
    message_id: UUID | None = None,
    interface: str = "test",
    stage: str = "test",
    sequence: int = 1,
    attempts: int = 0,
    deferrals: int = 0,
    defer_state: Data = b"",
) -> Assignment:
    """Returns the argument for a stage's handler. Its idempotency key follows from interface, stage and sequence."""
    interface_id = uuid5(NAMESPACE_URL, interface)
    wire = pb.WorkAssignment(
        payload=to_payload("payload", payload),
        headers=values.to_headers(headers),
        key=values.to_key(key),
        message_id=values.to_id("message_id", message_id or uuid4()),
        interface=interface,
        interface_id=interface_id.bytes,
        incarnation=1,
        stage=stage,
        sequence=sequence,
        origin=sequence,
        attempts=attempts,
        deferrals=deferrals,
        defer_state=values.to_bytes("defer_state", defer_state),
        lease_ms=30_000,
        idempotency_key=uuid5(interface_id, f"1/{sequence}/{stage}/0").bytes,
    )
    return Assignment(wire, lambda _: None)


def delivery(
    payload: Data,
    *,
    headers: Mapping[str, str] | None = None,
    key: Data = b"",
    message_id: UUID | None = None,
    interface: str = "test",
    destination: str = "default",
    sequence: int = 1,
    attempts: int = 0,
) -> Delivery:
    """Returns the argument for a consumer's handler. It is never revoked."""
    message = pb.DeliveredMessage(
        payload=to_payload("payload", payload),
        headers=values.to_headers(headers),
        key=values.to_key(key),
        message_id=values.to_id("message_id", message_id or uuid4()),
        origin=sequence,
        accepted_at_ms=int(time.time() * 1000),
    )
    lease = Lease()
    lease.heartbeat_sent_at = math.inf
    grant = Grant(interface, destination, 1, (uuid5(NAMESPACE_URL, interface).bytes, 1))
    return Delivery(pb.Delivery(sequence=sequence, attempts=attempts, message=message), grant, lease)
