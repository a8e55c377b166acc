"""Runs the stages of FIFO and PARTS from the recipes, until SIGINT or SIGTERM."""

import asyncio

import ordo

client = ordo.Client()
worker, kitchen = client.worker(prefix="FIFO"), client.worker(prefix="PARTS")


@worker.stage("check")
async def check(work: ordo.Assignment) -> ordo.Outcome:
    return ordo.Outcome.reject("unlucky") if work.text == "13" else ordo.Outcome.complete()


@worker.stage("enrich")
async def enrich(work: ordo.Assignment) -> str:
    await asyncio.sleep(work.sequence % 7 / 100)
    return f"{work.text}, enriched"


@kitchen.stage("cook")
def cook(work: ordo.Assignment) -> ordo.Outcome:
    for key, payload in work.items().items():
        print(f"{key}: {payload.decode().strip()}", flush=True)
    return ordo.Outcome.complete()


ordo.run(worker, kitchen)
