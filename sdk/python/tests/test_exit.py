"""Programs that end: by sys.exit() in a handler, or with messages still queued."""

import subprocess
import sys
from pathlib import Path

import pytest

import ordo
from ordo.testing import DevServer

from support import PATIENCE, dead_letter, send, until

PROGRAM = """
import sys, ordo

{define} handle(message):
    print("called", message.sequence)
    sys.exit(7)

service = ordo.{kind}().{service}
{run}
"""


@pytest.mark.parametrize("service", ["worker(); service.stage('s')(handle)", "consumer(); service.on('a')(handle)"])
@pytest.mark.parametrize(
    ("define", "kind", "run"),
    [("def", "Client", "ordo.run(service)"), ("async def", "blocking.Client", "service.run()")],
)
async def test_it_ends_the_program_and_counts_an_attempt(
    ordo_server: DevServer, client: ordo.Client, service: str, define: str, kind: str, run: str
) -> None:
    stages = [ordo.StageConfig("s", max_attempts=1)] if service.startswith("worker") else []
    destinations = [ordo.DestinationConfig("default", max_attempts=1)]
    await client.admin.create_interface("a", stages=stages, destinations=destinations)
    await send(client, "a", ["x"])
    command = [sys.executable, "-c", PROGRAM.format(define=define, kind=kind, service=service, run=run)]
    ended = subprocess.run(command, env=ordo_server.environment(), capture_output=True, text=True, timeout=PATIENCE)
    assert (ended.returncode, ended.stdout) == (7, "called 1\n")
    assert "Traceback" not in ended.stderr
    assert "the handler raised SystemExit" in (await dead_letter(client, "a")).reason


QUEUING = """
import atexit, ordo.blocking

ordo.blocking._FLUSH_AT_EXIT = {seconds}
journal = open("journal", "w")
journal.write("buffered")
client = ordo.blocking.Client()
producer = client.producer()
client.admin.pause_interface("a")
for number in range(20):
    producer.enqueue("a", str(number))
atexit.register(client.admin.{last_call}, "a")
"""


@pytest.mark.parametrize(
    ("last_call", "seconds", "status", "accepted"), [("resume_interface", 600, 0, 20), ("get_interface", 0.1, 120, 0)]
)
async def test_queued_messages_are_sent_at_the_exit_or_fail_it(
    ordo_server: DevServer,
    client: ordo.Client,
    tmp_path: Path,
    last_call: str,
    seconds: float,
    status: int,
    accepted: int,
) -> None:
    await client.admin.create_interface("a")
    command = [sys.executable, "-c", QUEUING.format(seconds=seconds, last_call=last_call)]
    ended = subprocess.run(
        command, env=ordo_server.environment(), cwd=tmp_path, capture_output=True, text=True, timeout=PATIENCE
    )
    assert ended.returncode == status, ended.stderr
    assert (tmp_path / "journal").read_text() == "buffered"
    assert "Traceback" not in ended.stderr
    assert ("20 queued messages" in ended.stderr) == bool(status)
    assert (await client.admin.get_interface("a")).last_sequence == accepted


async def test_closing_the_client_raises_it_once(client: ordo.Client) -> None:
    await client.admin.create_interface("a")
    await send(client, "a", ["x"])
    consumer = client.consumer()
    consumer.subscribe("a", lambda delivery: sys.exit(7))
    consumer.start()
    await until(lambda: not consumer.running)
    with pytest.raises(SystemExit, match="7"):
        await client.close()
    await client.close()


async def test_a_message_that_the_event_loop_has_not_seen_is_sent_at_the_exit(ordo_server, client):
    program = """
import time, ordo.blocking

client = ordo.blocking.Client()
producer = client.producer()
producer.send("a", "first")
client._loop.submit(lambda: time.sleep(0.2), awaits=False)
producer.enqueue("a", "last")
"""
    await client.admin.create_interface("a")
    subprocess.run([sys.executable, "-c", program], env=ordo_server.environment(), check=True, timeout=PATIENCE)
    assert (await client.admin.get_interface("a")).last_sequence == 2
