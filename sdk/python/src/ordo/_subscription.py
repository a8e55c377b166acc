"""One subscription: its grant, its queue of deliveries, and the calls of its handler."""

# Without it, `inspect.signature` would evaluate `Consumer`, which only type checkers import.
from __future__ import annotations

import asyncio
import inspect
import logging
import time
from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Literal, NamedTuple

from . import _pb as pb
from . import _values as values
from ._delivery import ACK, Answer, Delivery, Grant, Position, SkipMarker, position_to_wire
from ._errors import Failure, OrdoError
from ._handlers import Handler, describe_failure, describe_invalid, in_own_context
from ._outages import may_have_sent

if TYPE_CHECKING:
    from ._consumer import Consumer
    from ._tracing import Span

log = logging.getLogger("ordo")

# How long a subscription whose handler never waits may keep the event loop.
_SLICE = 0.001
_BACKOFF_MAX = 60
_SKIP_PAUSE_MIN = 0.01
_NOT_STARTED = object()


def _backoff(failures: int) -> float:
    return min(2.0 ** min(failures, 10), _BACKOFF_MAX)


class Key(NamedTuple):
    """A consumer has at most one active subscription for each key."""

    interface: str
    destination: str
    is_prefix: bool = False


class Subscription:
    """A subscription to one destination of an interface. Its handler gets one delivery at a time, in order."""

    _is_prefix = False

    def __init__(
        self,
        consumer: Consumer,
        number: int,
        interface: str,
        destination: str,
        handler: Handler,
        on_skip: Handler | None,
        position: Position | None,
        credits: int,
        credit_bytes: int,
        receiver: str = "",
        store: Handler | None = None,
    ) -> None:
        field, shortest = ("prefix", 0) if self._is_prefix else ("interface", 1)
        self.interface = values.to_name(field, interface, shortest)
        self.destination = values.to_name("destination", destination)
        self.state: Literal["connecting", "waiting", "granted", "ended"] = "connecting"
        """"waiting" means that another consumer has the grant."""
        self.checkpoint = 0
        """The last sequence that the cluster has confirmed as done."""
        self.error: OrdoError | None = None
        """Why the cluster ended the subscription."""

        self._consumer = consumer
        self._number = number
        self._key = Key(interface, destination, self._is_prefix)
        self._handler = handler
        self._on_skip = on_skip
        self._receiver = values.to_name("receiver", receiver, 0)
        self._dependency = receiver, "" if receiver else destination
        self._outages = 0
        self._credits = values.to_int("credits", credits, 0, values.UINT32_MAX)
        self._credit_bytes = values.to_int("credit_bytes", credit_bytes, 0, values.UINT32_MAX)
        self._store = store
        self._needs_position = not self._is_prefix
        self._has_own_position = position is not None or store is not None
        # The last delivery that was handled, in this process or before.
        self._history: tuple[bytes, int] | None = None
        self._handled = 0
        # The position from before a restore, until a delivery is handled after it: the restore may be repeated.
        self._earlier: pb.Position | None = None
        if position is not None:
            self._start_after(position_to_wire(position))

        # These belong to the current grant. After an answer other than an acknowledgment, the rest of it is void.
        self._grant: Grant | None = None
        self._void = False
        self._queue: deque[pb.Delivery] = deque()
        self._received = self._acked = 0
        self._answer: tuple[int, Answer] | None = None

        self._task: asyncio.Task[None] | None = None
        self._current: Delivery | SkipMarker | None = None
        self._in_thread = False
        self._skip_failures = 0
        self._not_before = 0.0
        self._on_stream = False
        self._closing = False
        self._successor: Subscription | None = None

    def close(self) -> None:
        """Starts no more deliveries, and returns the grant once the handler has finished. Does not wait for that."""
        self._consumer._unsubscribe(self)

    def _start_after(self, position: pb.Position | None) -> None:
        self._needs_position = False
        if position is not None:
            self._history = position.interface_id, position.incarnation
            self._handled, self._earlier = position.sequence, None

    def _position(self) -> pb.Position | None:
        if self._history is None:
            return None
        if self._earlier is not None and self._earlier.interface_id == self._history[0]:
            return self._earlier
        return pb.Position(interface_id=self._history[0], incarnation=self._history[1], sequence=self._handled)

    def _request(self, consumer_id: bytes, name: str) -> pb.Subscribe:
        return pb.Subscribe(
            subscription=self._number,
            interface=self.interface,
            destination=self.destination,
            consumer_id=consumer_id,
            name=name,
            credits=self._credits,
            credit_bytes=self._credit_bytes,
            position=self._position(),
            stores_positions=self._store is not None,
            receiver=self._receiver,
        )

    def _granted(self, granted: pb.SubscriptionGranted) -> None:
        if self._grant is not None and self._grant.epoch >= granted.epoch:
            return
        history = granted.interface_id, granted.incarnation
        if history != self._history:
            # After a restore, the same sequence may be another message.
            self._revoke()
            self._earlier = self._position()
            self._history, self._handled = history, 0
        self._drop_grant()
        self._grant = Grant(
            self.interface, self.destination, granted.epoch, history, granted.has_breaker, granted.expects_position
        )
        self.checkpoint = self._received = self._acked = granted.checkpoint
        self._handled = max(self._handled, granted.checkpoint)
        self.state = "granted"

    def _interpret_end(self, failure: Failure) -> Failure | None:
        """Takes the leader's reason for ending the subscription. Returns what went wrong, or None for a normal end."""
        return failure

    def _drop_grant(self) -> None:
        self._grant = self._answer = None
        self._void = False
        self._queue.clear()

    def _revoke(self) -> None:
        """Aborts the delivery in flight, if there is one."""
        if self._current is not None and not self._current._revoked:
            log.warning("aborting %r: the grant may pass to another consumer", self._current)
            self._current._revoke()
            # A thread cannot be interrupted, and the next delivery must wait for it.
            if self._task is not None and not self._in_thread:
                self._task.cancel()

    def _receive(self, deliveries: pb.Deliveries) -> None:
        if self._grant is None or self._grant.epoch != deliveries.epoch or self._void:
            return
        for wire in deliveries.deliveries:
            sequence = wire.sequence
            if sequence > self._received:
                self._received = sequence
                # Otherwise it was handled under an earlier grant, and only the acknowledgment is missing.
                if sequence > self._handled:
                    self._queue.append(wire)

    def _has_answers(self) -> bool:
        return self._grant is not None and (
            self._answer is not None or min(self._handled, self._received) > self._acked
        )

    def _take_answers(self) -> list[pb.Answer]:
        """The acknowledgment of everything that is handled, then the other answer."""
        if self._grant is None:
            return []
        answers: list[tuple[int, Answer]] = []
        through = min(self._handled, self._received)
        if through > self._acked:
            self._acked = through
            answers.append((through, ACK))
        if self._answer is not None:
            answers.append(self._answer)
            self._answer = None
        build: Callable[..., pb.Answer] = pb.Answer
        return [
            build(subscription=self._number, epoch=self._grant.epoch, sequence=sequence, **{answer._kind: answer._wire})
            for sequence, answer in answers
        ]

    async def _handle_queue(self) -> None:
        consumer = self._consumer
        tracing = consumer._cluster.tracing
        until = time.monotonic() + _SLICE
        while self._queue and self._grant is not None and not self._closing and consumer._may_begin():
            wire = self._queue.popleft()
            handler: Handler | None
            delivery: Delivery | SkipMarker
            if wire.HasField("message"):
                handler, delivery = self._handler, Delivery(wire, self._grant, consumer._lease)
            else:
                handler, delivery = self._on_skip, SkipMarker(wire, self._grant, consumer._lease)
            self._current = delivery
            try:
                if tracing is not None and isinstance(delivery, Delivery):
                    with tracing.deliver(delivery).current() as span:
                        answer = await self._call(self._handler, delivery, span)
                        if answer is not None:
                            span.outcome = answer._kind
                else:
                    answer = ACK if handler is None else await self._call(handler, delivery)
            finally:
                self._current = None
            if not self._settle(delivery, answer) or delivery._revoked or time.monotonic() >= until:
                return

    async def _call(self, handler: Handler, delivery: Delivery | SkipMarker, span: Span | None = None) -> Answer | None:
        """Returns None if the delivery was aborted."""
        error: BaseException | None = None
        result: Any = None
        try:
            if handler.is_async:
                result = handler.function(delivery)
            else:
                self._in_thread = True
                try:
                    # It may have to wait for a thread.
                    result, error = await self._consumer._threads.call(
                        lambda it: handler.function(it) if it.may_begin() else _NOT_STARTED, delivery
                    )
                finally:
                    self._in_thread = False
                if result is _NOT_STARTED or (inspect.isawaitable(result) and not delivery.may_begin()):
                    if inspect.iscoroutine(result):
                        result.close()
                    return None
            if result is not None and inspect.isawaitable(result):
                result = await in_own_context(result)
        except KeyboardInterrupt, GeneratorExit:
            # The program is ending, but the loop may run again. A later acknowledgment would cover this delivery.
            self._settle(delivery, None)
            raise
        except BaseException as raised:
            error = raised
        if span is not None and error is not None:
            span.failed(error)
        if isinstance(error, SystemExit):
            # It also counts as an attempt, or the same message would end every consumer that is started.
            self._consumer._stop_for(error)
        if error is not None:
            if delivery.revoked or not self._consumer.running:
                return None
            reason = describe_failure(error, delivery, self._consumer._exception_text)
            if self._is_outage(error):
                self._outages += 1
                pause = _backoff(self._outages - 1)
                # A skip marker is repeated here, and not by the leader.
                if delivery._grant.has_breaker and isinstance(delivery, Delivery):
                    pause = self._consumer._pauses.failed(self._dependency, self._number, pause)
                return Answer.unavailable(reason, after=pause, sent=self._may_have_sent(error))
        elif result is None:
            return ACK
        elif isinstance(result, Answer):
            return result
        elif result is False:
            reason = "the handler returned False"
        else:
            # The handler has probably done its work, and each retry would do it again.
            reason = describe_invalid(result, delivery, "None to acknowledge, False to retry, or an ordo.Answer")
            return Answer.unavailable(reason, sent=True, hold=True)
        return Answer.retry(reason, after=_backoff(delivery.attempts + self._skip_failures))

    def _is_outage(self, error: BaseException) -> bool:
        try:
            return isinstance(error, Exception) and self._consumer._is_outage(error)
        except Exception as failure:
            # A rule that fails has not shown that the message is at fault.
            log.warning("is_outage raised %s", type(failure).__name__)
            return True

    @staticmethod
    def _may_have_sent(error: BaseException) -> bool:
        try:
            return may_have_sent(error)
        except Exception:
            return True  # The exception's own attributes have failed.

    def _settle(self, delivery: Delivery | SkipMarker, answer: Answer | None) -> bool:
        """Records the answer. Returns true if the next delivery can follow."""
        sequence, is_skip = delivery.sequence, isinstance(delivery, SkipMarker)
        if answer is not None and (answer._kind == "ack" or (is_skip and answer._kind == "reject")):
            self._outages = 0
            self._skip_failures = 0
            if not is_skip:
                self._consumer._pauses.passed(self._dependency, self._number)
            # This counts after the grant has ended, too: the receiver has the message.
            if delivery._grant.history == self._history and sequence > self._handled:
                self._handled, self._earlier = sequence, None
                while self._queue and self._queue[0].sequence <= sequence:
                    self._queue.popleft()
                self._consumer._list_answers(self)
            return True
        if answer is not None and getattr(answer._wire, "hold", False):
            is_skip = False  # The cluster can hold a destination at a skip marker too.
        if answer is not None and is_skip:
            # The cluster does not send a skip marker again on request.
            self._skip_failures += 1
            self._not_before = time.monotonic() + max(answer._after_ms / 1000, _SKIP_PAUSE_MIN)
        if delivery._grant is not self._grant or self._void:
            return False  # The next grant delivers it again.
        if answer is None or is_skip:
            self._queue.appendleft(delivery._wire)
        else:
            self._void = True
            self._queue.clear()
            self._answer = sequence, answer
            self._consumer._list_answers(self)
        return False

    def __repr__(self) -> str:
        return f"<ordo.Subscription interface={self.interface!r} destination={self.destination!r} {self.state}>"
