"""The results of administrative calls. Fields have the names of the protocol, where each is documented.

Durations and times whose names end in `_ms` are milliseconds; times count from 1970 (UTC). In a configuration, 0
selects the cluster's default.
"""

import dataclasses
import enum
import functools
import typing
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any
from uuid import UUID

from google.protobuf.message import Message

from ._enums import (
    DeadLetterCause,
    FailureAction,
    MessageEventKind,
    MessageStatus,
    NodeRole,
    OnReject,
    ProblemKind,
    Severity,
    SkipReason,
    WatchEventKind,
)
from ._values import from_headers


class Unchosen(int):
    """A default value that the program has not chosen, and that the safe preset may therefore replace."""


_KEEP_PAYLOAD_HOURS = Unchosen(24)


@dataclass(frozen=True)
class FailurePolicy:
    action: FailureAction = FailureAction.SKIP
    hold_ms: int = 0


@dataclass(frozen=True)
class StageConfig:
    name: str
    max_attempts: int = 0
    max_losses: int = 0
    lease_ms: int = 0
    backoff_ms: int = 0
    backoff_ms_max: int = 0
    work_ms_max: int = 0
    deadline_ms: int = 0
    pause_ms_max: int = 0
    chained: bool | None = None
    """A worker may run it on the uncommitted result of the stage before it. With None, an update keeps the value."""
    on_reject: OnReject | None = None
    """FINAL needs kept payloads and originals. With None, an update keeps the value."""


@dataclass(frozen=True)
class DestinationConfig:
    name: str
    max_attempts: int = 0
    max_in_flight: int = 0
    on_failure: FailurePolicy | None = None
    max_losses: int | None = None
    """The lost consumers at which a message fails; 3 by default, and 0 for no limit. With None, an update keeps it."""
    halt_after_failures: int | None = None
    on_reject: OnReject | None = None
    """With None, an update keeps the value."""


@dataclass(frozen=True, kw_only=True)
class InterfaceConfig:
    stages: Sequence[StageConfig] = ()
    destinations: Sequence[DestinationConfig] = ()
    """Without any, the interface has one called "default"."""
    window: int = 0
    backlog: int = 0
    dedup_messages: int = 0
    paused: bool = False
    draining: bool = False
    payload_bytes_max: int = 0
    dead_letters_max: int = 0
    dead_letter_bytes_max: int = 0
    on_failure: FailurePolicy | None = None
    halt_after_failures: int = 0
    hold_key: bool = False
    keep_payload_hours: int = _KEEP_PAYLOAD_HOURS
    """How long the payloads of finished messages are kept; 24 by default, and 0 for not at all."""
    keep_record_hours: int = 0
    indexed_headers: Sequence[str] = ()
    index_message_ids: bool = False
    silence_ms: int | None = None
    """0 turns the silence alarm off. With None, an update keeps the current value."""
    kept_headers: Sequence[str] | None = None
    """Headers whose values are kept with the records. With None, an update keeps the current ones."""
    keep_original: bool | None = None
    """Keeps the payload as it was ingested beside the stages' result. With None, an update keeps the current value,
    and a new interface keeps originals if it keeps payloads."""
    managed_by: str | None = None
    """The program that needs this interface, so that it is not pruned. With None, an update keeps the current value."""
    keep_id_hours: int | None = None
    """How long a finished message's id is known; 0 stands for 24. With None, an update keeps the current value."""
    breaker_failures: int | None = None
    """The circuit breaker opens at so many failing messages, 2 to 20; 5 by default, and 0 for off. With None, an update
    keeps it."""


@dataclass(frozen=True)
class OperatorHold:
    """An operator has stopped the deliveries to a destination."""

    since_ms: int
    reason: str


@dataclass(frozen=True)
class DestinationState:
    name: str
    checkpoint: int
    epoch: int
    holder: str
    """The name of the consumer that has the grant, or empty."""
    in_flight: int
    delivered: int
    skipped: int
    attempts: int
    repeats: int
    suspended_ms: int
    held: bool
    held_keys: int
    reason: str
    turn: int
    operator_hold: OperatorHold | None = None
    """The oldest of `operator_holds`."""
    operator_holds: Sequence[OperatorHold] = ()
    """One for each reason, oldest first. Nothing is sent until all have ended. They are independent of `held`."""


@dataclass(frozen=True)
class StageSuspension:
    stage: str
    since_ms: int
    retry_in_ms: int
    reason: str


@dataclass(frozen=True)
class Interface:
    name: str
    interface_id: UUID
    incarnation: int
    config_version: int
    config: InterfaceConfig
    last_sequence: int
    watermark: int
    destinations: Sequence[DestinationState]
    suspensions: Sequence[StageSuspension]
    dead_letters: int
    failed: int
    filtered: int
    held_keys: int
    ingest_held: bool
    delivery_held: bool
    last_accepted_ms: int
    last_delivered_ms: int
    silent_for_ms: int
    first_sequence: int = 1
    """Until there is a message, `last_sequence`, the watermark and the checkpoints are one less."""
    forwarding: bool = False
    """It is switched back: its new messages belong to another system."""
    first_sequence_pending: bool = False
    """It accepts nothing until its first sequence is set."""
    stages_from_sequence: int = 0
    """After a live change of stages: the first sequence that has the current ones."""


@dataclass(frozen=True)
class MessageEvent:
    kind: MessageEventKind
    at_ms: int
    place: str
    """The stage or destination, or empty."""
    reason: str


@dataclass(frozen=True)
class MessageRecord:
    """A message's state and history."""

    interface: str
    sequence: int
    origin: int
    message_id: UUID
    status: MessageStatus
    stage: str
    turn: int
    attempts: int
    losses: int
    deferrals: int
    edits: int
    payload_bytes: int
    released: bool
    retry_in_ms: int
    worker: str
    events: Sequence[MessageEvent]
    key: bytes = field(repr=False)
    headers: Mapping[str, str] = field(repr=False)
    withheld: bool = False
    """The caller lacks the role `reader`, so the key and the headers are empty."""


@dataclass(frozen=True)
class Explanation:
    """What an interface waits for."""

    sentences: Sequence[str]
    interface: Interface
    head: MessageRecord | None
    """The first unreleased message."""
    head_waiting_ms: int
    behind: int
    behind_ready: int
    workers: int


@dataclass(frozen=True)
class DeadLetter:
    interface: str
    sequence: int
    origin: int
    message_id: UUID
    stage: str
    """Empty if a destination refused it."""
    destination: str
    """Empty if it failed in a stage."""
    cause: DeadLetterCause
    reason: str
    attempts: int
    losses: int
    failed_at_ms: int
    payload_bytes: int
    redriven_as: int
    parked: bool
    turn: int
    key: bytes = field(repr=False)
    withheld: bool = False
    """The caller lacks the role `reader`, so the key is empty."""


@dataclass(frozen=True)
class DeadLetterDetails:
    dead_letter: DeadLetter
    events: Sequence[MessageEvent]
    payload: bytes = field(repr=False)
    headers: Mapping[str, str] = field(repr=False)
    withheld: bool = False
    """The caller lacks the role `reader`, so the payload and the headers are empty."""


@dataclass(frozen=True)
class Redrive:
    sequence: int
    in_place: bool
    """It kept its sequence. Otherwise it is a new message at the tail."""
    overtaken_by_key: int


@dataclass(frozen=True)
class Node:
    node_id: int
    role: NodeRole
    public_address: str
    peer_address: str
    matched_index: int


@dataclass(frozen=True)
class ClusterStatus:
    """One node's view of the cluster."""

    cluster_id: UUID | None
    node_id: int
    leader_id: int
    leader_confirmed: bool
    term: int
    committed_index: int
    applied_index: int
    nodes: Sequence[Node]
    version: str
    feature_level: int
    incarnation: int
    problems: Sequence[str]
    caller: str


@dataclass(frozen=True)
class ProblemExample:
    interface: str
    sequence: int
    turn: int


@dataclass(frozen=True)
class Problem:
    """One cause that needs attention, and the interfaces that it affects."""

    id: str
    kind: ProblemKind
    severity: Severity
    stage: str
    destination: str
    reason: str
    interfaces: int
    waiting: int
    count: int
    since_ms: int
    examples: Sequence[ProblemExample]


@dataclass(frozen=True)
class OrderState:
    sequence: int
    """0 until the order is finished."""
    items: int
    """0 once the order is finished."""
    bytes: int


@dataclass(frozen=True)
class OpenOrder:
    order_id: UUID
    items: int
    begun_at_ms: int
    ends_in_ms: int
    expired_at_ms: int
    key: bytes = field(repr=False)
    withheld: bool = False


@dataclass(frozen=True)
class WatchEvent:
    """What happened to a message."""

    cursor: str
    kind: WatchEventKind
    interface: str
    destination: str
    """Empty for all destinations."""
    sequence: int
    origin: int
    message_id: UUID
    """The id under which the producer sent it."""
    reason: SkipReason
    may_come: bool
    """A dead letter or a redrive could still deliver it."""
    at_ms: int


def from_wire[T](kind: type[T], wire: Message, withheld: bool = False) -> T:
    """Builds one of the classes above from the message with the same field names."""
    return kind(**{name: read(wire, withheld) for name, read in _readers(typing.cast(Any, kind))})


@functools.cache
def _readers(kind: Any) -> list[tuple[str, Callable[[Any, bool], Any]]]:
    return [(name, _reader(name, hint)) for name, hint in typing.get_type_hints(kind).items()]


def _reader(name: str, hint: Any) -> Callable[[Any, bool], Any]:
    if name == "withheld":
        return lambda wire, withheld: withheld
    if name == "kept_headers":
        return lambda wire, _: tuple(wire.kept_headers.names) if wire.HasField(name) else None
    arguments = typing.get_args(hint)
    if hint in (UUID, UUID | None):
        absent = UUID(int=0) if hint is UUID else None
        return lambda wire, _: UUID(bytes=getattr(wire, name)) if getattr(wire, name) else absent
    if typing.get_origin(hint) is Mapping:
        return lambda wire, _: from_headers(getattr(wire, name))
    if typing.get_origin(hint) is Sequence:
        return lambda wire, withheld: tuple(_read(arguments[0], item, withheld) for item in getattr(wire, name))
    if type(None) in arguments:
        return lambda wire, withheld: (
            _read(arguments[0], getattr(wire, name), withheld) if wire.HasField(name) else None
        )
    return lambda wire, withheld: _read(hint, getattr(wire, name), withheld)


def _read(kind: Any, value: Any, withheld: bool) -> Any:
    if isinstance(value, Message):
        return from_wire(kind, value, withheld)
    return kind(value) if issubclass(kind, enum.Enum) else value


def to_wire(source: Any, wire: Message, path: str) -> None:
    """Copies a configuration into the message with the same field names."""
    expected = wire.DESCRIPTOR.name
    if not dataclasses.is_dataclass(source) or type(source).__name__ != expected:
        raise TypeError(f"{path}: expected ordo.{expected}, got {type(source).__name__}")
    for name, value in vars(source).items():
        place, target = f"{path}.{name}", getattr(wire, name)
        if value is None:
            continue
        if name == "kept_headers":
            target.SetInParent()
            target = target.names
        if isinstance(target, Message):
            target.SetInParent()
            to_wire(value, target, place)
        elif hasattr(target, "add"):
            for item in value:
                to_wire(item, target.add(), place)
        else:
            try:
                if hasattr(target, "extend"):
                    target.extend([value] if isinstance(value, str) else value)
                else:
                    setattr(wire, name, value.value if isinstance(value, enum.Enum) else value)
            except (TypeError, ValueError) as error:
                raise type(error)(f"{place}: {value!r} is invalid: {error}") from None
