import asyncio
import socket
import ssl
import threading
from http.client import IncompleteRead

import grpc
import psycopg
import pytest

import ordo
from ordo import _lease, _outages, _pauses, _subscription

from support import PATIENCE, SECRET, checkpoint_reaches, dead_letter, receive, send, until


@pytest.fixture
def suspend(monkeypatch):
    """Returns a function that advances the clock of the grant deadlines by a minute, as a system suspend would."""

    def advance():
        before = _lease.now
        monkeypatch.setattr(_lease, "now", lambda: before() + 60)

    return advance


async def test_a_blocked_subscription_delays_only_itself(client):
    for name in ("slow", "fast"):
        await client.admin.create_interface(name)
        await send(client, name, "123")
    consumer, calls, release = client.consumer(), [], threading.Event()

    @consumer.on("slow", "fast")
    def handle(delivery):
        calls.append((delivery.interface, delivery.text))
        if delivery.interface == "slow":
            release.wait(PATIENCE)

    async with consumer:
        await checkpoint_reaches(client, "fast", 3)
        await until(lambda: ("slow", "1") in calls)
        early = ("slow", "2") in calls
        release.set()
        await checkpoint_reaches(client, "slow", 3)
    assert not early
    assert [text for name, text in calls if name == "slow"] == ["1", "2", "3"]


async def test_credit_bytes_limit_the_unacknowledged_deliveries(client):
    await client.admin.create_interface("a")
    await send(client, "a", ["x" * 40] * 10)
    consumer, in_flight = client.consumer(), []

    @consumer.on("a", credit_bytes=100)
    async def handle(delivery):
        in_flight.append((await client.admin.get_interface("a")).destinations[0].in_flight)

    async with consumer:
        await checkpoint_reaches(client, "a", 10)
    assert in_flight[0] == max(in_flight) == 3


class Fatal(BaseException):
    pass


@pytest.mark.parametrize("failure", [KeyError(SECRET), Fatal(SECRET), False])
async def test_a_failed_delivery_is_repeated_before_the_next(client, caplog, monkeypatch, failure):
    monkeypatch.setattr(_subscription, "_BACKOFF_MAX", 0.01)
    await client.admin.create_interface("a")
    await send(client, "a", "123")
    consumer, calls = client.consumer(), []

    @consumer.on("a")
    async def handle(delivery):
        calls.append(delivery.sequence)
        if delivery.sequence == 2 and delivery.attempts == 0:
            if failure is False:
                return failure
            raise failure

    async with consumer:
        await checkpoint_reaches(client, "a", 3)
    assert calls == sorted(calls)
    assert calls.count(2) >= 2
    history = (await client.admin.get_message("a", 2)).events
    assert ordo.MessageEventKind.DELIVERY_RETRIED in [event.kind for event in history]
    assert SECRET not in f"{history}{caplog.text}"


async def test_a_rejected_delivery_becomes_a_dead_letter_and_a_held_one_waits(client):
    await client.admin.create_interface("a")
    await send(client, "a", "12")
    consumer, answers = client.consumer(), {1: ordo.Answer.reject("bad"), 2: ordo.Answer.unavailable("down", hold=True)}
    consumer.subscribe("a", lambda delivery: answers.get(delivery.sequence))

    async def held():
        return (await client.admin.get_interface("a")).destinations[0].held

    async with consumer:
        await until(held)
        dead = await dead_letter(client, "a")
        assert (dead.sequence, dead.destination, dead.reason) == (1, "default", "bad")
        answers.clear()
        await client.admin.resume_delivery("a")
        await checkpoint_reaches(client, "a", 2)


async def test_skip_markers_reach_only_their_own_handler(client):
    await client.admin.create_interface("a", stages="s", destinations=["plain", "informed"])
    await send(client, "a", ["", "x"])
    worker, consumer, plain, informed = client.worker(), client.consumer(), [], []
    worker.stage("s")(lambda work: None if work.payload else ordo.Outcome.reject("empty"))

    def on_skip(marker):
        informed.append(marker.reason)
        return ordo.Answer.retry("again", after=0) if len(informed) == 1 else None

    consumer.subscribe("a", lambda it: plain.append(it.text), destination="plain")
    consumer.subscribe("a", lambda it: informed.append(it.text), destination="informed", on_skip=on_skip)
    async with worker, consumer:
        await until(lambda: "x" in plain and "x" in informed)
    assert plain == ["x"]
    assert informed == [ordo.SkipReason.REJECTED, ordo.SkipReason.REJECTED, "x"]


async def test_a_handled_delivery_is_not_repeated_after_a_reconnect(client, proxy):
    await client.admin.create_interface("a")
    await send(client, "a", "123")
    async with proxy.client() as proxied:
        consumer, calls = proxied.consumer(), []

        @consumer.on("a")
        async def handle(delivery):
            calls.append(delivery.sequence)
            if delivery.sequence == 2:
                proxy.cut()

        consumer.start()
        await checkpoint_reaches(client, "a", 3)
    assert calls == [1, 2, 3]


async def test_a_coroutine_is_canceled_at_the_deadline_without_an_attempt(client, suspend):
    await client.admin.create_interface("a")
    await send(client, "a", "1")
    consumer, calls = client.consumer(), []

    @consumer.on("a")
    async def handle(delivery):
        calls.append(delivery)
        if len(calls) == 1:
            suspend()
            await asyncio.Event().wait()

    async with consumer:
        await checkpoint_reaches(client, "a", 1)
    assert calls[0].revoked
    assert [(call.sequence, call.attempts) for call in calls] == [(1, 0), (1, 0)]


async def test_a_plain_function_is_notified_of_the_deadline_and_never_runs_twice_at_once(client, suspend):
    await client.admin.create_interface("a")
    await send(client, "a", "1")
    consumer, steps, revoked, release = client.consumer(), [], threading.Event(), threading.Event()

    @consumer.on("a")
    def handle(delivery):
        steps.append(f"attempts={delivery.attempts}")
        if len(steps) == 1:
            delivery.on_revoked(revoked.set)
            suspend()
            steps.append(f"may_begin={delivery.may_begin()}")
            release.wait(PATIENCE)
            steps.append("aborted")
            raise ConnectionAbortedError

    async with consumer:
        await until(revoked.is_set)
        await until(consumer._lease.may_begin)
        release.set()
        await checkpoint_reaches(client, "a", 1)
    assert steps == ["attempts=0", "may_begin=False", "aborted", "attempts=0"]


async def test_a_plain_function_waits_while_its_grant_is_in_doubt_and_gives_up_without_an_attempt(client, suspend):
    await client.admin.create_interface("a")
    await send(client, "a", "1")
    consumer, calls, sent = client.consumer(), [], []

    @consumer.on("a")
    def handle(delivery):
        calls.append(delivery)
        if len(calls) == 1:
            delivery.on_revoked(revoked.set)
            suspend()
            revoked.wait(PATIENCE)
        elif len(calls) == 2:
            # Too late to begin, too early to abort.
            consumer._lease.heartbeat_sent_at = _lease.now() - 3
        delivery.begin_blocking()
        sent.append(delivery)

    revoked = threading.Event()
    async with consumer:
        await checkpoint_reaches(client, "a", 1)
    assert sent == calls[-1:]
    assert len(calls) >= 2
    assert {call.attempts for call in calls} == {0}


async def test_a_standby_continues_where_a_closed_subscription_ended(client):
    await client.admin.create_interface("a")
    await send(client, "a", "1")
    first, second = [], []
    async with client.consumer() as active, client.consumer() as standby:
        holder = active.subscribe("a", first.append)
        with pytest.raises(ValueError, match="already subscribes"):
            active.subscribe("a", first.append)
        await until(lambda: holder.checkpoint == 1)
        waiting = standby.subscribe("a", second.append)
        await until(lambda: waiting.state == "waiting")
        holder.close()
        await send(client, "a", "2")
        await until(lambda: second and holder.state == "ended")
    assert [delivery.text for delivery in first + second] == ["1", "2"]
    assert second[0].epoch > first[0].epoch


async def test_a_handler_can_stop_its_consumer(client):
    await client.admin.create_interface("a")
    await send(client, "a", "123")
    consumer = client.consumer()
    consumer.subscribe("a", lambda delivery: consumer.stop())
    await consumer.run()
    assert [it.text for it in await receive(client, "a", 2)] == ["2", "3"]
    with pytest.raises(ordo.ClosedError):
        consumer.subscribe("b", print)


async def test_an_unknown_interface_stops_the_consumer_unless_it_handles_errors(client):
    consumer = client.consumer()
    consumer.subscribe("missing", print)
    with pytest.raises(ordo.RefusedError) as raised:
        await consumer.run()
    assert raised.value.reason is ordo.Reason.UNKNOWN_INTERFACE

    await client.admin.create_interface("a")
    errors, received = [], []
    async with client.consumer(on_error=lambda it, error: errors.append((it.interface, error.reason))) as consumer:
        consumer.on("missing", "a")(received.append)
        await until(lambda: errors)
        await send(client, "a", "1")
        await until(lambda: received)
    assert errors == [("missing", ordo.Reason.UNKNOWN_INTERFACE)]


async def test_closing_the_client_raises_an_error_that_nobody_saw(client):
    consumer = client.consumer()
    consumer.subscribe("missing", print)
    consumer.start()
    await until(lambda: not consumer.running)
    with pytest.raises(ordo.RefusedError, match="missing"):
        await client.close()


@pytest.mark.parametrize("result", [0, 1, True, SECRET])
async def test_an_unexpected_result_holds_the_destination_after_one_call(client, result):
    await client.admin.create_interface("a")
    await send(client, "a", "12")
    consumer, calls = client.consumer(), []
    consumer.subscribe("a", lambda delivery: calls.append(delivery.text) or result)

    async def hold():
        state = (await client.admin.get_interface("a")).destinations[0]
        return state.held and state.reason

    async with consumer:
        reason = await until(hold)
    assert calls == ["1"]
    assert "None to acknowledge" in reason
    assert SECRET not in reason


async def test_a_user_can_replace_the_rule_for_outages(client, monkeypatch):
    monkeypatch.setattr(_subscription, "_BACKOFF_MAX", 0.01)
    await client.admin.create_interface("a")
    await send(client, "a", "1")
    consumer, attempts = client.consumer(is_outage=lambda error: isinstance(error, KeyError)), []
    errors = [ConnectionRefusedError(), KeyError()]

    @consumer.on("a")
    async def handle(delivery):
        attempts.append((delivery.attempts, delivery.repeats))
        if errors:
            raise errors.pop()

    async with consumer:
        await checkpoint_reaches(client, "a", 1)
    assert attempts[:2] == [(0, 0), (0, 1)]
    assert [count for count, _ in attempts] == [0, 0, 1]


async def test_with_the_breaker_the_leader_spaces_the_tries_of_an_outage(client, monkeypatch):
    monkeypatch.setattr(_subscription, "_backoff", lambda _: 3600)
    await client.admin.create_interface("a", safe=True)
    await send(client, "a", "1")
    consumer, errors = client.consumer(), [ConnectionRefusedError()]

    @consumer.on("a", receiver="lis:2575")
    async def handle(delivery):
        if errors:
            raise errors.pop()

    async with consumer:
        await checkpoint_reaches(client, "a", 1)


def test_with_the_breaker_a_pause_grows_only_while_others_pass():
    pauses = _pauses.OutagePauses()
    assert pauses.failed("lis", 1, 60) == 1
    pauses.passed("archive", 2)
    assert pauses.failed("lis", 1, 60) == 1
    pauses.passed("lis", 3)
    assert [pauses.failed("lis", subscription, 60) for subscription in (1, 3)] == [60, 15]
    pauses.passed("lis", 1)
    pauses.forget("lis", 3)
    assert pauses.failed("lis", 1, 60) == 1


def test_only_what_any_message_would_get_is_an_outage(tmp_path):
    with pytest.raises(psycopg.Error) as refused:
        psycopg.connect(host=str(tmp_path))
    with grpc.insecure_channel(f"unix:{tmp_path}/none") as channel, pytest.raises(grpc.RpcError) as unavailable:
        channel.unary_unary("/a/b")(b"")
    for error in (unavailable.value, ssl.SSLEOFError(), IncompleteRead(b""), asyncio.IncompleteReadError(b"", 1)):
        assert ordo.is_outage(error)
    errors = psycopg.errors
    for error in (
        refused.value,
        errors.UndefinedTable(),
        errors.QueryCanceled(),
        errors.SequenceGeneratorLimitExceeded(),
        errors.IndexCorrupted(),
        TimeoutError("timed out"),
        TimeoutError(),
    ):
        assert ordo.is_outage(error)
    for error in (errors.UniqueViolation(), errors.ProgramLimitExceeded(), FileNotFoundError()):
        assert not ordo.is_outage(error)
    assert not ordo.is_outage(after(ConnectionResetError(), errors.RaiseException()))
    assert ordo.is_outage(after(errors.DeadlockDetected(), errors.InFailedSqlTransaction()))
    assert not _outages.may_have_sent(refused.value)


def test_a_message_may_have_been_sent_unless_there_was_no_connection():
    for error in (ConnectionRefusedError(), after(ConnectionRefusedError(), RuntimeError()), socket.gaierror()):
        assert not _outages.may_have_sent(error)
    for error in (
        TimeoutError("timed out"),
        ConnectionResetError(),
        psycopg.errors.AdminShutdown(),
        after(TimeoutError("timed out"), ConnectionRefusedError()),
        after(ConnectionRefusedError(), TimeoutError("timed out")),
    ):
        assert _outages.may_have_sent(error)


def after(earlier, error):
    """Returns `error` as if it had been raised while `earlier` was handled."""
    error.__context__ = earlier
    return error
