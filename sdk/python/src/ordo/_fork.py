"""gRPC works in a forked process only if it was not running at the fork. Otherwise calls hang or crash."""

import contextlib
import gc
import os
import threading
import time
import weakref
from pathlib import Path

from ._tasks import RareWarning

REMEDY = (
    "use Ordo only after the fork, or close every client before it, or start processes without forking"
    ' (multiprocessing.get_context("spawn"), or gunicorn without --preload)'
)
_THREADS = Path("/proc/self/task")
_STOP_MAX = 10.0
# How the threads of this package and of the standard library are named. They may have ended by the time of a fork.
_PYTHON_NAMES = (b"ordo-", b"Thread-", b"ThreadPool", b"asyncio_")


def _native_threads() -> set[int]:
    """The threads that are not Python's and have a name of their own, as all of gRPC's do. Only Linux lists them.

    A thread without a name of its own has that of the thread that started it.
    """
    found = set()
    threads = threading.enumerate()
    # Linux keeps 15 bytes of a name.
    inherited = (*_PYTHON_NAMES, *(it.name.encode(errors="replace")[:15] + b"\n" for it in threads))
    with contextlib.suppress(OSError):
        unnamed = (_THREADS / str(os.getpid()) / "comm").read_bytes()
        for thread in _THREADS.iterdir():
            with contextlib.suppress(OSError):  # It has ended.
                if not (thread / "comm").read_bytes().startswith((unnamed, *inherited)):
                    found.add(int(thread.name))
    return found - {thread.native_id for thread in threads}


class Grpc:
    """Knows in which process gRPC runs. It starts with the first channel, and stops when the last one is freed."""

    def __init__(self) -> None:
        self._process: int | None = None
        self._poller: threading.Thread | None = None
        self._open: weakref.WeakSet[object] = weakref.WeakSet()
        self._earlier_threads: set[int] = set()
        self._inherited: list[object] = []
        self._warn = RareWarning()

    def check(self) -> None:
        if self._process not in (None, os.getpid()):
            raise RuntimeError(
                f"gRPC cannot be used here: it was running in process {self._process} at the fork; {REMEDY}"
            )

    def opening(self, connection: object) -> None:
        self._open.add(connection)
        if self._process is None:
            self._process, self._earlier_threads = os.getpid(), _native_threads()

    def opened(self) -> None:
        # gRPC has no call that says whether it runs. If its thread is not found, it counts as running for good.
        if self._poller is None or not self._poller.is_alive():
            self._poller = next((it for it in threading.enumerate() if "_poll_wrapper" in it.name), None)

    def closed(self, connection: object) -> None:
        self._open.discard(connection)

    def before_fork(self) -> None:
        if self._process == os.getpid():
            self._wait_for_stop()
            # gRPC's own fork handlers may crash the child before it can raise an error.
            if self._process is not None and os.environ.get("GRPC_ENABLE_FORK_SUPPORT") != "0":
                self._warn("forking while gRPC is running: the child cannot use Ordo, and may crash; %s", REMEDY)

    def _wait_for_stop(self) -> None:
        if self._poller is None or self._open or not _THREADS.exists():
            return
        if self._poller.is_alive():
            gc.collect()  # Finished calls are in reference cycles.
        deadline = time.monotonic() + _STOP_MAX
        while self._poller is not None and not self._poller.is_alive() and not self._open:
            # The rest of gRPC stops in the background.
            if _native_threads() <= self._earlier_threads and not self._open:
                self._process = self._poller = None
            elif time.monotonic() >= deadline:
                self._poller = None  # Later forks do not wait again.
            else:
                time.sleep(0.005)

    def in_child(self) -> None:
        # Freeing the last channel would wait forever for a thread that only the parent has.
        self._inherited = list(self._open)


GRPC = Grpc()
if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=GRPC.before_fork, after_in_child=GRPC.in_child)
