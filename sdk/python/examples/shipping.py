"""Ships five orders through a carrier whose API is down at first. Each is booked once, and they arrive in order."""

import asyncio
from uuid import UUID, uuid4

import ordo

client = ordo.Client()
interface = f"shipping/{uuid4().hex[:8]}"
worker, consumer = client.worker(prefix=interface), client.consumer()
outages = [ConnectionError(), ConnectionError()]
bookings: dict[UUID, str] = {}
shipped: asyncio.Queue[str] = asyncio.Queue()


async def carrier_api(idempotency_key: UUID) -> str:
    if outages:
        raise outages.pop()
    return bookings.setdefault(idempotency_key, f"TRACK-{len(bookings) + 1}")


@worker.stage("book")
async def book(work: ordo.Assignment) -> ordo.Outcome:
    try:
        return ordo.Outcome.complete(headers={"tracking": await carrier_api(work.idempotency_key)})
    except ConnectionError:  # An outage suspends the stage, and uses none of its attempts.
        return ordo.Outcome.unavailable("carrier.example:443 is down", after=0.2)


@worker.stage("track")
async def track(work: ordo.Assignment) -> ordo.Outcome:
    if not work.defer_state:  # Not picked up yet: look again later, and remember the number.
        return ordo.Outcome.defer(0.2, state=work.headers["tracking"])
    return ordo.Outcome.complete(f"{', '.join(work.items())} shipped as {work.defer_state.decode()}")


@consumer.on(interface)
async def notify(delivery: ordo.Delivery) -> None:
    await shipped.put(f"order {delivery.sequence}: {delivery.text}")


async def main() -> None:
    async with client:
        await client.admin.create_interface(interface, stages=[ordo.StageConfig("book", max_attempts=1), "track"])
        for _ in range(5):
            order_id = uuid4()
            await client.orders.begin(interface, order_id)
            await client.orders.add(interface, order_id, {"gloves": "2 boxes", "masks": "1 box"})
            await client.orders.finish(interface, order_id, count=2)
        async with worker, consumer:
            for _ in range(5):
                print(await shipped.get())
        await client.admin.delete_interface(interface, discard=True)
    print(f"{len(bookings)} bookings")


asyncio.run(main())
