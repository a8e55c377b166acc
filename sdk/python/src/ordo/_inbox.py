"""Passes messages from a program's threads to a producer without waiting for its event loop.

A thread that waited for the loop after each message would send each one in a frame of its own.
"""

import asyncio
import contextlib
import contextvars
import threading
from collections import deque
from collections.abc import Callable

from ._producer import Producer
from ._send_queues import Accepted, Entry

# Bounds how long emptying the inbox keeps the event loop from sending, and from heartbeats.
_MESSAGES_MAX = 1000

type OnQueued = Callable[[asyncio.Future[Accepted]], None]


class Inbox:
    """Holds messages that certainly fit into the producer's queue, until the event loop adds them to it.

    `schedule` runs a function on that loop, before anything that is scheduled later. A later `send`, `flush` or `close`
    therefore comes after these messages.
    """

    def __init__(self, producer: Producer, schedule: Callable[[Callable[[], None]], object]) -> None:
        self._producer = producer
        self._schedule = schedule
        # Only callers take it. A signal handler may wait for the loop while its thread holds the lock.
        self._lock = threading.RLock()
        self._messages: deque[tuple[str, Entry, OnQueued, contextvars.Context]] = deque()
        self._is_scheduled = False
        # Callers write one total and the loop writes the other.
        self._offered_bytes = self._queued_bytes = 0

    def offer(self, interface: str, entry: Entry, on_queued: OnQueued) -> bool:
        """Takes the message, unless the caller has to wait for the loop. `on_queued` gets the receipt there."""
        with self._lock:
            offered_bytes = self._offered_bytes + entry.size
            if len(self._messages) >= _MESSAGES_MAX or not self._producer._has_room(offered_bytes - self._queued_bytes):
                return False
            # The context has the caller's span.
            self._messages.append((interface, entry, on_queued, contextvars.copy_context()))
            if not self._is_scheduled:
                try:
                    self._is_scheduled = True
                    self._schedule(self._empty)
                except BaseException:
                    self._is_scheduled = False
                    with contextlib.suppress(IndexError):
                        self._messages.pop()
                    raise
            self._offered_bytes = offered_bytes
            return True

    def _empty(self) -> None:
        # A message that arrives from now on schedules another call.
        self._is_scheduled = False
        for _ in range(len(self._messages)):
            interface, entry, on_queued, context = self._messages.popleft()
            size = entry.size
            try:
                receipt = context.run(self._producer._push, interface, entry)
            except Exception as error:  # For example, another thread has closed the producer.
                receipt = asyncio.get_running_loop().create_future()
                receipt.set_exception(error)
            self._queued_bytes += size
            on_queued(receipt)
