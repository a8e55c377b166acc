"""One measurement at one size, on a cluster of its own."""

import json
import os
from argparse import Namespace
from asyncio.subprocess import Process
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from signal import SIGINT, SIGKILL
from time import monotonic, process_time
from typing import Any

from messages import INTERFACES, PREFIX
from neighbors import listening
from processes import CHECKOUT, Processes, RunError, cpu_seconds

HERE = Path(__file__).parent


def require(holds: bool, fault: str) -> None:
    if not holds:
        raise RunError(fault)


@dataclass
class Trial:
    plan: Namespace
    processes: Processes
    count: int
    rows: dict[str, dict[str, float]] = field(default_factory=dict)

    def ordo(self, line: str, *files: Path) -> list[str | Path]:
        return [self.processes.program, *line.split(), *files]

    def python(self, style: str, role: str) -> list[str | Path]:
        path = f"PYTHONPATH={CHECKOUT}/sdk/python/src"
        return ["env", path, self.plan.python, HERE / "sdk.py", style, role, str(self.count)]

    def declare(self, interfaces: int, *stages: str) -> Path:
        tables = "".join(f"[[interface]]\nname = '{PREFIX}{number}'\ntemplate = 'a'\n" for number in range(interfaces))
        return self.processes.write("interfaces.toml", f"[template.a]\nstages = {list(stages)}\n{tables}")

    async def create(self, *stages: str, interfaces: int = INTERFACES) -> None:
        await self.processes.ordo("apply", self.declare(interfaces, *stages))

    async def interfaces(self) -> Any:
        return json.loads(await self.processes.ordo("interface list --output json"))

    async def check_settled(self, messages: int) -> None:
        """A receiver that stops at its count cannot see a surplus message, or an acknowledgment that is lost."""
        interfaces = await self.interfaces()
        stored = sum(each["last_sequence"] for each in interfaces)
        acknowledged = sum(each["destinations"][0]["checkpoint"] for each in interfaces)
        require(stored == acknowledged == messages, f"{stored} stored and {acknowledged} acknowledged, not {messages}")

    def _clocks(self) -> dict[str, float]:
        nodes = sum(map(cpu_seconds, self.processes.nodes.values()))
        return {"seconds": monotonic(), "nodes_cpu_seconds": nodes, "script_cpu_seconds": process_time()}

    @asynccontextmanager
    async def timed(
        self, row: str, command: list[str | Path], *, serves: bool = False, port: int = 0, **options: Any
    ) -> AsyncIterator[Process]:
        """Runs a command that must succeed, and records its row unless that is empty.

        The time runs from the command's start, or from when it listens at `port`. It ends when the command exits or,
        if that `serves`, with the block.
        """
        usage = self.processes.directory / "usage"
        began = self._clocks()
        # A child's peak memory starts at its parent's size, so the parent is GNU time and not this script.
        meter = ("time", "--format=%M %U %S", f"--output={usage}")
        process = await self.processes.spawn("clients", *meter, *command, process_group=0, **options)
        try:
            if serves:
                self.processes.workers.append(process)
            if port:
                await listening(port)
                began = self._clocks()
            yield process
            if not serves:
                await process.wait()
            figures = {name: now - began[name] for name, now in self._clocks().items()}
            if serves:
                self.processes.workers.remove(process)
                os.killpg(process.pid, SIGINT)  # GNU time ignores it.
            require(await process.wait() == 0, f"`{' '.join(map(str, command))}` has status {process.returncode}")
        except BaseException:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, SIGKILL)
            raise
        if row:
            kib, user, system = map(float, usage.read_text().split())
            figures |= {"items_s": self.count / figures["seconds"], "cpu_seconds": user + system, "mib": kib / 1024}
            self.rows[row] = {"items": self.count} | {name: round(value, 3) for name, value in figures.items()}

    async def run(self, row: str, command: list[str | Path], **options: Any) -> bytes:
        """Like `timed`, for a command that ends by itself. Returns its output, which goes to a file."""
        output = self.processes.directory / "output"
        with output.open("wb") as file:
            async with self.timed(row, command, stdout=file, **options):
                pass
        return output.read_bytes()
