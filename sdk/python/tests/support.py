"""What the tests share."""

import asyncio
import contextlib
import inspect
import time
from collections.abc import Callable, Iterable
from typing import Any

import ordo

PATIENCE = 120
SECRET = "patient-4711"


async def until(condition: Callable[[], Any]) -> Any:
    """Polls a function or coroutine function, and returns its first true result."""
    deadline = time.monotonic() + PATIENCE
    while True:
        result = condition()
        if inspect.isawaitable(result):
            result = await result
        if result:
            return result
        assert time.monotonic() < deadline, "the condition never held"
        await asyncio.sleep(0.01)


async def send(client: ordo.Client, interface: str, payloads: Iterable[str | bytes]) -> list[ordo.Accepted]:
    async with client.producer() as producer:
        return await asyncio.gather(*[await producer.enqueue(interface, payload) for payload in payloads])


async def receive(client: ordo.Client, interface: str, count: int) -> list[Any]:
    """Returns the first `count` deliveries and skip markers."""
    received: list[Any] = []
    async with client.consumer() as consumer:
        consumer.subscribe(interface, received.append, on_skip=received.append)
        await until(lambda: len(received) >= count)
    return received


async def dead_letter(client: ordo.Client, interface: str) -> ordo.DeadLetter:
    return (await until(lambda: client.admin.list_dead_letters(interface)))[0]


async def checkpoint_reaches(client: ordo.Client, interface: str, sequence: int) -> None:
    async def reached() -> bool:
        return (await client.admin.get_interface(interface)).destinations[0].checkpoint >= sequence

    await until(reached)


class Proxy:
    """Forwards TCP connections to the test's server. It can lose the responses, and cut the connections."""

    def __init__(self, target: str) -> None:
        self._target = target.split(":")
        self._writers: list[asyncio.StreamWriter] = []
        self._tasks: list[asyncio.Task[Any]] = []
        self.loses_responses = False

    def client(self) -> ordo.Client:
        client = ordo.Client(self.address, credentials=ordo.Credentials(), timeout=PATIENCE, min_incarnation=1)
        # Otherwise it would learn the server's own address.
        client._cluster.learn = lambda address: None
        return client

    def cut(self) -> None:
        writers, self._writers, self.loses_responses = self._writers, [], False
        for writer in writers:
            writer.transport.abort()

    async def _copy(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, is_response: bool) -> None:
        with contextlib.suppress(OSError), contextlib.closing(writer):
            while data := await reader.read(1 << 16):
                if not (is_response and self.loses_responses):
                    writer.write(data)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._tasks.append(asyncio.current_task())
        from_server, to_server = await asyncio.open_connection(*self._target)
        self._writers += writer, to_server
        if not self._server.is_serving():  # The proxy was closed while this connection was being set up.
            self.cut()
        await asyncio.gather(self._copy(reader, to_server, False), self._copy(from_server, writer, True))

    async def __aenter__(self) -> Proxy:
        self._server = await asyncio.start_server(self._serve, "127.0.0.1", 0)
        self.address = f"127.0.0.1:{self._server.sockets[0].getsockname()[1]}"
        return self

    async def __aexit__(self, *exception: object) -> None:
        self._server.close()
        self.cut()
        await asyncio.gather(*self._tasks)
