import inspect
import queue
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

import ordo
from ordo.testing import DevServer

from support import PATIENCE


@pytest.mark.parametrize("name", ordo.blocking.__all__)
def test_a_blocking_class_has_the_members_of_the_asynchronous_one(name):
    def members(kind):
        return {member for member, _ in inspect.getmembers(kind) if not member.startswith("_")}

    assert members(getattr(ordo, name)) <= members(getattr(ordo.blocking, name))


def test_threads_share_a_producer_and_handlers_call_the_client(ordo_client):
    ordo_client.admin.create_interface("in", stages="upper")
    ordo_client.admin.create_interface("out")
    producer, worker, consumer = ordo_client.producer(), ordo_client.worker(), ordo_client.consumer()
    received = queue.SimpleQueue()
    worker.stage("upper")(lambda work: work.text.upper())

    @consumer.on("in")
    def forward(delivery):
        producer.send("out", delivery.payload, message_id=delivery.message_id)

    def send(thread):
        receipts = [producer.enqueue("in", f"{thread}{number}") for number in range(5)]
        return [receipt.result(PATIENCE).sequence for receipt in receipts]

    with worker, consumer, ThreadPoolExecutor(3) as pool:
        consumer.subscribe("out", lambda delivery: received.put(delivery.text))
        assert all(sequences == sorted(sequences) for sequences in pool.map(send, "abc"))
        texts = [received.get(timeout=PATIENCE) for _ in range(15)]
    for thread in "ABC":
        assert [text for text in texts if text[0] == thread] == [f"{thread}{number}" for number in range(5)]


def test_enqueue_does_not_wait_for_the_event_loop_and_keeps_the_order_and_the_limit(ordo_client):
    ordo_client.admin.create_interface("a")
    producer = ordo_client.producer(queue_bytes_max=4096)
    producer.send("a", "x")
    ordo_client.admin.pause_interface("a")
    resume = threading.Event()
    blocked = ordo_client._loop.submit(lambda: resume.wait(PATIENCE), awaits=False)
    receipts = [producer.enqueue("a", "x" * 700) for _ in range(4)]
    assert not blocked.done()
    resume.set()
    with pytest.raises(ordo.QueueFullError):
        producer.try_enqueue("a", "x" * 700)
    ordo_client.admin.resume_interface("a")
    last = producer.send("a", "x" * 700)
    assert [*(receipt.result(PATIENCE).sequence for receipt in receipts), last.sequence] == [2, 3, 4, 5, 6]


def test_clients_in_several_threads_log_no_errors(ordo_server, ordo_client, caplog):
    ordo_client.admin.create_interface("a")

    def send(_):
        with ordo_server.blocking_client() as client, client.producer() as producer:
            return [producer.send("a", "x").sequence for _ in range(20)]

    with ThreadPoolExecutor(3) as pool:
        assert sorted(sequence for sent in pool.map(send, range(3)) for sequence in sent) == list(range(1, 61))
    assert "BlockingIOError" not in caplog.text


def test_clients_that_are_opened_and_closed_in_turn_log_no_errors(
    ordo_server: DevServer, ordo_client: ordo.blocking.Client, caplog: pytest.LogCaptureFixture
) -> None:
    ordo_client.admin.create_interface("a")
    for _ in range(40):
        with ordo_server.blocking_client() as client:
            client.producer().send("a", "x")
    assert "Event loop is closed" not in caplog.text


def test_errors_keep_their_types(ordo_client):
    producer = ordo_client.producer()
    assert producer.enqueue("missing", "x").exception(PATIENCE).reason is ordo.Reason.UNKNOWN_INTERFACE
    with pytest.raises(TypeError, match="payload"):
        producer.send("a", 1)
    consumer = ordo_client.consumer()
    consumer.subscribe("missing", print)
    with pytest.raises(ordo.RefusedError):
        consumer.run()


def test_a_blocking_call_from_a_coroutine_is_an_error_instead_of_a_deadlock(ordo_client):
    ordo_client.admin.create_interface("a")
    ordo_client.producer().send("a", "x")
    consumer, errors = ordo_client.consumer(), []

    @consumer.on("a")
    async def handle(delivery):
        try:
            ordo_client.admin.get_interface("a")
        except RuntimeError as error:
            errors.append(error)
        consumer.stop()

    consumer.run()
    assert "use a plain handler" in str(errors[0])


def test_a_watch_times_out_without_losing_events(ordo_client):
    ordo_client.admin.create_interface("a")
    with ordo_client.watch("a") as watch, ordo_client.consumer() as consumer:
        with pytest.raises(TimeoutError):
            watch.next(timeout=0.01)
        consumer.subscribe("a", lambda delivery: None)
        accepted = ordo_client.producer().send("a", "x")
        assert watch.next(timeout=PATIENCE).message_id == accepted.message_id
    assert list(watch) == []


def test_closing_sends_the_queue_ends_the_thread_and_can_be_repeated(ordo_server, ordo_client):
    ordo_client.admin.create_interface("a")
    before = set(threading.enumerate())
    with ordo_server.blocking_client() as client:
        (thread,) = (it for it in set(threading.enumerate()) - before if it.name == "ordo-client")
        producer = client.producer()
        receipts = [producer.enqueue("a", "x") for _ in range(20)]
        with pytest.raises(ValueError, match="timeout"):
            client.close(-1)
    assert [receipt.result(0).sequence for receipt in receipts] == list(range(1, 21))
    assert not thread.is_alive()
    client.close()
    producer.close()
    with pytest.raises(ordo.ClosedError):
        producer.send("a", "x")


def test_a_server_that_cannot_start_is_explained(tmp_path):
    with pytest.raises(FileNotFoundError, match="set ORDO_PROGRAM"):
        DevServer(tmp_path / "missing")
    with pytest.raises(RuntimeError, match="did not start"):
        DevServer("false")


def test_the_fixtures_delete_only_their_own_interfaces_from_a_running_server(ordo_server, ordo_client, tmp_path):
    ordo_client.admin.create_interface("before")
    (tmp_path / "test_user.py").write_text("""
import ordo

def test_it(ordo_server, ordo_client):
    for name in "before", "own", "replaced":
        ordo_client.admin.create_interface(name, exist_ok=True)
    ordo_client.producer().send("own", "x")
    with ordo.blocking.Client(ordo_server.address) as other:
        other.admin.create_interface("meanwhile")
        other.admin.delete_interface("replaced")
        other.admin.create_interface("replaced")
""")
    environment = ordo_server.environment() | {"ORDO_TEST_SERVER": ordo_server.address, "ORDO_PROGRAM": "missing"}
    command = [sys.executable, "-m", "pytest", "-p", "ordo.pytest_plugin"]
    subprocess.run(command, cwd=tmp_path, env=environment, check=True)
    assert [it.name for it in ordo_client.admin.list_interfaces()] == ["before", "meanwhile", "replaced"]
