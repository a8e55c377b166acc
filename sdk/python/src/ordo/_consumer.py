"""Receives each interface's messages in order, under a grant."""

import asyncio
import contextlib
import contextvars
import functools
import inspect
import logging
import math
import time
from collections import OrderedDict, deque
from collections.abc import Awaitable, Callable
from typing import NamedTuple

from . import _lease
from . import _pb as pb
from . import _values as values
from ._cluster import Cluster
from ._delivery import Answer, Delivery, Position, SkipMarker
from ._enums import Reason
from ._errors import ClosedError, Failure, OrdoError, RefusedError
from ._handlers import Handler, Threads
from ._outages import is_outage
from ._pauses import OutagePauses
from ._positions import CheckSchedule, Positions, PositionStore
from ._prefix import OfferedSubscription, OfferFilter, Offers, PrefixSubscription
from ._session import Service, Session
from ._subscription import Key, Subscription
from ._tasks import RareWarning, Signal, cancel
from ._values import FRAME_SUBSCRIPTIONS_MAX, Duration

log = logging.getLogger("ordo")

DeliveryHandler = Callable[[Delivery], Answer | Awaitable[Answer | None] | None]
SkipHandler = Callable[[SkipMarker], Answer | Awaitable[Answer | None] | None]
ErrorHandler = Callable[[Subscription, OrdoError], object]

_HEARTBEAT_EVERY = 1.0
_HEARTBEAT_WITHOUT_LEASE = 0.2
# Early enough to reach another node before deliveries in flight must be aborted.
_SILENCE_MAX = 4.0
# Timers stand still while the system is suspended, so the lease is also polled.
_LEASE_POLL = 0.25
_ACK_PAUSE = 0.002
_ASK_PAUSE = 2.0
_CAP_PAUSE = 60.0
# While closing: the time for revoked handlers to end, and for each exchange with the leader.
_LET_GO_WITHIN = 1.0
_RETURN_WITHIN = 5.0
# Subscriptions that start in one turn of the event loop, so that heartbeats get theirs.
_STARTS_MAX = 128


class _Heartbeat(NamedTuple):
    number: int
    at: float
    lease_time: float


class Consumer(Session[pb.DeliverResponse], Service):
    """Handles each subscription in order, and different ones concurrently. Create it with `Client.consumer`."""

    def __init__(
        self,
        cluster: Cluster,
        *,
        name: str,
        threads: int,
        close_max: Duration,
        exception_text: bool,
        on_error: ErrorHandler | None,
        is_outage: Callable[[BaseException], bool] = is_outage,
    ) -> None:
        super().__init__(cluster, "DeliveryService/Deliver", pb.DeliverResponse, _SILENCE_MAX)
        self._name = values.to_name("name", name, 0)
        self._threads = Threads(values.to_int("threads", threads, 1, values.CREDITS_MAX))
        self._close_max = values.to_seconds("close_max", close_max)
        self._exception_text = exception_text
        if on_error is not None and (not callable(on_error) or inspect.iscoroutinefunction(on_error)):
            raise TypeError("on_error: expected a plain function that takes the subscription and the error")
        self._on_error = on_error
        if not callable(is_outage) or inspect.iscoroutinefunction(is_outage):
            raise TypeError("is_outage: expected a plain function that takes the exception")
        self._is_outage = is_outage
        self._pauses = OutagePauses()
        self._error: OrdoError | None = None
        self._lease = _lease.Lease()
        self._progress = Signal()
        self._offers = Offers(self)
        self._positions = Positions(self)
        self._check_due = False
        self._check_schedule = CheckSchedule()
        self._warn_of_limit = RareWarning()

        self._last_number = 0
        self._numbers_in_use: set[int] = set()
        self._subscriptions: dict[int, Subscription] = {}
        self._latest: dict[Key, Subscription] = {}
        self._ready: OrderedDict[Subscription, None] = OrderedDict()
        self._busy: set[Subscription] = set()
        # Subscriptions that had a grant when their stream ended, until the next stream reports their state.
        self._interrupted: set[Subscription] = set()
        self._starting = self._ack_timer_set = False

        # These belong to the current stream.
        self._to_subscribe: deque[Subscription] = deque()
        self._to_answer: OrderedDict[Subscription, None] = OrderedDict()
        self._to_unsubscribe: deque[int] = deque()
        self._postponed: deque[tuple[float, Subscription]] = deque()
        self._unanswered: deque[pb.Answer] = deque()
        self._heartbeats: deque[_Heartbeat] = deque()
        self._heartbeat = 0
        self._heartbeat_at = 0.0
        self._heartbeat_due = False

    def on[H: DeliveryHandler](
        self,
        *interfaces: str,
        destination: str = "default",
        position: Position | None = None,
        position_store: PositionStore | None = None,
        on_skip: SkipHandler | None = None,
        credits: int = 0,
        credit_bytes: int = 0,
        receiver: str = "",
    ) -> Callable[[H], H]:
        """Returns a decorator that subscribes a handler to each of the interfaces. See `subscribe`."""
        if not values.to_names("interfaces", interfaces):
            raise ValueError("interfaces: give at least one name")
        if position is not None and len(interfaces) > 1:
            raise ValueError(f"position: belongs to one interface, but {len(interfaces)} are given")

        def register(handler: H) -> H:
            for interface in interfaces:
                self.subscribe(
                    interface,
                    handler,
                    destination=destination,
                    position=position,
                    position_store=position_store,
                    on_skip=on_skip,
                    credits=credits,
                    credit_bytes=credit_bytes,
                    receiver=receiver,
                )
            return handler

        return register

    def subscribe(
        self,
        interface: str,
        handler: DeliveryHandler,
        *,
        destination: str = "default",
        position: Position | None = None,
        position_store: PositionStore | None = None,
        on_skip: SkipHandler | None = None,
        credits: int = 0,
        credit_bytes: int = 0,
        receiver: str = "",
    ) -> Subscription:
        """Adds a subscription, before or after the start. While another consumer has the grant, it waits in line.

        Args:
            handler: Takes a Delivery, and returns None to acknowledge it, or an Answer. An exception counts as a retry.
                A coroutine runs on the event loop, and a plain function in a thread.
            position: The last delivery that the receiver has stored. It counts as an acknowledgment.
            position_store: For a receiver that stores the position of every message that it acknowledges. It is read
                before subscribing, unless `position` is given. The leader also asks for it while nothing is delivered,
                and holds the destination if the receiver has lost messages.
            on_skip: Takes each SkipMarker, in its place in the order. Without it, they are acknowledged.
            credits: The most unacknowledged deliveries. 0 is as many as the destination allows.
            credit_bytes: No further delivery is sent while the payloads of the unacknowledged ones have this many
                bytes or more. 0 is no limit.
            receiver: The system that gets the messages. Subscriptions with the same name share one circuit breaker,
                also across consumers. Viewers see it. Without it, this consumer has one for each destination's name.
        """
        skips = None if on_skip is None else Handler(on_skip)
        store = None if position_store is None else Handler(position_store, "position_store", 2)
        number = self._next_number()
        new = Subscription(
            self,
            number,
            interface,
            destination,
            Handler(handler),
            skips,
            position,
            credits,
            credit_bytes,
            receiver,
            store,
        )
        return self._add(new)

    def subscribe_prefix(
        self,
        prefix: str,
        handler: DeliveryHandler,
        *,
        destination: str = "default",
        position_store: PositionStore | None = None,
        accept: OfferFilter | None = None,
        idle_after: Duration = 60.0,
        on_skip: SkipHandler | None = None,
        credits: int = 0,
        credit_bytes: int = 0,
        receiver: str = "",
    ) -> Subscription:
        """Owns a destination of all interfaces under a prefix, or stands by for its owner.

        Each interface is handled as by `subscribe` while it has something to deliver. The result has the prefix as its
        `interface`, and the state "granted" while it owns that. Closing it returns the prefix and the grants.

        Args:
            accept: Takes an Offer, and runs like a handler. It returns False to yield the destination to a shorter
                prefix or a subscription by name, until the next reconnect. If it fails, it is called again within 10 s.
            idle_after: How long an interface keeps its grant without a delivery; at least 1 s.
        """
        skips = None if on_skip is None else Handler(on_skip)
        store = None if position_store is None else Handler(position_store, "position_store", 2)
        number = self._next_number()
        new = PrefixSubscription(
            self, number, prefix, destination, Handler(handler), skips, None, credits, credit_bytes, receiver, store
        )
        new._set_offer_options(accept, idle_after)
        return self._add(new)

    def check_positions(self) -> None:
        """Has the leader check all positions in this consumer's stores, and does not wait. Any thread may call it.

        The consumer does that by itself every five minutes and after each outage of the receiver. Call it if you learn
        of a failover sooner.
        """
        self._check_due = True
        if self._task is not None:
            with contextlib.suppress(RuntimeError):  # The loop is closed.
                self._task.get_loop().call_soon_threadsafe(self._sendable.set)

    def _next_number(self) -> int:
        """Subscription numbers have 32 bits: 4,294,967,295 is followed by 1, or by 2 if 1 is still in use."""
        while True:
            self._last_number = self._last_number % values.UINT32_MAX + 1
            if self._last_number not in self._numbers_in_use:
                return self._last_number

    def _add(self, new: Subscription) -> Subscription:
        if self._stopping:
            raise ClosedError("the consumer is closed")
        if isinstance(offered := self._latest.get(new._key), OfferedSubscription):
            # Subscribing by name must not depend on whether a prefix is serving the interface at this moment.
            offered.close()
        earlier = self._latest.get(new._key)
        if earlier is not None and not earlier._closing:
            raise ValueError(
                f"this consumer already subscribes to the destination {new.destination!r} of {new.interface!r}"
            )
        self._latest[new._key] = new
        self._numbers_in_use.add(new._number)
        if earlier is None:
            self._activate(new)
        else:
            # It would be handed the delivery that the earlier one is still handling.
            earlier._successor = new
        return new

    async def close(self) -> None:
        """Finishes the deliveries in flight, and returns the grants. Raises the error that stopped it, if any.

        Without it, the next consumer waits 6 s, and a message in flight counts as a repeat. A handler must use `stop`
        instead, or it would wait for itself.
        """
        await self._finish(None)

    def _request_stop(self) -> None:
        self._progress.set()

    async def _main(self) -> None:
        self._context = contextvars.copy_context()
        stream, deadlines = asyncio.create_task(self._keep_stream()), asyncio.create_task(self._enforce_lease())
        stream.add_done_callback(lambda _: self._progress.set())
        try:
            await self._until(lambda: self._stopping or stream.done(), math.inf)
            self._stopping = True
            if not stream.done():
                await self._until(lambda: not self._busy, self._close_max)
            self._revoke_all()
            await self._until(lambda: not self._busy, _LET_GO_WITHIN)
            if stream.done():
                stream.result()
            await self._return_grants()
            if self._error is not None:
                raise self._error
        finally:
            self._stopping = True
            self._revoke_all()
            self._threads.close()
            self._positions.threads.close()
            try:
                await cancel(stream, deadlines, *self._offers.tasks.values(), *self._positions.tasks)
            finally:
                for subscription in self._latest.values():
                    subscription.state = "ended"

    async def _until(self, condition: Callable[[], object], timeout: float) -> bool:
        deadline = time.monotonic() + timeout
        while not condition():
            if time.monotonic() >= deadline:
                return False
            await self._progress.wait(deadline - time.monotonic())
        return True

    async def _return_grants(self) -> None:
        # Acknowledgments first: if the stream ends now, the next one still names the positions.
        if not await self._until(
            lambda: not (self._interrupted or self._to_answer or self._unanswered), _RETURN_WITHIN
        ):
            log.warning("closing without a leader's confirmation; the last messages may be delivered again")
            return
        for subscription in self._busy:
            log.warning("closing while the handler of %r still runs; its grant is left to expire", subscription)
        for subscription in list(self._subscriptions.values()):
            self._unsubscribe(subscription)
        await self._until(lambda: len(self._subscriptions) <= len(self._busy), _RETURN_WITHIN)

    async def _keep_stream(self) -> None:
        while True:
            while not self._subscriptions:
                await self._changed.wait()
            failure = await self._exchange()
            if failure is not None and failure.final:
                error = failure.as_error(RefusedError, "refused")
                for subscription in self._latest.values():
                    subscription.error = error
                raise error

    async def _enforce_lease(self) -> None:
        while True:
            left = self._lease.left()
            if left <= 0:
                self._revoke_all()
            await asyncio.sleep(left if 0 < left < _LEASE_POLL else _LEASE_POLL)

    def _revoke_all(self) -> None:
        for subscription in self._busy:
            subscription._revoke()

    def _activate(self, subscription: Subscription) -> None:
        self._subscriptions[subscription._number] = subscription
        self._to_subscribe.append(subscription)
        self._sendable.set()
        self._changed.set()
        self._release_if_closed(subscription)

    def _unsubscribe(self, subscription: Subscription) -> None:
        if not subscription._closing:
            subscription._closing = True
            self._release_if_closed(subscription)

    def _release_if_closed(self, subscription: Subscription) -> None:
        if not subscription._closing or subscription in self._busy or subscription._number not in self._subscriptions:
            return
        if subscription._on_stream:
            self._to_unsubscribe.append(subscription._number)
            self._sendable.set()
            return
        del self._subscriptions[subscription._number]
        self._numbers_in_use.remove(subscription._number)
        self._pauses.forget(subscription._dependency, subscription._number)
        self._interrupted.discard(subscription)
        subscription.state = "ended"
        if subscription._successor is not None:
            self._activate(subscription._successor)
        else:
            del self._latest[subscription._key]
        self._offers.released(subscription)
        self._progress.set()

    def _fail(self, subscription: Subscription, failure: Failure) -> None:
        place = f"{subscription.interface!r} ({subscription.destination})"
        subscription.error = error = failure.as_error(RefusedError, f"the subscription to {place} ended")
        subscription._revoke()
        subscription._drop_grant()
        subscription.close()
        if self._on_error is None:
            self._error = self._error or error
            self._stopping = True
            self._progress.set()
        else:
            log.error("%s", error)
            asyncio.get_running_loop().call_soon(self._on_error, subscription, error)

    def _may_begin(self) -> bool:
        return not self._stopping and self._lease.may_begin()

    def _schedule(self, subscription: Subscription) -> None:
        if subscription._queue and not subscription._closing and subscription not in self._busy:
            self._ready[subscription] = None
            self._start_soon()

    def _start_soon(self) -> None:
        if self._ready and not self._starting:
            self._starting = True
            asyncio.get_running_loop().call_soon(self._start_ready)

    def _start_ready(self) -> None:
        """A subscription has a task only while it has deliveries."""
        self._starting = False
        if not self._may_begin():
            return  # The next echo tries again.
        loop, now = asyncio.get_running_loop(), time.monotonic()
        for _ in range(min(len(self._ready), _STARTS_MAX)):
            subscription, _ = self._ready.popitem(last=False)
            if now < subscription._not_before:
                loop.call_later(subscription._not_before - now, self._schedule, subscription)
            elif not subscription._closing:
                self._busy.add(subscription)
                # The current context may be that of a handler which has called `subscribe`.
                subscription._task = self._context.run(loop.create_task, subscription._handle_queue())
                subscription._task.add_done_callback(functools.partial(self._task_ended, subscription))
        self._start_soon()

    def _task_ended(self, subscription: Subscription, task: asyncio.Task[None]) -> None:
        self._busy.discard(subscription)
        subscription._task = None
        self._schedule(subscription)
        self._release_if_closed(subscription)
        if self._stopping:
            self._progress.set()

    def _list_answers(self, subscription: Subscription) -> None:
        if not subscription._has_answers():
            return
        self._to_answer[subscription] = None
        if not subscription._queue:
            self._sendable.set()
        elif not self._ack_timer_set:
            # More acknowledgments are coming, and one covers them all.
            self._ack_timer_set = True
            asyncio.get_running_loop().call_later(_ACK_PAUSE, self._ack_pause_ended)

    def _ack_pause_ended(self) -> None:
        self._ack_timer_set = False
        self._sendable.set()

    def _stream_opened(self) -> None:
        self._to_subscribe = deque(self._subscriptions.values())
        self._heartbeat_due, self._heartbeat_at = True, time.monotonic()

    def _next_frame(self) -> pb.DeliverRequest | None:
        to_yield = self._offers.to_yield
        queues = self._to_subscribe, self._to_answer, self._to_unsubscribe, to_yield, self._positions.answers
        if not (self._heartbeat_due or self._check_due or any(queues)):
            return None
        frame = pb.DeliverRequest(positions=self._positions.answers)
        self._positions.answers.clear()
        if self._check_due:
            self._check_due = False
            frame.check_positions = True
        if self._heartbeat_due:
            self._heartbeat_due, self._heartbeat_at = False, time.monotonic()
            frame.heartbeat = self._heartbeat = self._heartbeat + 1
            self._heartbeats.append(_Heartbeat(self._heartbeat, self._heartbeat_at, _lease.now()))
            self._changed.set()
        for _ in range(min(len(self._to_subscribe), FRAME_SUBSCRIPTIONS_MAX)):
            subscription = self._to_subscribe.popleft()
            # One that is closing keeps its grant for as long as its handler runs.
            if subscription._number not in self._subscriptions or subscription.error is not None:
                continue
            if subscription._store is not None and subscription._needs_position:
                self._positions.subscribe(subscription, subscription._store)
            else:
                subscription._on_stream = True
                frame.subscribe.append(subscription._request(self._id, self._name))
        while self._to_answer and len(frame.answers) < FRAME_SUBSCRIPTIONS_MAX - 1:
            answers = self._to_answer.popitem(last=False)[0]._take_answers()
            frame.answers.extend(answers)
            self._unanswered.extend(answers)
        for _ in range(min(len(to_yield), FRAME_SUBSCRIPTIONS_MAX)):
            frame.yields.append(to_yield.popleft())
        if not self._to_answer:
            # A node executes a frame's answers before it ends subscriptions.
            for _ in range(min(len(self._to_unsubscribe), FRAME_SUBSCRIPTIONS_MAX)):
                frame.unsubscribe.append(self._to_unsubscribe.popleft())
        self._check_schedule.apply(frame, time.monotonic())
        if self._stopping:
            self._progress.set()
        return frame

    def _on_response(self, response: pb.DeliverResponse) -> None:
        if response.heartbeat:
            self._on_echo(response.heartbeat)
        for state in response.states:
            if subscription := self._subscriptions.get(state.subscription):
                self._on_state(subscription, state)
        for offer in response.offers:
            self._offers.receive(offer)
        if response.position_queries:
            self._positions.answer(response.position_queries)
        for deliveries in response.deliveries:
            if subscription := self._subscriptions.get(deliveries.subscription):
                if not all(delivery.WhichOneof("content") for delivery in deliveries.deliveries):
                    raise Failure("the node sent a delivery without content")
                subscription._receive(deliveries)
                self._list_answers(subscription)
                self._schedule(subscription)
        for result in response.results:
            self._on_result(result)
        if self._stopping:
            self._progress.set()

    def _on_echo(self, number: int) -> None:
        while self._heartbeats and self._heartbeats[0].number <= number:
            heartbeat = self._heartbeats.popleft()
            if heartbeat.number == number:
                if self._lease.left() <= 0:
                    # Another consumer may have had the grant in between.
                    self._revoke_all()
                self._lease.heartbeat_sent_at = heartbeat.lease_time
                self._start_soon()

    def _on_state(self, subscription: Subscription, state: pb.SubscriptionState) -> None:
        self._interrupted.discard(subscription)
        kind = state.WhichOneof("state")
        if kind == "granted":
            subscription._granted(state.granted)
        elif kind == "owned":
            subscription.state = "granted"
        elif kind is not None:
            subscription._revoke()
            subscription._drop_grant()
            subscription.state = "waiting" if kind == "waiting" else "connecting"
            if kind == "ended":
                subscription._on_stream = False
                self._on_ended(subscription, Failure.of_item(state.ended.reason, state.ended.text))

    def _on_ended(self, subscription: Subscription, end: Failure) -> None:
        if subscription._closing:
            self._release_if_closed(subscription)
        elif (failure := subscription._interpret_end(end)) is None:
            self._unsubscribe(subscription)
        elif failure.reason is Reason.POSITION and not subscription._has_own_position and subscription._history:
            # The interface was created again, so the position that this process remembers is void.
            subscription._history, subscription._handled = None, 0
            self._to_subscribe.append(subscription)
            self._sendable.set()
        elif failure.transient or failure.reason in (Reason.EPOCH, Reason.REPLACED):
            if failure.reason is Reason.NODE_FULL:
                self._warn_of_limit("%r was refused for a limit; retrying: %s", subscription, failure)
            self._postponed.append((self._received_at + _ASK_PAUSE, subscription))
        else:
            self._fail(subscription, failure)

    def _on_result(self, result: pb.AnswerResult) -> None:
        if not self._unanswered:
            raise Failure("the node sent more results than there were answers")
        answer = self._unanswered.popleft()
        subscription = self._subscriptions.get(answer.subscription)
        if subscription is None:
            return
        if not result.reason:
            subscription.checkpoint = result.checkpoint
            return
        if subscription._grant is None or subscription._grant.epoch != answer.epoch:
            return
        failure = Failure.of_item(result.reason, f"answer refused: {result.text}")
        log.warning("sequence %d of %s: %s", answer.sequence, subscription.interface, failure)
        if failure.reason is Reason.CAP_REACHED:
            subscription._answer = answer.sequence, Answer.unavailable(result.text, after=_CAP_PAUSE)
            self._list_answers(subscription)
        elif failure.reason is Reason.PERMISSION_DENIED:
            self._fail(subscription, failure)
        else:
            # The subscription's state is in doubt. A new stream resumes after the last handled delivery.
            raise failure

    def _supervise(self, now: float) -> float:
        while self._postponed and self._postponed[0][0] <= now:
            self._to_subscribe.append(self._postponed.popleft()[1])
            self._sendable.set()
        heartbeat_at = self._heartbeat_at + (_HEARTBEAT_EVERY if self._lease.may_begin() else _HEARTBEAT_WITHOUT_LEASE)
        if now >= heartbeat_at:
            self._heartbeat_due, heartbeat_at = True, math.inf
            self._sendable.set()
        silent_since = self._heartbeats[0].at if self._heartbeats else self._heartbeat_at
        return min(heartbeat_at, self._check_silence(silent_since, now))

    def _stream_ended(self) -> None:
        for pending in (self._to_answer, self._to_unsubscribe, self._postponed, self._unanswered, self._heartbeats):
            pending.clear()
        self._offers.to_yield.clear()
        self._positions.stream_ended()
        for subscription in list(self._subscriptions.values()):
            if subscription.state == "granted" and subscription.error is None:
                self._interrupted.add(subscription)
            subscription._drop_grant()
            subscription._on_stream = False
            subscription.state = "connecting"
            self._release_if_closed(subscription)
        self._progress.set()

    def __repr__(self) -> str:
        return f"<ordo.Consumer name={self._name!r} subscriptions={len(self._subscriptions)}>"
