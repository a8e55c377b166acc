"""Passes messages from a program's threads to a producer without waiting for its event loop.

A thread that waited for the loop after each message would send each one in a frame of its own.
"""

import asyncio
import contextvars
import threading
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
        self._lock = threading.Lock()
        self._messages: list[tuple[str, Entry, OnQueued, contextvars.Context]] = []
        self._bytes = 0

    def offer(self, interface: str, entry: Entry, on_queued: OnQueued) -> bool:
        """Takes the message, unless the caller has to wait for the loop. `on_queued` gets the receipt there."""
        with self._lock:
            if len(self._messages) >= _MESSAGES_MAX or not self._producer._has_room(self._bytes + entry.size):
                return False
            if not self._messages:
                self._schedule(self._empty)
            # The context has the caller's span.
            self._messages.append((interface, entry, on_queued, contextvars.copy_context()))
            self._bytes += entry.size
            return True

    def _empty(self) -> None:
        with self._lock:
            for interface, entry, on_queued, context in self._messages:
                try:
                    receipt = context.run(self._producer._push, interface, entry)
                except Exception as error:  # For example, another thread has closed the producer.
                    receipt = asyncio.get_running_loop().create_future()
                    receipt.set_exception(error)
                on_queued(receipt)
            self._messages.clear()
            self._bytes = 0
