"""Context variables belong to one call of a handler."""

import asyncio
import contextvars

import pytest

import ordo

from support import send, until

patient: contextvars.ContextVar[str] = contextvars.ContextVar("patient")


@pytest.mark.parametrize("is_async", [False, True])
async def test_a_handler_sees_the_variables_of_the_start_but_not_of_other_calls(
    client: ordo.Client, is_async: bool
) -> None:
    before: list[str] = []
    after: list[bool] = []

    def plain(message: ordo.Assignment | ordo.Delivery) -> None:
        before.append(patient.get())
        patient.set(message.text)

    async def coroutine(message: ordo.Assignment | ordo.Delivery) -> None:
        plain(message)
        await asyncio.sleep(0)
        after.append(patient.get() == message.text)

    await client.admin.create_interface("a", stages="s")
    await send(client, "a", "123")
    patient.set("start")
    worker, consumer = client.worker(concurrency=1), client.consumer(threads=1)
    worker.stage("s")(coroutine if is_async else plain)
    async with worker:
        await until(lambda: worker.stats.recorded >= 3)
    in_worker = len(before)
    async with consumer:
        consumer.subscribe("a", coroutine if is_async else plain)
        await until(lambda: len(before) >= in_worker + 3)
    assert set(before) == {"start"}
    assert all(after)
