"""Small asyncio tools."""

import asyncio
import contextlib
import logging
import math
import time
from collections.abc import Awaitable, Coroutine
from typing import Any

log = logging.getLogger("ordo")


class Signal:
    """Wakes one waiting task. A `set` while nobody waits ends the next wait."""

    def __init__(self) -> None:
        self._is_set = False
        self._waiter: asyncio.Future[None] | None = None

    def set(self) -> None:
        if not self._is_set:
            self._is_set = True
            if self._waiter is not None and not self._waiter.done():
                self._waiter.set_result(None)

    async def wait(self, timeout: float = math.inf) -> None:
        if not self._is_set:
            loop = asyncio.get_running_loop()
            self._waiter = loop.create_future()
            timer = None if timeout == math.inf else loop.call_later(timeout, self.set)
            try:
                await self._waiter
            finally:
                if timer is not None:
                    timer.cancel()
        self._is_set = False


class RareWarning:
    """Logs at most one warning in 30 s."""

    def __init__(self) -> None:
        self._next_at = -math.inf

    def __call__(self, text: str, *arguments: object) -> None:
        now = time.monotonic()
        if now >= self._next_at:
            self._next_at = now + 30
            log.warning(text, *arguments)


async def within[T](seconds: float, work: Coroutine[Any, Any, T]) -> T:
    """Raises TimeoutError after `seconds`. For the application's code, which gets a task of its own.

    Under `asyncio.timeout`, such code could change the caller's context variables or swallow the caller's cancellation.
    """
    task = asyncio.create_task(work)
    try:
        await asyncio.wait([task], timeout=seconds)
        if not task.done():
            raise TimeoutError
        return task.result()
    finally:
        await cancel(task)


async def catch_exit[T](work: Awaitable[T]) -> T | SystemExit:
    """Returns a SystemExit as the result. A task that raised it would stop the event loop."""
    try:
        return await work
    except SystemExit as error:
        return error


async def cancel(*tasks: asyncio.Task[Any]) -> None:
    """Cancels tasks, waits for them, and discards their results."""
    running = [task for task in tasks if task.cancel()]
    for task in tasks:
        task.add_done_callback(discard_result)
    if running:
        await asyncio.wait(running)


def discard_result(future: asyncio.Future[Any]) -> None:
    # This also frees a canceled task's traceback, whose calls would keep gRPC running and make a fork unsafe.
    with contextlib.suppress(asyncio.CancelledError):
        future.exception()
