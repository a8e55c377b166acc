import asyncio
import contextvars
import queue
from types import SimpleNamespace
from uuid import uuid4

import pytest

import ordo
from ordo import _pb as pb

from support import PATIENCE, SECRET, checkpoint_reaches, receive, send, until


class Leader:
    """Exchanges frames with a consumer that is not connected, and makes it the owner of a prefix."""

    def __init__(self, **options):
        self.interface_id = uuid4()
        self.consumer = ordo.Client().consumer()
        self.consumer._context = contextvars.copy_context()
        self.consumer._id = uuid4().bytes
        self.prefix = self.consumer.subscribe_prefix("in/", lambda _: None, **options)
        self.consumer._next_frame()
        self.tell(1, owned={})

    def tell(self, number, **state):
        self.consumer._on_response(pb.DeliverResponse(states=[{"subscription": number, **state}]))

    async def offer(self):
        offer = pb.Offer(subscription=1, interface="in/a", interface_id=self.interface_id.bytes)
        self.consumer._on_response(pb.DeliverResponse(offers=[offer]))
        return await self.next_frame()

    def query(self, *asked):
        queries = [
            pb.PositionQuery(subscription=number, interface=name, interface_id=self.interface_id.bytes)
            for number, name in asked
        ]
        self.consumer._on_response(pb.DeliverResponse(position_queries=queries))

    async def next_frame(self):
        await until(lambda: not self.consumer._offers.tasks and not self.consumer._positions.tasks)
        return self.consumer._next_frame()


async def test_an_offer_waits_for_the_previous_handler_and_presents_its_position():
    leader = Leader()
    leader.consumer._last_number = 2**32 - 2
    number = (await leader.offer()).subscribe[0].subscription
    leader.tell(number, granted={"epoch": 1, "interface_id": leader.interface_id.bytes, "incarnation": 3})
    first = leader.consumer._subscriptions[number]
    leader.consumer._busy.add(first)
    leader.tell(number, ended={})
    assert await leader.offer() is None
    first._handled = 7
    leader.consumer._task_ended(first, None)
    [second] = (await leader.next_frame()).subscribe
    assert (number, second.subscription) == (2**32 - 1, 2)
    assert second.position == pb.Position(interface_id=leader.interface_id.bytes, incarnation=3, sequence=7)


async def test_a_query_without_a_store_gets_the_live_or_idle_position():
    leader = Leader()
    await leader.offer()
    granted = {"epoch": 1, "interface_id": leader.interface_id.bytes, "incarnation": 1, "checkpoint": 7}
    for state in ({"granted": granted}, {"ended": {}}):
        leader.tell(2, **state)
        leader.query((1, "in/a"))
        assert (await leader.next_frame()).positions[0].position.sequence == 7


@pytest.mark.parametrize("failure", [KeyError(SECRET), asyncio.CancelledError(), [], {"in/a": False}])
async def test_a_failed_read_is_not_a_missing_position(caplog, failure):
    async def store(destination, interfaces):
        if isinstance(result := results.pop(0), BaseException):
            raise result
        return result

    leader = Leader(position_store=store)
    results = [failure, {"in/a": ordo.Position(leader.interface_id, 1, 5)}, failure]
    assert not (await leader.offer()).subscribe
    frame = await leader.next_frame()
    assert (frame.subscribe[0].position.sequence, frame.check_positions) == (5, True)
    leader.query((1, "in/a"))
    assert (await leader.next_frame()).positions[0].is_unknown
    assert caplog.text.count("cannot read the stored positions") == 1
    assert SECRET not in caplog.text


@pytest.mark.parametrize(
    ("store", "outage", "expected"),
    [
        (print, None, [300, 600]),
        (print, "answers", [50, 60, 360, 660]),
        (print, "reads", [50, 60, 360, 660]),
        (None, "answers", []),
    ],
)
def test_positions_are_checked_every_five_minutes_and_after_each_outage(monkeypatch, store, outage, expected):
    second, checks = 0, []
    monkeypatch.setattr("ordo._consumer.time", SimpleNamespace(monotonic=lambda: second))
    leader = Leader(position_store=store)
    for second in range(1, 700):
        failed = 20 <= second < 50 or second == 52
        if outage == "answers":
            answer = pb.Answer(**{"unavailable" if failed else "ack": {}})
            monkeypatch.setattr(type(leader.prefix), "_take_answers", lambda _, answer=answer: [answer])
            leader.consumer._to_answer[leader.prefix] = None
        elif outage == "reads":
            leader.consumer._positions.answers = [pb.StoredPosition(is_unknown=failed)]
        leader.consumer._heartbeat_due = True
        if leader.consumer._next_frame().check_positions:
            checks.append(second)
    assert checks == expected


async def test_a_query_reads_a_store_once_and_ends_with_its_stream():
    reads, results = [], asyncio.Queue()

    async def store(destination, interfaces):
        reads.append(interfaces)
        return await results.get()

    leader = Leader(position_store=store)
    leader.consumer.subscribe_prefix("out/", print, position_store=store)
    results.put_nowait({"out/a": ordo.Position(leader.interface_id, 1, 5)})
    leader.query((1, "in/a"), (9, "ended"), (2, "out/a"))
    answers = (await leader.next_frame()).positions
    assert [(it.is_unknown, it.position.sequence) for it in answers] == [(False, 0), (True, 0), (False, 5)]
    assert reads == [["in/a", "out/a"]]
    leader.query((1, "in/a"))
    await until(lambda: len(reads) == 2)
    results.put_nowait({})
    leader.consumer._stream_ended()
    assert await leader.next_frame() is None


async def test_a_refused_position_stops_only_its_interface(caplog):
    async def store(destination, interfaces):
        return {"in/a": ordo.Position(leader.interface_id, 1, 5)}

    leader = Leader(position_store=store)
    await leader.offer()
    offered = leader.consumer._subscriptions[2]
    leader.tell(2, ended={"reason": ordo.Reason.POSITION.value})
    assert offered.error is None
    assert "in/a waits until its stored position" in caplog.text


async def test_closing_a_prefix_returns_a_grant_under_which_nothing_arrives() -> None:
    leader = Leader()
    await leader.offer()
    leader.tell(2, granted={"epoch": 1, "interface_id": leader.interface_id.bytes, "incarnation": 1})
    leader.prefix.close()
    assert sorted((await leader.next_frame()).unsubscribe) == [1, 2]


async def test_refusals_are_explained(caplog):
    leader = Leader()
    await leader.offer()
    for number in (1, 2):
        leader.tell(number, ended={"reason": ordo.Reason.NODE_FULL.value})
    assert caplog.text.count("refused for a limit") == 1


async def test_an_owner_yields_outlives_an_interface_and_hands_over(client):
    for name in ("in/deleted", "in/yielded", "in/a"):
        await client.admin.create_interface(name)
    first, second, named = asyncio.Queue(), asyncio.Queue(), asyncio.Queue()
    async with client.consumer() as owner, client.consumer() as standby:
        prefix = owner.subscribe_prefix("in/", first.put, accept=lambda offer: offer.interface != "in/yielded")
        await until(lambda: prefix.state == "granted")
        await send(client, "in/yielded", "y")
        await receive(client, "in/yielded", 1)
        await send(client, "in/deleted", "d")
        await checkpoint_reaches(client, "in/deleted", 1)
        await client.admin.delete_interface("in/deleted", discard=True)
        await send(client, "in/a", "1")
        await checkpoint_reaches(client, "in/a", 1)
        assert [(await first.get()).text for _ in range(2)] == ["d", "1"]
        standby.subscribe_prefix("in/", second.put)
        prefix.close()
        await send(client, "in/a", "2")
        assert (await second.get()).text == "2"
        standby.subscribe("in/a", named.put)
        await send(client, "in/a", "3")
        assert (await named.get()).text == "3"


async def test_an_idle_interface_is_dropped_and_served_again(client):
    await client.admin.create_interface("a")
    received = asyncio.Queue()
    async with client.consumer() as consumer:
        with pytest.raises(ValueError, match="idle_after"):
            consumer.subscribe_prefix("", received.put, idle_after=0)
        consumer.subscribe_prefix("", received.put, idle_after=1)
        for text in "12":
            await until(lambda: len(consumer._subscriptions) == 1)
            await send(client, "a", text)
            assert (await received.get()).text == text


def test_a_blocking_consumer_starts_after_the_stored_position(ordo_client):
    stored = {"in/a": ordo.Position(ordo_client.admin.create_interface("in/a").interface_id, 1, 1)}
    producer, received = ordo_client.producer(), queue.SimpleQueue()
    for text in "12":
        producer.send("in/a", text)
    with ordo_client.consumer() as consumer:
        consumer.subscribe_prefix("in/", received.put, position_store=lambda *_: stored)
        assert received.get(timeout=PATIENCE).text == "2"


async def test_a_delivery_shows_that_a_position_is_missing(client):
    await client.admin.create_interface("a")
    stored, answers = {}, asyncio.Queue()

    async def handle(delivery):
        stored["a"] = delivery.position
        answers.put_nowait(delivery.answer_if_behind(None))

    async with client.consumer() as consumer:
        consumer.subscribe("a", handle, position_store=lambda *_: stored)
        await send(client, "a", "1")
        assert await answers.get() is None
        await checkpoint_reaches(client, "a", 1)
        await send(client, "a", "2")
        assert (await answers.get())._wire.hold


async def test_a_position_outlasts_a_restore_under_which_nothing_was_handled():
    leader = Leader()
    number = (await leader.offer()).subscribe[0].subscription
    interface_id = leader.interface_id.bytes
    leader.tell(number, granted={"epoch": 1, "interface_id": interface_id, "incarnation": 1, "checkpoint": 7})
    leader.tell(number, granted={"epoch": 2, "interface_id": interface_id, "incarnation": 5, "checkpoint": 4})
    leader.tell(number, ended={})
    [again] = (await leader.offer()).subscribe
    assert again.position == pb.Position(interface_id=interface_id, incarnation=1, sequence=7)
