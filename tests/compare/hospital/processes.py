"""The site's own processes: three nodes, the gateways, and the workers of `tests/run day`."""

import argparse
import asyncio
import json
import os
import random
import socket
from asyncio.subprocess import DEVNULL, PIPE, Process
from collections.abc import Callable, Coroutine, Iterator
from contextlib import suppress
from pathlib import Path
from signal import SIGINT, SIGTERM
from typing import Any

HOST = "127.0.0.1"
CHECKOUT = Path(__file__).resolve().parents[3]
NODES = (1, 2, 3)
# Below the ports that Linux gives to connections, one of which could take the port of a process that restarts.
PORTS = range(20_000, 32_000)
RUN_SECONDS_MAX = 3600


class RunError(Exception):
    """The run went wrong, so its figures mean nothing."""


def number(least: int, most: int, text: str) -> int:
    if not (text.isdecimal() and least <= int(text) <= most):
        raise argparse.ArgumentTypeError(f"{text!r} is not a number from {least} to {most}")
    return int(text)


def free_ports() -> Iterator[int]:
    for port in random.sample(PORTS, len(PORTS)):
        with suppress(OSError):
            socket.create_server((HOST, port)).close()
            yield port


def cpu_seconds(process: Process) -> float:
    user, system = Path(f"/proc/{process.pid}/stat").read_text().rpartition(")")[2].split()[11:13]
    return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")


def resident_mib(process: Process) -> float:
    pages = int(Path(f"/proc/{process.pid}/statm").read_text().split()[1])
    return pages * os.sysconf("SC_PAGE_SIZE") / 2**20


class Processes:
    def __init__(self, program: str, directory: Path) -> None:
        self.nodes: dict[int, Process] = {}
        self.gateways: dict[int, Process] = {}
        """By the port of their listener, oldest first. The oldest delivers, and the other stands by."""
        self.workers: list[Process] = []
        self.program = program
        self.directory = directory
        self.ports = free_ports()
        self.cluster = [self._free_address() for _ in NODES]
        self._started: list[Process] = []
        # The user's own cluster and credentials must not apply.
        self._environment = {
            name: value for name, value in os.environ.items() if name == "ORDO_CACHE" or not name.startswith("ORDO_")
        } | {"ORDO_CLUSTER": ",".join(self.cluster), "ORDO_CONTEXTS": str(directory / "contexts.toml")}

    def _free_address(self) -> str:
        return f"{HOST}:{next(self.ports)}"

    def write(self, name: str, text: str) -> Path:
        path = self.directory / name
        path.write_text(text)
        return path

    async def spawn(self, name: str, *command: str | Path, **options: Any) -> Process:
        """The options are those of `subprocess.Popen`."""
        with (self.directory / f"{name}.log").open("a") as log:
            options = {"stdin": DEVNULL, "stdout": log, "stderr": log, **options}
            process = await asyncio.create_subprocess_exec(*command, env=self._environment, **options)
        self._started.append(process)
        return process

    async def ordo(self, line: str, *files: Path) -> str:
        """Runs a command that must succeed, and returns its output."""
        process = await self.spawn("commands", self.program, "--timeout=170", *line.split(), *files, stdout=PIPE)
        output, _ = await process.communicate()
        if process.returncode != 0:
            raise RunError(f"`ordo {line}` ended with status {process.returncode}")
        return output.decode()

    async def form_cluster(self) -> None:
        members = {
            node: f"node_id = {node}\npublic = '{public}'\npeer = '{self._free_address()}'\n"
            for node, public in zip(NODES, self.cluster, strict=True)
        }
        peers = "".join(f"[[peers]]\n{member}" for member in members.values())
        for node, member in members.items():
            local = f"http = '{self._free_address()}'\ndata_dir = '{self.directory}/node{node}'\n"
            self.write(f"node{node}.toml", member + local + peers)
            await self.start_node(node)
        await self.ordo("cluster init")

    async def start_node(self, node: int) -> None:
        config = self.directory / f"node{node}.toml"
        self.nodes[node] = await self.spawn(config.stem, self.program, "serve", "--config", config)

    async def leader(self) -> int:
        return int(json.loads(await self.ordo("cluster status --output json"))["leader_id"])

    async def start_gateway(self, send_tables: str) -> None:
        port = next(self.ports)
        listen = f"[[listen]]\naddress = '{HOST}:{port}'\ninterface = 'in/{{MSH-4}}'\nkey = 'PID-3'\n"
        config = self.write(f"gateway{port}.toml", f"cluster = {self.cluster}\n{listen}{send_tables}")
        self.gateways[port] = await self.spawn(config.stem, self.program, "gateway", "--config", config)

    async def stop_oldest_gateway(self, signal: int) -> None:
        gateway = self.gateways.pop(next(iter(self.gateways)))
        gateway.send_signal(signal)
        if (status := await gateway.wait()) not in (0, -signal):
            raise RunError(f"a gateway stopped with status {status}")

    async def start_worker(self, stage: str, service_port: int) -> None:
        worker = (CHECKOUT / "sdk/python/check", "run", CHECKOUT / "tests/peers/site_worker.py")
        self.workers.append(await self.spawn(stage, *worker, stage, stage, f"{HOST}:{service_port}", "good"))

    def check(self) -> None:
        for process in (*self.nodes.values(), *self.gateways.values(), *self.workers):
            if process.returncode is not None:
                raise RunError(f"a node, gateway or worker has ended by itself, with status {process.returncode}")

    async def supervise[T](self, work: Coroutine[None, None, T], *checks: Callable[[], None]) -> T:
        """Runs the work and, every second, the checks. Kills all processes at the end, also after a signal."""
        working = asyncio.create_task(work)
        for stop in (SIGINT, SIGTERM):
            asyncio.get_running_loop().add_signal_handler(stop, working.cancel)
        try:
            for _ in range(RUN_SECONDS_MAX):
                await asyncio.wait([working], timeout=1)
                if working.cancelled():
                    raise RunError("interrupted")
                for check in (self.check, *checks):
                    check()
                if working.done():
                    return working.result()
            raise RunError(f"the run did not end within {RUN_SECONDS_MAX} s")
        finally:
            working.cancel()
            await self.kill_all()

    async def kill_all(self) -> None:
        for process in reversed(self._started):
            with suppress(ProcessLookupError):
                process.kill()
            await process.wait()
