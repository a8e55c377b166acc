import asyncio
import threading

import pytest

import ordo

from support import PATIENCE, SECRET, dead_letter, receive, send, until


async def test_a_handler_returns_nothing_a_payload_or_an_outcome(client):
    await client.admin.create_interface("a", stages=["keep", "upper", "decide"])
    worker, seen = client.worker(), []
    worker.stage("keep")(seen.append)
    worker.stage("upper")(lambda work: work.text.upper())

    @worker.stage("decide")
    async def decide(work):
        if work.text == "DROP":
            return ordo.Outcome.filter()
        if not work.deferrals:
            return ordo.Outcome.defer(0.001, "saved")
        return ordo.Outcome.complete(headers={"state": work.defer_state.decode(), "old": ""}, key="new")

    accepted = await client.producer().send("a", SECRET, key="old", headers={"old": "1"})
    await send(client, "a", ["drop"])
    async with worker:
        message, skipped = await receive(client, "a", 2)
    assert (message.text, message.key, message.headers) == (SECRET.upper(), b"new", {"state": "saved"})
    assert (skipped.reason, skipped.dead_letter) == (ordo.SkipReason.FILTERED, False)
    first = next(work for work in seen if work.sequence == 1)
    assert (first.message_id, first.key, first.headers) == (accepted.message_id, b"old", {"old": "1"})
    assert SECRET not in f"{first!r}{message!r}".lower()


def raises(error):
    def handler(work):
        raise error

    return handler


def raises_async(error):
    async def handler(work):
        raise error

    return handler


class DatabaseError(Exception):
    def __init__(self, text: str, sqlstate: str) -> None:
        super().__init__(text)
        self.sqlstate = sqlstate


def wrapping(cause: Exception) -> Exception:
    """Returns a framework's exception, whose own `sqlstate` is malformed."""
    error = DatabaseError(SECRET, SECRET)
    error.__cause__ = cause
    return error


@pytest.mark.parametrize(
    ("handler", "reason"),
    [
        (raises(KeyError(SECRET)), "the handler raised KeyError"),
        (raises(StopIteration(SECRET)), "the handler raised StopIteration"),
        (raises_async(KeyError(SECRET)), "the handler raised KeyError"),
        (raises_async(asyncio.CancelledError(SECRET)), "the handler raised CancelledError"),
        (raises_async(BaseException(SECRET)), "the handler raised BaseException"),
        (raises(wrapping(DatabaseError(SECRET, "23505"))), "the handler raised DatabaseError (SQLSTATE 23505)"),
        (lambda work: {"name": SECRET}, "the handler returned dict"),
        (lambda work: ordo.Outcome.complete(destinations="nowhere"), "REASON_UNKNOWN_DESTINATION"),
        (lambda work: bytes(31 << 20), "a frame allows"),
    ],
)
async def test_a_failed_handler_costs_an_attempt_and_reveals_nothing(client, caplog, handler, reason):
    await client.admin.create_interface("a", stages=[ordo.StageConfig("s", max_attempts=1)])
    await send(client, "a", [SECRET])
    worker = client.worker()
    worker.stage("s")(handler)
    async with worker:
        dead = await dead_letter(client, "a")
    assert dead.cause is ordo.DeadLetterCause.ATTEMPTS
    assert reason in dead.reason
    assert SECRET not in dead.reason + caplog.text


async def test_the_text_of_an_exception_is_sent_on_request(client):
    await client.admin.create_interface("a", stages=[ordo.StageConfig("s", max_attempts=1)])
    await send(client, "a", ["x"])
    worker = client.worker(exception_text=True)
    worker.stage("s")(raises(ValueError("no such code")))
    async with worker:
        assert "the handler raised ValueError: no such code" in (await dead_letter(client, "a")).reason


async def test_as_many_plain_functions_run_at_once_as_the_concurrency_allows(client):
    await client.admin.create_interface("a", stages="s")
    await send(client, "a", ["x"] * 50)
    worker, started, release = client.worker(concurrency=40), set(), threading.Event()

    @worker.stage("s")
    def wait(work):
        started.add(work.sequence)
        release.wait(PATIENCE)

    async with worker:
        await until(lambda: len(started) >= 40)
        await client.admin.get_interface("a")
        running = len(started)
        release.set()
        await until(lambda: len(started) == 50)
    assert running == 40
    assert (await client.admin.get_interface("a")).watermark == 50


async def test_a_handler_that_hangs_is_canceled(client):
    await client.admin.create_interface("a", stages=[ordo.StageConfig("s", max_attempts=1)])
    await send(client, "a", ["x"])
    worker, ended = client.worker(extend_max=0.05), asyncio.Event()

    @worker.stage("s")
    async def hang(work):
        try:
            await asyncio.Event().wait()
        finally:
            ended.set()

    async with worker:
        assert "the handler was dropped" in (await dead_letter(client, "a")).reason
        await ended.wait()


async def test_a_report_outlives_its_stream(client, proxy):
    await client.admin.create_interface("a", stages="s")
    await send(client, "a", ["x"])
    async with proxy.client() as proxied:
        worker = proxied.worker()

        @worker.stage("s")
        async def cut(work):
            proxy.cut()
            worker.stop()

        await worker.run()
    assert (await client.admin.get_interface("a")).watermark == 1


async def test_canceling_run_drains(client):
    await client.admin.create_interface("a", stages="s")
    await send(client, "a", ["x"])
    worker, release = client.worker(), asyncio.Event()

    @worker.stage("s")
    async def wait(work):
        await release.wait()

    running = asyncio.create_task(worker.run())
    await until(lambda: worker.stats.assigned)
    running.cancel()
    await client.admin.get_interface("a")
    release.set()
    with pytest.raises(asyncio.CancelledError):
        await running
    assert not worker.running
    assert (await client.admin.get_interface("a")).watermark == 1
    await worker.drain()


async def test_a_stopped_worker_does_not_pretend_to_start_again(client):
    worker = client.worker()
    worker.stage("s")(print)
    async with worker:
        worker.start()
    with pytest.raises(ordo.ClosedError, match="create a new one"):
        await worker.__aenter__()
    await worker.run()
