"""Ships five orders through a carrier whose API is down at first. The one on back order delays no other email."""

import asyncio
from uuid import NAMESPACE_OID, uuid4, uuid5

import ordo

client = ordo.Client()
interface = f"shipping/{uuid4().hex[:8]}"
mail = f"{interface}/mail"
producer, worker, consumer = client.producer(), client.worker(prefix=interface), client.consumer()
errors: list[Exception] = [ConnectionError(), ConnectionError()]
bookings: dict[str, str] = {}
shipped: asyncio.Queue[str] = asyncio.Queue()


async def carrier_api(idempotency_key: str) -> str:
    if errors:
        raise errors.pop()
    return bookings.setdefault(idempotency_key, f"TRACK-{len(bookings) + 1}")


@worker.stage("book")
async def book(work: ordo.Assignment) -> ordo.Outcome:
    try:
        return ordo.Outcome.complete(headers={"tracking": await carrier_api(work.headers["order"])})
    except Exception as error:
        if not ordo.is_outage(error):  # Unlike ConnectionError, this covers the errors of requests and httpx.
            raise
        return ordo.Outcome.unavailable("carrier.example:443 is down", after=0.2)  # An outage uses no attempts.


@worker.stage("track")
async def track(work: ordo.Assignment) -> ordo.Outcome:
    number = work.headers["tracking"]
    if not work.defer_state or work.text == "backorder":  # The simulated parcel has not left yet.
        return ordo.Outcome.defer(0.2, state=number)
    await producer.send(mail, f"{work.text} shipped as {number}", key=number, message_id=uuid5(NAMESPACE_OID, number))
    return ordo.Outcome.complete()


@consumer.on(mail)
async def notify(delivery: ordo.Delivery) -> None:
    await shipped.put(delivery.text)


async def main() -> None:
    async with client:
        await client.admin.create_interface(interface, stages=["book", "track"])
        await client.admin.create_interface(mail)
        for order, item in enumerate(["backorder", "gloves", "gowns", "masks", "swabs"]):
            await producer.send(interface, item, key=f"order-{order}", headers={"order": str(order)})
        async with worker, consumer:
            for _ in range(4):
                print(await shipped.get())
        for name in interface, mail:
            await client.admin.delete_interface(name, discard=True)


if __name__ == "__main__":
    asyncio.run(main())
