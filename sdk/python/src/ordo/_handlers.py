"""Calls the application's handlers: coroutines on the event loop, plain functions in threads."""

import asyncio
import contextlib
import contextvars
import inspect
import logging
import queue
import threading
import traceback
import types
from annotationlib import Format
from collections import deque
from collections.abc import Awaitable, Callable, Generator
from typing import Any

from ._errors import PayloadTextError
from ._outages import first_sqlstate

log = logging.getLogger("ordo")

# A call's result, or the exception that it raised.
Result = tuple[object, BaseException | None]


class Handler:
    def __init__(self, function: Callable[..., object], field: str = "handler", arguments: int = 1) -> None:
        if not callable(function):
            raise TypeError(f"{field}: expected a function, got {type(function).__name__}")
        try:
            # An annotation may name a type that only type checkers import.
            signature = inspect.signature(function, annotation_format=Format.FORWARDREF)
        except ValueError:
            pass  # Some built-in functions have none.
        else:
            try:
                signature.bind(*[None] * arguments)
            except TypeError:
                name = getattr(function, "__qualname__", type(function).__name__)
                count = "one argument" if arguments == 1 else f"{arguments} arguments"
                raise TypeError(f"{field}: {name} must take {count}") from None
        self.function = function
        self.is_async = any(map(inspect.iscoroutinefunction, (function, type(function).__call__)))

    async def call(self, threads: Threads, *arguments: object) -> Any:
        if self.is_async:
            result = self.function(*arguments)
        else:
            result, error = await threads.call(lambda it: self.function(*it), arguments)
            if error is not None:
                raise error
        return await result if inspect.isawaitable(result) else result


def describe_failure(error: BaseException, subject: object, with_text: bool) -> str:
    """Logs a handler's exception, and returns the reason to report. Its text may hold contents, so it is optional."""
    reason = f"the handler raised {type(error).__name__}"
    # An exception's attributes can be properties that raise.
    with contextlib.suppress(Exception):
        if state := first_sqlstate(error):
            reason = f"{reason} (SQLSTATE {state})"
    if with_text or isinstance(error, PayloadTextError):
        with contextlib.suppress(Exception):
            reason = f"{reason}: {error}"
    if with_text:
        log.warning("%s for %r", reason, subject, exc_info=error)
    else:
        frames = list(traceback.walk_tb(error.__traceback__))[1:][-8:]
        places = "".join(f"\n  {f.f_code.co_filename}:{line} in {f.f_code.co_name}" for f, line in frames)
        log.warning("%s for %r%s", reason, subject, places)
    return reason


def describe_invalid(result: object, subject: object, expected: str) -> str:
    reason = f"the handler returned {type(result).__name__}; allowed: {expected}"
    log.warning("%s for %r", reason, subject)
    return reason


@types.coroutine
def in_own_context(work: Awaitable[object]) -> Generator[Any, Any, object]:
    """Awaits `work` with a copy of the context variables, as a new task would, but without the cost of one."""

    async def wait() -> object:
        return await work

    context, steps = contextvars.copy_context(), wait()
    resume: Callable[[Any], object] = steps.send
    value: object = None
    while True:
        try:
            awaited = context.run(resume, value)
        except StopIteration as end:
            return end.value
        try:
            resume, value = steps.send, (yield awaited)
        except BaseException as error:
            resume, value = steps.throw, error


class Threads:
    """Threads that start on demand, for one event loop.

    ThreadPoolExecutor does not fit: a handler that hangs in it keeps the process from exiting, and it wakes the event
    loop once for each result.
    """

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self._threads = 0
        self._calls = 0
        self._jobs: queue.SimpleQueue[tuple[asyncio.Future[Result], Callable[[Any], object], object] | None]
        self._jobs = queue.SimpleQueue()
        self._finished: deque[tuple[asyncio.Future[Result], Result]] = deque()
        self._notified = False

    def call(self, function: Callable[[Any], object], argument: object) -> asyncio.Future[Result]:
        """Calls it in a copy of the context. Canceling the future prevents a call that has not started."""
        loop = asyncio.get_running_loop()
        if self._calls >= self._threads and self._threads < self._limit:
            threading.Thread(target=self._work, args=(loop,), name="ordo-handler", daemon=True).start()
            self._threads += 1
        future: asyncio.Future[Result] = loop.create_future()
        context = contextvars.copy_context()
        self._calls += 1
        self._jobs.put((future, lambda it: context.run(function, it), argument))
        return future

    def close(self) -> None:
        for _ in range(self._threads):
            self._jobs.put(None)

    def _work(self, loop: asyncio.AbstractEventLoop) -> None:
        while self._run_next():
            if not self._notified:
                self._notified = True
                try:
                    loop.call_soon_threadsafe(self._collect)
                except RuntimeError:
                    return  # The loop is closed.

    def _run_next(self) -> bool:
        job = self._jobs.get()
        if job is None:
            return False
        future, function, argument = job
        try:
            self._finished.append((future, (None if future.cancelled() else function(argument), None)))
        except BaseException as error:
            self._finished.append((future, (None, error)))
        return True

    def _collect(self) -> None:
        self._notified = False
        while self._finished:
            future, result = self._finished.popleft()
            self._calls -= 1
            if not future.done():
                future.set_result(result)
