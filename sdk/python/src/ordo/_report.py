"""A worker's report: the outcome of an assignment's stage, and those of the chained stages that ran after it."""

from collections.abc import Callable
from typing import Any

from . import _pb as pb
from . import _values as values
from ._assignment import Outcome


class Report:
    """Exists from the assignment until the node's result. It does not keep the frame with the payload alive."""

    __slots__ = ("_began_at", "_interface_id", "_running", "_turn", "outcomes", "parts", "sequence", "size", "stage")

    def __init__(self, wire: pb.WorkAssignment, now: float) -> None:
        self._interface_id = wire.interface_id
        self.sequence = wire.sequence
        self.stage = wire.stage
        self._turn = wire.turn
        self._running = self.stage if wire.chain else ""
        """The stage that is running or ran last, or empty for an assignment without a chain."""
        self._began_at = now
        self.outcomes: list[tuple[Outcome, str, int]] = []
        """Each with its stage and the milliseconds that it took. The first needs neither."""
        self.size = self.parts = 0

    def begin(self, stage: str, now: float) -> None:
        """Notes that the next stage of the chain begins."""
        self._running, self._began_at = stage, now

    def add_chained(self, outcome: Outcome, now: float) -> bool:
        """Adds the running stage's outcome. Returns False, and leaves it out, if the report would not fit a frame."""
        size = self.size + outcome._size + len(self._running)
        parts = self.parts + outcome._parts + 1
        if size > values.BODY_BYTES_MAX or parts > values.FRAME_PARTS_MAX:
            return False
        self.outcomes.append((outcome, self._running, self._running_ms(now)))
        self.size, self.parts = size, parts
        return True

    def set(self, outcome: Outcome) -> None:
        """Makes it the outcome of the assignment's own stage, and discards all others."""
        self.outcomes = [(outcome, "", 0)]
        self.size, self.parts = outcome._size, outcome._parts

    def add_to(self, frame: pb.WorkRequest) -> None:
        add: Callable[..., Any] = frame.reports.add
        first = self.outcomes[0][0]
        report = add(
            interface_id=self._interface_id,
            sequence=self.sequence,
            stage=self.stage,
            turn=self._turn,
            **{first._kind: first._wire},
        )
        for outcome, stage, took_ms in self.outcomes[1:]:
            report.chain.add(stage=stage, took_ms=took_ms, **{outcome._kind: outcome._wire})

    def extension(self, now: float) -> pb.WorkExtend:
        """Names the assignment in an extension or a hold."""
        return pb.WorkExtend(
            interface_id=self._interface_id,
            sequence=self.sequence,
            stage=self.stage,
            turn=self._turn,
            running_stage=self._running,
            running_ms=self._running_ms(now) if self._running else 0,
        )

    def _running_ms(self, now: float) -> int:
        return min(round((now - self._began_at) * 1000), values.UINT32_MAX)
