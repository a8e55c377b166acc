"""Keeps a producer's messages in order, without any input or output.

Each interface has a queue, whose unanswered messages are, in order: refused, in flight, waiting. A transient refusal
closes the queue, because the node refuses everything behind it until a batch names the latest refusal. The queue
reopens when its messages in flight are answered and the pause is over.
"""

import asyncio
import heapq
import math
from collections import deque
from dataclasses import dataclass, field
from typing import TYPE_CHECKING
from uuid import UUID

from . import _pb as pb
from ._enums import Reason
from ._errors import Failure, OrdoError, OutcomeUnknownError, RefusedError, UnsentError
from ._tasks import RareWarning
from ._values import FRAME_BYTES_TARGET, FRAME_ITEMS_MAX, FRAME_PARTS_MAX

if TYPE_CHECKING:
    from ._tracing import Span

# Messages in flight after a refusal. Each accepted one allows one more, so that a full window is not flooded.
_ALLOWANCE_AFTER_REFUSAL = 16
_IN_FLIGHT_MAX = 10_000


@dataclass(frozen=True, slots=True)
class Accepted:
    """The cluster's answer to a message: it is on disk on a quorum."""

    sequence: int
    duplicate: bool
    """The id was already known, and this repeats the first answer."""
    message_id: UUID
    original_discarded: bool = False
    """It is a duplicate, and the original was discarded or finally rejected. The same contents do not bring it back."""
    other_key: bool = False
    """It is a duplicate, and only one of it and the original has a key."""


@dataclass(slots=True, eq=False, repr=False)
class Entry:
    """An unanswered message."""

    message: pb.IngestMessage
    message_id: UUID
    size: int
    headers: int
    receipt: asyncio.Future[Accepted] = field(init=False)
    """Set when the message is queued."""
    in_doubt: bool = False
    """A stream ended before its answer, so it may have been accepted."""
    span: Span | None = None


@dataclass(slots=True, eq=False, repr=False)
class Queue:
    name: str
    limit: int | None
    """The most messages in flight that deduplication covers. One is sent at a time until it is known."""
    waiting: deque[Entry] = field(default_factory=deque)
    refused: list[Entry] = field(default_factory=list)
    in_flight: int = 0
    allowance: int = _IN_FLIGHT_MAX
    acknowledged: int = 0
    latest_refusal: int = 0
    closed_until: float | None = None
    pauses: int = 0
    listed: bool = False
    ask_at: float = 0.0
    """The time from which the limit may be requested."""

    def capacity(self) -> int:
        return 0 if self.closed_until is not None else min(self.limit or 1, self.allowance) - self.in_flight


def in_flight_limit(dedup_messages: int) -> int:
    return min(max(dedup_messages // 2, 1), _IN_FLIGHT_MAX)


class SendQueues:
    def __init__(self, producer: str, give_up: bool, limit: int | None) -> None:
        self._producer = producer
        self.session = 0
        self._give_up = give_up
        self._limit = limit
        self._queues: dict[str, Queue] = {}
        self._ready: deque[Queue] = deque()
        self._pausing: list[tuple[float, str]] = []
        self._warn_of_delay = RareWarning()
        self._warn_of_failure = RareWarning()
        self.in_flight: deque[tuple[Queue, Entry]] = deque()
        self.unasked: deque[Queue] = deque()
        """Queues that wait because their limit is unknown."""
        self.messages = 0
        self.bytes = 0

    def push(self, interface: str, entry: Entry, now: float) -> None:
        queue = self._queues.get(interface)
        if queue is None:
            queue = self._queues[interface] = Queue(interface, self._limit)
        queue.waiting.append(entry)
        self.messages += 1
        self.bytes += entry.size
        self._want_limit(queue, now)
        self._list(queue)

    def _want_limit(self, queue: Queue, now: float) -> None:
        # An interface that has one message at a time never needs its limit.
        if queue.limit is None and now >= queue.ask_at and queue.in_flight + len(queue.waiting) > 1:
            queue.ask_at = math.inf
            self.unasked.append(queue)

    def learned(self, queue: Queue, dedup_messages: int) -> None:
        queue.limit = in_flight_limit(dedup_messages)
        self._list(queue)

    def _list(self, queue: Queue) -> None:
        if not queue.listed and queue.waiting and queue.capacity() > 0:
            queue.listed = True
            self._ready.append(queue)

    def open_due(self, now: float) -> float:
        """Reopens the queues whose pause is over, and returns when the next one ends."""
        while self._pausing and self._pausing[0][0] <= now:
            queue = self._queues[heapq.heappop(self._pausing)[1]]
            queue.closed_until = None
            queue.waiting.extendleft(reversed(queue.refused))
            queue.refused.clear()
            self._list(queue)
        return self._pausing[0][0] if self._pausing else math.inf

    def next_frame(self) -> pb.IngestRequest | None:
        """Takes the messages that may be sent now, which are then in flight."""
        if not self._ready:
            return None
        frame = pb.IngestRequest()
        size = count = headers = 0
        full = False
        while self._ready and not full:
            queue = self._ready.popleft()
            queue.listed = False
            messages = []
            for _ in range(min(queue.capacity(), len(queue.waiting))):
                entry = queue.waiting[0]
                size += entry.size
                headers += entry.headers
                if count and (count >= FRAME_ITEMS_MAX or size > FRAME_BYTES_TARGET or headers > FRAME_PARTS_MAX):
                    full = True
                    break
                count += 1
                messages.append(entry.message)
                self.in_flight.append((queue, queue.waiting.popleft()))
            if messages:
                queue.in_flight += len(messages)
                frame.batches.add(
                    interface=queue.name,
                    messages=messages,
                    producer=self._producer,
                    after_refusal=queue.latest_refusal,
                    session=self.session,
                    heard_sequence=queue.acknowledged,
                )
            if full and not messages:
                # It goes first in the next frame, so that small messages cannot starve a large one.
                queue.listed = True
                self._ready.appendleft(queue)
            else:
                self._list(queue)
        return frame if count else None

    def on_result(self, result: pb.IngestResult, now: float) -> None:
        """Handles the result of the first message in flight."""
        if not self.in_flight:
            raise Failure("the node sent more results than there were messages")
        queue, entry = self.in_flight.popleft()
        queue.in_flight -= 1
        kind = result.WhichOneof("result")
        if kind == "accepted":
            accepted = result.accepted
            queue.pauses = 0
            queue.acknowledged = accepted.sequence
            queue.allowance += 1
            self._remove(entry)
            if entry.span is not None:
                entry.span.outcome = "duplicate" if accepted.duplicate else "accepted"
                entry.span.sequence = accepted.sequence
                entry.span.end()
            if not entry.receipt.done():
                remarks = accepted.original_discarded, accepted.other_key
                entry.receipt.set_result(Accepted(queue.acknowledged, accepted.duplicate, entry.message_id, *remarks))
            self._want_limit(queue, now)
        elif kind is None:
            self._fail(queue, entry, OutcomeUnknownError("outcome unknown: the node sent an unknown kind of result"))
        elif result.refused.refusal:
            self._on_transient_refusal(queue, entry, result.refused, now)
        else:
            self._on_permanent_refusal(queue, entry, result.refused)
        self._pause_if_drained(queue)
        self._list(queue)

    def _on_permanent_refusal(self, queue: Queue, entry: Entry, refused: pb.IngestRefused) -> None:
        failure = Failure.of_item(refused.reason, refused.text)
        # A denial comes before deduplication, so it says nothing about an earlier try.
        error = _refusal(failure, entry.in_doubt and failure.about_credentials)
        error.expected_producer_sequence = refused.expected_producer_sequence or None
        error.conflicting_sequence = refused.conflicting_sequence or None
        self._fail(queue, entry, error)
        is_idle = not (queue.in_flight or queue.waiting or queue.latest_refusal or queue.closed_until is not None)
        if is_idle and not queue.acknowledged:
            # Mistyped names must not accumulate.
            del self._queues[queue.name]

    def _on_transient_refusal(self, queue: Queue, entry: Entry, refused: pb.IngestRefused, now: float) -> None:
        queue.latest_refusal = refused.refusal
        queue.allowance = _ALLOWANCE_AFTER_REFUSAL
        failure = Failure.of_item(refused.reason, refused.text, refused.retry_after_ms)
        pause = 0.0
        if failure.reason is Reason.EARLIER_REFUSED:
            queue.refused.append(entry)
        elif self._give_up:
            self._fail(queue, entry, _refusal(failure, entry.in_doubt))
        else:
            queue.refused.append(entry)
            pause = failure.retry_after or min(0.01 * 2 ** min(queue.pauses, 7), 1.0)
            queue.pauses += 1
            if failure.reason is not Reason.WINDOW_FULL:
                self._warn_of_delay("messages for %s are refused for now, and will be retried: %s", queue.name, failure)
        queue.closed_until = max(now + pause, queue.closed_until or now)

    def _pause_if_drained(self, queue: Queue) -> None:
        if queue.closed_until is not None and queue.in_flight == 0:
            heapq.heappush(self._pausing, (queue.closed_until, queue.name))

    def stream_ended(self) -> None:
        """Makes the messages in flight wait again, in order. Refusal numbers belonged to the stream."""
        while self.in_flight:
            queue, entry = self.in_flight.pop()
            entry.in_doubt = True
            queue.in_flight -= 1
            queue.waiting.appendleft(entry)
            self._pause_if_drained(queue)
        for queue in self._queues.values():
            queue.latest_refusal = 0
            self._list(queue)

    def fail_all(self, failure: Failure) -> None:
        self.stream_ended()
        self._ready.clear()
        self._pausing.clear()
        for queue in self._queues.values():
            entries = [*queue.refused, *queue.waiting]
            queue.refused.clear()
            queue.waiting.clear()
            queue.listed, queue.closed_until = False, None
            for entry in entries:
                if entry.in_doubt or (failure.about_credentials and not failure.transient):
                    self._fail(queue, entry, _refusal(failure, entry.in_doubt))
                else:
                    self._fail(queue, entry, failure.as_error(UnsentError, "not sent"))

    def _remove(self, entry: Entry) -> None:
        self.messages -= 1
        self.bytes -= entry.size

    def _fail(self, queue: Queue, entry: Entry, error: OrdoError) -> None:
        self._remove(entry)
        error.message_id = entry.message_id
        if entry.span is not None:
            entry.span.failed(error)
            entry.span.end()
        # The caller may never look at the receipt.
        self._warn_of_failure("a message for %s failed: %s", queue.name, error)
        if not entry.receipt.done():
            entry.receipt.set_exception(error)


def _refusal(failure: Failure, in_doubt: bool) -> OrdoError:
    if in_doubt:
        return failure.as_error(OutcomeUnknownError, "sent, outcome unknown")
    return failure.as_error(RefusedError, "refused")
