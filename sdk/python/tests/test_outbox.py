"""Runs the outbox example on PostgreSQL, with the guide's SQL. Locks stop the unchanged relay at each step."""

import asyncio
import contextlib
import json
import os
import re
import runpy
import shutil
import signal
import subprocess
import sys
import tempfile
import urllib.request
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import psycopg
import pytest

import ordo
from ordo.testing import DevServer

from support import PATIENCE, checkpoint_reaches, receive, send, until

ROOT = Path(__file__).parents[1]
PROGRAM = ROOT / "examples/outbox.py"
GUIDE = (ROOT.parents[1] / "docs/guides/outbox.md").read_text(encoding="utf-8")
SCHEMA, PRUNE, REWIND = re.findall(r"```sql\n(.*?)```", GUIDE, re.DOTALL)
BLOCK_READ, BLOCK_MOVE = "LOCK outbox_cursor", "LOCK outbox_cursor IN SHARE MODE"
BLOCKED = "SELECT min(pid) FROM pg_locks WHERE NOT granted"
place_order = runpy.run_path(str(PROGRAM))["place_order"]


@pytest.fixture(scope="module")
def database_url() -> Iterator[str]:
    initdb = shutil.which("initdb") or max(Path("/usr/lib/postgresql").glob("*/bin/initdb"), default=None)
    assert initdb, "initdb was not found; install PostgreSQL's server"
    user = "postgres" if os.geteuid() == 0 else None  # PostgreSQL refuses to run as root.
    # The path of a socket must be short, which that of TMPDIR may not be.
    with tempfile.TemporaryDirectory(prefix="ordo-postgres-", dir="/tmp") as directory:

        def pg_ctl(*arguments: str) -> None:
            command = [Path(initdb).with_name("pg_ctl"), "-D", "data", "-t", str(PATIENCE), *arguments]
            subprocess.run(command, cwd=directory, user=user, check=True)

        if user:
            shutil.chown(directory, user)
        pg_ctl("init", "-o", "-U shop -A trust -E UTF8 --no-locale --no-sync")
        pg_ctl("start", "-l", "log", "-o", f"-F -h '' -k {directory} --autovacuum=off")
        yield f"host={directory} user=shop dbname=postgres"
        pg_ctl("stop", "-m", "immediate")


class Shop(contextlib.ExitStack):
    def __init__(self, url: str, server: DevServer, client: ordo.Client) -> None:
        super().__init__()
        self.url, self.server, self.client = url, server, client
        self.db = self.connect()

    def connect(self) -> psycopg.Connection:
        return self.enter_context(psycopg.connect(self.url, autocommit=True))

    def value(self, query: str, *values: object) -> Any:
        return self.db.execute(query, values).fetchall()[0][0]

    def order(self, *items: str) -> None:
        for item in items:
            place_order(self.db, "ann", item)

    def relay(self, timeout: int = 3600) -> subprocess.Popen[str]:
        environment = {**self.server.environment(), "DATABASE_URL": self.url, "DATABASE_TIMEOUT_SECONDS": str(timeout)}
        process = subprocess.Popen([sys.executable, PROGRAM], env=environment, stderr=subprocess.PIPE, text=True)
        self.enter_context(process)
        self.callback(process.kill)
        return process

    def failure(self, relay: subprocess.Popen[str] | None = None) -> str:
        relay = relay or self.relay()
        errors = relay.communicate(timeout=PATIENCE)[1]
        assert relay.returncode == 1
        return errors

    async def stopped_relay(self, lock: str, *, executes: bool = True) -> subprocess.Popen[str]:
        """Freezes a relay in the statement that `lock` blocks. PostgreSQL then executes or drops the statement."""
        with self.connect() as db, db.transaction():
            db.execute(lock)
            relay = self.relay()
            backend = await until(lambda: self.value(BLOCKED))
            relay.send_signal(signal.SIGSTOP)
            os.waitpid(relay.pid, os.WUNTRACED)
            if not executes:
                self.value("SELECT pg_terminate_backend(%s)", backend)
                await until(lambda: not self.value(BLOCKED))
        active = "SELECT count(*) FROM pg_stat_activity WHERE pid = %s AND state = 'active'"
        await until(lambda: not self.value(active, backend))
        return relay

    async def drain(self, *relays: subprocess.Popen[str]) -> None:
        await until(lambda: self.value("SELECT sent = last FROM outbox_cursor, outbox_counter"))
        for relay in relays:
            relay.kill()
            assert relay.wait() == -signal.SIGKILL

    async def received(self) -> list[str]:
        """Everything that was accepted since the last call."""
        state = await self.client.admin.get_interface("orders")
        deliveries = await receive(self.client, "orders", state.last_sequence - state.destinations[0].checkpoint)
        await checkpoint_reaches(self.client, "orders", state.last_sequence)
        return [delivery.text for delivery in deliveries]

    async def create_interface(self) -> None:
        # It forgets ids almost at once, as any interface does after a long time.
        config = ordo.InterfaceConfig(dedup_messages=2, payload_bytes_max=1024)
        await self.client.admin.create_interface("orders", config)

    async def lose_all_but_row_1(self) -> None:
        """Leaves the messages and the producer number that a restore would."""
        await self.client.admin.delete_interface("orders", discard=True)
        await self.create_interface()
        self.db.execute("DELETE FROM outbox_interface")
        message_id = self.value("SELECT id FROM outbox WHERE number = 1")
        await self.client.producer(name="outbox").send("orders", "a", message_id=message_id, producer_sequence=1)


@pytest.fixture
async def shop(database_url: str, ordo_server: DevServer, client: ordo.Client) -> AsyncIterator[Shop]:
    with Shop(database_url, ordo_server, client) as shop:
        shop.db.execute("DROP SCHEMA public CASCADE; CREATE SCHEMA public")
        shop.db.execute(SCHEMA + "CREATE TABLE orders (id serial, customer text, item text)")
        await shop.create_interface()
        yield shop


async def test_rows_arrive_in_the_order_of_their_commits(shop: Shop) -> None:
    slow = shop.connect()
    with slow.transaction():
        slow.execute("INSERT INTO orders (item) VALUES ('b')")  # It has the lowest row id and transaction id.
        shop.order("a")
        slow.execute("SELECT outbox_add('orders', '', 'b')")
        waiting = asyncio.create_task(asyncio.to_thread(place_order, shop.connect(), "bob", "c"))
        await until(lambda: shop.value(BLOCKED))
        await shop.drain(shop.relay())
        assert await shop.received() == ["a"]
    await waiting
    with slow.transaction(force_rollback=True):
        place_order(slow, "bob", "rolled back")
    shop.order("d")
    await shop.drain(shop.relay())
    assert await shop.received() == list("bcd")


async def test_a_relay_that_is_killed_at_every_step_sends_each_row_once(shop: Shop) -> None:
    shop.order(*"abc")
    steps = (BLOCK_READ, False, 0, 0), (BLOCK_READ, True, 0, 0), (BLOCK_MOVE, True, 1, 1), (BLOCK_MOVE, False, 2, 1)
    for lock, executes, accepted, sent in steps:
        (await shop.stopped_relay(lock, executes=executes)).kill()
        assert (await shop.client.admin.get_interface("orders")).last_sequence == accepted
        assert shop.value("SELECT sent FROM outbox_cursor") == sent
    # More than 16 other sessions make the interface forget the unconfirmed row's id.
    for _ in range(20):
        await send(shop.client, "orders", "x")
    assert await shop.received() == list("ab" + "x" * 20)
    await shop.drain(shop.relay())
    assert await shop.received() == ["c"]


async def test_two_relays_and_a_frozen_one_send_each_row_once(shop: Shop) -> None:
    items = [str(number) for number in range(30)]
    shop.order(*items)
    frozen = await shop.stopped_relay(BLOCK_READ)
    with shop.connect() as db, db.transaction():
        db.execute(BLOCK_READ)
        relays = shop.relay(), shop.relay()
        await until(lambda: shop.value("SELECT count(*) = 2 FROM pg_locks WHERE NOT granted"))
    await shop.drain(*relays)
    assert await shop.received() == items
    assert shop.value("SELECT version FROM outbox_cursor") == len(items)
    shop.order("last")
    frozen.send_signal(signal.SIGCONT)
    await shop.drain(frozen)
    assert await shop.received() == ["last"]


async def test_a_refused_row_is_not_overtaken_and_can_be_repaired(shop: Shop) -> None:
    shop.order("a", "b" * 2000, "c")
    assert "row 2 of orders was refused" in shop.failure()
    shop.db.execute("UPDATE outbox SET payload = 'b' WHERE number = 2")
    assert "row 2 of orders was refused" in shop.failure()
    body = json.dumps({"interface": "orders", "producer": "outbox", "from": 2, "to": 1}).encode()
    url = shop.server.console_url.rstrip("/") + "/api/v1/producer-sequence"
    request = urllib.request.Request(url, body, {"Content-Type": "application/json"})
    urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=PATIENCE).close()
    await shop.drain(shop.relay())
    assert await shop.received() == list("abc")


async def test_rows_that_ordo_lost_are_sent_again_before_new_ones(shop: Shop) -> None:
    shop.order(*"abc")
    await shop.drain(shop.relay())
    shop.db.execute(PRUNE)
    for prompt in (lambda: shop.order("d"), lambda: shop.db.execute(REWIND)):
        await shop.lose_all_but_row_1()
        prompt()
        await shop.drain(shop.relay())
        assert await shop.received() == list("abcd")
    await shop.lose_all_but_row_1()
    shop.order("e")
    shop.db.execute("UPDATE outbox SET sent_at = sent_at - interval '31 days';" + PRUNE)
    assert "its next row is missing" in shop.failure()
    assert await shop.received() == ["a"]


async def test_an_interface_that_is_created_anew_gets_no_old_rows(shop: Shop) -> None:
    shop.order(*"ab")
    running = shop.relay()
    await shop.drain()
    await shop.client.admin.delete_interface("orders", discard=True)
    await shop.create_interface()
    shop.order("c")
    assert "orders was created anew" in shop.failure(running)
    assert "orders was created anew" in shop.failure()
    assert (await shop.client.admin.get_interface("orders")).last_sequence == 0


async def test_a_relay_exits_if_the_database_does_not_answer(shop: Shop) -> None:
    with shop.db.transaction():
        shop.db.execute(BLOCK_READ)
        assert "timeout" in shop.failure(shop.relay(timeout=1)).lower()


def test_the_guide_quotes_the_program() -> None:
    quotes = re.findall(r"```python\n(.*?)```", GUIDE, re.DOTALL)
    assert quotes
    for code in quotes:
        assert code in PROGRAM.read_text(encoding="utf-8")
