"""The driver for the conformance suite. tests/conformance/README.md describes its protocol."""

import asyncio
import itertools
import json
import os
import queue
import socket
import sqlite3
import sys
import threading
import time
from collections import deque
from collections.abc import Coroutine
from typing import Any
from uuid import UUID

import ordo

Json = dict[str, Any]

# A thread writes the lines. A full pipe would otherwise block the event loop, and with it the heartbeats.
output: queue.SimpleQueue[Json] = queue.SimpleQueue()
write = output.put


def outage(kind: str, text: str) -> Exception:
    wrapped = RuntimeError(text)
    wrapped.__cause__ = ConnectionRefusedError(text)
    return {
        "refused": ConnectionRefusedError(text),
        "unknown_host": socket.gaierror(text),
        "database_locked": sqlite3.OperationalError(f"database is locked: {text}"),
        "wrapped": wrapped,
    }[kind]


def print_output() -> None:
    while True:
        print(json.dumps(output.get(), default=str), flush=True)


def describe(error: Exception) -> Json:
    if not isinstance(error, ordo.OrdoError):
        return {"kind": "unsent", "text": repr(error)}
    kinds = {ordo.RefusedError: "refused", ordo.OutcomeUnknownError: "unknown"}
    reason = None if error.reason is ordo.Reason.UNSPECIFIED else f"REASON_{error.reason.name}"
    return {"kind": kinds.get(type(error), "unsent"), "reason": reason, "text": str(error)}


def fields(source: object, names: str) -> Json:
    found = {name: getattr(source, name) for name in names.split()}
    return {name: value.decode() if isinstance(value, bytes) else value for name, value in found.items()}


def position(at: Json) -> ordo.Position:
    return ordo.Position(UUID(at["interface_id"]), at["incarnation"], at["sequence"])


class Driver:
    def __init__(self) -> None:
        self.clients: dict[str, ordo.Client] = {}
        self.parts: dict[str, Any] = {}
        self.calls: dict[int, asyncio.Future[Json]] = {}
        self.numbers = itertools.count(1)
        self.tasks: set[asyncio.Task[None]] = set()

    def spawn(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.create_task(work)
        self.tasks.add(task)
        task.add_done_callback(self.tasks.discard)

    def start(self, command: Json) -> None:
        if command["op"] != "return":
            self.spawn(self.reply(command))
        elif (call := self.calls.get(command["call"])) and not call.done():
            call.set_result(command)

    async def reply(self, command: Json) -> None:
        try:
            result = await getattr(self, command["op"])(command) or {}
        except Exception as error:
            result = {"error": describe(error)}
        write({"id": command["id"], **result})

    async def supervise(self, name: str, work: Coroutine[Any, Any, None]) -> None:
        try:
            await work
        except ordo.OrdoError as error:
            write({"event": "failed", "name": name, "error": describe(error)})

    async def ask(self, name: str, event: Json) -> Json:
        """Announces a handler call, and waits for the suite's decision."""
        call = next(self.numbers)
        self.calls[call] = asyncio.get_running_loop().create_future()
        write({"name": name, "call": call, **event})
        try:
            decision = await self.calls[call]
        except asyncio.CancelledError:
            write({"event": "aborted", "name": name, "call": call})
            raise
        finally:
            del self.calls[call]
        if decision["outcome"] == "throw":
            raise RuntimeError(decision["reason"])
        if decision["outcome"] == "throw_outage":
            raise outage(decision["kind"], decision["reason"])
        return decision

    async def connect(self, c: Json) -> None:
        files: Json = {name: c.get(name) for name in ("ca", "token_file", "cert", "key_file")}
        credentials = ordo.Credentials(**files)
        self.clients[c["client"]] = ordo.Client(c["cluster"], credentials=credentials)

    async def producer(self, c: Json) -> None:
        self.parts[c["name"]] = self.clients[c["client"]].producer(on_refusal=c["on_refusal"])

    async def send(self, c: Json) -> Json:
        options = {"message_id": UUID(c["message_id"]), "key": c.get("key") or "", "headers": c.get("headers")}
        return fields(await self.parts[c["name"]].send(c["interface"], c["payload"], **options), "sequence duplicate")

    async def worker(self, c: Json) -> None:
        async def handle(work: ordo.Assignment) -> ordo.Outcome:
            names = "interface stage sequence message_id turn attempts idempotency_key key headers defer_state"
            event = {"event": "work", **fields(work, names)}
            if c.get("items"):
                event["items"] = [{"key": key, "payload": payload.decode()} for key, payload in work.items().items()]
            else:
                event["payload"] = work.text
            d = await self.ask(c["name"], event)
            match d["outcome"]:
                case "complete":
                    key, destinations = d.get("key") or "", d.get("destinations") or None
                    return ordo.Outcome.complete(
                        d.get("payload"), headers=d.get("headers"), key=key, destinations=destinations
                    )
                case "retry":
                    return ordo.Outcome.retry(d["reason"])
                case "reject":
                    return ordo.Outcome.reject(d["reason"])
                case "filter":
                    return ordo.Outcome.filter(d["reason"])
                case "defer":
                    return ordo.Outcome.defer(d["after_ms"] / 1000, d["state"])
            return ordo.Outcome.unavailable(d["reason"], after=d["after_ms"] / 1000)

        worker = self.clients[c["client"]].worker(name=c["name"], prefix=c["prefix"], concurrency=c["concurrency"])
        for stage in c["stages"]:
            worker.stage(stage)(handle)
        self.parts[c["name"]] = worker
        worker.start()
        self.spawn(self.supervise(c["name"], worker.run()))

    async def consumer(self, c: Json) -> None:
        async def handle(delivery: ordo.Delivery | ordo.SkipMarker) -> ordo.Answer | None:
            event = {"event": "delivery", **fields(delivery, "interface destination epoch message_id attempts")}
            event["position"] = fields(delivery.position, "interface_id incarnation sequence")
            if isinstance(delivery, ordo.SkipMarker):
                event["skip"] = {"reason": f"SKIP_REASON_{delivery.reason.name}", "dead_letter": delivery.dead_letter}
            else:
                event |= fields(delivery, "payload key headers")
            d = await self.ask(c["name"], event)
            match d["outcome"]:
                case "retry":
                    return ordo.Answer.retry(d["reason"], after=d["after_ms"] / 1000)
                case "reject":
                    return ordo.Answer.reject(d["reason"])
                case "unavailable":
                    return ordo.Answer.unavailable(d["reason"], after=d["after_ms"] / 1000)
            return None

        def failed(subscription: ordo.Subscription, error: ordo.OrdoError) -> None:
            write({"event": "failed", "name": c["name"], "error": describe(error)})

        async def read(destination: str, interfaces: list[str]) -> dict[str, ordo.Position]:
            d = await self.ask(c["name"], {"event": "read", "interfaces": interfaces})
            return {name: position(at) for name, at in d["positions"].items()}

        def subscribe(to: Json) -> None:
            options: Json = {
                "destination": to["destination"] or "default",
                "receiver": to.get("receiver", ""),
                "position_store": read if to["has_store"] else None,
                "on_skip": handle,
            }
            if to["is_prefix"]:
                options["accept"] = lambda offer: offer.interface not in to["yields"]
                consumer.subscribe_prefix(to["interface"], handle, idle_after=1, **options)
            else:
                at = to.get("position")
                consumer.subscribe(to["interface"], handle, position=at and position(at), **options)

        consumer = self.clients[c["client"]].consumer(name=c["name"], on_error=failed)
        for to in c["subscriptions"]:
            subscribe(to)
        self.parts[c["name"]] = consumer
        consumer.start()
        self.spawn(self.supervise(c["name"], consumer.run()))

    async def check_positions(self, c: Json) -> None:
        self.parts[c["name"]].check_positions()

    async def watch(self, c: Json) -> None:
        async def follow() -> None:
            async for event in watch:
                found = fields(event, "cursor interface destination sequence message_id")
                write({"event": "watched", "name": c["name"], "kind": f"WATCH_EVENT_KIND_{event.kind.name}", **found})

        watch = self.parts[c["name"]] = self.clients[c["client"]].watch(c["prefix"], cursor=c["cursor"])
        self.spawn(self.supervise(c["name"], follow()))

    async def stop(self, c: Json) -> None:
        part = self.parts[c["name"]]
        await (part.drain() if isinstance(part, ordo.Worker) else part.close())

    async def begin_order(self, c: Json) -> None:
        await self.clients[c["client"]].orders.begin(c["interface"], UUID(c["order_id"]))

    async def add_items(self, c: Json) -> None:
        items = {item["key"]: item["payload"] for item in c["items"]}
        await self.clients[c["client"]].orders.add(c["interface"], UUID(c["order_id"]), items)

    async def finish_order(self, c: Json) -> Json:
        orders = self.clients[c["client"]].orders
        return {"sequence": await orders.finish(c["interface"], UUID(c["order_id"]), c["count"])}

    async def abandon_order(self, c: Json) -> None:
        await self.clients[c["client"]].orders.abandon(c["interface"], UUID(c["order_id"]))

    async def create_interface(self, c: Json) -> None:
        await self.clients[c["client"]].admin.create_interface(c["interface"], stages=c["stages"])

    async def get_interface(self, c: Json) -> Json:
        return fields(await self.clients[c["client"]].admin.get_interface(c["interface"]), "last_sequence")

    async def bench(self, c: Json) -> Json:
        client, interfaces = self.clients[c["client"]], c["interfaces"]
        worker, consumer = client.worker(prefix=c["prefix"], concurrency=c["concurrency"]), client.consumer()
        received = dict.fromkeys(interfaces, 0)
        left, in_order, done = c["messages"], True, asyncio.Event()

        async def complete(work: ordo.Assignment) -> None:
            pass

        @consumer.on(*interfaces)
        async def check(delivery: ordo.Delivery) -> None:
            nonlocal left, in_order
            received[delivery.interface] += 1
            in_order &= int.from_bytes(delivery.payload[:8], "big") == received[delivery.interface]
            left -= 1
            if left == 0:
                done.set()

        for stage in c["stages"]:
            worker.stage(stage)(complete)
        padding = bytes(max(c["payload_bytes"] - 8, 0))
        receipts: deque[asyncio.Future[ordo.Accepted]] = deque()
        async with worker, consumer, client.producer() as producer:
            started = time.monotonic()
            for count in range(c["messages"]):
                if len(receipts) >= c["in_flight"]:
                    await receipts.popleft()
                number, index = divmod(count, len(interfaces))
                receipts.append(await producer.enqueue(interfaces[index], (number + 1).to_bytes(8, "big") + padding))
            await asyncio.gather(*receipts)
            await done.wait()
            seconds = time.monotonic() - started
        if not in_order:
            raise RuntimeError("messages arrived out of order")
        return {"seconds": seconds}


async def main() -> None:
    driver, loop = Driver(), asyncio.get_running_loop()

    def read() -> None:
        for line in sys.stdin.buffer:
            loop.call_soon_threadsafe(driver.start, json.loads(line))
        os._exit(0)

    for target in (read, print_output):
        threading.Thread(target=target, daemon=True).start()
    await asyncio.Event().wait()


if __name__ == "__main__":
    asyncio.run(main())
