"""What the parts of a client share: the nodes' addresses, the leader, and the connections for unary calls."""

import asyncio
import dataclasses
import enum
import logging
import os
import random
import time
from typing import TYPE_CHECKING, Protocol

from google.protobuf.message import Message

from . import _pb as pb
from ._connection import OPEN_MAX, Connection, Fence, Metadata, Stream, authority_of, host_and_port
from ._credentials import CredentialFiles, Credentials
from ._enums import Reason
from ._errors import ClosedError, Failure, OrdoError, OutcomeUnknownError, RefusedError, UnsentError
from ._fork import GRPC, REMEDY
from ._green import check_threads
from ._resolver import Resolver
from ._tasks import RareWarning, cancel, catch_exit

if TYPE_CHECKING:
    from uuid import UUID

    from ._tracing import Tracing

log = logging.getLogger("ordo")

_ADDRESSES_MAX = 64
_PAUSE_MIN = 0.01
# Pauses stay short for as long as an election may take, because a worker has 200 ms to reach a new leader.
_SHORT_PAUSES = 10.0
_PAUSE_SHORT_MAX = 0.1
_PAUSE_LONG_MAX = 2.0
# A stream that lasted this long resets the back-off.
_LIVED = 1.0


class Kind(enum.Enum):
    """Decides when a unary call is repeated."""

    READ = enum.auto()
    READ_ANYWHERE = enum.auto()
    """Served by any node."""
    CHANGE = enum.auto()
    """Repeated only if it was certainly not executed."""
    IDEMPOTENT = enum.auto()


class Part(Protocol):
    """Something that runs until its client is closed."""

    async def _finish(self, timeout: float | None) -> None: ...


class Cluster:
    def __init__(self, addresses: list[str], credentials: Credentials, min_incarnation: int) -> None:
        self._files = CredentialFiles(credentials)
        for address in addresses:
            authority_of(address, self._files)
        self.addresses = list(dict.fromkeys(addresses))
        self.leader: str | None = None
        self.hinted: str | None = None
        """The leader that a node has last named."""
        self.hinted_failure: str | None = None
        """Why the last try there got no response."""
        self.resolver = Resolver()
        self.fence = Fence(min_incarnation)
        self.warn = RareWarning()
        self.tracing: Tracing | None = None
        self.created: dict[str, UUID] | None = None
        """If set, it records the ids of the interfaces that this client creates."""
        self.receivers: set[Part] = set()
        self.producers: set[Part] = set()
        self._closed = False
        self._process: int | None = None
        self._loop: asyncio.AbstractEventLoop | None = None
        self._shared: dict[str, Connection] = {}
        self._asked: str | None = None
        self._learning: asyncio.Task[None] | None = None

    @property
    def inherited(self) -> bool:
        """True if its tasks and connections belong to the process from which this one was forked."""
        return self._process not in (None, os.getpid())

    def check_process(self) -> None:
        if self.inherited:
            raise RuntimeError(f"this client was used in process {self._process} before the fork; {REMEDY}")

    def check_open(self) -> None:
        """Precedes every use, and ties the client to this process."""
        if self._closed:
            raise ClosedError("the client is closed")
        self.check_process()
        GRPC.check()
        check_threads()
        self._process = os.getpid()

    def server(self) -> tuple[str, int]:
        """The host and port of the leader, or of the first node while no leader is known."""
        return host_and_port(self.leader or self.addresses[0])

    async def stream[R: Message](
        self, address: str, method: str, response: type[R], request: Message | None = None
    ) -> Stream[R]:
        connection = Connection(address, await self._resolve(address, OPEN_MAX), self._files, self.fence)
        return Stream(connection, method, response, request, self._report())

    async def _resolve(self, address: str, timeout: float) -> list[str]:
        host, port = host_and_port(address)
        return await self.resolver.resolve(host, timeout) if port else []

    def _report(self) -> Metadata:
        """Names the leader that this client was sent to and did not reach."""
        if self.hinted and self.hinted_failure and self.hinted.isascii() and self.hinted.isprintable():
            return [("ordo-unreachable-leader", self.hinted)]
        return []

    def learn(self, address: str) -> None:
        if address and address not in self.addresses and len(self.addresses) < _ADDRESSES_MAX:
            self.addresses.append(address)

    def learn_members(self, address: str) -> None:
        """Asks a node for the other members, so that a client with one address survives the loss of that node."""
        if self._asked != address and not self._closed and (self._learning is None or self._learning.done()):
            self._asked = address
            self._learning = asyncio.create_task(self._learn_members(address))

    async def _learn_members(self, address: str) -> None:
        request, response = pb.GetClusterStatusRequest(), pb.GetClusterStatusResponse
        try:
            status = await self._attempt(address, "AdminService/GetClusterStatus", request, response, 10, ())
        except Failure:
            self._asked = None
        else:
            for node in () if status.is_at_new_address else status.nodes:
                self.learn(node.public_address)
            # DNS may be down by the time that another node leads.
            for known in self.addresses:
                self.resolver.prefetch(host_and_port(known)[0])

    async def call[R: Message](
        self, kind: Kind, method: str, request: Message, response: type[R], timeout: float, metadata: Metadata = ()
    ) -> R:
        """Calls the leader, and repeats the call while that is safe and time is left."""
        deadline = time.monotonic() + timeout
        is_read = kind in (Kind.READ, Kind.READ_ANYWHERE)
        finder = LeaderFinder(self)
        last = Failure("no node was reached", unsent=True)
        in_doubt = False
        while True:
            address = await finder.next(deadline)
            if self._closed and in_doubt:
                raise last.as_error(OutcomeUnknownError, "outcome unknown, and the client is closed; last error")
            self.check_open()
            left = deadline - time.monotonic()
            if left <= 0:
                raise _timed_out(finder.cause(last), in_doubt)
            try:
                # A read that hangs leaves time for another node.
                limit = min(left, timeout / 3) if is_read else left
                result = await self._attempt(address, method, request, response, limit, metadata)
            except Failure as failure:
                unknown = not (is_read or failure.unexecuted) and (
                    not failure.from_node or failure.reason is Reason.OUTCOME_UNKNOWN
                )
                in_doubt |= unknown and failure.transient
                if not failure.transient or (kind is Kind.CHANGE and not failure.unexecuted):
                    # A denial says nothing about an earlier try.
                    if in_doubt and (failure.transient or failure.about_credentials):
                        raise failure.as_error(OutcomeUnknownError, "outcome unknown") from None
                    raise failure.as_error(RefusedError, "refused") from None
                finder.failed(address, failure)
                # The last try is cut short by the deadline, and says less than a node's refusal before it.
                if failure.from_node or not last.from_node or time.monotonic() < deadline - _PAUSE_MIN:
                    last = failure
                if finder.refused_everywhere() and not in_doubt:
                    raise failure.as_error(UnsentError, "not executed") from None
            else:
                if kind is not Kind.READ_ANYWHERE:
                    finder.succeeded(address)
                return result

    async def _attempt[R: Message](
        self, address: str, method: str, request: Message, response: type[R], timeout: float, metadata: Metadata
    ) -> R:
        deadline = time.monotonic() + timeout
        if self._loop is not asyncio.get_running_loop():
            # A channel belongs to one event loop, and a program may call asyncio.run several times.
            self._loop, self._shared = asyncio.get_running_loop(), {}
        ips = [] if self._current(address) else await self._resolve(address, timeout)
        if self._closed:
            raise Failure("the client is closed", unsent=True)
        # Another call may have connected in the meantime.
        connection = self._current(address)
        if connection is None:
            replaced, connection = self._shared.get(address), Connection(address, ips, self._files, self.fence)
            self._shared[address] = connection
        else:
            replaced = None
        connection.calls += 1
        try:
            if replaced is not None and replaced.calls == 0:
                await replaced.close()
            await connection.connect(min(max(deadline - time.monotonic(), 0.001), OPEN_MAX))
            metadata = [*metadata, *self._report()]
            return await connection.call(method, request, response, max(deadline - time.monotonic(), 0.001), metadata)
        except Failure as failure:
            # The connection may be dead, and gRPC would wait for up to two minutes before it connects again.
            if (not failure.from_node or failure.about_credentials) and self._shared.get(address) is connection:
                del self._shared[address]
            raise
        finally:
            connection.calls -= 1
            if connection.calls == 0 and self._shared.get(address) is not connection:
                await connection.close()

    def _current(self, address: str) -> Connection | None:
        """The shared connection to a node, unless the credentials have changed."""
        connection = self._shared.get(address)
        return connection if connection is not None and connection.secrets == self._files.current else None

    async def close(self, flush_timeout: float | None) -> None:
        """Stops workers and consumers before producers, because their handlers may send."""
        if self.inherited:
            return
        results: list[BaseException | None] = []
        try:
            for parts in (self.receivers, self.producers):
                finishing = (catch_exit(part._finish(flush_timeout)) for part in parts)
                results += await asyncio.gather(*finishing, return_exceptions=True)
        finally:
            self._closed = True
            shared, self._shared = self._shared, {}
            if self._loop is asyncio.get_running_loop():
                if self._learning is not None:
                    await cancel(self._learning)
                # A call in progress closes its connection when it ends.
                for connection in [connection for connection in shared.values() if connection.calls == 0]:
                    await connection.close()
        for result in results:
            if result is not None:
                raise result


def _timed_out(last: Failure, in_doubt: bool) -> OrdoError:
    if in_doubt:
        return last.as_error(OutcomeUnknownError, "outcome unknown; last error")
    return last.as_error(UnsentError, "not executed before the timeout; last error")


class LeaderFinder:
    """One search for the leader: follows a hint immediately, and otherwise tries the nodes in turn with a back-off."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._cursor = random.randrange(len(cluster.addresses))
        self._failures = 0
        self._failing_since: float | None = None
        self._succeeded_at: float | None = None
        self._retry_after = 0.0
        self._hint: str | None = None
        # Two nodes can name each other, so each hint is followed once between pauses.
        self._followed: set[str] = set()
        self._handshakes: dict[str, Failure] = {}

    async def next(self, deadline: float = float("inf")) -> str:
        """Waits for the pause that is due, and returns the address to try."""
        if self._failing_since is None:
            self._failing_since = time.monotonic()
        hint, self._hint = self._hint, None
        if hint is not None:
            return hint
        addresses = self._cluster.addresses
        if self._failures >= len(addresses):
            longest = _PAUSE_SHORT_MAX if self.failing_for() < _SHORT_PAUSES else _PAUSE_LONG_MAX
            pause = max(_PAUSE_MIN * 2 ** min(self._failures - len(addresses), 10), self._retry_after)
            await asyncio.sleep(min(min(pause, longest) * random.uniform(0.5, 1), deadline - time.monotonic()))
            self._followed.clear()
        if self._cluster.leader is not None:
            return self._cluster.leader
        self._cursor = (self._cursor + 1) % len(addresses)
        return addresses[self._cursor]

    def failing_for(self) -> float:
        return 0.0 if self._failing_since is None else time.monotonic() - self._failing_since

    def gave_up(self) -> None:
        self._failing_since = None
        self._handshakes.clear()

    def succeeded(self, address: str) -> None:
        if self._succeeded_at is None:
            self._succeeded_at = time.monotonic()
            self.gave_up()
            self._cluster.leader = address
            self._cluster.hinted_failure = None
            self._cluster.learn(address)
            self._cluster.learn_members(address)

    def failed(self, address: str, failure: Failure) -> None:
        cluster = self._cluster
        if not failure.from_node and (trouble := cluster.resolver.trouble(host_and_port(address)[0])):
            failure.text += f"; {trouble}"
        if failure.leader and failure.leader != cluster.hinted:
            cluster.hinted, cluster.hinted_failure = failure.leader, None
        elif address == cluster.hinted:
            cluster.hinted_failure = None if failure.from_node else failure.text
        log.debug("no leader at %s: %s", address, failure)
        is_old = failure.reason is Reason.OLD_INCARNATION
        if failure.handshake_refused or is_old:
            cluster.warn("cannot use a node: %s", failure)
        elif self.failing_for() >= _SHORT_PAUSES:
            cluster.warn("no leader found for %.0f s; last error: %s", self.failing_for(), self.cause(failure))
        if failure.handshake_refused and not failure.new_credentials and address in cluster.addresses:
            self._handshakes[address] = failure
        elif failure.from_node:
            self._handshakes.pop(address, None)

        lived, self._succeeded_at = self._succeeded_at, None
        if lived is not None and time.monotonic() - lived >= _LIVED:
            self._failures = 0
        self._failures += 1
        self._retry_after = failure.retry_after or 0.0
        # A leader that ends a stream for another reason is still the node to try first.
        if cluster.leader == address and (lived is None or is_old or failure.reason is Reason.NOT_LEADER):
            cluster.leader = None
        if failure.leader and failure.leader != address and failure.leader not in self._followed:
            self._followed.add(failure.leader)
            cluster.learn(failure.leader)
            cluster.leader = self._hint = failure.leader

    def refused_everywhere(self) -> bool:
        return len(self._handshakes) == len(self._cluster.addresses)

    def cause(self, last: Failure) -> Failure:
        """Chooses the failure to report. A refused handshake says more than a node that is down or does not lead."""
        if last.transient and last.reason in (Reason.UNSPECIFIED, Reason.NOT_LEADER):
            cause = self._cluster.hinted_failure
            if cause and last.leader == self._cluster.hinted:
                last = dataclasses.replace(last, text=f"{last.text}; the leader cannot be reached: {cause}")
            return next(iter(self._handshakes.values()), last)
        return last
