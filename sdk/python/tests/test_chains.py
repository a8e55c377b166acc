"""Chained stages. A scripted node shows the worker's frames; the last test has a real one."""

import asyncio
import contextvars
import dataclasses
import sys
import threading
from collections.abc import AsyncIterator, Callable
from typing import Any
from uuid import UUID

import grpc
import pytest
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

import ordo
from ordo import _pb as pb
from ordo import _values

from support import receive, send, until

HOUR_MS = 3_600_000


class Node(grpc.GenericRpcHandler):
    """Assigns one message for stage a, with the chain b and c. It records reports, unless a result is scripted."""

    def __init__(self) -> None:
        self.assignment = pb.WorkAssignment(
            interface_id=bytes(16),
            message_id=bytes(16),
            sequence=7,
            stage="a",
            turn=5,
            attempts=2,
            deferrals=1,
            defer_state=b"state",
            payload=b"in",
            key=b"old",
            headers=_values.to_headers({"empty": "", "gone": "1", "changed": "1", "kept": "1"}),
            lease_ms=HOUR_MS,
            idempotency_key=UUID(int=1).bytes,
            stage_generation=10,
            chain=[
                pb.WorkChainedStage(stage="b", idempotency_key=UUID(int=2).bytes, stage_generation=20),
                pb.WorkChainedStage(stage="c", idempotency_key=UUID(int=3).bytes, stage_generation=30),
            ],
        )
        self.results: list[pb.WorkResult | None] = []
        """None ends the stream instead."""
        self.hellos: list[pb.WorkHello] = []
        self.extends: list[pb.WorkExtend] = []
        self.reports: list[pb.WorkReport] = []
        self.draining = False
        self.spans = InMemorySpanExporter()
        self.client: ordo.Client

    def service(self, details: grpc.HandlerCallDetails) -> Any:
        if not details.method.endswith("/Work"):
            return None
        return grpc.stream_stream_rpc_method_handler(
            self._work, pb.WorkRequest.FromString, pb.WorkResponse.SerializeToString
        )

    async def _work(self, frames: AsyncIterator[pb.WorkRequest], context: Any) -> AsyncIterator[pb.WorkResponse]:
        await context.send_initial_metadata([("ordo-incarnation", "1")])
        async for frame in frames:
            response = pb.WorkResponse(heartbeat=frame.heartbeat)
            if frame.HasField("hello"):
                response.assignments.extend([] if self.hellos else [self.assignment])
                self.hellos.append(frame.hello)
            self.draining |= frame.drain
            self.extends += frame.extends
            for report in frame.reports:
                self.reports.append(report)
                result = self.results.pop(0) if self.results else pb.WorkResult(chain_recorded=len(report.chain))
                if result is None:
                    await context.abort(grpc.StatusCode.UNAVAILABLE, "scripted")
                response.results.append(result)
            yield response

    def worker(self, extend_max: float = 3600, **handlers: Callable[[ordo.Assignment], Any]) -> ordo.Worker:
        """Stages without a handler complete."""
        worker = self.client.worker(extend_max=extend_max)
        for stage in "abc":
            worker.stage(stage)(handlers.get(stage, lambda work: None))
        return worker

    async def run(self, worker: ordo.Worker) -> list[str]:
        """Returns the stages and outcomes of the first report, once the worker has drained."""
        async with worker:
            await until(lambda: self.reports)
        return outcomes(self.reports[0])


def outcomes(report: pb.WorkReport) -> list[str]:
    assert (report.sequence, report.turn) == (7, 5)
    return [f"{it.stage} {it.WhichOneof('outcome')}" for it in (report, *report.chain)]


async def hang(work: ordo.Assignment) -> None:
    await asyncio.Event().wait()


@pytest.fixture
async def node() -> AsyncIterator[Node]:
    node = Node()
    server = grpc.aio.server(handlers=[node])
    address = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
    await server.start()
    provider = TracerProvider(shutdown_on_exit=False)
    provider.add_span_processor(SimpleSpanProcessor(node.spans))
    node.client = ordo.Client(address, credentials=ordo.Credentials(), min_incarnation=1, tracer_provider=provider)
    yield node
    await node.client.close(timeout=0)
    await server.stop(None)


async def test_each_stage_is_a_call_of_its_own_on_the_result_before_it(node: Node) -> None:
    seen: list[ordo.Assignment] = []
    variable = contextvars.ContextVar("variable", default="unset")

    async def a(work: ordo.Assignment) -> ordo.Outcome:
        seen.append(work)
        variable.set("set")
        return ordo.Outcome.complete("out", key="new", headers={"added": "2", "gone": "", "changed": "2"})

    def b(work: ordo.Assignment) -> bytes:
        seen.append(work)
        assert threading.current_thread() is not threading.main_thread()
        assert variable.get() == "unset"
        return b""

    async def c(work: ordo.Assignment) -> ordo.Outcome:
        seen.append(work)
        await asyncio.sleep(0.02)
        return ordo.Outcome.unavailable("down")

    node.results = [pb.WorkResult(chain_recorded=1)]
    worker = node.worker(a=a, b=b, c=c)
    assert await node.run(worker) == ["a complete", "b complete", "c unavailable"]
    assert node.hellos[0].chains
    assert [(it.stage, it.idempotency_key.int, it.payload, it.key) for it in seen] == [
        ("a", 1, b"in", b"old"),
        ("b", 2, b"out", b"new"),
        ("c", 3, b"", b"new"),
    ]
    assert [(it.attempts, it.deferrals, it.defer_state) for it in seen] == [(2, 1, b"state"), (0, 0, b""), (0, 0, b"")]
    merged = [("empty", ""), ("changed", "2"), ("kept", "1"), ("added", "2")]
    assert [list(it.headers.items()) for it in seen[1:]] == [merged, merged]
    last = node.reports[0].chain[1]
    assert last.unavailable.stage_generation == 30
    assert last.took_ms >= 19
    assert worker.stats == ordo.WorkerStats(assigned=3, recorded=2, stale=1)
    assert [(span.name, span.parent, span.attributes["ordo.outcome"]) for span in node.spans.get_finished_spans()] == [
        ("process a", None, "complete"),
        ("process b", None, "complete"),
        ("process c", None, "unavailable"),
    ]


@pytest.mark.parametrize(
    ("b", "expected"),
    [
        (lambda work: ordo.Outcome.filter(), ["b filter"]),
        (lambda work: 1 / 0, ["b retry"]),
        (lambda work: bytes(600), []),
        (lambda work: ordo.Outcome.complete(headers={"x": "1", "y": "2"}), []),
    ],
)
async def test_a_chain_ends_at_another_outcome_and_at_the_limits_of_a_report(
    node: Node, monkeypatch: pytest.MonkeyPatch, b: Callable[[ordo.Assignment], Any], expected: list[str]
) -> None:
    monkeypatch.setattr(_values, "BODY_BYTES_MAX", 1000)
    monkeypatch.setattr(_values, "FRAME_PARTS_MAX", 3)
    worker = node.worker(a=lambda work: ordo.Outcome.complete(bytes(600), destinations="d"), b=b)
    assert await node.run(worker) == ["a complete", *expected]
    assert worker.stats.assigned == 2


async def test_an_extension_names_the_running_stage_and_ends_the_chain(node: Node) -> None:
    async def b(work: ordo.Assignment) -> None:
        await asyncio.sleep(0.02)
        work.extend()
        await until(lambda: node.extends)

    assert await node.run(node.worker(b=b)) == ["a complete", "b complete"]
    extend = node.extends[0]
    assert (extend.sequence, extend.stage, extend.turn, extend.running_stage) == (7, "a", 5, "b")
    assert extend.running_ms >= 19


@pytest.mark.parametrize("extend_max", [3600, 0])
async def test_a_slow_stage_ends_the_chain(node: Node, extend_max: float) -> None:
    async def a(work: ordo.Assignment) -> None:
        await (until(lambda: node.extends) if extend_max else asyncio.sleep(0.02))

    node.assignment.lease_ms = 30
    assert await node.run(node.worker(extend_max, a=a)) == ["a complete"]
    assert {extend.running_stage for extend in node.extends} == ({"a"} if extend_max else set())


async def test_a_handler_that_hangs_costs_its_own_stage_an_attempt(node: Node) -> None:
    async def a(work: ordo.Assignment) -> None:
        worker._extend_max = 0.01  # Only for the next stage, however slow this one is.

    worker = node.worker(a=a, b=hang)
    assert await node.run(worker) == ["a complete", "b retry"]
    assert "the handler was dropped" in node.reports[0].chain[0].retry.reason


async def test_a_chain_is_held_and_sent_again_and_an_invalid_one_becomes_a_retry(node: Node) -> None:
    node.results = [None, pb.WorkResult(reason=ordo.Reason.UNKNOWN_DESTINATION.value)]
    worker = node.worker()
    await node.run(worker)
    assert worker.stats == ordo.WorkerStats(assigned=3, recorded=1, stale=2, refused=1)
    whole = ["a complete", "b complete", "c complete"]
    assert list(map(outcomes, node.reports)) == [whole, whole, ["a retry"]]
    assert [(hold.stage, hold.running_stage) for hold in node.hellos[1].holds] == [("a", "c")]


async def test_a_drain_finishes_the_chain(node: Node) -> None:
    async def b(work: ordo.Assignment) -> None:
        worker.stop()
        await until(lambda: node.draining)

    worker = node.worker(b=b)
    await worker.run()
    assert outcomes(node.reports[0]) == ["a complete", "b complete", "c complete"]


async def test_an_exit_reports_the_stages_before_it_and_a_retry(node: Node) -> None:
    with pytest.raises(SystemExit):
        await node.worker(c=lambda work: sys.exit()).run()
    assert outcomes(node.reports[0]) == ["a complete", "b complete", "c retry"]


async def test_no_stage_begins_after_an_immediate_stop(node: Node) -> None:
    began = asyncio.Event()

    async def b(work: ordo.Assignment) -> None:
        began.set()
        try:
            await hang(work)
        except asyncio.CancelledError:
            return

    worker = node.worker(b=b)
    running = asyncio.create_task(worker.run())
    await began.wait()
    running.cancel()
    await until(lambda: node.draining)
    running.cancel()
    with pytest.raises(asyncio.CancelledError):
        await running
    await until(lambda: len(node.spans.get_finished_spans()) == 2)
    assert (worker.stats.assigned, node.reports) == (2, [])


async def test_a_real_node_records_a_chain(client: ordo.Client) -> None:
    stages = [
        ordo.StageConfig(name, lease_ms=HOUR_MS, chained=chained)
        for name, chained in [("first", None), ("second", True)]
    ]
    created = await client.admin.create_interface("a", stages=stages)
    stages = [dataclasses.replace(stage, chained=None) for stage in created.config.stages]
    config = dataclasses.replace(created.config, stages=stages, window=7)
    updated = await client.admin.update_interface("a", config, config_version=created.config_version)
    assert updated.config.stages[1].chained
    await send(client, "a", ["x"])
    worker, turns = client.worker(), []

    def append(work: ordo.Assignment) -> str:
        turns.append(work.turn)
        return f"{work.text} {work.stage}"

    worker.stage("first")(append)
    worker.stage("second")(append)
    async with worker:
        (message,) = await receive(client, "a", 1)
    assert message.text == "x first second"
    assert turns[0] == turns[1], "both stages ran in one assignment"
    assert worker.stats.recorded == 2
