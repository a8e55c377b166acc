"""Subscriptions to a prefix, which turn the leader's offers into subscriptions by name."""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING
from uuid import UUID

from . import _pb as pb
from . import _values as values
from ._enums import Reason
from ._errors import Failure
from ._handlers import Handler, describe_failure, log
from ._subscription import Key, Subscription
from ._tasks import discard_result

if TYPE_CHECKING:
    from ._consumer import Consumer

# Thousands of interfaces can be offered at once. Their callbacks must not flood a database.
_CALLBACKS_MAX = 16


@dataclass(frozen=True, slots=True)
class Offer:
    """A destination that waits for the owner of its prefix. See `Consumer.subscribe_prefix`."""

    interface: str
    interface_id: UUID
    destination: str


OfferFilter = Callable[[Offer], bool | Awaitable[bool]]


class PrefixSubscription(Subscription):
    """Owns the prefix in `interface`. It gets no deliveries, and holds the options for the offered interfaces."""

    _is_prefix = True

    def _set_offer_options(self, accept: OfferFilter | None, idle_after: values.Duration) -> None:
        self._accept = None if accept is None else Handler(accept, "accept")
        self._idle_ms = values.to_ms("idle_after", idle_after, values.UINT32_MAX)
        if self._idle_ms < 1000:
            raise ValueError(f"idle_after: {self._idle_ms / 1000} s is out of range; allowed: 1 or more")

    def close(self) -> None:
        super().close()
        for subscription in list(self._consumer._subscriptions.values()):
            if isinstance(subscription, OfferedSubscription) and subscription._prefix is self:
                subscription.close()

    def _takes_offers(self) -> bool:
        return self.state == "granted" and not self._closing and not self._consumer._stopping

    def _request(self, consumer_id: bytes, name: str) -> pb.Subscribe:
        request = super()._request(consumer_id, name)
        request.prefix, request.interface = self.interface, ""
        return request


class OfferedSubscription(Subscription):
    """Follows an offer, and lasts until its destination is idle."""

    def __init__(self, prefix: PrefixSubscription, interface: str) -> None:
        super().__init__(
            prefix._consumer,
            prefix._consumer._next_number(),
            interface,
            prefix.destination,
            prefix._handler,
            prefix._on_skip,
            None,
            prefix._credits,
            prefix._credit_bytes,
            prefix._receiver,
            prefix._store,
        )
        self._prefix = prefix

    def _request(self, consumer_id: bytes, name: str) -> pb.Subscribe:
        request = super()._request(consumer_id, name)
        request.idle_ms = self._prefix._idle_ms
        return request

    def _interpret_end(self, failure: Failure) -> Failure | None:
        if failure.reason is Reason.POSITION and self._store is not None:
            # The other interfaces go on, and the next offer reads the store again.
            log.warning("%s waits until its stored position is corrected or deleted: %s", self.interface, failure.text)
        if failure.reason in (Reason.UNKNOWN_INTERFACE, Reason.UNKNOWN_DESTINATION, Reason.POSITION):
            self._history = None
            return None
        # The leader gives no reason if the destination is idle, or the prefix has passed to another consumer.
        return None if failure.reason is Reason.UNSPECIFIED else failure


class Offers:
    """Answers the offers for all prefixes of a consumer, one at a time for each destination."""

    def __init__(self, consumer: Consumer) -> None:
        self._consumer = consumer
        self._callbacks = asyncio.Semaphore(_CALLBACKS_MAX)
        self.tasks: dict[Key, asyncio.Task[None]] = {}
        self.to_yield: deque[pb.Offer] = deque()
        # Offers that wait for the end of their destination's previous offer or subscription.
        self._kept: dict[Key, tuple[PrefixSubscription, Offer]] = {}
        # The incarnation and last sequence of each idle destination, by interface id and destination name.
        self._idle: dict[tuple[bytes, str], tuple[int, int]] = {}

    def receive(self, wire: pb.Offer) -> None:
        prefix = self._consumer._subscriptions.get(wire.subscription)
        if isinstance(prefix, PrefixSubscription):
            key = Key(wire.interface, prefix.destination)
            self._kept[key] = prefix, Offer(wire.interface, UUID(bytes=wire.interface_id), prefix.destination)
            self._start(key)

    def recall(self, query: pb.PositionQuery, destination: str) -> pb.Position | None:
        """The last position of a destination without a store, whether it is subscribed to or idle."""
        live = self._consumer._latest.get(Key(query.interface, destination))
        position = None if live is None else live._position()
        if position is not None and position.interface_id == query.interface_id:
            return position if position.sequence else None
        if idle := self._idle.get((query.interface_id, destination)):
            return pb.Position(interface_id=query.interface_id, incarnation=idle[0], sequence=idle[1])
        return None

    def released(self, subscription: Subscription) -> None:
        """Called when a subscription has ended and its handler has finished, so that its position is final."""
        is_remembered = isinstance(subscription, OfferedSubscription) and subscription._store is None
        if is_remembered and (position := subscription._position()) is not None and position.sequence:
            self._idle[position.interface_id, subscription.destination] = position.incarnation, position.sequence
        self._start(subscription._key)

    def _start(self, key: Key) -> None:
        def ended(task: asyncio.Task[None]) -> None:
            discard_result(task)
            del self.tasks[key]
            self._start(key)

        if key in self._kept and key not in self.tasks and key not in self._consumer._latest:
            prefix, offer = self._kept.pop(key)
            if prefix._takes_offers():
                self.tasks[key] = self._consumer._context.run(asyncio.create_task, self._try_answer(key, prefix, offer))
                self.tasks[key].add_done_callback(ended)

    async def _try_answer(self, key: Key, prefix: PrefixSubscription, offer: Offer) -> None:
        try:
            async with self._callbacks:
                if prefix._takes_offers():
                    await self._answer(key, prefix, offer)
        except asyncio.CancelledError, KeyboardInterrupt, GeneratorExit:
            raise
        except SystemExit as error:
            self._consumer._stop_for(error)
        except BaseException as error:
            # The destination gets nothing for now. The leader repeats an unanswered offer within 10 s.
            describe_failure(error, offer, self._consumer._exception_text)

    async def _answer(self, key: Key, prefix: PrefixSubscription, offer: Offer) -> None:
        accepted = True if prefix._accept is None else await prefix._accept.call(self._consumer._threads, offer)
        if not isinstance(accepted, bool):
            raise TypeError(f"accept: returned {type(accepted).__name__}; allowed: True or False")
        if not prefix._takes_offers():
            return
        interface_id = offer.interface_id.bytes
        if not accepted:
            wire = pb.Offer(subscription=prefix._number, interface=offer.interface, interface_id=interface_id)
            self.to_yield.append(wire)
            self._consumer._sendable.set()
        elif key in self._consumer._latest:
            # The application has subscribed by name while a callback ran.
            self._kept.setdefault(key, (prefix, offer))
        else:
            subscription = OfferedSubscription(prefix, offer.interface)
            remembered = self._idle.pop((interface_id, offer.destination), None)
            if prefix._store is None and remembered is not None:
                incarnation, subscription._handled = remembered
                subscription._history = interface_id, incarnation
            self._consumer._add(subscription)
