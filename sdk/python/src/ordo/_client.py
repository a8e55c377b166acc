"""The entry points: the client, and `run` for programs that consist of workers and consumers."""

# Without it, `inspect.signature` would evaluate `TracerProvider`, which only type checkers import.
from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import threading
from collections.abc import Callable, Iterable, Iterator
from typing import TYPE_CHECKING, Literal

from . import _values as values
from ._admin import Admin
from ._cluster import Cluster
from ._consumer import Consumer, ErrorHandler
from ._credentials import Credentials, variable
from ._orders import Orders
from ._outages import is_outage
from ._producer import FLUSH_AFTER_ERROR, Producer
from ._tasks import catch_exit
from ._values import Duration
from ._watch import Watch
from ._worker import Worker

if TYPE_CHECKING:
    from opentelemetry.trace import TracerProvider


class Client:
    """A client of one cluster. It connects on first use, finds the leader, and follows leader changes.

    A client and its parts belong to one event loop, and are not thread-safe; `ordo.blocking.Client` is. Closing it, or
    leaving `async with`, gracefully stops everything that it created.

    Args:
        addresses: "host:port" of any nodes, as a list or separated by commas. The default is ORDO_CLUSTER, or else
            127.0.0.1:7400.
        credentials: The default is `Credentials.from_environment()`.
        timeout: The time for an administrative or order call, including its retries.
        min_incarnation: Use no node from before the restore that created this incarnation. The default is
            ORDO_MIN_INCARNATION, or else 1.
        tracer_provider: Records OpenTelemetry spans with it, and passes their context on in message headers. Needs the
            package `opentelemetry-api`.
    """

    def __init__(
        self,
        addresses: str | Iterable[str] | None = None,
        *,
        credentials: Credentials | None = None,
        timeout: Duration = 10.0,
        min_incarnation: int | None = None,
        tracer_provider: TracerProvider | None = None,
    ) -> None:
        if addresses is None:
            addresses = os.environ.get("ORDO_CLUSTER", "127.0.0.1:7400")
        listed = addresses.split(",") if isinstance(addresses, str) else addresses
        nodes = [values.to_text("addresses", address).strip() for address in listed]
        if not nodes:
            raise ValueError("addresses: give at least one, as HOST:PORT")
        if not isinstance(credentials, Credentials | None):
            raise TypeError(f"credentials: expected ordo.Credentials, got {type(credentials).__name__}")
        if min_incarnation is None:
            text = variable("ORDO_MIN_INCARNATION") or "1"
            if not text.isdecimal():
                raise ValueError(f"ORDO_MIN_INCARNATION: {text!r} is invalid; allowed: 1 to {values.UINT32_MAX}")
            min_incarnation = int(text)
        self._cluster = Cluster(
            nodes,
            Credentials.from_environment() if credentials is None else credentials,
            values.to_int("min_incarnation", min_incarnation, 1, values.UINT32_MAX),
        )
        if tracer_provider is not None:
            from ._tracing import Tracing

            self._cluster.tracing = Tracing(tracer_provider, self._cluster.server)
        timeout = values.to_seconds("timeout", timeout, positive=True)
        self.admin = Admin(self._cluster, timeout)
        self.orders = Orders(self._cluster, timeout)

    @property
    def incarnation(self) -> int:
        """The highest incarnation that this client has seen. It is 1 until the cluster is restored."""
        return self._cluster.fence.incarnation

    def producer(
        self,
        *,
        name: str = "",
        on_refusal: Literal["retry", "give_up"] = "retry",
        give_up_after: Duration | None = None,
        queue_bytes_max: int = 64 << 20,
        stall_max: Duration = 10.0,
        dedup_messages: int | None = None,
    ) -> Producer:
        """Creates a producer. Keep it: it has its own connection, and order holds only within one producer.

        Args:
            name: Only for a producer that numbers its messages with `producer_sequence`.
            on_refusal: What to do with a message that is refused for now, for example because the window is full:
                send it again, with later ones waiting behind it, or fail it and continue with them.
            give_up_after: Fail unanswered messages once no leader was found for this long. By default they wait.
            queue_bytes_max: The limit for unanswered messages, each counted with 256 more bytes.
            stall_max: How long a node may leave messages unanswered before they are replayed on a new stream.
            dedup_messages: The lowest such setting of its interfaces. By default it is read from each interface.
        """
        return Producer(
            self._cluster,
            name=name,
            on_refusal=on_refusal,
            give_up_after=give_up_after,
            queue_bytes_max=queue_bytes_max,
            stall_max=stall_max,
            dedup_messages=dedup_messages,
        )

    def worker(
        self,
        *,
        name: str = "worker",
        prefix: str = "",
        concurrency: int = 64,
        extend_max: Duration = 600.0,
        drain_max: Duration = 30.0,
        exception_text: bool = False,
    ) -> Worker:
        """Creates a worker. Add handlers with `@worker.stage(NAME)`, then run it.

        Args:
            name: What operators see.
            prefix: Work only for interfaces whose names begin with it.
            concurrency: The most assignments that it has at once, which are its credits.
            extend_max: How long the lease of a running handler is extended. Then the handler is dropped, and an attempt
                is counted. With 0, only `Assignment.extend` extends leases, and no handler is dropped.
            drain_max: How long a draining worker looks for a leader to take its last reports.
            exception_text: Report and log the text of a handler's exception, which may hold patient data.
        """
        return Worker(
            self._cluster,
            name=name,
            prefix=prefix,
            concurrency=concurrency,
            extend_max=extend_max,
            drain_max=drain_max,
            exception_text=exception_text,
        )

    def consumer(
        self,
        *,
        name: str = "consumer",
        threads: int = 256,
        close_max: Duration = 10.0,
        exception_text: bool = False,
        on_error: ErrorHandler | None = None,
        is_outage: Callable[[BaseException], bool] = is_outage,
    ) -> Consumer:
        """Creates a consumer. Add handlers with `@consumer.on(INTERFACE)` or `subscribe`, then run it.

        Args:
            name: What operators see.
            threads: The most plain functions that run at once. Coroutines have no limit.
            close_max: How long closing waits for deliveries in flight before it revokes them.
            exception_text: Report and log the text of a handler's exception, which may hold patient data.
            on_error: Called on the event loop when the cluster ends one subscription, for example for an unknown
                interface. The others continue. Without it, the consumer stops and raises the error.
            is_outage: Says whether a handler's exception is an outage, which counts no attempt.
        """
        return Consumer(
            self._cluster,
            name=name,
            threads=threads,
            close_max=close_max,
            exception_text=exception_text,
            on_error=on_error,
            is_outage=is_outage,
        )

    def watch(self, prefix: str = "", *, cursor: str = "") -> Watch:
        """Watches the interfaces whose names begin with `prefix`.

        An empty cursor means from now on, and "0" means everything that is retained.
        """
        return Watch(self._cluster, prefix, cursor)

    async def close(self, timeout: Duration | None = None) -> None:
        """Stops workers, consumers and watches, then waits for the producers' messages, for at most `timeout`.

        Raises the error of a worker or consumer that has failed unnoticed.
        """
        await self._cluster.close(None if timeout is None else values.to_seconds("timeout", timeout))

    async def __aenter__(self) -> Client:
        return self

    async def __aexit__(self, kind: object, *exception: object) -> None:
        await self.close(None if kind is None else FLUSH_AFTER_ERROR)

    def __repr__(self) -> str:
        return f"<ordo.Client addresses={self._cluster.addresses}>"


def run(*services: Worker | Consumer) -> None:
    """Runs workers and consumers in a new event loop until SIGINT or SIGTERM, then closes their clients gracefully.

    A second signal ends the process immediately. If one of them stops, all do, and its error is raised.
    """
    if not services:
        raise ValueError("services: give at least one worker or consumer")
    for service in services:
        if not isinstance(service, Worker | Consumer):
            raise TypeError(
                f"services: expected workers or consumers of ordo.Client, got {type(service).__name__}; those of"
                " ordo.blocking.Client have their own `run` method"
            )
    asyncio.run(serve(services))


async def serve(services: tuple[Worker | Consumer, ...]) -> None:
    loop = asyncio.get_running_loop()
    stop = asyncio.Event()
    with on_termination(lambda: loop.call_soon_threadsafe(stop.set)):
        try:
            for service in services:
                service.start()
                service._start().add_done_callback(lambda _: stop.set())
            await stop.wait()
        finally:
            clusters = {service._cluster for service in services}
            closing = (catch_exit(cluster.close(None)) for cluster in clusters)
            results = await asyncio.gather(*closing, return_exceptions=True)
    for result in results:
        if result is not None:
            raise result


@contextlib.contextmanager
def on_termination(stop: Callable[[], object]) -> Iterator[None]:
    """Calls `stop` at the first SIGINT or SIGTERM. The second has its default effect. Only for the main thread."""
    is_main = threading.current_thread() is threading.main_thread()
    numbers = (signal.SIGINT, signal.SIGTERM) if is_main else ()

    def handle(*_: object) -> None:
        for number in numbers:
            signal.signal(number, signal.SIG_DFL)
        stop()

    before = {number: signal.signal(number, handle) for number in numbers}
    try:
        yield
    finally:
        for number, handler in before.items():
            signal.signal(number, signal.SIG_DFL if handler is None else handler)
