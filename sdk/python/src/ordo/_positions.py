"""A receiver's stored positions: read before a subscription, and whenever the leader asks."""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from . import _pb as pb
from ._delivery import Position, position_to_wire
from ._handlers import Handler, Threads
from ._subscription import Subscription
from ._tasks import RareWarning, catch_exit, discard_result, within

if TYPE_CHECKING:
    from ._consumer import Consumer

PositionStore = Callable[[str, list[str]], Mapping[str, Position] | Awaitable[Mapping[str, Position]]]
"""Takes a destination and up to 500 interfaces, and returns the committed positions of those that have one, by name."""

_READ_WITHIN = 30.0
# Thousands of subscriptions can start together. Their reads must not flood a database.
_READS_MAX = 16
_RETRY_PAUSE_MIN = 0.1
_RETRY_PAUSE_MAX = 5.0
# A connection pool can hide a failover, so positions are also checked without a reason.
_CHECK_EVERY = 300.0
# For a receiver that keeps failing and recovering.
_CHECK_PAUSE_MIN = 10.0


class CheckSchedule:
    """Decides when the leader is asked to check the stored positions, as in crates/client.

    It follows the frames that a consumer sends. Heartbeats provide one every second, so it needs no timer.
    """

    def __init__(self) -> None:
        # The time of the last check, or else of the first subscription with a store.
        self._checked_at: float | None = None
        self._is_failing = self._has_recovered = False

    def apply(self, frame: pb.DeliverRequest, now: float) -> None:
        """Sets `check_positions` in a frame if a check is due."""
        if self._checked_at is None:
            if any(it.stores_positions for it in frame.subscribe):
                self._checked_at = now
            return
        failures = [it.WhichOneof("answer") in ("retry", "unavailable") for it in frame.answers]
        failures += [it.is_unknown for it in frame.positions]
        if failures:
            self._has_recovered |= self._is_failing and not any(failures)
            self._is_failing = any(failures)
        if now >= self._checked_at + (_CHECK_PAUSE_MIN if self._has_recovered else _CHECK_EVERY):
            frame.check_positions = True
            self._checked_at, self._has_recovered = now, False


class Positions:
    """Reads the stores of a consumer. Its tasks and answers belong to the current stream."""

    def __init__(self, consumer: Consumer) -> None:
        self._consumer = consumer
        self._turns = asyncio.Semaphore(_READS_MAX)
        self._warn = RareWarning()
        # A slow store must not take the threads of the handlers.
        self.threads = Threads(_READS_MAX)
        self.tasks: set[asyncio.Task[None]] = set()
        self.answers: list[pb.StoredPosition] = []

    def subscribe(self, subscription: Subscription, store: Handler) -> None:
        """Reads the position of a new subscription, and then queues its request."""
        self._spawn(self._subscribe(subscription, store))

    def answer(self, queries: Sequence[pb.PositionQuery]) -> None:
        self._spawn(self._answer(queries))

    def stream_ended(self) -> None:
        self.answers.clear()
        for task in self.tasks:
            task.cancel()

    def _spawn(self, work: Coroutine[Any, Any, None]) -> None:
        task = self._consumer._context.run(asyncio.create_task, work)
        self.tasks.add(task)
        task.add_done_callback(self.tasks.discard)
        task.add_done_callback(discard_result)

    async def _subscribe(self, subscription: Subscription, store: Handler) -> None:
        pause = _RETRY_PAUSE_MIN
        while not subscription._closing:
            async with self._turns:
                found = await self._read(store, subscription.destination, [subscription.interface])
            if found is not None:
                subscription._start_after(found.get(subscription.interface))
                # No frame has shown the failed reads to the CheckSchedule.
                if pause > _RETRY_PAUSE_MIN:
                    self._consumer._check_due = True
                self._consumer._to_subscribe.append(subscription)
                self._consumer._sendable.set()
                return
            await asyncio.sleep(pause)
            pause = min(2 * pause, _RETRY_PAUSE_MAX)

    async def _answer(self, queries: Sequence[pb.PositionQuery]) -> None:
        answers = [pb.StoredPosition(is_unknown=True)] * len(queries)
        # Each store and destination, with the indexes of its queries. A store need not be hashable.
        batches: list[tuple[Handler, str, list[int]]] = []
        for index, query in enumerate(queries):
            subscription = self._consumer._subscriptions.get(query.subscription)
            if subscription is None:
                continue
            if subscription._store is None:
                remembered = self._consumer._offers.recall(query, subscription.destination)
                answers[index] = pb.StoredPosition(position=remembered)
                continue
            for store, destination, indexes in batches:
                if (store.function, destination) == (subscription._store.function, subscription.destination):
                    indexes.append(index)
                    break
            else:
                batches.append((subscription._store, subscription.destination, [index]))

        async def read(store: Handler, destination: str, indexes: list[int]) -> None:
            found = await self._read(store, destination, [queries[index].interface for index in indexes])
            if found is not None:
                for index in indexes:
                    answers[index] = pb.StoredPosition(position=found.get(queries[index].interface))

        await asyncio.gather(*(read(*batch) for batch in batches))
        self.answers = answers
        self._consumer._sendable.set()

    async def _read(self, store: Handler, destination: str, interfaces: list[str]) -> dict[str, pb.Position] | None:
        """Returns None if the store cannot be read."""

        async def call() -> Any:
            try:
                return await catch_exit(store.call(self.threads, destination, list(interfaces)))
            except asyncio.CancelledError:
                # `within` reports this only if the store itself raised it, which must not end the caller's task.
                raise RuntimeError("the read was canceled") from None

        try:
            found = await within(_READ_WITHIN, call())
            if isinstance(found, SystemExit):
                self._consumer._stop_for(found)
                return None
            if not isinstance(found, Mapping):
                raise TypeError(f"position_store: returned {type(found).__name__}; allowed: a mapping")
            return {name: position_to_wire(at) for name in interfaces if (at := found.get(name)) is not None}
        except Exception as error:
            cause = repr(error) if self._consumer._exception_text else type(error).__name__
            self._warn("cannot read the stored positions of the destination %r; retrying: %s", destination, cause)
            return None
