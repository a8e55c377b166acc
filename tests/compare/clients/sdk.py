"""Produces, works on or consumes messages with the Python SDK. The exit status is 1 if one is wrong or out of order.

Usage: sdk.py asyncio|blocking|send producer|worker|consumer COUNT
With `send`, a blocking producer waits for each message's result.
"""

import asyncio
import itertools
import os
import sys
from collections import Counter, deque
from concurrent.futures import Future

from messages import PREFIX, key, payload, places

import ordo.blocking

style, role = sys.argv[1:3]
count = int(sys.argv[3])
receipts: deque[tuple[int, asyncio.Future[ordo.Accepted] | Future[ordo.Accepted]]] = deque()
handled = itertools.count(1)
delivered: Counter[str] = Counter()


def require(holds: bool, sequence: int) -> None:
    # A handler's exception would only cause a retry.
    if not holds:
        print(f"message {sequence} of an interface is altered or out of order", file=sys.stderr, flush=True)
        os._exit(1)


def check_receipts() -> None:
    """Drops those that have a result, so that the peak memory is the SDK's."""
    while receipts and receipts[0][1].done():
        sequence, receipt = receipts.popleft()
        require(receipt.result().sequence == sequence, sequence)


async def produce() -> None:
    async with ordo.Client() as client:
        producer = client.producer()
        for name, sequence in places(count):
            receipts.append((sequence, await producer.enqueue(name, payload(name, sequence), key=key(sequence))))
            check_receipts()


def produce_blocking() -> None:
    with ordo.blocking.Client() as client:
        producer = client.producer()
        for name, sequence in places(count):
            if style == "send":
                require(producer.send(name, payload(name, sequence), key=key(sequence)).sequence == sequence, sequence)
            else:
                receipts.append((sequence, producer.enqueue(name, payload(name, sequence), key=key(sequence))))
                check_receipts()


def handle(message: ordo.Assignment | ordo.Delivery) -> None:
    sequence = message.sequence
    if role == "consumer":
        # A resent copy has a new sequence, so deliveries are counted.
        sequence = delivered[message.interface] = delivered[message.interface] + 1
    require(message.payload == payload(message.interface, sequence) and message.key == key(sequence).encode(), sequence)
    if next(handled) == count:
        service.stop()


async def handle_async(message: ordo.Assignment | ordo.Delivery) -> None:
    handle(message)


if role == "producer":
    asyncio.run(produce()) if style == "asyncio" else produce_blocking()
    check_receipts()
    sys.exit("messages have no result" if receipts else 0)

client = ordo.Client() if style == "asyncio" else ordo.blocking.Client()
handler = handle_async if style == "asyncio" else handle
service = client.worker() if role == "worker" else client.consumer()
if isinstance(service, ordo.Worker | ordo.blocking.Worker):
    service.stage("validate")(handler)
else:
    service.subscribe_prefix(PREFIX, handler)
if isinstance(service, ordo.Worker | ordo.Consumer):
    ordo.run(service)
else:
    service.run()
