"""What a worker's handler gets, and what it returns."""

from collections.abc import Callable, Iterable, Mapping
from uuid import UUID

from google.protobuf.message import Message

from . import _pb as pb
from . import _text
from . import _values as values
from ._values import Data, Duration


class Assignment:
    """A message handed to a worker for one stage.

    A stage may run more than once for a message, even concurrently. Pass `idempotency_key` to external systems.
    """

    __slots__ = ("_extend", "_wire")

    def __init__(self, wire: pb.WorkAssignment, extend: Callable[[Assignment], None]) -> None:
        self._wire = wire
        self._extend = extend

    @property
    def payload(self) -> bytes:
        return self._wire.payload

    @property
    def text(self) -> str:
        """The payload, decoded as UTF-8."""
        return self._wire.payload.decode()

    def decode(self, encoding: str) -> str:
        """The payload, decoded with a Python codec. Raises ValueError if it is not valid in it."""
        return _text.decode(self.payload, encoding)

    def hl7_text(self, *, default: str | None = None) -> str:
        """The payload, decoded in the character set that MSH-18 names. Raises ValueError if it is not valid in it.

        `default` is the set to use if MSH-18 names no known one. Without it, UTF-8 is assumed. Pass the same set
        to `ordo.encode_hl7` for a result.
        """
        return _text.decode_hl7(self.payload, default)

    def items(self) -> dict[str, bytes]:
        """The items of an order that was sent in parts, by key. Raises ValueError for another payload."""
        return values.order_items(self._wire.payload)

    @property
    def headers(self) -> Mapping[str, str]:
        return values.from_headers(self._wire.headers)

    @property
    def key(self) -> bytes:
        """Empty if the message has none."""
        return self._wire.key

    @property
    def message_id(self) -> UUID:
        """The producer's id, or a new id after a redrive at the tail. Deduplicate by `idempotency_key` instead."""
        return UUID(bytes=self._wire.message_id)

    @property
    def interface(self) -> str:
        return self._wire.interface

    @property
    def interface_id(self) -> UUID:
        return UUID(bytes=self._wire.interface_id)

    @property
    def stage(self) -> str:
        return self._wire.stage

    @property
    def sequence(self) -> int:
        return self._wire.sequence

    @property
    def origin(self) -> int:
        """The message's first sequence, which its redrives and resends share."""
        return self._wire.origin

    @property
    def incarnation(self) -> int:
        """The incarnation in which the message was accepted or last edited."""
        return self._wire.incarnation

    @property
    def turn(self) -> int:
        """Changes with every decision about the message."""
        return self._wire.turn

    @property
    def attempts(self) -> int:
        """Failed attempts at this stage so far."""
        return self._wire.attempts

    @property
    def edits(self) -> int:
        """How often an operator has edited the message."""
        return self._wire.edits

    @property
    def deferrals(self) -> int:
        """How often this stage has deferred the message."""
        return self._wire.deferrals

    @property
    def defer_state(self) -> bytes:
        """The state of the last `Outcome.defer` in this stage, or empty."""
        return self._wire.defer_state

    @property
    def idempotency_key(self) -> UUID:
        """The same across retries, redrives and restores; different for another stage and after an edit."""
        return UUID(bytes=self._wire.idempotency_key)

    @property
    def lease(self) -> float:
        """The stage's lease in seconds, or the shortest in its chain. The worker extends it while the handler runs."""
        return self._wire.lease_ms / 1000

    def extend(self) -> None:
        """Restarts the lease and the worker's `extend_max`, for a long handler that makes progress. Thread-safe."""
        self._extend(self)

    def __repr__(self) -> str:
        return f"<ordo.Assignment interface={self.interface!r} sequence={self.sequence} stage={self.stage!r}>"


def next_in_chain(wire: pb.WorkAssignment, complete: pb.WorkComplete) -> pb.WorkAssignment:
    """Returns what the node would assign for the first stage of `wire.chain`, once it had recorded `complete`."""
    stage = wire.chain[0]
    following = pb.WorkAssignment()
    following.CopyFrom(wire)
    del following.chain[0]
    following.stage = stage.stage
    following.idempotency_key = stage.idempotency_key
    following.stage_generation = stage.stage_generation
    following.attempts = following.deferrals = 0
    following.defer_state = b""
    if complete.HasField("payload"):
        following.payload = complete.payload
    if complete.key:
        following.key = complete.key
    if complete.headers:
        # See `merge_headers` in crates/core/src/mutation.rs.
        headers = values.from_headers(wire.headers)
        for header in complete.headers:
            if header.value:
                headers[header.name] = header.value
            else:
                headers.pop(header.name, None)
        del following.headers[:]
        following.headers.extend(pb.Header(name=name, value=value) for name, value in headers.items())
    return following


class Outcome:
    """The result of a stage. Create it with one of the class methods.

    Reasons are shown to people who may not see payloads, so keep patient data out of them. They are cut to 1,024 bytes.
    """

    __slots__ = ("_kind", "_lacks_charset", "_parts", "_size", "_wire")

    def __init__(self, kind: str, wire: Message, parts: int = 0, *, lacks_charset: bool = False) -> None:
        self._kind = kind
        self._wire = wire
        self._size = wire.ByteSize()
        self._parts = parts
        # If true, the payload is in UTF-8 until `_encoded_for` has seen the assignment.
        self._lacks_charset = lacks_charset

    @classmethod
    def complete(
        cls,
        payload: Data | None = None,
        *,
        headers: Mapping[str, str] | None = None,
        key: Data = b"",
        destinations: Iterable[str] | None = None,
    ) -> Outcome:
        """The stage is done. What is not given stays as it is.

        Args:
            payload: HL7 text is encoded by its MSH-18. If that names no set, the characters that the message came with
                keep their bytes, and any other beyond ASCII is a failed attempt.
            headers: Headers to set. An empty value removes one.
            destinations: The only destinations that get the message, at least one. For none, use `filter`.
        """
        names = None if destinations is None else values.to_names("destinations", destinations)
        if names == []:
            # In the protocol, an empty list keeps the routing, which by default is to every destination.
            raise ValueError("destinations: give at least one, or None to keep them; Outcome.filter() delivers to none")
        lacks_charset = isinstance(payload, str) and _text.lacks_charset(payload)
        encode = values.to_bytes if lacks_charset else _text.to_payload
        wire = pb.WorkComplete(
            payload=None if payload is None else encode("payload", payload),
            headers=values.to_headers(headers),
            key=values.to_bytes("key", key),
            destinations=names,
        )
        return cls("complete", wire, len(wire.headers) + len(wire.destinations), lacks_charset=lacks_charset)

    @classmethod
    def retry(cls, reason: str) -> Outcome:
        """Counts an attempt. The stage runs again after its back-off, or the message fails at `max_attempts`."""
        return cls("retry", pb.WorkRetry(reason=values.to_reason(reason)))

    @classmethod
    def reject(cls, reason: str) -> Outcome:
        """Fails the message immediately. It becomes a dead letter."""
        return cls("reject", pb.WorkReject(reason=values.to_reason(reason)))

    @classmethod
    def filter(cls, reason: str = "") -> Outcome:
        """Skips the message without a dead letter."""
        return cls("filter", pb.WorkFilter(reason=values.to_reason(reason)))

    @classmethod
    def defer(cls, after: Duration, state: Data = b"") -> Outcome:
        """Runs the stage again later without counting an attempt. `state`, up to 4 KiB, returns as `defer_state`."""
        return cls("defer", pb.WorkDefer(after_ms=values.to_ms("after", after), state=values.to_bytes("state", state)))

    @classmethod
    def unavailable(cls, reason: str, *, after: Duration = 1.0) -> Outcome:
        """Suspends the stage for this interface without counting an attempt. Name the system as host:port."""
        after_ms = values.to_ms("after", after, values.PAUSE_MS_MAX)
        return cls("unavailable", pb.WorkUnavailable(after_ms=after_ms, reason=values.to_reason(reason)))

    def _encoded_for(self, assignment: Assignment) -> Outcome:
        """Returns the outcome with the payload's final bytes. Raises PayloadTextError if there are none."""
        if not self._lacks_charset:
            return self
        wire = pb.WorkComplete.FromString(self._wire.SerializeToString())
        wire.payload = _text.encode_like(wire.payload.decode(), assignment.payload)
        return Outcome(self._kind, wire, self._parts)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Outcome) and (self._kind, self._wire) == (other._kind, other._wire)

    def __repr__(self) -> str:
        return f"<ordo.Outcome {self._kind}>"
