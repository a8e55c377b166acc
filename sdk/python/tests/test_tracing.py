import asyncio
import itertools
import json
import subprocess
import sys
import threading
import urllib.request
from collections.abc import AsyncIterator
from typing import Any
from uuid import uuid4

import pytest
from opentelemetry import baggage, context
from opentelemetry.sdk.trace import ReadableSpan, TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from opentelemetry.trace import SpanKind, StatusCode

import ordo
from ordo.testing import DevServer

from support import PATIENCE, SECRET, receive, until

PARENT = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"


class Recorder:
    def __init__(self, server: DevServer) -> None:
        self.exporter = InMemorySpanExporter()
        provider = TracerProvider(shutdown_on_exit=False)
        provider.add_span_processor(SimpleSpanProcessor(self.exporter))
        self.span = provider.get_tracer("test").start_as_current_span
        self.settings: dict[str, Any] = {
            "addresses": server.address,
            "credentials": ordo.Credentials(),
            "timeout": PATIENCE,
            "min_incarnation": 1,
            "tracer_provider": provider,
        }

    def named(self, name: str) -> list[ReadableSpan]:
        return [span for span in self.exporter.get_finished_spans() if span.name == name]

    def results(self, name: str) -> list[tuple[str, str | None]]:
        spans = self.named(name)
        assert all((it.status.status_code is StatusCode.ERROR) == ("error.type" in it.attributes) for it in spans)
        return [(span.attributes["ordo.outcome"], span.attributes.get("error.type")) for span in spans]


@pytest.fixture
def spans(ordo_server: DevServer):
    recorder = Recorder(ordo_server)
    yield recorder
    assert SECRET not in "".join(span.to_json() for span in recorder.exporter.get_finished_spans())


@pytest.fixture
async def traced(spans: Recorder) -> AsyncIterator[ordo.Client]:
    client = ordo.Client(**spans.settings)
    yield client
    await client.close(timeout=0)


def operation(name: str, kind: str) -> dict[str, str]:
    return {"messaging.operation.name": name, "messaging.operation.type": kind}


def check_trace(spans: Recorder, accepted: ordo.Accepted) -> None:
    """Checks the spans of one message, whose handlers each made one span. A lost lease may repeat a handler."""
    (request,), (send,) = spans.named("request"), spans.named("send")
    common = {
        "messaging.system": "ordo",
        "messaging.destination.name": "a",
        "messaging.message.id": str(accepted.message_id),
        "ordo.sequence": 1,
        "server.address": "127.0.0.1",
        "server.port": int(spans.settings["addresses"].split(":")[1]),
    }
    assert (send.kind, send.parent) == (SpanKind.PRODUCER, request.context)
    assert dict(send.attributes) == common | {"ordo.outcome": "accepted"} | operation("send", "send")
    for name, handler, attributes in [
        ("process first", "in first", {"ordo.stage": "first", "ordo.outcome": "complete"}),
        ("process second", "in second", {"ordo.stage": "second", "ordo.outcome": "complete"}),
        ("deliver", "in consumer", {"ordo.destination": "default", "ordo.outcome": "ack"}),
    ]:
        span = spans.named(name)[-1]
        assert (span.kind, span.context.trace_id) == (SpanKind.CONSUMER, send.context.trace_id)
        assert span.parent.span_id == send.context.span_id
        attributes |= operation(name.split()[0], "process")
        assert {**span.attributes, "ordo.attempt": 1} == common | attributes | {"ordo.attempt": 1}
        assert span.context in [inner.parent for inner in spans.named(handler)]


async def test_one_trace_leads_through_the_stages_to_the_consumer(traced: ordo.Client, spans: Recorder) -> None:
    await traced.admin.create_interface("a", stages=["first", "second"])
    worker, consumer, received = traced.worker(), traced.consumer(), []

    @worker.stage("first")
    async def first(work: ordo.Assignment) -> str:
        await asyncio.sleep(0)
        with spans.span("in first"):
            return work.text + "!"

    @worker.stage("second")
    def second(work: ordo.Assignment) -> None:
        with spans.span("in second"):
            assert threading.current_thread() is not threading.main_thread()

    @consumer.on("a")
    async def deliver(delivery: ordo.Delivery) -> None:
        with spans.span("in consumer"):
            received.append(delivery.headers)

    token = context.attach(baggage.set_baggage("patient", SECRET))
    with spans.span("request"):
        accepted = await traced.producer(stall_max=PATIENCE).send("a", SECRET, key=SECRET, headers={"patient": SECRET})
    context.detach(token)
    with spans.span("start"):
        async with worker, consumer:
            await until(lambda: received)
    assert received[0].keys() == {"patient", "traceparent"}
    check_trace(spans, accepted)


def test_the_blocking_client_follows_the_spans_of_threads(spans: Recorder) -> None:
    delivered = threading.Event()

    def handler(name: str):
        def handle(_: object) -> None:
            with spans.span(name):
                if name == "in consumer":
                    delivered.set()

        return handle

    with ordo.blocking.Client(**spans.settings) as client:
        client.admin.create_interface("a", stages=["first", "second"])
        worker, consumer, producer = client.worker(), client.consumer(), client.producer(stall_max=PATIENCE)
        worker.stage("first")(handler("in first"))
        worker.stage("second")(handler("in second"))
        consumer.subscribe("a", handler("in consumer"))
        with spans.span("request"):
            receipt = producer.enqueue("a", SECRET, key=SECRET, headers={"patient": SECRET})
        with worker, consumer:
            assert delivered.wait(PATIENCE)
    check_trace(spans, receipt.result())


@pytest.mark.parametrize("payload", ["", SECRET * 1000], ids=["empty", "long"])
async def test_a_repeat_is_a_duplicate_with_any_span_or_none(
    traced: ordo.Client, client: ordo.Client, spans: Recorder, ordo_server: DevServer, payload: str
) -> None:
    await client.admin.create_interface("a")
    producer, message = traced.producer(), {"message_id": uuid4(), "headers": {"name": "Müller", "id": SECRET}}
    for _ in range(2):
        with spans.span("request"):
            await producer.send("a", payload, **message)
    assert (await client.producer().send("a", payload, **message)).duplicate
    headers = {
        "Idempotency-Key": str(message["message_id"]),
        "Ordo-Headers": f"name=M%C3%BCller&id={SECRET}",
        "Content-Type": "application/octet-stream",
        "traceparent": PARENT,
    }
    url = f"{ordo_server.console_url.rstrip('/')}/api/v1/messages?interface=a"
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(urllib.request.Request(url, payload.encode(), headers), timeout=PATIENCE) as response:
        assert json.load(response)["duplicate"]
    for changed, change in [(payload + "x", {}), (payload, {"headers": {"name": "Miller", "id": SECRET}})]:
        with pytest.raises(ordo.RefusedError) as refused:
            await producer.send("a", changed, **message | change)
        assert refused.value.reason is ordo.Reason.CONFLICTING_PAYLOAD
    # The first may have been replayed.
    assert spans.results("send")[1:] == [("duplicate", None), *[("failed", "RefusedError")] * 2]


async def test_the_order_of_headers_does_not_count_with_a_span_either(traced: ordo.Client, client: ordo.Client) -> None:
    await client.admin.create_interface("a")
    orders = {"ward": "3", "doctor": "7"}, {"doctor": "7", "ward": "3"}
    sends = list(itertools.product((traced.producer(), client.producer()), orders))
    for first, headers in sends:
        message_id = uuid4()
        await first.send("a", "x", message_id=message_id, headers=headers)
        repeats = (again.send("a", "x", message_id=message_id, headers=other) for again, other in sends)
        assert all(accepted.duplicate for accepted in await asyncio.gather(*repeats))


async def test_what_the_caller_gives_is_kept(traced: ordo.Client, spans: Recorder) -> None:
    await traced.admin.create_interface("a")
    producer, message_id = traced.producer(), uuid4()
    given = [{"traceparent": PARENT}, {f"h{number}": "x" for number in range(64)}, {"h": "x" * (16 * 1024 - 1)}]
    for headers in given:
        await producer.send("a", "x", headers=headers)
    for payload in "one", "two":
        assert (await producer.send("a", payload, message_id=message_id, digest=bytes(range(16)))).sequence == 4
    with spans.span("start"):
        assert [delivery.headers for delivery in await receive(traced, "a", 4)][:3] == given
    (link,) = spans.named("send")[0].links
    parents = {span.attributes["ordo.sequence"]: span.parent for span in spans.named("deliver")}
    assert f"{link.context.span_id:016x}" == PARENT.split("-")[2]
    assert [parents[1], parents[2], parents[3]] == [link.context, None, None]


async def test_an_order_continues_the_trace_and_can_be_finished_again(
    traced: ordo.Client, client: ordo.Client, spans: Recorder
) -> None:
    await traced.admin.create_interface("a")
    order_id, headers = uuid4(), {"patient": SECRET}
    await traced.orders.begin("a", order_id, key=SECRET)
    await traced.orders.add("a", order_id, {SECRET: SECRET})
    with spans.span("request"):
        await traced.orders.finish("a", order_id, 1, headers=headers)
    await receive(traced, "a", 1)
    (request,), (send,), parent = spans.named("request"), spans.named("send"), spans.named("deliver")[0].parent
    assert send.parent == request.context
    assert (parent and parent.span_id) == send.context.span_id

    for repeating in traced, client:
        assert await repeating.orders.finish("a", order_id, 1, headers=headers) == 1
    with pytest.raises(ordo.RefusedError):
        await traced.orders.finish("a", order_id, 1, headers={"patient": "another"})
    assert spans.results("send") == [("accepted", None), ("accepted", None), ("failed", "RefusedError")]


async def test_of_a_failure_only_its_type_is_recorded(traced: ordo.Client, spans: Recorder) -> None:
    await traced.admin.create_interface("a", stages="check")
    worker, consumer = traced.worker(exception_text=True), traced.consumer(exception_text=True)

    @worker.stage("check")
    def check(work: ordo.Assignment) -> None:
        if not spans.named("process check"):
            raise KeyError(work.text)

    @consumer.on("a")
    async def deliver(delivery: ordo.Delivery) -> ordo.Answer:
        if not delivery.attempts:
            raise ValueError(delivery.text)
        return ordo.Answer.reject(delivery.text)

    await traced.producer().send("a", SECRET)
    async with worker, consumer:
        await until(lambda: ("reject", "reject") in spans.results("deliver"))
    assert set(spans.results("process check")) == {("retry", "KeyError"), ("complete", None)}
    assert ("retry", "ValueError") in spans.results("deliver")
    attempts = [span.attributes["ordo.attempt"] for span in spans.named("deliver")]
    assert (attempts[0], attempts[-1]) == (1, 2)


async def test_a_send_that_nobody_waits_for_ends_its_span(traced: ordo.Client, spans: Recorder) -> None:
    await traced.admin.create_interface("a")
    await traced.admin.pause_interface("a")
    producer = traced.producer()
    producer.try_enqueue("a", SECRET).cancel()
    await producer.close(timeout=0)
    assert [outcome for outcome, _ in spans.results("send")] == ["failed"]
    with pytest.raises(TypeError, match="tracer_provider: expected OpenTelemetry's TracerProvider, got bool"):
        ordo.Client(tracer_provider=True)


def test_the_package_works_without_opentelemetry(ordo_server: DevServer) -> None:
    program = """
import sys
sys.modules.update(opentelemetry=None, xxhash=None)
import ordo, ordo.testing

with ordo.blocking.Client(timeout=120) as client:
    client.admin.create_interface("a", stages="check")
    client.producer().send("a", "x")
    worker, consumer = client.worker(), client.consumer()
    worker.stage("check")(lambda work: "checked")
    consumer.subscribe("a", lambda delivery: print(delivery.text, delivery.headers) or consumer.stop())
    with worker:
        consumer.run()
try:
    ordo.Client(tracer_provider=object())
except ImportError as error:
    print(error)
"""
    command = [sys.executable, "-c", program]
    output = subprocess.check_output(command, env=ordo_server.environment(), text=True, timeout=PATIENCE)
    assert output.startswith("checked {}\n")
    assert output.endswith("install opentelemetry-api 1.27 or later\n")
