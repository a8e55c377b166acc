"""Runs the examples as programs."""

import contextlib
import re
import runpy
import signal
import sqlite3
import subprocess
import sys
from pathlib import Path
from uuid import uuid4

import pytest

import ordo.testing

from support import PATIENCE, checkpoint_reaches, receive, send, until

ROOT = Path(__file__).parents[1]


@pytest.fixture
def start(ordo_server, tmp_path):
    with contextlib.ExitStack() as stack:

        def start(name):
            command = [sys.executable, ROOT / f"examples/{name}.py"]
            process = subprocess.Popen(
                command, env=ordo_server.environment(), cwd=tmp_path, stdout=subprocess.PIPE, text=True
            )
            stack.enter_context(process)
            stack.callback(process.kill)
            return process

        yield start


def finish(process, stop=None):
    if stop:
        process.send_signal(stop)
    output = process.communicate(timeout=PATIENCE)[0]
    assert process.returncode == 0
    return output.splitlines()


def test_a_parcel_on_back_order_delays_no_other_email(start):
    items, numbers = zip(*(line.split(" shipped as ") for line in finish(start("shipping"))), strict=True)
    assert sorted(items) == ["gloves", "gowns", "masks", "swabs"]
    # No order was booked twice.
    assert len(set(numbers) & {f"TRACK-{n}" for n in range(1, 6)}) == 4
    assert len((ROOT / "examples/shipping.py").read_text().splitlines()) < 65


@pytest.mark.parametrize(("package", "name"), [("requests", "ConnectionError"), ("httpx", "NetworkError")])
async def test_booking_reports_only_connection_errors_as_an_outage(package, name):
    shipping = runpy.run_path(str(ROOT / "examples/shipping.py"))
    # This type stands in for the package's own, which is not derived from the built-in ConnectionError either.
    connection_error = type(name, (Exception,), {"__module__": package})
    shipping["errors"][:] = [ValueError("no address"), connection_error()]
    work = ordo.testing.assignment("gloves", headers={"order": "1"})
    assert await shipping["book"](work) == ordo.Outcome.unavailable("carrier.example:443 is down", after=0.2)
    with pytest.raises(ValueError, match="no address"):
        await shipping["book"](work)


def test_producer_worker_consumer_and_watch_form_a_pipeline(start, ordo_client):
    ordo_client.admin.create_interface("orders", stages="validate")
    worker, consumer, watch = start("worker"), start("consumer"), start("watch")
    assert finish(start("producer")) == ["accepted as 1", "accepted as 2", "accepted as 3"]
    assert [consumer.stdout.readline() for _ in range(3)] == ["1 first\n", "2 second\n", "3 third\n"]
    expected = ["1 DELIVERED\n", "2 DELIVERED\n", "3 DELIVERED\n"]
    # The shared server also retains the events of earlier tests.
    while expected:
        line = watch.stdout.readline()
        assert line
        if line == expected[0]:
            del expected[0]
    finish(worker, signal.SIGTERM)
    assert finish(consumer, signal.SIGINT) == []
    destination = ordo_client.admin.get_interface("orders").destinations[0]
    assert (destination.checkpoint, destination.holder) == (3, "")


def test_an_order_in_parts_is_accepted(start, ordo_client):
    ordo_client.admin.create_interface("orders")
    assert finish(start("order_in_parts")) == ["accepted as 1"]


async def test_the_recipes_keep_the_order_and_read_items(start, client):
    await client.admin.create_interface("FIFO", stages=["check", "enrich"])
    await client.admin.create_interface("PARTS", stages=["cook"])
    await send(client, "FIFO", ["12", "13", "14"])
    order_id = uuid4()
    await client.orders.begin("PARTS", order_id)
    await client.orders.add("PARTS", order_id, {"first": "soup", "second": "bread"})
    await client.orders.finish("PARTS", order_id, count=2)
    process = start("recipes")
    first, skipped, last = await receive(client, "FIFO", 3)
    assert (first.text, skipped.dead_letter, last.text) == ("12, enriched", True, "14, enriched")
    await receive(client, "PARTS", 1)
    assert finish(process, signal.SIGTERM) == ["first: soup", "second: bread"]


async def test_a_stored_position_prevents_duplicates(start, client, tmp_path):
    interface = await client.admin.create_interface("orders")
    await send(client, "orders", "123")
    with contextlib.closing(sqlite3.connect(tmp_path / "orders.db")) as db:
        # The state after a crash between the commit of the first message and its acknowledgment.
        db.executescript(f"""
            CREATE TABLE orders AS SELECT x'31' AS payload;
            CREATE TABLE progress (interface TEXT PRIMARY KEY, position TEXT);
            INSERT INTO progress VALUES ('orders', '{interface.interface_id}/1/1');
        """)
        process = start("exactly_once")
        await checkpoint_reaches(client, "orders", 3)
        # The database loses its last position.
        db.executescript(f"UPDATE progress SET position = '{interface.interface_id}/1/2'")
        await send(client, "orders", "4")

        async def is_held():
            return (await client.admin.get_interface("orders")).destinations[0].held

        await until(is_held)
        finish(process, signal.SIGTERM)
        assert db.execute("SELECT payload FROM orders").fetchall() == [(b"1",), (b"2",), (b"3",)]


def test_handlers_can_be_called_without_a_cluster() -> None:
    runpy.run_path(str(ROOT / "examples/unit_test.py"))["test_an_empty_order_is_rejected"]()
    first, again, other = (ordo.testing.assignment("x", sequence=sequence) for sequence in (1, 1, 2))
    assert first.idempotency_key == again.idempotency_key != other.idempotency_key
    delivery = ordo.testing.delivery("x", headers={"ward": "3"}, sequence=7)
    assert (delivery.text, delivery.headers, delivery.position.sequence) == ("x", {"ward": "3"}, 7)
    assert (delivery.may_begin(), delivery.revoked) == (True, False)


def test_the_guide_quotes_the_examples_as_they_are():
    guide = (ROOT.parents[1] / "docs/guides/python.md").read_text(encoding="utf-8")
    quotes = re.findall(r"examples/(\w+\.py)\):\n\n```python\n(.*?)```", guide, re.DOTALL)
    assert quotes
    for name, code in quotes:
        assert (ROOT / "examples" / name).read_text(encoding="utf-8").endswith(f'"""\n\n{code}'), name
