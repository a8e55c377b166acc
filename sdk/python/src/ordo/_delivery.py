"""What a consumer's handler gets, and what it returns."""

import asyncio
import contextlib
import logging
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import NamedTuple
from uuid import UUID

from google.protobuf.message import Message

from . import _pb as pb
from . import _text
from . import _values as values
from ._enums import SkipReason
from ._lease import Lease
from ._values import Duration

log = logging.getLogger("ordo")

_BEGIN_POLL = 0.02


@dataclass(frozen=True, slots=True)
class Position:
    """The permanent identity of a delivery. A receiver stores it with its own data to recognize repeats."""

    interface_id: UUID
    incarnation: int
    sequence: int

    def covers(self, other: Position) -> bool:
        """True if `other` is this delivery or an earlier one. Sequences of different histories are not comparable."""
        same_history = (self.interface_id, self.incarnation) == (other.interface_id, other.incarnation)
        return same_history and self.sequence >= other.sequence

    def __str__(self) -> str:
        return f"{self.interface_id}/{self.incarnation}/{self.sequence}"

    @classmethod
    def parse(cls, text: str) -> Position:
        """The inverse of `str`."""
        try:
            interface_id, incarnation, sequence = text.split("/")
            return cls(UUID(interface_id), int(incarnation), int(sequence))
        except ValueError:
            raise ValueError(f"position: {text!r} is invalid; allowed: UUID/INCARNATION/SEQUENCE") from None


def position_to_wire(position: Position) -> pb.Position:
    if not isinstance(position, Position):
        raise TypeError(f"position: expected ordo.Position, got {type(position).__name__}")
    return pb.Position(
        incarnation=values.to_int("position.incarnation", position.incarnation, 1, values.UINT32_MAX),
        interface_id=values.to_id("position.interface_id", position.interface_id),
        sequence=values.to_int("position.sequence", position.sequence, 0, values.UINT64_MAX),
    )


class Grant(NamedTuple):
    interface: str
    destination: str
    epoch: int
    history: tuple[bytes, int]
    """The interface's id and the incarnation."""
    has_breaker: bool = False
    expects_position: bool = False


class _Received:
    """One sequence of an interface, for one destination."""

    __slots__ = ("_callbacks", "_grant", "_lease", "_revoked", "_wire")

    def __init__(self, wire: pb.Delivery, grant: Grant, lease: Lease) -> None:
        self._wire = wire
        self._grant = grant
        self._lease = lease
        self._revoked = False
        self._callbacks: list[Callable[[], object]] = []

    @property
    def interface(self) -> str:
        return self._grant.interface

    @property
    def destination(self) -> str:
        return self._grant.destination

    @property
    def sequence(self) -> int:
        return self._wire.sequence

    @property
    def epoch(self) -> int:
        """The grant's fencing token."""
        return self._grant.epoch

    @property
    def position(self) -> Position:
        interface_id, incarnation = self._grant.history
        return Position(UUID(bytes=interface_id), incarnation, self._wire.sequence)

    @property
    def attempts(self) -> int:
        """Failed attempts so far."""
        return self._wire.attempts

    @property
    def repeats(self) -> int:
        """Earlier tries that may have reached the receiver."""
        return self._wire.repeats

    @property
    def last_acknowledged(self) -> int | None:
        """The last message before this delivery that was acknowledged for the destination, if one is known."""
        return self._wire.last_acknowledged or None

    @property
    def expects_position(self) -> bool:
        """True if the `position_store` has had the position of `last_acknowledged`, so that a missing one was lost."""
        return self._grant.expects_position

    def answer_if_behind(self, stored: Position | None) -> Answer | None:
        """The answer to return in place of processing this delivery, if the receiver has lost acknowledged messages.

        Only for a receiver that stores the position of every message. The destination is then held, and the cluster's
        status names what is missing. It also returns an answer if the lost commits have come back before their copies,
        which the cluster then leaves out. With `expects_position`, None counts as sequence 0.
        """
        own = self.position
        if stored is None and self.expects_position:
            stored = Position(own.interface_id, own.incarnation, 0)
        if stored is None or stored.interface_id != own.interface_id:
            return None
        last = self.last_acknowledged
        is_behind = last is not None and (stored.incarnation, stored.sequence) < (own.incarnation, last)
        is_resent = 0 < self._wire.resent_from <= stored.sequence <= self._wire.resent_through
        if not is_behind and not (is_resent and stored.incarnation == own.incarnation):
            return None
        wire = pb.Position(
            interface_id=own.interface_id.bytes, incarnation=stored.incarnation, sequence=stored.sequence
        )
        return Answer("unavailable", pb.AnswerUnavailable(reason="the receiver is behind", hold=True, stored=wire))

    def may_begin(self) -> bool:
        """True while the handler may start to send to the receiver.

        If it is false, do not return, which would acknowledge the delivery. Use `begin` or `begin_blocking` to wait.
        """
        return not self._revoked and self._lease.may_begin()

    async def begin(self) -> None:
        """Waits until `may_begin` is true. If the delivery is revoked instead, the caller is canceled."""
        while not self.may_begin():
            if self._revoked:
                raise asyncio.CancelledError
            await asyncio.sleep(_BEGIN_POLL)

    def begin_blocking(self) -> None:
        """`begin` for a plain function. Let its `asyncio.CancelledError` end the handler: it counts no attempt."""
        while not self.may_begin():
            if self.revoked:
                raise asyncio.CancelledError
            time.sleep(_BEGIN_POLL)

    @property
    def revoked(self) -> bool:
        """True once the handler must stop, because another consumer may soon get the grant.

        A coroutine is canceled then. A plain function cannot be interrupted: it must check this or use `on_revoked`,
        and raise an exception, which does not count as an attempt.
        """
        return self._revoked or self._lease.left() <= 0

    def on_revoked(self, callback: Callable[[], object]) -> None:
        """Calls `callback` once if the delivery is revoked, for example to shut down a socket. It must not block."""
        self._callbacks.append(callback)
        if self._revoked:
            self._revoke()

    def _revoke(self) -> None:
        self._revoked = True
        # The handler's thread may be here too.
        with contextlib.suppress(IndexError):
            while True:
                callback = self._callbacks.pop(0)
                try:
                    callback()
                except Exception as error:
                    log.warning("an on_revoked callback raised %s for %r", type(error).__name__, self)

    def __repr__(self) -> str:
        place = f"interface={self.interface!r} destination={self.destination!r}"
        return f"<ordo.{type(self).__name__} {place} sequence={self.sequence} epoch={self.epoch}>"


class Delivery(_Received):
    """A message for a consumer."""

    __slots__ = ()

    @property
    def payload(self) -> bytes:
        return self._wire.message.payload

    @property
    def text(self) -> str:
        """The payload, decoded as UTF-8."""
        return self.payload.decode()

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
        return values.order_items(self.payload)

    @property
    def headers(self) -> Mapping[str, str]:
        return values.from_headers(self._wire.message.headers)

    @property
    def key(self) -> bytes:
        """Empty if the message has none."""
        return self._wire.message.key

    @property
    def message_id(self) -> UUID:
        return UUID(bytes=self._wire.message.message_id)

    @property
    def accepted_at(self) -> datetime:
        return datetime.fromtimestamp(self._wire.message.accepted_at_ms / 1000, UTC)

    @property
    def origin(self) -> int:
        """The message's first sequence, which its redrives and resends share."""
        return self._wire.message.origin

    @property
    def edits(self) -> int:
        """How often an operator has edited the message."""
        return self._wire.message.edits

    @property
    def redrive_of(self) -> int | None:
        """The sequence whose dead letter this message redrives."""
        return self._wire.message.redrive_of or None

    @property
    def resend_of(self) -> int | None:
        """The delivered sequence that this message repeats."""
        return self._wire.message.resend_of or None

    @property
    def corrects(self) -> int | None:
        """The sequence with a discarded dead letter that this message corrects."""
        return self._wire.message.corrects or None


class SkipMarker(_Received):
    """Delivered in place of a message that failed, or was filtered or canceled."""

    __slots__ = ()

    @property
    def reason(self) -> SkipReason:
        return SkipReason(self._wire.skip.reason)

    @property
    def message_id(self) -> UUID:
        return UUID(bytes=self._wire.skip.message_id)

    @property
    def dead_letter(self) -> bool:
        """The message is kept as a dead letter under this sequence."""
        return self._wire.skip.dead_letter


class Answer:
    """The result of a delivery. Create it with one of the class methods.

    Reasons are shown to people who may not see payloads, so keep patient data out of them. They are cut to 1,024 bytes.
    Pauses are limited to a day.
    """

    __slots__ = ("_after_ms", "_kind", "_wire")

    def __init__(self, kind: str, wire: Message, after_ms: int = 0) -> None:
        self._kind = kind
        self._wire = wire
        self._after_ms = after_ms

    @classmethod
    def ack(cls) -> Answer:
        """The receiver has the message. Returning None does the same."""
        return cls("ack", pb.AnswerAck())

    @classmethod
    def retry(cls, reason: str, *, after: Duration = 1.0) -> Answer:
        """The receiver responded that it cannot take the message now. Counts an attempt."""
        after_ms = values.to_ms("after", after, values.PAUSE_MS_MAX)
        return cls("retry", pb.AnswerRetry(after_ms=after_ms, reason=values.to_reason(reason)), after_ms)

    @classmethod
    def reject(cls, reason: str) -> Answer:
        """The receiver will never take the message. By default it becomes a dead letter for this destination.

        That happens at once, even during an outage. For a status that a receiver also sends in outages, use `retry`.
        """
        return cls("reject", pb.AnswerReject(reason=values.to_reason(reason), is_own=True))

    @classmethod
    def unavailable(cls, reason: str, *, after: Duration = 1.0, sent: bool = False, hold: bool = False) -> Answer:
        """The receiver did not respond. Counts no attempt. Name the receiver as host:port.

        Args:
            sent: The message may have reached the receiver, so the next try counts as a repeat.
            hold: Nothing more is delivered until an operator resumes the destination.
        """
        after_ms = values.to_ms("after", after, values.PAUSE_MS_MAX)
        wire = pb.AnswerUnavailable(after_ms=after_ms, reason=values.to_reason(reason), sent=sent, hold=hold)
        return cls("unavailable", wire, after_ms)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Answer) and (self._kind, self._wire) == (other._kind, other._wire)

    def __repr__(self) -> str:
        return f"<ordo.Answer {self._kind}>"


ACK = Answer.ack()
