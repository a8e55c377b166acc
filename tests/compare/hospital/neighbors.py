"""The systems around Ordo: wards, laboratories that check what they get, and the service that enriches orders."""

import asyncio
import random
from asyncio import IncompleteReadError, StreamReader, StreamWriter
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Collection
from contextlib import closing, suppress
from dataclasses import dataclass, field
from time import monotonic

from processes import HOST, RunError

FRAME_END = b"\x1c\r"
NOTE = "x" * 900
RECONNECT_SECONDS = 0.01
LOST_AFTER_SECONDS = 180


@dataclass(slots=True)
class Order:
    control_id: int
    ward: int
    laboratory: str
    sequence: int
    sent_at: float = field(default_factory=monotonic)
    accepted_ms: float = 0
    filed_ms: float = 0
    filed: asyncio.Event = field(default_factory=asyncio.Event)

    def age_ms(self) -> float:
        return (monotonic() - self.sent_at) * 1000

    def open_frame(self) -> bytes:
        """The frame without its end, before which a stage may add segments."""
        return (
            f"\vMSH|^~\\&|HIS|{self.ward}|LIS|{self.laboratory}|20260105080000||ORM^O01|{self.control_id}|P|2.5\r"
            f"PID|1||{self.ward}||SYNTHETIC^PATIENT\rNTE|1||{NOTE}\r"
        ).encode()

    def __str__(self) -> str:
        return f"message {self.sequence} of in/{self.ward} for {self.laboratory}"


async def serve(handle: Callable[[StreamReader, StreamWriter], Awaitable[None]]) -> int:
    """Listens for the rest of the run, and returns the port."""

    async def connected(reader: StreamReader, writer: StreamWriter) -> None:
        with closing(writer), suppress(ConnectionError, IncompleteReadError):
            await handle(reader, writer)

    server = await asyncio.start_server(connected, HOST, 0)
    return int(server.sockets[0].getsockname()[1])


async def listening(port: int) -> None:
    while True:
        with suppress(ConnectionError):
            _, writer = await asyncio.open_connection(HOST, port)
            writer.close()
            return
        await asyncio.sleep(RECONNECT_SECONDS)


async def enrich(reader: StreamReader, writer: StreamWriter) -> None:
    await reader.readuntil(b"\r\n\r\n")
    writer.write(b"HTTP/1.0 200 OK\r\n\r\nNTE|2||enriched\r")


class Ledger:
    """The run's own record of what the wards sent and what the laboratories filed."""

    def __init__(self) -> None:
        self.orders: list[Order] = []
        self.repeats: list[Order] = []
        self.waiting: dict[int, Order] = {}
        self._sequences: Counter[int] = Counter()
        self._last_filed: dict[tuple[int, str], int] = {}
        self._faults: list[str] = []

    def add(self, ward: int, laboratory: str) -> Order:
        self._sequences[ward] += 1
        order = Order(len(self.orders), ward, laboratory, self._sequences[ward])
        self.orders.append(order)
        self.waiting[order.control_id] = order
        return order

    async def laboratory(self, name: str, reader: StreamReader, writer: StreamWriter) -> None:
        while True:
            frame = await reader.readuntil(FRAME_END)
            order = self._file(name, frame)
            header = f"MSH|^~\\&|LIS|{name}|HIS|{order.ward}|20260105080000||ACK|A{order.control_id}|P|2.5"
            writer.write(f"\v{header}\rMSA|AA|{order.control_id}\r".encode() + FRAME_END)

    def _file(self, laboratory: str, frame: bytes) -> Order:
        order = self.orders[int(frame.split(b"|", 10)[9])]
        if order.laboratory != laboratory or not frame.startswith(order.open_frame()):
            self._faults.append(f"{order} was altered or misrouted on its way to {laboratory}")
        if order.sequence < self._last_filed.get((order.ward, laboratory), 0):
            self._faults.append(f"{order} was filed after a later one")
        self._last_filed[order.ward, laboratory] = order.sequence
        if self.waiting.pop(order.control_id, None):
            order.filed_ms = order.age_ms()
            order.filed.set()
        else:
            self.repeats.append(order)
        return order

    def check(self) -> None:
        if self._faults:
            raise RunError(self._faults[0])

    async def all_filed(self) -> None:
        """Waits for the orders that were sent so far."""
        for order in list(self.waiting.values()):
            if not order.filed.is_set():
                try:
                    await asyncio.wait_for(order.filed.wait(), LOST_AFTER_SECONDS)
                except TimeoutError:
                    raise RunError(f"{order} was not filed within {LOST_AFTER_SECONDS} s") from None


class Wards:
    """Each ward sends one order at a time to any gateway, and repeats it until it is accepted."""

    def __init__(self, gateway_ports: Collection[int]) -> None:
        self._gateway_ports = gateway_ports
        self._turns: defaultdict[int, asyncio.Lock] = defaultdict(asyncio.Lock)
        self._free: list[tuple[StreamReader, StreamWriter]] = []

    async def submit(self, order: Order) -> None:
        async with self._turns[order.ward]:
            while not await self._try(order):
                if order.age_ms() > LOST_AFTER_SECONDS * 1000:
                    raise RunError(f"{order} was not accepted within {LOST_AFTER_SECONDS} s")
                await asyncio.sleep(RECONNECT_SECONDS)
        order.accepted_ms = order.age_ms()

    async def _connection(self) -> tuple[StreamReader, StreamWriter]:
        while self._free:
            reader, writer = self._free.pop()
            if not reader.at_eof():
                return reader, writer
            writer.close()
        if not self._gateway_ports:
            raise ConnectionRefusedError
        return await asyncio.open_connection(HOST, random.choice(list(self._gateway_ports)))

    async def _try(self, order: Order) -> bool:
        try:
            reader, writer = await self._connection()
            writer.write(order.open_frame() + FRAME_END)
            reply = await reader.readuntil(FRAME_END)
        except ConnectionError, IncompleteReadError:
            return False
        if b"MSA|AR" in reply:
            raise RunError(f"{order} was refused: {reply!r}")
        self._free.append((reader, writer))
        return b"MSA|AA" in reply
