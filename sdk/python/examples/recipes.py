"""Runs the stages of FIFO and the consumer of PARTS from the recipes, until SIGINT or SIGTERM."""

import asyncio

import ordo

client = ordo.Client()
worker, consumer = client.worker(prefix="FIFO"), client.consumer()


@worker.stage("check")
async def check(work: ordo.Assignment) -> ordo.Outcome:
    return ordo.Outcome.reject("unlucky") if work.text == "13" else ordo.Outcome.complete()


@worker.stage("enrich")
async def enrich(work: ordo.Assignment) -> str:
    await asyncio.sleep(work.sequence % 7 / 100)
    return f"{work.text}, enriched"


@consumer.on("PARTS", destination="kitchen")
def cook(delivery: ordo.Delivery) -> None:
    for key, payload in delivery.items().items():
        print(f"{key}: {payload.decode().strip()}", flush=True)


ordo.run(worker, consumer)
