import asyncio
import socket
import sys
import types
from unittest.mock import Mock
from uuid import uuid4

import pytest

import ordo
import ordo.blocking

from support import PATIENCE, SECRET, checkpoint_reaches, receive, send, until


async def test_concurrent_sends_keep_their_order_beyond_the_queue_and_the_dedup_window(client):
    await client.admin.create_interface("a", ordo.InterfaceConfig(dedup_messages=16))
    producer = client.producer(queue_bytes_max=20_000)
    payloads = [b"%d" % number * (30_000 if number == 50 else 1) for number in range(150)]
    accepted = await asyncio.gather(*(producer.send("a", payload) for payload in payloads))
    assert [each.sequence for each in accepted] == list(range(1, 151))
    assert [delivery.payload for delivery in await receive(client, "a", 150)] == payloads


async def test_messages_whose_answers_were_lost_are_replayed_once(client, proxy):
    await client.admin.create_interface("a")
    async with proxy.client() as proxied:
        producer = proxied.producer(dedup_messages=1000)
        await producer.send("a", "first")
        proxy.loses_responses = True
        receipts = [await producer.enqueue("a", str(number)) for number in range(20)]

        async def stored():
            return (await client.admin.get_interface("a")).last_sequence == 21

        await until(stored)
        proxy.cut()
        receipts.append(await producer.enqueue("a", "last"))
        accepted = await asyncio.gather(*receipts)
    assert [each.sequence for each in accepted] == list(range(2, 23))
    assert [each.duplicate for each in accepted] == [True] * 20 + [False]


async def test_a_permanent_refusal_fails_only_its_message(client, caplog):
    await client.admin.create_interface("a", ordo.InterfaceConfig(payload_bytes_max=1024))
    producer, message_id = client.producer(), uuid4()
    first, repeat, conflict, large, unknown, last = await asyncio.gather(
        producer.send("a", "same", message_id=message_id),
        producer.send("a", "same", message_id=message_id),
        producer.send("a", SECRET, message_id=message_id),
        producer.send("a", SECRET * 1000),
        producer.send("missing", SECRET),
        producer.send("a", ""),
        return_exceptions=True,
    )
    assert (first, repeat) == (ordo.Accepted(1, False, message_id), ordo.Accepted(1, True, message_id))
    assert {type(error) for error in (conflict, large, unknown)} == {ordo.RefusedError}
    assert (conflict.reason, conflict.conflicting_sequence) == (ordo.Reason.CONFLICTING_PAYLOAD, 1)
    assert (large.reason, unknown.reason) == (ordo.Reason.TOO_LARGE, ordo.Reason.UNKNOWN_INTERFACE)
    assert last.sequence == 2
    assert SECRET not in f"{conflict}{large}{unknown}{caplog.text}"


async def test_only_an_id_that_the_producer_drew_is_marked_as_random(
    client: ordo.Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    await client.admin.create_interface("a")
    producer = client.producer()
    push = Mock(wraps=producer._push)
    monkeypatch.setattr(producer, "_push", push)
    first = await producer.send("a", "x")
    again = await producer.send("a", "x", message_id=first.message_id, key="another")
    assert (again.duplicate, again.other_key, again.original_discarded) == (True, True, False)
    assert [call.args[1].message.random_id for call in push.call_args_list] == [True, False]


async def test_a_header_with_an_empty_value_is_delivered(client):
    await client.admin.create_interface("a")
    await client.producer().send("a", "x", headers={"ward": ""})
    assert (await receive(client, "a", 1))[0].headers == {"ward": ""}


async def test_a_paused_interface_delays_its_messages_or_fails_them(client, caplog):
    for name in "ab":
        await client.admin.create_interface(name)
    await client.admin.pause_interface("a")
    producer = client.producer()
    receipts = [await producer.enqueue("a", str(number)) for number in range(30)]
    await until(lambda: "refused for now" in caplog.text)
    await producer.send("b", "is not delayed")
    with pytest.raises(ordo.RefusedError) as raised:
        await client.producer(on_refusal="give_up").send("a", "x")
    assert raised.value.reason is ordo.Reason.PAUSED
    await client.admin.resume_interface("a")
    await producer.flush()
    assert [receipt.result().sequence for receipt in receipts] == list(range(1, 31))


async def test_a_numbered_producer_learns_of_a_gap(client):
    await client.admin.create_interface("a")
    producer = client.producer(name="lab")
    await producer.send("a", "x", producer_sequence=1)
    with pytest.raises(ordo.RefusedError) as raised:
        await producer.send("a", "y", producer_sequence=3)
    assert (raised.value.reason, raised.value.expected_producer_sequence) == (ordo.Reason.PRODUCER_GAP, 2)
    with pytest.raises(ValueError, match="producer_sequence"):
        await producer.send("a", "z")


async def test_without_a_cluster_messages_fail_as_unsent():
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{reserved.getsockname()[1]}"
        async with ordo.Client(address, credentials=ordo.Credentials(), timeout=0.1) as client:
            with pytest.raises(ordo.UnsentError):
                await client.admin.delete_interface("a")
            with pytest.raises(ordo.UnsentError, match=address):
                await client.producer(give_up_after=0.05).send("a", "x")

            producer = client.producer(queue_bytes_max=1024)
            receipt = producer.try_enqueue("a", bytes(600))
            with pytest.raises(ordo.QueueFullError):
                producer.try_enqueue("a", bytes(600))
            await producer.close(timeout=0)
            assert isinstance(receipt.exception(), ordo.UnsentError)
            with pytest.raises(ordo.ClosedError):
                await producer.send("a", "x")


async def test_a_loop_of_enqueues_lets_other_tasks_run(client):
    await client.admin.create_interface("a")
    other = asyncio.create_task(asyncio.sleep(0))
    async with client.producer() as producer:
        for _ in range(1000):
            await producer.enqueue("a", "x")
        assert other.done()


@pytest.mark.long
async def test_one_client_serves_25000_interfaces(client):
    names = [f"many/{number}" for number in range(25_000)]
    for start in range(0, len(names), 250):
        await asyncio.gather(*(client.admin.create_interface(n, stages="s") for n in names[start : start + 250]))
    worker, consumer = client.worker(concurrency=1000), client.consumer()
    received = {name: [] for name in names}
    worker.stage("s")(lambda work: None)
    consumer.on(*names)(lambda delivery: received[delivery.interface].append(delivery.text))
    async with worker, consumer, client.producer() as producer:
        await asyncio.gather(*[await producer.enqueue(name, text) for text in "12" for name in names])
        await until(lambda: all(len(texts) >= 2 for texts in received.values()))
    assert all(texts == ["1", "2"] for texts in received.values())
    await checkpoint_reaches(client, names[-1], 2)


@pytest.mark.long
async def test_the_largest_payloads_pass_in_order(client):
    await client.admin.create_interface("a", ordo.InterfaceConfig(payload_bytes_max=16 << 20))
    payloads = [bytes([number]) * size for number, size in enumerate([16 << 20, 1, 16 << 20, 16 << 20, 0])]
    await send(client, "a", payloads)
    assert [delivery.payload for delivery in await receive(client, "a", 5)] == payloads


async def test_the_order_of_headers_does_not_count_in_a_repeat_and_is_delivered(client: ordo.Client) -> None:
    await client.admin.create_interface("a")
    producer, message_id = client.producer(), uuid4()
    await producer.send("a", "x", message_id=message_id, headers={"ward": "3", "doctor": "7"})
    assert (await producer.send("a", "x", message_id=message_id, headers={"doctor": "7", "ward": "3"})).duplicate
    assert list((await receive(client, "a", 1))[0].headers) == ["ward", "doctor"]


async def test_a_send_that_times_out_says_whether_its_message_stays_queued(client: ordo.Client) -> None:
    await client.admin.create_interface("a", ordo.InterfaceConfig(paused=True))
    producer, large = client.producer(queue_bytes_max=1024), "x" * 1000
    with pytest.raises(ordo.OutcomeUnknownError, match=r"timeout of 0\.01 s") as queued:
        await producer.send("a", large, timeout=0.01)
    with pytest.raises(ordo.QueueFullError, match=r"0\.01 s"):
        await producer.send("a", large, timeout=0.01)
    await client.admin.resume_interface("a")
    first, second = await asyncio.gather(producer.send("a", "1", timeout=PATIENCE), producer.send("a", "2"))
    assert (first.sequence, second.sequence) == (2, 3)
    assert (await client.admin.get_message("a", 1)).message_id == queued.value.message_id


@pytest.mark.parametrize(
    ("module", "query"), [("gevent.monkey", "is_module_patched"), ("eventlet.patcher", "is_monkey_patched")]
)
def test_patched_threads_are_refused_at_once(
    ordo_client: ordo.blocking.Client, monkeypatch: pytest.MonkeyPatch, module: str, query: str
) -> None:
    with monkeypatch.context() as patched:
        patched.setitem(sys.modules, module, types.SimpleNamespace(**{query: lambda name: True}))
        for call in lambda: ordo_client.producer().send("a", "x"), ordo_client.admin.cluster_status:
            with pytest.raises(RuntimeError, match=f"{module.split('.')[0]} has patched .* gthread"):
                call()
