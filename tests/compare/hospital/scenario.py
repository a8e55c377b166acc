"""A running site, and the traffic that the measurements put on it."""

import asyncio
import random
from argparse import Namespace
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from functools import partial
from time import monotonic

from neighbors import Ledger, Order, Wards, enrich, listening, serve
from processes import HOST, Processes, RunError

ORDERS_A_SECOND = 12
FLOOD_SENDERS = 64
PROBES = 16


class Site:
    def __init__(self, plan: Namespace, processes: Processes) -> None:
        self.plan = plan
        self.processes = processes
        self.ledger = Ledger()
        self._wards = Wards(processes.gateways.keys())
        self._laboratories = [f"lab{number}" for number in range(plan.laboratories)]
        routing = ["route"] if plan.laboratories > 1 else []
        self._stages = ["validate", "enrich", "route"] if plan.whole else routing
        self._send_tables = ""
        self._random = random.Random(7)

    async def open(self) -> None:
        await self.processes.form_cluster()
        await self.create(range(self.plan.interfaces))
        service_port = await serve(enrich)
        for stage in self._stages:
            await self.processes.start_worker(stage, service_port)
        for name in self._laboratories:
            port = await serve(partial(self.ledger.laboratory, name))
            self._send_tables += (
                f"[[send]]\ninterface = 'in/*'\ndestination = '{name}'\naddress = '{HOST}:{port}'\n"
                f"replies = 'always'\nconnections = {self.plan.connections}\n"
            )
        for _ in range(2):
            await self.start_gateway()
            await self.probe()
        # Otherwise all senders could connect to the first gateway.
        for port in self.processes.gateways:
            await listening(port)

    async def create(self, wards: Iterable[int]) -> None:
        text = f"[template.ward]\nstages = {self._stages}\ndestinations = {self._laboratories}\n"
        if self.plan.whole:
            text += "safe = true\n"
        text += "".join(f"[[interface]]\nname = 'in/{ward}'\ntemplate = 'ward'\n" for ward in wards)
        await self.processes.ordo("apply", self.processes.write("interfaces.toml", text))

    async def start_gateway(self) -> None:
        await self.processes.start_gateway(self._send_tables)

    async def send(self, ward: int, laboratory: int) -> Order:
        """Returns when the order is accepted. The numbers of laboratories wrap around."""
        order = self.ledger.add(ward, self._laboratories[laboratory % self.plan.laboratories])
        await self._wards.submit(order)
        return order

    async def deliver(self, ward: int) -> Order:
        order = await self.send(ward, laboratory=ward)
        await self.ledger.all_filed()
        return order

    async def send_probes(self) -> list[Order]:
        """Sends orders from random wards to all laboratories at once."""
        wards = self._random.choices(range(self.plan.interfaces), k=PROBES)
        return await asyncio.gather(*(self.send(ward, laboratory) for laboratory, ward in enumerate(wards)))

    async def probe(self) -> None:
        await self.send_probes()
        await self.ledger.all_filed()

    async def flood(self, count: int) -> float:
        """Sends orders from each ward in turn, as fast as they are accepted. Returns the orders filed per second."""
        wards = (number % self.plan.interfaces for number in range(count))

        async def sender() -> None:
            for ward in wards:
                await self.send(ward, laboratory=ward)

        began = monotonic()
        await asyncio.gather(*(sender() for _ in range(FLOOD_SENDERS)))
        await self.ledger.all_filed()
        return count / (monotonic() - began)

    @asynccontextmanager
    async def traffic(self) -> AsyncIterator[list[float]]:
        """Keeps ordinary orders coming. After the block, the list has the milliseconds that each order of it took."""
        first = len(self.ledger.orders)
        sending: list[asyncio.Task[Order]] = []
        latencies: list[float] = []

        async def pace() -> None:
            due = monotonic()
            while True:
                # Wards 1 to 9 are together as busy as wards 1,000 to 9,999.
                ward = int(self.plan.interfaces ** self._random.random())
                sending.append(asyncio.create_task(self.send(ward, self._random.randrange(self.plan.laboratories))))
                due += self._random.uniform(0, 2) / ORDERS_A_SECOND
                await asyncio.sleep(due - monotonic())

        pacing = asyncio.create_task(pace())
        try:
            yield latencies
        finally:
            pacing.cancel()
        await asyncio.gather(*sending)
        await self.ledger.all_filed()
        latencies.extend(order.filed_ms for order in self.ledger.orders[first:])

    async def check_repeats(self) -> None:
        for order in self.ledger.repeats:
            history = await self.processes.ordo(f"message show in/{order.ward} {order.sequence} --output json")
            if '"delivery_repeated"' not in history:
                raise RunError(f"{order} was filed twice without a mark")
