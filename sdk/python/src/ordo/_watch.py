"""A stream of what happened to messages, which outlives nodes."""

import asyncio
from collections import deque

from . import _pb as pb
from . import _values as values
from ._cluster import Cluster, LeaderFinder
from ._connection import Stream
from ._errors import Failure, RefusedError
from ._model import WatchEvent, from_wire
from ._tasks import cancel, discard_result

# An idle node sends an empty response every second.
_SILENCE_MAX = 5.0


class Watch:
    """An asynchronous iterator of WatchEvent, in the order of the log. Create it with `Client.watch`.

    Events can repeat but are not left out. Canceling a wait loses nothing. It raises RefusedError only if no node will
    serve it: with TRIMMED or RESTORED, whose texts name the cursor to continue from, with INVALID_FIELD for a
    cursor beyond the end of the log, or because of its credentials.

    `async with` waits until the watch is established, so it gets everything that happens within the block.
    """

    def __init__(self, cluster: Cluster, prefix: str, cursor: str) -> None:
        self.cursor = self._received = values.to_text("cursor", cursor)
        """Where to continue after the last event that was returned."""
        self._cluster = cluster
        self._prefix = values.to_name("prefix", prefix, 0)
        self._finder = LeaderFinder(cluster)
        self._stream: Stream[pb.WatchResponse] | None = None
        self._receiving: asyncio.Task[None] | None = None
        self._events: deque[pb.WatchEvent] = deque()
        self._closed = False

    async def close(self) -> None:
        """Ends the iteration, also for a task that is waiting in it."""
        await self._finish(None)

    async def _finish(self, timeout: float | None) -> None:
        self._closed = True
        self._cluster.receivers.discard(self)
        if self._receiving is not None:
            await cancel(self._receiving)
        await self._close_stream()

    async def __aenter__(self) -> Watch:
        try:
            await self._receive()
        except BaseException:
            await self.close()
            raise
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self.close()

    def __aiter__(self) -> Watch:
        return self

    async def __anext__(self) -> WatchEvent:
        while not self._events and not self._closed:
            await self._receive()
        if self._closed:
            raise StopAsyncIteration
        event = self._events.popleft()
        self.cursor = event.cursor if self._events else self._received
        return from_wire(WatchEvent, event)

    async def _receive(self) -> None:
        # In a task of its own, because canceling a read would end the stream.
        if self._receiving is None:
            self._cluster.check_open()
            self._cluster.receivers.add(self)
            self._receiving = asyncio.create_task(self._read_response())
            self._receiving.add_done_callback(discard_result)
        receiving = self._receiving
        await asyncio.wait([receiving])
        if self._receiving is receiving:
            self._receiving = None
        if not self._closed:
            receiving.result()

    async def _read_response(self) -> None:
        while True:
            address = await self._finder.next() if self._stream is None else self._stream.address
            try:
                if self._stream is None:
                    request = pb.WatchRequest(prefix=self._prefix, cursor=self._received)
                    self._stream = await self._cluster.stream(address, "WatchService/Watch", pb.WatchResponse, request)
                    await self._stream.accepted(_SILENCE_MAX)
                async with asyncio.timeout(_SILENCE_MAX):
                    response = await self._stream.read()
                break
            except TimeoutError:
                failure = Failure(f"{address} sent nothing for {_SILENCE_MAX:g} s")
            except Failure as raised:
                failure = raised
            await self._close_stream()
            if not failure.transient:
                raise failure.as_error(RefusedError, "refused")
            self._finder.failed(address, failure)
        if response.events:
            self._finder = LeaderFinder(self._cluster)
        self._finder.gave_up()
        self._cluster.learn_members(address)
        self._events.extend(response.events)
        self._received = response.cursor
        if not self._events:
            self.cursor = self._received

    async def _close_stream(self) -> None:
        stream, self._stream = self._stream, None
        if stream is not None:
            await stream.close()

    def __repr__(self) -> str:
        return f"<ordo.Watch prefix={self._prefix!r} cursor={self.cursor!r}>"
