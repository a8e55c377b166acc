"""The stream to the leader that a producer, worker or consumer keeps, and the life cycle of the last two."""

import abc
import asyncio
import contextlib
import logging
import time
from typing import Self
from uuid import uuid4

from google.protobuf.message import Message

from ._cluster import Cluster, LeaderFinder
from ._connection import Stream
from ._errors import ClosedError, Failure
from ._tasks import Signal, cancel

log = logging.getLogger("ordo")

_PATIENCE_MAX = 64.0
# After a stream has worked this long, its silence counts as the first.
_WORKED_MIN = 60.0


class Session[R: Message](abc.ABC):
    """Reads and writes a stream concurrently. Subclasses supply the frames and the timers, and never wait."""

    def __init__(self, cluster: Cluster, method: str, response: type[R], patience: float) -> None:
        self._cluster = cluster
        self._method = method
        self._response = response
        self._finder = LeaderFinder(cluster)
        self._patience = self._patience_min = patience
        self._address = ""
        self._opened_at = self._received_at = 0.0
        self._sendable = Signal()
        """Makes the stream call `_next_frame`."""
        self._changed = Signal()
        """Makes the stream call `_supervise`."""

    @abc.abstractmethod
    def _stream_opened(self) -> None: ...

    @abc.abstractmethod
    def _next_frame(self) -> Message | None: ...

    @abc.abstractmethod
    def _on_response(self, response: R) -> None: ...

    @abc.abstractmethod
    def _supervise(self, now: float) -> float | None:
        """Does what is due. Returns when to be called again, or None to close the stream."""

    @abc.abstractmethod
    def _stream_ended(self) -> None: ...

    async def _exchange(self) -> Failure | None:
        """Runs one stream to the likely leader. Returns why it ended, or None if `_supervise` closed it."""
        self._address = address = await self._finder.next()
        try:
            stream = await self._cluster.stream(address, self._method, self._response)
            try:
                await stream.accepted()
                await self._run_stream(stream)
            finally:
                await stream.close()
        except Failure as failure:
            self._finder.failed(address, failure)
            return failure
        return None

    async def _run_stream(self, stream: Stream[R]) -> None:
        self._opened_at = self._received_at = time.monotonic()
        self._stream_opened()
        tasks = asyncio.create_task(self._read(stream)), asyncio.create_task(self._write(stream))
        for task in tasks:
            task.add_done_callback(lambda _: self._changed.set())
        try:
            while True:
                for task in tasks:
                    if task.done():
                        task.result()
                now = time.monotonic()
                wake_at = self._supervise(now)
                if wake_at is None:
                    return
                await self._changed.wait(wake_at - now)
        finally:
            try:
                await cancel(*tasks)
            finally:
                self._stream_ended()

    async def _read(self, stream: Stream[R]) -> None:
        while True:
            response = await stream.read()
            self._received_at = time.monotonic()
            self._finder.succeeded(stream.address)
            self._on_response(response)

    async def _write(self, stream: Stream[R]) -> None:
        # Items gather while a write is in progress, which is what batches them.
        while True:
            frame = self._next_frame()
            if frame is None:
                await self._sendable.wait()
            elif not await stream.write(frame):
                return

    def _check_silence(self, since: float, now: float) -> float:
        """Gives up a node that has been silent for too long. Otherwise returns when that will be."""
        silence = self._patience
        if now < since + silence:
            return since + silence
        # The limit doubles, so that a large message eventually crosses a slow link.
        worked = now - self._opened_at - silence >= _WORKED_MIN
        self._patience = self._patience_min if worked else max(min(2 * silence, _PATIENCE_MAX), self._patience_min)
        raise Failure(f"{self._address} did not respond for {silence:g} s")


class Service(abc.ABC):
    """A worker or a consumer. `async with` runs it in the background, and stops it gracefully at the end."""

    _cluster: Cluster
    _id: bytes
    _task: asyncio.Task[None] | None = None
    _stopping = False
    _exit: SystemExit | None = None

    @abc.abstractmethod
    async def _main(self) -> None: ...

    @abc.abstractmethod
    def _request_stop(self) -> None: ...

    def start(self) -> None:
        """Starts it in the background of the running event loop. Does nothing if it is running.

        Raises ClosedError if it has stopped: it runs only once.
        """
        if self._start().done():
            raise self._stopped()

    def _stopped(self) -> ClosedError:
        return ClosedError(f"the {type(self).__name__.lower()} is stopped; create a new one")

    def _start(self) -> asyncio.Task[None]:
        self._cluster.check_process()
        if self._task is None:
            self._cluster.check_open()
            if self._stopping:
                raise self._stopped()
            self._id = uuid4().bytes  # Not earlier, or forked processes would share it.
            self._task = asyncio.get_running_loop().create_task(self._main())
            self._task.add_done_callback(self._ended)
            self._cluster.receivers.add(self)
        return self._task

    def _ended(self, task: asyncio.Task[None]) -> None:
        self._stopping = True
        if not task.cancelled() and task.exception() is not None:
            # It stays registered, so that closing the client raises an error that nobody has seen.
            log.error("the %s stopped: %s", type(self).__name__.lower(), task.exception())
        elif self._exit is not None:
            log.warning("the %s stopped: a handler called sys.exit()", type(self).__name__.lower())
        else:
            self._cluster.receivers.discard(self)

    @property
    def running(self) -> bool:
        """True from the start until it has stopped or failed."""
        return self._task is not None and not self._task.done()

    async def run(self) -> None:
        """Starts it if necessary, and waits until it has stopped. Raises the OrdoError that stopped it, if any.

        Canceling the call stops it gracefully. Canceling it again stops it immediately.
        """
        task = self._start()
        try:
            await asyncio.wait([task])
        except asyncio.CancelledError:
            await self._finish(None)
            raise
        await self._finish(None)

    def stop(self) -> None:
        """Begins to stop gracefully, and does not wait. A handler or another thread may call it."""
        self._stopping = True
        if self._task is not None:
            with contextlib.suppress(RuntimeError):  # The loop is closed.
                self._task.get_loop().call_soon_threadsafe(self._request_stop)

    def _stop_for(self, error: SystemExit) -> None:
        """Stops gracefully. Whoever waits for that gets the handler's SystemExit."""
        if self.running:
            self._exit = self._exit or error
            self.stop()

    async def _finish(self, timeout: float | None) -> None:
        self.stop()
        if self._task is not None:
            try:
                if not self._task.cancelled():
                    await self._task
            finally:
                self._cluster.receivers.discard(self)
        error, self._exit = self._exit, None
        if error is not None:
            raise error

    async def __aenter__(self) -> Self:
        self.start()
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self._finish(None)
