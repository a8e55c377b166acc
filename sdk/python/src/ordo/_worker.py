"""Processes messages in stages."""

import asyncio
import contextlib
import contextvars
import inspect
import logging
import math
import random
import time
from collections import deque
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING

from . import _pb as pb
from . import _values as values
from ._assignment import Assignment, Outcome, next_in_chain
from ._cluster import Cluster
from ._enums import Reason
from ._errors import Failure, OutcomeUnknownError, RefusedError
from ._handlers import Handler, Threads, describe_failure, describe_invalid
from ._report import Report
from ._session import Service, Session
from ._values import Data, Duration

if TYPE_CHECKING:
    from ._tracing import Span, Tracing

log = logging.getLogger("ordo")

StageResult = Outcome | Data | None
StageHandler = Callable[[Assignment], StageResult | Awaitable[StageResult]]

_STAGES_MAX = 1024
_HEARTBEAT_EVERY = 2.0
_SILENCE_MAX = 6.0
_POSTPONED_PAUSE = 0.05
_SWEEP_PAUSE_MIN = 0.01
_COMPLETE = Outcome.complete()
_SETTLED = frozenset({Reason.STALE, Reason.UNKNOWN_MESSAGE, Reason.UNKNOWN_INTERFACE, Reason.QUARANTINED})
_POSTPONED = frozenset(
    {Reason.NOT_LEADER, Reason.SUPERSEDED, Reason.OUTCOME_UNKNOWN, Reason.NODE_FULL, Reason.RATE_LIMITED}
)


@dataclass(slots=True)
class _Running:
    """One call of a handler."""

    report: Report
    chain_until: float
    """If the handler ends later, the next chained stage is left to another assignment."""
    extend_at: float
    drop_at: float
    task: asyncio.Task[None] | None = None


@dataclass
class WorkerStats:
    """Each stage of a chain counts as an assignment, and its outcome as a report."""

    assigned: int = 0
    recorded: int = 0
    """Reports that the cluster has stored."""
    stale: int = 0
    """Reports that came too late and changed nothing, and chained outcomes that were not recorded."""
    refused: int = 0
    """Reports that were invalid or denied."""


class Worker(Session[pb.WorkResponse], Service):
    """Runs a handler for each assignment of its stages, and reports the outcomes. Create it with `Client.worker`."""

    def __init__(
        self,
        cluster: Cluster,
        *,
        name: str,
        prefix: str,
        concurrency: int,
        extend_max: Duration,
        drain_max: Duration,
        exception_text: bool,
    ) -> None:
        super().__init__(cluster, "WorkService/Work", pb.WorkResponse, _SILENCE_MAX)
        self.stats = WorkerStats()
        self._name = values.to_name("name", name, 0)
        self._prefix = values.to_name("prefix", prefix, 0)
        self._concurrency = values.to_int("concurrency", concurrency, 1, values.CREDITS_MAX)
        self._extend_max = values.to_seconds("extend_max", extend_max)
        self._drain_max = values.to_seconds("drain_max", drain_max)
        self._exception_text = exception_text
        self._stages: dict[str, Handler] = {}
        # The reserve is for handlers that were dropped but cannot be interrupted.
        self._threads = Threads(2 * concurrency)

        self._running: dict[Assignment, _Running] = {}
        self._extends: set[Report] = set()
        self._sweep_at = math.inf
        self._sweep_timer: asyncio.TimerHandle | None = None
        self._outbox: deque[Report] = deque()
        self._unanswered: deque[Report] = deque()
        self._postponed: list[Report] = []
        self._resume_at = math.inf

        self._hello_due = self._heartbeat_due = self._drained = False
        self._heartbeat = 0
        self._heartbeat_at = 0.0
        self._drain_heartbeat: int | None = None

    def stage[H: StageHandler](self, name: str) -> Callable[[H], H]:
        """Returns a decorator that makes a function the handler of a stage.

        The handler takes an Assignment. It returns None to complete the stage, bytes or str to replace the payload, or
        an Outcome. An exception counts as a retry. A coroutine runs on the event loop, a plain function in a thread.
        """
        values.to_name("stage", name)

        def register(handler: H) -> H:
            if self._task is not None:
                raise RuntimeError(f"stage {name!r}: stages must be added before the worker starts")
            if name in self._stages:
                raise ValueError(f"stage: {name!r} is registered twice")
            if len(self._stages) >= _STAGES_MAX:
                raise ValueError(f"stage: a worker has at most {_STAGES_MAX} stages")
            self._stages[name] = Handler(handler)
            return handler

        return register

    async def drain(self) -> None:
        """Takes no more work, finishes and reports what it has, and stops. Raises the error that stopped it, if any.

        A handler must use `stop` instead, or it would wait for itself.
        """
        await self._finish(None)

    def _start(self) -> asyncio.Task[None]:
        if not self._stages:
            raise ValueError("a worker needs at least one stage; add one with @worker.stage(NAME)")
        return super()._start()

    def _request_stop(self) -> None:
        self._sendable.set()

    async def _main(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._context = contextvars.copy_context()
        give_up_at = math.inf
        try:
            while not (self._stopping and self._is_clear()):
                if self._stopping:
                    give_up_at = min(give_up_at, time.monotonic() + self._drain_max)
                failure = await self._exchange()
                if failure is None:
                    return
                if failure.final:
                    raise failure.as_error(RefusedError, "refused")
                if self._finder.failing_for() == 0:
                    give_up_at = math.inf
                elif time.monotonic() >= give_up_at and not self._is_clear():
                    count = len(self._outbox) + len(self._running)
                    context = f"drained, but no leader acknowledged {count} reports; last error"
                    raise self._finder.cause(failure).as_error(OutcomeUnknownError, context)
        finally:
            if self._sweep_timer is not None:
                self._sweep_timer.cancel()
            running, self._running = self._running, {}
            for work in running.values():
                if work.task is not None:
                    work.task.cancel()
            self._threads.close()

    def _is_clear(self) -> bool:
        return not (self._running or self._outbox or self._unanswered or self._postponed)

    def _take(self, wire: pb.WorkAssignment, now: float) -> None:
        extend_at = now + wire.lease_ms / 3000
        self._begin(wire, Report(wire, now), extend_at, now)

    def _begin(self, wire: pb.WorkAssignment, report: Report, extend_at: float, now: float) -> None:
        self.stats.assigned += 1
        assignment = Assignment(wire, self._extend_from_handler)
        handler = self._stages.get(wire.stage)
        if handler is None:
            log.warning("ignoring %r: this worker has no such stage", assignment)
            return
        work = self._running[assignment] = _Running(report, extend_at, math.inf, math.inf)
        if self._extend_max:
            work.extend_at, work.drop_at = extend_at, now + self._extend_max
            self._sweep_by(min(work.extend_at, work.drop_at))
        tracing = self._cluster.tracing
        work.task = self._loop.create_task(
            self._work(handler, assignment) if tracing is None else self._work_in_span(handler, assignment, tracing)
        )

    async def _work_in_span(self, handler: Handler, assignment: Assignment, tracing: Tracing) -> None:
        with tracing.process(assignment).current() as span:
            await self._work(handler, assignment, span)

    async def _work(self, handler: Handler, assignment: Assignment, span: Span | None = None) -> None:
        error: BaseException | None = None
        try:
            if handler.is_async:
                result = handler.function(assignment)
            else:
                result, error = await self._threads.call(handler.function, assignment)
            if result is not None and inspect.isawaitable(result):
                result = await result
            if result is None:
                outcome = _COMPLETE
            elif isinstance(result, Outcome):
                outcome = result
            elif isinstance(result, Data):
                outcome = Outcome.complete(result)
            else:
                outcome = Outcome.retry(describe_invalid(result, assignment, "None, bytes, str or ordo.Outcome"))
            outcome = outcome._encoded_for(assignment)
        except KeyboardInterrupt, GeneratorExit:
            # The program is ending. A drain must not wait for this report.
            self._running.pop(assignment, None)
            raise
        except BaseException as raised:
            error = raised
        if span is not None and error is not None:
            span.failed(error)
        if isinstance(error, SystemExit):
            # It also counts as an attempt, or the same message would end every worker that is started.
            self._stop_for(error)
        if assignment in self._running:
            if error is not None:
                outcome = Outcome.retry(describe_failure(error, assignment, self._exception_text))
            outcome = self._end(assignment, outcome)
            if span is not None:
                span.outcome = outcome._kind

    def _end(self, assignment: Assignment, outcome: Outcome) -> Outcome:
        """Begins the next stage of the chain, or else sends the report. Returns the outcome as it is reported."""
        work, wire, now = self._running.pop(assignment), assignment._wire, time.monotonic()
        report = work.report
        if outcome._kind == "unavailable":
            unavailable = pb.WorkUnavailable(stage_generation=wire.stage_generation)
            unavailable.MergeFromString(outcome._wire.SerializeToString())
            outcome = Outcome("unavailable", unavailable)
        if not report.outcomes:
            if outcome._size > values.BODY_BYTES_MAX or outcome._parts > values.FRAME_PARTS_MAX:
                # It would end every stream that it is sent on.
                outcome = Outcome.retry(
                    f"{outcome._kind} refused: it has {outcome._size} bytes and {outcome._parts} headers and"
                    f" destinations; a frame allows {values.BODY_BYTES_MAX} and {values.FRAME_PARTS_MAX}"
                )
            report.set(outcome)
        elif not report.add_chained(outcome, now):
            self._send(report)
            return outcome
        if (
            wire.chain
            and isinstance(outcome._wire, pb.WorkComplete)
            and now < work.chain_until
            and report.size <= values.CHAIN_BYTES_TARGET
            and wire.chain[0].stage in self._stages
        ):
            following = next_in_chain(wire, outcome._wire)
            report.begin(following.stage, now)
            # A task copies the current context, which here has the variables that the last handler set.
            self._context.copy().run(self._begin, following, report, work.chain_until, now)
        else:
            self._send(report)
        return outcome

    def _send(self, report: Report) -> None:
        self._extends.discard(report)
        self._outbox.append(report)
        self._sendable.set()

    def _extend(self, work: _Running) -> None:
        work.chain_until = -math.inf
        self._extends.add(work.report)

    def _extend_from_handler(self, assignment: Assignment) -> None:
        def extend() -> None:
            if work := self._running.get(assignment):
                work.drop_at = time.monotonic() + (self._extend_max or math.inf)
                self._extend(work)
                self._sendable.set()

        with contextlib.suppress(RuntimeError):  # The loop is closed.
            self._loop.call_soon_threadsafe(extend)

    def _sweep_by(self, at: float) -> None:
        if at < self._sweep_at:
            self._sweep_at = at
            if self._sweep_timer is not None:
                self._sweep_timer.cancel()
            self._sweep_timer = self._loop.call_later(max(at - time.monotonic(), _SWEEP_PAUSE_MIN), self._sweep)

    def _sweep(self) -> None:
        """Extends leases and drops handlers that hang. One timer serves all assignments."""
        now = time.monotonic()
        self._sweep_at = next_at = math.inf
        for assignment, work in list(self._running.items()):
            if now >= work.drop_at:
                reason = f"the handler was dropped: it ran for longer than {self._extend_max:g} s"
                log.warning("%s for %r", reason, assignment)
                self._end(assignment, Outcome.retry(reason))
                if work.task is not None:
                    work.task.cancel()
                continue
            # Extending a little early groups the assignments, so that sweeps are rare.
            if now >= work.extend_at - assignment.lease / 12:
                work.extend_at = now + assignment.lease / 3
                self._extend(work)
            next_at = min(next_at, work.extend_at, work.drop_at)
        self._sweep_by(next_at)
        self._sendable.set()

    def _stream_opened(self) -> None:
        self._hello_due, self._heartbeat_due, self._drained = True, False, False
        self._drain_heartbeat = None
        # Workers that find a new leader together must not send their heartbeats together.
        self._heartbeat_at = time.monotonic() + random.uniform(0, _HEARTBEAT_EVERY)

    def _hello(self) -> pb.WorkHello:
        now = time.monotonic()
        held = [*(work.report for work in self._running.values()), *self._outbox]
        return pb.WorkHello(
            worker_id=self._id,
            name=self._name,
            stages=list(self._stages),
            interface_prefix=self._prefix,
            holds=[report.extension(now) for report in held],
            credits=0 if self._stopping else self._concurrency,
            chains=True,
        )

    def _next_frame(self) -> pb.WorkRequest | None:
        if self._hello_due:
            self._hello_due = False
            return pb.WorkRequest(hello=self._hello())
        drain = self._stopping and self._drain_heartbeat is None
        if not (self._outbox or self._extends or self._heartbeat_due or drain):
            return None
        frame = pb.WorkRequest(drain=drain)
        if self._heartbeat_due or drain:
            self._heartbeat_due = False
            frame.heartbeat = self._heartbeat = self._heartbeat + 1
        if drain:
            self._drain_heartbeat = self._heartbeat
        for _ in range(min(len(self._extends), values.FRAME_EXTENDS_MAX)):
            frame.extends.append(self._extends.pop().extension(time.monotonic()))
        size = parts = 0
        for count in range(min(len(self._outbox), values.FRAME_ITEMS_MAX)):
            report = self._outbox[0]
            size += report.size
            parts += report.parts
            if count and (size > values.FRAME_BYTES_TARGET or parts > values.FRAME_PARTS_MAX):
                break
            report.add_to(frame)
            self._unanswered.append(self._outbox.popleft())
        return frame

    def _on_response(self, response: pb.WorkResponse) -> None:
        if response.welcome.unknown_stages:
            log.warning("no interface has these stages yet: %s", ", ".join(response.welcome.unknown_stages))
        for result in response.results:
            if not self._unanswered:
                raise Failure("the node sent more results than there were reports")
            report = self._unanswered.popleft()
            if result.reason:
                self._on_refusal(report, Reason(result.reason), result.text)
            else:
                recorded = min(1 + result.chain_recorded, len(report.outcomes))
                self.stats.recorded += recorded
                self.stats.stale += len(report.outcomes) - recorded
        for assignment in response.assignments:
            self._take(assignment, self._received_at)
        if self._drain_heartbeat is not None:
            # No assignment follows the echo of the heartbeat that was sent with the drain.
            self._drained |= response.heartbeat >= self._drain_heartbeat
            self._changed.set()

    def _on_refusal(self, report: Report, reason: Reason, text: str) -> None:
        outcome = report.outcomes[0][0]
        if reason in _SETTLED:
            self.stats.stale += len(report.outcomes)
        elif reason in _POSTPONED:
            self._postponed.append(report)
            self._resume_at = min(self._resume_at, self._received_at + _POSTPONED_PAUSE)
            self._changed.set()
        else:
            self.stats.refused += 1
            self.stats.stale += len(report.outcomes) - 1
            explanation = f"{outcome._kind} refused: {text} (REASON_{reason.name})"
            log.warning("sequence %d in stage %s: %s", report.sequence, report.stage, explanation)
            # Otherwise the lease would expire again and again. A denial is not the message's fault.
            if reason is not Reason.PERMISSION_DENIED and outcome._kind in ("complete", "defer"):
                report.set(Outcome.retry(explanation))
                self._send(report)

    def _supervise(self, now: float) -> float | None:
        if self._drained and self._is_clear():
            return None
        if now >= self._heartbeat_at:
            self._heartbeat_due, self._heartbeat_at = True, now + _HEARTBEAT_EVERY
            self._sendable.set()
        if now >= self._resume_at:
            self._outbox.extend(self._postponed)
            self._postponed, self._resume_at = [], math.inf
            self._sendable.set()
        return min(self._check_silence(self._received_at, now), self._heartbeat_at, self._resume_at)

    def _stream_ended(self) -> None:
        # At worst, a repeated report is stale.
        self._outbox = deque([*self._unanswered, *self._postponed, *self._outbox])
        self._unanswered.clear()
        self._postponed.clear()

    def __repr__(self) -> str:
        return f"<ordo.Worker name={self._name!r} stages={list(self._stages)}>"
