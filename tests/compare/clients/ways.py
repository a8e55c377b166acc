"""The measurements. Each records rows in its trial, and fails unless what was sent is what arrived."""

import asyncio
import base64
import json
import os
import re
from asyncio import StreamReader, StreamWriter
from asyncio.subprocess import PIPE
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable
from contextlib import closing
from functools import partial
from pathlib import Path

from messages import PREFIX, key, payload, places
from neighbors import serve
from processes import HOST
from trial import HERE, Trial, require

ROLES = ("producer", "worker", "consumer")
POLL_SECONDS = 0.1
Call = Callable[[str, str, bytes], Awaitable[bytes]]


async def python(style: str, label: str, trial: Trial) -> None:
    await trial.create("validate")
    for role in ROLES:
        is_new = style != "send" or role == "producer"
        await trial.run(f"Python {role}, {label}" if is_new else "", trial.python(style, role))
    await trial.check_settled(trial.count)


async def java(trial: Trial) -> None:
    classes = trial.processes.directory
    # Run as a source file, the program would include the compiler's time and memory.
    await trial.run("", ["javac", "-cp", trial.plan.class_path, "-d", classes, HERE / "Sdk.java"])
    await trial.create("validate")
    for role in ROLES:
        command: list[str | Path] = ["java", "-cp", f"{classes}:{trial.plan.class_path}", "Sdk", role, str(trial.count)]
        await trial.run(f"Java {role}", command)
    await trial.check_settled(trial.count)


async def read_http(reader: StreamReader) -> tuple[str, dict[str, str], bytes]:
    first, *lines = (await reader.readuntil(b"\r\n\r\n")).decode().rstrip().split("\r\n")
    headers = {name.lower(): value for name, _, value in (line.partition(": ") for line in lines)}
    return first, headers, await reader.readexactly(int(headers["content-length"]))


async def http(trial: Trial) -> None:
    """Sends and reads on one connection for each interface, and lists on one connection."""
    port = next(trial.processes.ports)
    token_file = trial.processes.directory / "web.token"
    config = trial.processes.write("web.toml", f"listen = '{HOST}:{port}'\nlogin_token_file = '{token_file}'\n")
    counts = Counter(name for name, _ in places(trial.count))

    async def connected(use: Callable[[Call], Awaitable[None]]) -> None:
        reader, writer = await asyncio.open_connection(HOST, port)
        common = f"Host: {HOST}:{port}\r\nAuthorization: Bearer {token_file.read_text().strip()}\r\n"

        async def call(target: str, headers: str, body: bytes) -> bytes:
            writer.write(f"{target} HTTP/1.1\r\n{common}{headers}Content-Length: {len(body)}\r\n\r\n".encode() + body)
            status, _, reply = await read_http(reader)
            require(status.startswith("HTTP/1.1 2"), f"{target}: {status}")
            return reply

        with closing(writer):
            await use(call)

    async def send(name: str, call: Call) -> None:
        for sequence in range(1, counts[name] + 1):
            headers = f"Idempotency-Key: order-{sequence}\r\nOrdo-Key: {key(sequence)}\r\n"
            reply = await call(f"POST /api/v1/messages?interface={name}", headers, payload(name, sequence))
            require(json.loads(reply)["sequence"] == sequence, f"message {sequence} of {name} got another sequence")

    async def read(name: str, call: Call) -> None:
        for sequence in range(1, counts[name] + 1):
            reply = await call(f"GET /api/v1/message/payload?interface={name}&sequence={sequence}", "", b"")
            require(reply == payload(name, sequence), f"message {sequence} of {name} is altered")

    async def browse(call: Call) -> None:
        unlisted = counts.copy()
        cursor = ""
        while True:
            query = json.dumps({"prefix": PREFIX, "cursor": cursor}).encode()
            page = json.loads(await call("POST /api/v1/messages/list", "Content-Type: application/json\r\n", query))
            for message in page["messages"]:
                sequence = unlisted[message["interface"]]
                require((message["sequence"], message["key"]) == (sequence, key(sequence)), "the list is out of order")
                unlisted[message["interface"]] -= 1
            if not (cursor := page["older_cursor"]):
                return require(not any(unlisted.values()), f"the list lacks {unlisted.total()} messages")

    await trial.create()
    for row, uses in (
        ("HTTP API, send", [partial(send, name) for name in counts]),
        ("HTTP API, list", [partial(browse)]),
        ("HTTP API, read payloads", [partial(read, name) for name in counts]),
    ):
        async with trial.timed(row, trial.ordo("web --config", config), serves=True, port=port):
            await asyncio.gather(*map(connected, uses))


async def webhooks(trial: Trial) -> None:
    arrived: defaultdict[str, list[int]] = defaultdict(list)
    pending: set[tuple[str, int]] = set()
    finished = asyncio.Event()
    altered = []

    async def endpoint(outcome: str, reader: StreamReader, writer: StreamWriter) -> None:
        while True:
            _, headers, body = await read_http(reader)
            writer.write(f"HTTP/1.1 204 No Content\r\nordo-outcome: {outcome}\r\n\r\n".encode())
            name = headers["ordo-interface"]
            sequence = int(headers["ordo-sequence"])
            if body != payload(name, sequence) or headers.get("ordo-key") != key(sequence):
                altered.append(sequence)
            arrived[name].append(sequence)
            pending.discard((name, sequence))
            if not pending:
                finished.set()

    await trial.create("validate")
    await trial.run("", trial.python("asyncio", "producer"))
    secret = trial.processes.write("webhook.secret", f"whsec_{base64.b64encode(os.urandom(32)).decode()}\n")
    secret.chmod(0o600)
    for row, outcome, table in (
        ("Webhook stage", "complete", "[[stage]]\nname = 'validate'"),
        ("Webhook receiver", "ack", f"[[send]]\ninterface = '{PREFIX}*'"),
    ):
        arrived.clear()
        pending.update(places(trial.count))
        finished.clear()
        url = f"http://{HOST}:{await serve(partial(endpoint, outcome))}/"
        text = f"cluster = {trial.processes.cluster}\n{table}\nurl = '{url}'\nsecret_file = '{secret}'\n"
        config = trial.processes.write("gateway.toml", text)
        async with trial.timed(row, trial.ordo("gateway --config", config), serves=True):
            await finished.wait()
        require(not altered and sum(map(len, arrived.values())) == trial.count, f"{row}: altered or repeated messages")
    require(all(each == sorted(each) for each in arrived.values()), "the receiver got messages out of order")
    await trial.check_settled(trial.count)


async def lines(trial: Trial) -> None:
    """These commands take one interface and one key, and a carriage return would end a line."""
    text = b"".join(payload(PREFIX, number).replace(b"\r", b" ") + b"\n" for number in range(trial.count))
    file = trial.processes.write("lines.txt", text.decode())
    await trial.create(interfaces=2)
    async with trial.timed("`ordo produce` from a pipe", trial.ordo(f"produce {PREFIX}0 --key 1"), stdin=PIPE) as cli:
        await cli.communicate(text)
    await trial.run("`ordo produce --file`", trial.ordo(f"produce {PREFIX}1 --key 1 --file", file))
    consume = f"consume --count {trial.count} {PREFIX}"
    # The command waits until each message is taken, so a reader in Python would slow it.
    pipeline: list[str | Path] = ["bash", "-o", "pipefail", "-c", '"$@" | cat', "-", *trial.ordo(f"{consume}0")]
    require(await trial.run("`ordo consume` to a pipe", pipeline) == text, "the lines from the pipe differ")
    require(await trial.run("`ordo consume` to a file", trial.ordo(f"{consume}1")) == text, "the file's lines differ")
    await trial.check_settled(2 * trial.count)


async def work(trial: Trial) -> None:
    await trial.create("validate")
    await trial.run("", trial.python("asyncio", "producer"))
    async with trial.timed("`ordo work --exec cat`", trial.ordo("work --stage validate --exec cat"), serves=True):
        while sum(each["watermark"] for each in await trial.interfaces()) < trial.count:
            await asyncio.sleep(POLL_SECONDS)
    await trial.run("", trial.python("asyncio", "consumer"))
    await trial.check_settled(trial.count)


async def resend(trial: Trial) -> None:
    await trial.create()
    await trial.run("", trial.python("asyncio", "producer"))
    await trial.run("", trial.python("asyncio", "consumer"))
    await trial.run("`ordo resend`", trial.ordo(f"resend --prefix {PREFIX} --newer-than 2h"))
    await trial.run("", trial.python("asyncio", "consumer"))
    await trial.check_settled(2 * trial.count)


def check_names(trial: Trial, listing: bytes) -> None:
    names = re.findall(rf"{PREFIX}\d+", listing.decode())
    require(names == sorted(f"{PREFIX}{number}" for number in range(trial.count)), "the list of interfaces is wrong")


async def apply(trial: Trial) -> None:
    command = trial.ordo("apply", trial.declare(trial.count, "validate"))
    await trial.run("`ordo apply`, new interfaces", command)
    created = await trial.run("", trial.ordo("interface list --output json"))
    check_names(trial, created)
    await trial.run("`ordo apply`, no change", command)
    require(await trial.run("", trial.ordo("interface list --output json")) == created, "the second run made changes")


async def listing(trial: Trial) -> None:
    await trial.create("validate", interfaces=trial.count)
    for line in ("interface list", "interface list --output json"):
        check_names(trial, await trial.run(f"`ordo {line}`", trial.ordo(line)))


# Each with the number of messages or interfaces in its large input.
MEASUREMENTS: dict[str, tuple[Callable[[Trial], Awaitable[None]], int]] = {
    "python": (partial(python, "asyncio", "asyncio"), 50_000),
    "blocking": (partial(python, "blocking", "blocking"), 30_000),
    "send": (partial(python, "send", "blocking `send`"), 2_000),
    "java": (java, 150_000),
    "http": (http, 15_000),
    "webhooks": (webhooks, 20_000),
    "lines": (lines, 50_000),
    "work": (work, 4_000),
    "apply": (apply, 25_000),
    "resend": (resend, 50_000),
    "list": (listing, 250_000),
}
