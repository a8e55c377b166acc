"""The client for programs without asyncio. It has the same methods, which block and are thread-safe.

Each client runs an event loop in a background thread, so heartbeats and replays continue while the program does
something else.
"""

# Without it, `inspect.signature` would evaluate `TracerProvider`, which only type checkers import.
from __future__ import annotations

import asyncio
import atexit
import concurrent.futures
import contextlib
import functools
import inspect
import os
import sys
import threading
from collections.abc import Awaitable, Callable, Coroutine, Iterable
from typing import TYPE_CHECKING, Any, Concatenate, Self, TextIO

import ordo

from ._client import on_termination
from ._cluster import Cluster
from ._consumer import DeliveryHandler
from ._inbox import Inbox, OnQueued
from ._producer import FLUSH_AFTER_ERROR
from ._tasks import cancel, catch_exit
from ._values import Data, Duration, to_seconds
from ._worker import StageHandler

if TYPE_CHECKING:
    from opentelemetry.trace import TracerProvider

__all__ = ["Admin", "Client", "Consumer", "Orders", "Producer", "Subscription", "Watch", "Worker"]


# Python runs signal handlers only in the main thread, and a signal that another thread receives does not wake it.
_SIGNAL_POLL = 0.2
# How long the exit of a program waits for the messages of a client that is still open.
_FLUSH_AT_EXIT = 30.0


def _log_exception(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    # gRPC wakes all event loops of a process through one socket. Those that find it empty raise this, without harm.
    error = context.get("exception")
    harmless = isinstance(error, BlockingIOError)
    # It also hands them the last events of a closed client's canceled calls, which nobody waits for.
    harmless |= isinstance(error, RuntimeError) and str(error) == "Event loop is closed"
    if not (harmless and "PollerCompletionQueue" in context["message"]):
        loop.default_exception_handler(context)


class _Loop:
    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._lock = threading.Lock()
        self._closed = False
        self.has_queued = False
        self.open_receipts = 0
        self.failed_receipts = 0
        self._start()
        _open_loops.add(self)

    def _start(self) -> None:
        self._process = os.getpid()
        self._loop = asyncio.new_event_loop()
        self._loop.set_exception_handler(_log_exception)
        self._thread = threading.Thread(target=self._loop.run_forever, name="ordo-client", daemon=True)
        self._thread.start()
        # A forked process that frees a loop that is not running closes it, and the parent's could no longer be woken.
        asyncio.run_coroutine_threadsafe(asyncio.sleep(0), self._loop).result()

    @property
    def closed(self) -> bool:
        """True if this process has nothing to close."""
        return self._closed or self._cluster.inherited

    def submit(self, function: Callable[[], object], *, awaits: bool) -> concurrent.futures.Future[Any]:
        self._cluster.check_process()
        if threading.current_thread() is self._thread:
            raise RuntimeError(
                "a blocking call from a coroutine or callback would stop the client; use a plain handler"
            )

        async def call() -> Any:
            result: Any = function()
            return await catch_exit(result) if awaits else result

        with self._lock:
            if self._closed:
                raise ordo.ClosedError("the client is closed")
            if self._process != os.getpid():
                self._start()  # A fork does not copy threads.
            return asyncio.run_coroutine_threadsafe(call(), self._loop)

    def call[T](self, function: Callable[[], T]) -> T:
        result: T = _result(self.submit(function, awaits=False))
        return result

    def wait[T](self, function: Callable[[], Awaitable[T]]) -> T:
        result: T = _result(self.submit(function, awaits=True))
        return result

    def flush(self, timeout: float) -> int:
        """Closes the client if messages are queued, and returns the number of those that are not accepted in time."""

        async def close() -> int:
            # Only the loop can tell, after it has emptied the producers' inboxes.
            if not self.open_receipts:
                return 0
            before = self.failed_receipts
            with contextlib.suppress(ordo.OrdoError):
                await self._cluster.close(timeout)
            return self.failed_receipts - before

        return 0 if self.closed or not self.has_queued else self.wait(close)

    def close(self) -> None:
        async def cancel_rest() -> None:
            await cancel(*asyncio.all_tasks() - {asyncio.current_task()})

        with self._lock:
            if self.closed:
                return
            self._closed = True
        _open_loops.discard(self)
        asyncio.run_coroutine_threadsafe(cancel_rest(), self._loop).result()
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()


_open_loops: set[_Loop] = set()


class _FailingStderr:
    """Makes the exit status 120, as Python does whenever it cannot flush a standard stream at the very end.

    An exit handler has no other way to change the status, except `os._exit`, which skips the remaining handlers and
    loses what is in the buffers of open files.
    """

    def __init__(self, stream: TextIO) -> None:
        self._stream = stream

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)

    def flush(self) -> None:
        self._stream.flush()
        if sys.is_finalizing():
            raise OSError("queued messages were not confirmed")


# Registered at the import, so that the application's own exit handlers run first.
@atexit.register
def _flush_at_exit() -> None:
    """Waits for the queued messages of open clients, and lets the exit fail unless all are accepted."""
    timeout = FLUSH_AFTER_ERROR if hasattr(sys, "last_exc") else _FLUSH_AT_EXIT
    if failed := sum(loop.flush(timeout) for loop in list(_open_loops)):
        sys.stderr = _FailingStderr(sys.stderr)
        print(f"ordo: {failed} queued messages were not confirmed when the program ended", file=sys.stderr)


def _result[T](future: concurrent.futures.Future[T]) -> T:
    try:
        while not future.done():
            with contextlib.suppress(TimeoutError):
                future.exception(_SIGNAL_POLL)
        result = future.result()
        if isinstance(result, SystemExit):
            raise result
        return result
    except concurrent.futures.CancelledError:
        raise ordo.OutcomeUnknownError("outcome unknown: the client was closed during the call") from None
    finally:
        future.cancel()  # After KeyboardInterrupt.


class _Wrapper[A]:
    def __init__(self, loop: _Loop, inner: A) -> None:
        self._loop = loop
        self._inner = inner

    def _close(self, close: Callable[[], Awaitable[None]]) -> None:
        # Closing the client has closed its parts.
        if not self._loop.closed:
            self._loop.wait(close)

    def __repr__(self) -> str:
        return f"<blocking {self._inner!r}>"


def _blocking[**P, T](
    method: Callable[Concatenate[Any, P], Coroutine[Any, Any, T]],
) -> Callable[Concatenate[Any, P], T]:
    """Turns a coroutine method into a wrapper's blocking method with the same parameters."""

    @functools.wraps(method)
    def call(self: _Wrapper[Any], /, *args: P.args, **kwargs: P.kwargs) -> T:
        return self._loop.wait(lambda: method(self._inner, *args, **kwargs))

    return call


def _wrapping[W: _Wrapper[Any], **P](
    wrapper: type[W], method: Callable[Concatenate[Any, P], object]
) -> Callable[Concatenate[Any, P], W]:
    """The same for a plain method that creates a part of the client."""

    @functools.wraps(method)
    def call(self: _Wrapper[Any], /, *args: P.args, **kwargs: P.kwargs) -> W:
        return wrapper(self._loop, self._loop.call(lambda: method(self._inner, *args, **kwargs)))

    return call


def _with_receipt[**P](
    method: Callable[Concatenate[Any, P], object],
) -> Callable[Concatenate[Any, P], concurrent.futures.Future[ordo.Accepted]]:
    """The same for a method that queues a message."""

    @functools.wraps(method)
    def call(self: Producer, /, *args: P.args, **kwargs: P.kwargs) -> concurrent.futures.Future[ordo.Accepted]:
        result: concurrent.futures.Future[ordo.Accepted] = concurrent.futures.Future()
        # A queued message cannot be taken back.
        result.set_running_or_notify_cancel()

        def copy(receipt: asyncio.Future[ordo.Accepted]) -> None:
            self._loop.open_receipts -= 1
            if receipt.exception() is None:
                result.set_result(receipt.result())
            else:
                self._loop.failed_receipts += 1
                result.set_exception(receipt.exception())

        def follow(receipt: asyncio.Future[ordo.Accepted]) -> None:
            receipt.add_done_callback(copy)
            self._loop.open_receipts += 1

        async def enqueue() -> None:
            queued: Any = method(self._inner, *args, **kwargs)
            follow(await queued if inspect.iscoroutine(queued) else queued)

        self._loop.has_queued = True
        offer: Callable[..., bool] = self._offer
        if not offer(follow, *args, **kwargs):
            self._loop.wait(enqueue)
        return result

    return call


def _decorating[**P](method: Callable[Concatenate[Any, P], Any]) -> Callable[Concatenate[Any, P], _DeliveryDecorator]:
    """The same for `Consumer.on`."""

    @functools.wraps(method)
    def call(self: _Wrapper[Any], /, *args: P.args, **kwargs: P.kwargs) -> _DeliveryDecorator:
        return _DeliveryDecorator(self._loop, method(self._inner, *args, **kwargs))

    return call


class _DeliveryDecorator(_Wrapper[Callable[[Any], object]]):
    def __call__[H: DeliveryHandler](self, handler: H) -> H:
        self._loop.call(lambda: self._inner(handler))
        return handler


class Producer(_Wrapper[ordo.Producer]):
    """See `ordo.Producer`. Receipts are `concurrent.futures.Future` objects."""

    def __init__(self, loop: _Loop, inner: ordo.Producer) -> None:
        super().__init__(loop, inner)
        self._inbox = Inbox(inner, functools.partial(loop.submit, awaits=False))

    def _offer(self, on_queued: OnQueued, /, interface: str, payload: Data, **options: Any) -> bool:
        return self._inbox.offer(interface, self._inner._entry(interface, payload, **options), on_queued)

    send = _blocking(ordo.Producer.send)
    enqueue = _with_receipt(ordo.Producer.enqueue)
    try_enqueue = _with_receipt(ordo.Producer.try_enqueue)
    flush = _blocking(ordo.Producer.flush)

    def close(self, timeout: Duration | None = None) -> None:
        """Takes no more messages, and waits for the unanswered ones. Those left after `timeout` fail."""
        self._close(lambda: self._inner.close(timeout))

    def __enter__(self) -> Producer:
        return self

    def __exit__(self, kind: object, *exception: object) -> None:
        self.close(None if kind is None else FLUSH_AFTER_ERROR)


class _Service[S: (ordo.Worker, ordo.Consumer)](_Wrapper[S]):
    def start(self) -> None:
        """Starts it in the background. `with` does the same, and stops it gracefully at the end."""
        self._loop.call(self._inner.start)

    @property
    def running(self) -> bool:
        return self._inner.running

    def run(self) -> None:
        """Starts it if necessary, and waits until it has stopped. Raises the OrdoError that stopped it, if any.

        In the main thread, SIGINT or SIGTERM stops it gracefully, and a second signal ends the process.
        """
        self._loop.call(self._inner._start)
        with on_termination(self.stop):
            self._loop.wait(self._inner.run)

    def stop(self) -> None:
        """Begins to stop gracefully, and does not wait. A handler may call it."""
        self._inner.stop()

    def _finish(self) -> None:
        self._close(lambda: self._inner._finish(None))

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *exception: object) -> None:
        self._finish()


class Worker(_Service[ordo.Worker]):
    """See `ordo.Worker`."""

    def stage[H: StageHandler](self, name: str) -> Callable[[H], H]:
        """Returns a decorator that makes a function the handler of a stage. See `ordo.Worker.stage`."""
        return self._inner.stage(name)

    @property
    def stats(self) -> ordo.WorkerStats:
        return self._inner.stats

    def drain(self) -> None:
        """Takes no more work, finishes and reports what it has, and stops. A handler must use `stop` instead."""
        self._finish()


class Subscription(_Wrapper[ordo.Subscription]):
    """See `ordo.Subscription`."""

    @property
    def interface(self) -> str:
        return self._inner.interface

    @property
    def destination(self) -> str:
        return self._inner.destination

    @property
    def state(self) -> str:
        return self._inner.state

    @property
    def checkpoint(self) -> int:
        return self._inner.checkpoint

    @property
    def error(self) -> ordo.OrdoError | None:
        return self._inner.error

    def close(self) -> None:
        """Starts no more deliveries, and returns the grant once the handler has finished. Does not wait for that."""
        if not self._loop.closed:
            self._loop.call(self._inner.close)


class Consumer(_Service[ordo.Consumer]):
    """See `ordo.Consumer`."""

    on = _decorating(ordo.Consumer.on)
    subscribe = _wrapping(Subscription, ordo.Consumer.subscribe)
    subscribe_prefix = _wrapping(Subscription, ordo.Consumer.subscribe_prefix)

    def check_positions(self) -> None:
        """Has the leader check all positions in this consumer's stores, and does not wait."""
        self._inner.check_positions()

    def close(self) -> None:
        """Finishes the deliveries in flight, and returns the grants. A handler must use `stop` instead."""
        self._finish()


class Watch(_Wrapper[ordo.Watch]):
    """An iterator of WatchEvent. See `ordo.Watch`."""

    @property
    def cursor(self) -> str:
        return self._inner.cursor

    def next(self, timeout: Duration) -> ordo.WatchEvent:
        """Returns the next event, or raises TimeoutError. No event is lost by that."""
        seconds = to_seconds("timeout", timeout)

        async def next_event() -> ordo.WatchEvent:
            async with asyncio.timeout(seconds):
                async for event in self._inner:
                    return event
            raise ordo.ClosedError("the watch is closed")

        return self._loop.wait(next_event)

    def close(self) -> None:
        self._close(self._inner.close)

    def __iter__(self) -> Watch:
        return self

    def __next__(self) -> ordo.WatchEvent:
        try:
            return self._loop.wait(self._inner.__anext__)
        except StopAsyncIteration, ordo.ClosedError:
            raise StopIteration from None

    def __enter__(self) -> Watch:
        self._loop.wait(self._inner.__aenter__)
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()


class Orders(_Wrapper[ordo.Orders]):
    """See `ordo.Orders`."""

    begin = _blocking(ordo.Orders.begin)
    add = _blocking(ordo.Orders.add)
    finish = _blocking(ordo.Orders.finish)
    abandon = _blocking(ordo.Orders.abandon)
    item_keys = _blocking(ordo.Orders.item_keys)
    list_open = _blocking(ordo.Orders.list_open)


class Admin(_Wrapper[ordo.Admin]):
    """See `ordo.Admin`."""

    create_interface = _blocking(ordo.Admin.create_interface)
    get_interface = _blocking(ordo.Admin.get_interface)
    list_interfaces = _blocking(ordo.Admin.list_interfaces)
    update_interface = _blocking(ordo.Admin.update_interface)
    pause_interface = _blocking(ordo.Admin.pause_interface)
    drain_interface = _blocking(ordo.Admin.drain_interface)
    resume_interface = _blocking(ordo.Admin.resume_interface)
    set_first_sequence = _blocking(ordo.Admin.set_first_sequence)
    switch_back = _blocking(ordo.Admin.switch_back)
    switch_over = _blocking(ordo.Admin.switch_over)
    delete_interface = _blocking(ordo.Admin.delete_interface)
    cluster_status = _blocking(ordo.Admin.cluster_status)
    problems = _blocking(ordo.Admin.problems)
    why = _blocking(ordo.Admin.why)
    get_message = _blocking(ordo.Admin.get_message)
    list_dead_letters = _blocking(ordo.Admin.list_dead_letters)
    get_dead_letter = _blocking(ordo.Admin.get_dead_letter)
    redrive_dead_letter = _blocking(ordo.Admin.redrive_dead_letter)
    discard_dead_letter = _blocking(ordo.Admin.discard_dead_letter)
    resume_delivery = _blocking(ordo.Admin.resume_delivery)
    hold_delivery = _blocking(ordo.Admin.hold_delivery)
    end_delivery_hold = _blocking(ordo.Admin.end_delivery_hold)

    def on_behalf_of(self, actor: str, why: str) -> Admin:
        """Returns an Admin that records a reason in the audit trail. `actor` counts only without an identity."""
        return Admin(self._loop, self._inner.on_behalf_of(actor, why))


class Client(_Wrapper[ordo.Client]):
    """See `ordo.Client`. If it is left open, the program's exit waits up to 30 s for its queued messages."""

    def __init__(
        self,
        addresses: str | Iterable[str] | None = None,
        *,
        credentials: ordo.Credentials | None = None,
        timeout: Duration = 10.0,
        min_incarnation: int | None = None,
        tracer_provider: TracerProvider | None = None,
    ) -> None:
        inner = ordo.Client(
            addresses,
            credentials=credentials,
            timeout=timeout,
            min_incarnation=min_incarnation,
            tracer_provider=tracer_provider,
        )
        super().__init__(_Loop(inner._cluster), inner)
        self.admin = Admin(self._loop, inner.admin)
        self.orders = Orders(self._loop, inner.orders)

    producer = _wrapping(Producer, ordo.Client.producer)
    worker = _wrapping(Worker, ordo.Client.worker)
    consumer = _wrapping(Consumer, ordo.Client.consumer)
    watch = _wrapping(Watch, ordo.Client.watch)

    @property
    def incarnation(self) -> int:
        return self._inner.incarnation

    def close(self, timeout: Duration | None = None) -> None:
        """Stops workers, consumers and watches, then waits for the producers' messages, for at most `timeout`."""
        # Checked here, because an error below stops the loop with the messages still queued.
        seconds = None if timeout is None else to_seconds("timeout", timeout)
        if not self._loop.closed:
            closing = self._loop.submit(lambda: self._inner.close(seconds), awaits=True)
            try:
                _result(closing)
            finally:
                self._loop.close()

    def __enter__(self) -> Client:
        return self

    def __exit__(self, kind: object, *exception: object) -> None:
        self.close(None if kind is None else FLUSH_AFTER_ERROR)
