"""Sends messages to interfaces: in order, pipelined, and replayed after a leader change."""

import asyncio
import math
import secrets
import time
from collections.abc import Mapping
from typing import Literal
from uuid import UUID, uuid4

from . import _pb as pb
from . import _values as values
from ._cluster import Cluster, Kind
from ._errors import CREDENTIALS, ClosedError, Failure, OrdoError, OutcomeUnknownError, QueueFullError
from ._send_queues import Accepted, Entry, SendQueues, in_flight_limit
from ._session import Session
from ._tasks import Signal, cancel
from ._text import to_payload
from ._values import Data, Duration

# Counted for each message in addition to its contents.
_ENTRY_BYTES = 256
_QUESTIONS_MAX = 16
# A loop of enqueues would otherwise keep the event loop from sending, and from heartbeats, until the queue is full.
_YIELD_EVERY = 256
# Nodes audit every denial, so a denied request for an interface's limit is repeated rarely.
_DENIED_PAUSE = 10.0
# How long a `with` block that ends with an exception waits for unanswered messages.
FLUSH_AFTER_ERROR = 5.0


class Producer(Session[pb.IngestResponse]):
    """Sends messages in order, many at once. Create it with `Client.producer`.

    Messages that are unanswered when a stream ends are replayed in order and recognized by their ids, so a leader
    change loses, duplicates and reorders nothing.
    """

    def __init__(
        self,
        cluster: Cluster,
        *,
        name: str,
        on_refusal: Literal["retry", "give_up"],
        give_up_after: Duration | None,
        queue_bytes_max: int,
        stall_max: Duration,
        dedup_messages: int | None,
    ) -> None:
        stall_max = values.to_seconds("stall_max", stall_max, positive=True)
        super().__init__(cluster, "IngestService/Ingest", pb.IngestResponse, stall_max)
        if on_refusal not in ("retry", "give_up"):
            raise ValueError(f"on_refusal: {on_refusal!r} is invalid; allowed: 'retry', 'give_up'")
        limit = None
        if dedup_messages is not None:
            limit = in_flight_limit(values.to_int("dedup_messages", dedup_messages, 1, values.UINT32_MAX))
        self._name = values.to_name("name", name, 0)
        self._give_up_after = math.inf if give_up_after is None else values.to_seconds("give_up_after", give_up_after)
        self._queue_bytes_max = values.to_int("queue_bytes_max", queue_bytes_max, 1024, values.UINT32_MAX)
        self._queues = SendQueues(name, on_refusal == "give_up", limit)
        self._task: asyncio.Task[None] | None = None
        self._questions: set[asyncio.Task[None]] = set()
        self._closed = False
        self._wake_at = math.inf
        self._enqueued = 0
        # Callers that wait for capacity do so in line, and nobody passes them.
        self._line = asyncio.Lock()
        self._in_line = 0
        self._freed = Signal()
        self._flushes: set[asyncio.Future[None]] = set()

    async def send(
        self,
        interface: str,
        payload: Data,
        *,
        message_id: UUID | None = None,
        key: Data = b"",
        headers: Mapping[str, str] | None = None,
        producer_sequence: int | None = None,
        digest: bytes = b"",
        timeout: Duration | None = None,
    ) -> Accepted:
        """Sends a message, and waits until the cluster has stored it.

        Messages get their sequences in the order in which the calls start. Canceling a call does not take back a
        message that is queued.

        Args:
            message_id: The message's identity on the interface: a repeat is accepted only once. The default is random,
                which covers only this producer's own replays.
            key: Up to 255 bytes that related messages share, such as a patient id.
            producer_sequence: For a producer with a name: 1, 2, 3 and so on for each interface.
            digest: 16 bytes that identify the contents, if repeats of a message can differ.
            timeout: Limits this call. A message that is queued by then keeps its place, and raises OutcomeUnknownError.
                One that still waits for capacity raises QueueFullError.

        Raises:
            RefusedError, UnsentError: The message was not accepted.
            OutcomeUnknownError: It may have been. Send it again under the error's `message_id`.
        """
        entry = self._entry(interface, payload, message_id, key, headers, producer_sequence, digest)
        if timeout is None:
            return await (await self._enqueue(interface, entry))
        seconds = values.to_seconds("timeout", timeout, positive=True)
        loop = asyncio.get_running_loop()
        deadline = loop.time() + seconds
        receipt = await self._enqueue(interface, entry, seconds)
        timer = loop.call_at(deadline, _expire, entry, seconds)
        try:
            return await receipt
        finally:
            timer.cancel()

    async def enqueue(
        self,
        interface: str,
        payload: Data,
        *,
        message_id: UUID | None = None,
        key: Data = b"",
        headers: Mapping[str, str] | None = None,
        producer_sequence: int | None = None,
        digest: bytes = b"",
    ) -> asyncio.Future[Accepted]:
        """Like `send`, but waits only for capacity in the queue. Await the returned receipt for the result."""
        entry = self._entry(interface, payload, message_id, key, headers, producer_sequence, digest)
        receipt = await self._enqueue(interface, entry)
        self._enqueued += 1
        if self._enqueued % _YIELD_EVERY == 0:
            await asyncio.sleep(0)
        return receipt

    def try_enqueue(
        self,
        interface: str,
        payload: Data,
        *,
        message_id: UUID | None = None,
        key: Data = b"",
        headers: Mapping[str, str] | None = None,
        producer_sequence: int | None = None,
        digest: bytes = b"",
    ) -> asyncio.Future[Accepted]:
        """Like `enqueue`, but raises QueueFullError instead of waiting."""
        entry = self._entry(interface, payload, message_id, key, headers, producer_sequence, digest)
        if self._in_line or not self._fits(entry):
            raise self._full(entry, "use `enqueue` to wait for capacity")
        return self._push(interface, entry)

    async def flush(self) -> None:
        """Waits until no message is unanswered. Failures are raised by the receipts, not here."""
        self._cluster.check_process()
        if self._queues.messages:
            flushed = asyncio.get_running_loop().create_future()
            self._flushes.add(flushed)
            try:
                await flushed
            finally:
                self._flushes.discard(flushed)

    async def close(self, timeout: Duration | None = None) -> None:
        """Takes no more messages, and waits for the unanswered ones. Those left after `timeout` fail."""
        await self._finish(None if timeout is None else values.to_seconds("timeout", timeout))

    async def __aenter__(self) -> Producer:
        return self

    async def __aexit__(self, kind: object, *exception: object) -> None:
        await self._finish(None if kind is None else FLUSH_AFTER_ERROR)

    async def _finish(self, timeout: float | None) -> None:
        if self._cluster.inherited:
            return
        self._closed = True
        self._freed.set()
        self._changed.set()
        if self._task is not None and not self._task.done():
            try:
                await asyncio.wait([self._task], timeout=timeout if self._queues.messages else 0)
            finally:
                await cancel(self._task)
                # The task cannot do this if it is canceled before it starts.
                self._ended()

    def _entry(
        self,
        interface: str,
        payload: Data,
        message_id: UUID | None = None,
        key: Data = b"",
        headers: Mapping[str, str] | None = None,
        producer_sequence: int | None = None,
        digest: bytes = b"",
    ) -> Entry:
        """Validates and encodes a message. Any thread may call it."""
        self._cluster.check_process()
        values.to_name("interface", interface)
        random_id = message_id is None
        message_id = uuid4() if message_id is None else message_id
        message = pb.IngestMessage(
            message_id=values.to_id("message_id", message_id),
            random_id=random_id,
            payload=to_payload("payload", payload),
            key=values.to_key(key),
            headers=values.to_headers(headers),
        )
        if (producer_sequence is None) == bool(self._name):
            raise ValueError("producer_sequence: must be set if the producer has a name, and unset otherwise")
        if producer_sequence is not None:
            message.producer_sequence = values.to_int("producer_sequence", producer_sequence, 1, 2**63 - 1)
        if digest:
            message.digest = values.to_bytes("digest", digest)
            if len(message.digest) != 16:
                raise ValueError(f"digest: has {len(message.digest)} bytes; allowed: 16")
        size = message.ByteSize()
        if size > values.BODY_BYTES_MAX:
            raise ValueError(f"payload: has {size} bytes with headers; a request allows {values.BODY_BYTES_MAX}")
        return Entry(message, message_id, size + _ENTRY_BYTES, len(headers) if headers else 0)

    def _has_room(self, size: int) -> bool:
        """True if the producer is running, and takes messages of this total size now. Any thread may call it."""
        is_running = self._task is not None and not self._closed
        return is_running and not self._in_line and self._queues.bytes + size <= self._queue_bytes_max

    def _fits(self, entry: Entry) -> bool:
        # A message that is larger than the queue goes alone.
        return self._closed or not self._queues.messages or self._queues.bytes + entry.size <= self._queue_bytes_max

    def _full(self, entry: Entry, remedy: str) -> QueueFullError:
        error = QueueFullError(
            f"not sent: the producer's queue is full (queue_bytes_max is {self._queue_bytes_max}); retry later, or"
            f" {remedy}"
        )
        error.message_id = entry.message_id
        return error

    async def _enqueue(self, interface: str, entry: Entry, timeout: float | None = None) -> asyncio.Future[Accepted]:
        if not self._in_line and self._fits(entry):
            return self._push(interface, entry)
        self._in_line += 1
        try:
            async with asyncio.timeout(timeout), self._line:
                while not self._fits(entry):
                    await self._freed.wait()
                return self._push(interface, entry)
        except TimeoutError:
            raise self._full(entry, f"allow more than {timeout:g} s as timeout") from None
        finally:
            self._in_line -= 1

    def _push(self, interface: str, entry: Entry) -> asyncio.Future[Accepted]:
        if self._closed:
            raise ClosedError("not sent: the producer is closed")
        if self._task is None:
            self._cluster.check_open()
            # Not earlier, or forked processes would share it.
            self._queues.session = secrets.randbits(64) or 1
            self._cluster.producers.add(self)
            self._task = asyncio.create_task(self._main())
        if self._cluster.tracing is not None:
            entry.span = self._cluster.tracing.send(interface, entry.message_id, entry.message.headers)
            entry.span.add_to(entry.message)
            entry.size, entry.headers = entry.message.ByteSize() + _ENTRY_BYTES, len(entry.message.headers)
        if not self._queues.messages:
            self._changed.set()
        entry.receipt = asyncio.get_running_loop().create_future()
        self._queues.push(interface, entry, time.monotonic())
        self._sendable.set()
        return entry.receipt

    async def _main(self) -> None:
        try:
            while self._queues.messages or not self._closed:
                if not self._queues.messages:
                    await self._changed.wait()
                    continue
                failure = await self._exchange()
                if failure and (failure.final or self._finder.failing_for() >= self._give_up_after):
                    self._queues.fail_all(self._finder.cause(failure))
                    self._finder.gave_up()
                    self._answered()
        finally:
            self._ended()
            await cancel(*self._questions)

    def _ended(self) -> None:
        self._closed = True
        self._cluster.producers.discard(self)
        self._queues.fail_all(Failure("the producer was closed"))
        self._answered()

    def _answered(self) -> None:
        self._freed.set()
        if not self._queues.messages:
            for flushed in self._flushes:
                if not flushed.done():
                    flushed.set_result(None)
            if self._closed:
                self._changed.set()

    async def _ask_for_limits(self) -> None:
        while self._queues.unasked:
            queue = self._queues.unasked.popleft()
            request = pb.GetInterfaceRequest(name=queue.name)
            try:
                found = await self._cluster.call(
                    Kind.READ, "AdminService/GetInterface", request, pb.GetInterfaceResponse, 10
                )
            except OrdoError as error:
                queue.ask_at = time.monotonic() + (_DENIED_PAUSE if error.reason in CREDENTIALS else 1)
            else:
                self._queues.learned(queue, found.interface.config.dedup_messages or 1000)
                self._sendable.set()

    def _stream_opened(self) -> None:
        pass

    def _next_frame(self) -> pb.IngestRequest | None:
        if self._queues.unasked:
            self._questions = {task for task in self._questions if not task.done()}
            for _ in range(min(len(self._queues.unasked), _QUESTIONS_MAX - len(self._questions))):
                self._questions.add(asyncio.create_task(self._ask_for_limits()))
        if not self._queues.in_flight:
            self._received_at = time.monotonic()
        return self._queues.next_frame()

    def _on_response(self, response: pb.IngestResponse) -> None:
        for result in response.results:
            self._queues.on_result(result, self._received_at)
        if self._queues.open_due(self._received_at) < self._wake_at:
            self._changed.set()
        self._sendable.set()
        self._answered()

    def _supervise(self, now: float) -> float | None:
        if self._closed and not self._queues.messages:
            return None
        silent_at = self._check_silence(self._received_at if self._queues.in_flight else now, now)
        self._wake_at = min(silent_at, self._queues.open_due(now))
        self._sendable.set()
        return self._wake_at

    def _stream_ended(self) -> None:
        self._queues.stream_ended()

    def __repr__(self) -> str:
        return f"<ordo.Producer unanswered={self._queues.messages}>"


def _expire(entry: Entry, timeout: float) -> None:
    if not entry.receipt.done():
        error = OutcomeUnknownError(
            f"outcome unknown: no answer within the timeout of {timeout:g} s; the message stays queued, so repeat it"
            " only under the same message_id"
        )
        error.message_id = entry.message_id
        entry.receipt.set_exception(error)
