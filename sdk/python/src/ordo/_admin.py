"""The common administrative calls."""

from collections.abc import Iterable
from uuid import UUID

from google.protobuf.message import Message

from . import _pb as pb
from . import _values as values
from ._cluster import Cluster, Kind
from ._connection import Metadata
from ._enums import Reason
from ._errors import RefusedError
from ._model import (
    ClusterStatus,
    DeadLetter,
    DeadLetterDetails,
    DestinationConfig,
    Explanation,
    Interface,
    InterfaceConfig,
    MessageRecord,
    Problem,
    Redrive,
    StageConfig,
    from_wire,
    to_wire,
)
from ._preset import make_safe
from ._values import UINT32_MAX, UINT64_MAX, to_int, to_name

_PAGE = 1000
# Tries of a read-modify-write that others keep interrupting.
_UPDATE_TRIES = 5
_FIRST_SEQUENCE_MAX = 10**14


class Admin:
    """Manages interfaces and dead letters, and reads the cluster's state. Get it from `Client.admin`.

    Reads are retried until the client's timeout. A change is retried only if it was certainly not executed, and
    otherwise raises OutcomeUnknownError.
    """

    def __init__(self, cluster: Cluster, timeout: float, metadata: Metadata = ()) -> None:
        self._cluster = cluster
        self._timeout = timeout
        self._metadata = metadata

    def on_behalf_of(self, actor: str, why: str) -> Admin:
        """Returns an Admin that records a reason in the audit trail. `actor` counts only without an identity."""
        metadata = [
            ("ordo-actor-bin", to_name("actor", actor, 0).encode()),
            ("ordo-why-bin", values.to_reason(why).encode()),
        ]
        return Admin(self._cluster, self._timeout, metadata)

    async def _call[R: Message](self, kind: Kind, method: str, request: Message, response: type[R]) -> R:
        method = method if "/" in method else f"AdminService/{method}"
        return await self._cluster.call(kind, method, request, response, self._timeout, self._metadata)

    async def create_interface(
        self,
        name: str,
        config: InterfaceConfig | None = None,
        *,
        stages: Iterable[str | StageConfig] = (),
        destinations: Iterable[str | DestinationConfig] = (),
        exist_ok: bool = False,
        held: bool = False,
        first_sequence: int = 1,
        first_sequence_pending: bool = False,
        safe: bool = False,
    ) -> Interface:
        """Creates an interface. `stages` and `destinations` are appended to those of `config`.

        `safe` adds the settings of `ordo interface create --safe`: the circuit breaker, key holds in stages and at
        every destination, and payloads and originals kept for seven days. Fields of `config` that differ from their
        defaults override it.

        With `exist_ok`, an interface that already has the name is returned as it is, whatever its configuration.
        With `held`, every destination starts with an operator hold. With `first_sequence_pending`, it accepts nothing
        until `set_first_sequence`.
        """
        request = pb.CreateInterfaceRequest(
            name=to_name("name", name), held=held, first_sequence_pending=first_sequence_pending, zero_is_off=True
        )
        config = InterfaceConfig() if config is None else config
        to_wire(config, request.config, "config")
        for stage in [stages] if isinstance(stages, str) else stages:
            to_wire(StageConfig(stage) if isinstance(stage, str) else stage, request.config.stages.add(), "stages")
        for to in [destinations] if isinstance(destinations, str) else destinations:
            to_wire(
                DestinationConfig(to) if isinstance(to, str) else to, request.config.destinations.add(), "destinations"
            )
        if safe:
            make_safe(request.config, config)
        if not request.config.HasField("keep_original"):
            request.config.keep_original = request.config.keep_payload_hours > 0
        if _first_sequence(first_sequence) > 1 and first_sequence_pending:
            raise ValueError(f"first_sequence: {first_sequence} is invalid; allowed: 1 with first_sequence_pending")
        if first_sequence > 1:
            request.first_sequence = first_sequence
        try:
            created = await self._call(Kind.CHANGE, "CreateInterface", request, pb.CreateInterfaceResponse)
        except RefusedError as error:
            if exist_ok and error.reason is Reason.INTERFACE_EXISTS:
                return await self.get_interface(name)
            raise
        interface = from_wire(Interface, created.interface)
        if self._cluster.created is not None:
            self._cluster.created[name] = interface.interface_id
        return interface

    async def get_interface(self, name: str) -> Interface:
        request = pb.GetInterfaceRequest(name=to_name("name", name))
        found = await self._call(Kind.READ, "GetInterface", request, pb.GetInterfaceResponse)
        return from_wire(Interface, found.interface)

    async def list_interfaces(self, prefix: str = "", *, after: str = "", limit: int | None = None) -> list[Interface]:
        """Returns the interfaces whose names begin with `prefix`, by name."""
        most = UINT64_MAX if limit is None else to_int("limit", limit, 1, UINT64_MAX)
        request = pb.ListInterfacesRequest(prefix=to_name("prefix", prefix, 0), after=to_name("after", after, 0))
        found: list[Interface] = []
        while True:
            request.limit = min(most - len(found), _PAGE)
            page = await self._call(Kind.READ, "ListInterfaces", request, pb.ListInterfacesResponse)
            found += (from_wire(Interface, interface) for interface in page.interfaces)
            if not (page.more and page.interfaces) or len(found) >= most:
                return found
            request.after = found[-1].name

    async def update_interface(
        self,
        name: str,
        config: InterfaceConfig,
        *,
        config_version: int,
        release_held: bool = False,
        discard: bool = False,
        live: bool = False,
        update_mask: Iterable[str] | None = None,
        safe: bool = False,
    ) -> Interface:
        """Replaces the configuration. Refused with CONFIG_VERSION if it has changed since `config_version`.

        Args:
            release_held: Allows a change that ends a hold.
            discard: Allows removing destinations that have a backlog or dead letters.
            live: Allows adding, removing and reordering stages while there are messages.
            update_mask: Changes only these fields, such as "window" or "stages.lease_ms". One that is None gets its
                default.
            safe: Adds the preset, as `create_interface` does. It never shortens a retention, or replaces a policy that
                holds or halts. Not with `update_mask`.
        """
        if safe and update_mask is not None:
            raise ValueError("update_mask: a mask is invalid with safe; allowed: None")
        request = pb.UpdateInterfaceRequest(
            name=to_name("name", name),
            config_version=to_int("config_version", config_version, 0, UINT64_MAX),
            release_held=release_held,
            discard=discard,
            live=live,
        )
        if update_mask is not None:
            request.update_mask.SetInParent()
            request.update_mask.paths.extend([update_mask] if isinstance(update_mask, str) else update_mask)
        return await self._update(request, config, safe)

    async def _update(
        self, request: pb.UpdateInterfaceRequest, config: InterfaceConfig, safe: bool = False
    ) -> Interface:
        request.zero_is_off = True
        request.config.SetInParent()
        to_wire(config, request.config, "config")
        if safe:
            read = pb.GetInterfaceRequest(name=request.name)
            found = await self._call(Kind.READ, "GetInterface", read, pb.GetInterfaceResponse)
            make_safe(request.config, config, found.interface.config)
        updated = await self._call(Kind.CHANGE, "UpdateInterface", request, pb.UpdateInterfaceResponse)
        return from_wire(Interface, updated.interface)

    async def pause_interface(self, name: str) -> Interface:
        """Refuses new messages and assigns no work. Released messages are still delivered."""
        return await self._set_state(name, paused=True)

    async def drain_interface(self, name: str) -> Interface:
        """Refuses new messages and lets the existing ones finish. Does not wait for that."""
        return await self._set_state(name, paused=False, draining=True)

    async def resume_interface(self, name: str) -> Interface:
        """Ends a pause or a drain."""
        return await self._set_state(name, paused=False, draining=False)

    async def _set_state(self, name: str, *, paused: bool, draining: bool | None = None) -> Interface:
        tries = 0
        while True:
            interface = await self.get_interface(name)
            before = interface.config
            config = InterfaceConfig(paused=paused, draining=before.draining if draining is None else draining)
            if (config.paused, config.draining) == (before.paused, before.draining):
                return interface
            request = pb.UpdateInterfaceRequest(name=name, config_version=interface.config_version)
            request.update_mask.paths.extend(["paused", "draining"])
            try:
                return await self._update(request, config)
            except RefusedError as error:
                tries += 1
                if error.reason is not Reason.CONFIG_VERSION or tries == _UPDATE_TRIES:
                    raise

    async def set_first_sequence(self, name: str, first_sequence: int) -> Interface:
        """Sets the sequence of the first message, from 1 to 10^14, of an interface that has never had a message."""
        request = pb.SetFirstSequenceRequest(
            interface=to_name("name", name), first_sequence=_first_sequence(first_sequence)
        )
        changed = await self._call(Kind.CHANGE, "SetFirstSequence", request, pb.SetFirstSequenceResponse)
        return from_wire(Interface, changed.interface)

    async def switch_back(self, name: str) -> Interface:
        """Refuses new messages, which a JMS bridge then forwards to the old system.

        The interface must be draining, drained and without dead letters.
        """
        return await self._set_forwarding(name, forwarding=True)

    async def switch_over(self, name: str) -> Interface:
        """Undoes `switch_back`, ends the drain, and puts an operator hold on every destination.

        An interface that is not switched back stays as it is.
        """
        return await self._set_forwarding(name, forwarding=False)

    async def _set_forwarding(self, name: str, *, forwarding: bool) -> Interface:
        request = pb.SetForwardingRequest(interface=to_name("name", name), forwarding=forwarding)
        changed = await self._call(Kind.CHANGE, "SetForwarding", request, pb.SetForwardingResponse)
        return from_wire(Interface, changed.interface)

    async def delete_interface(self, name: str, *, discard: bool = False) -> None:
        """Needs a drained interface without dead letters, unless `discard` deletes those as well."""
        request = pb.DeleteInterfaceRequest(name=to_name("name", name), discard=discard)
        await self._call(Kind.CHANGE, "DeleteInterface", request, pb.DeleteInterfaceResponse)

    async def cluster_status(self) -> ClusterStatus:
        """Returns the view of any node that responds."""
        request = pb.GetClusterStatusRequest()
        status = await self._call(Kind.READ_ANYWHERE, "GetClusterStatus", request, pb.GetClusterStatusResponse)
        return from_wire(ClusterStatus, status)

    async def problems(self, prefix: str = "", *, limit: int = 100) -> list[Problem]:
        """Returns what needs attention, worst first, like `ordo status`."""
        request = pb.ListProblemsRequest(prefix=to_name("prefix", prefix, 0), limit=to_int("limit", limit, 1, _PAGE))
        found = await self._call(Kind.READ, "StatusService/ListProblems", request, pb.ListProblemsResponse)
        return [from_wire(Problem, problem) for problem in found.problems]

    async def why(self, interface: str) -> Explanation:
        """Explains what an interface waits for, like `ordo why`."""
        request = pb.ExplainInterfaceRequest(interface=to_name("interface", interface))
        found = await self._call(Kind.READ, "ExplainInterface", request, pb.ExplainInterfaceResponse)
        return from_wire(Explanation, found, found.withheld)

    async def get_message(self, interface: str, message: int | UUID) -> MessageRecord:
        """Returns the state and history of the message with this sequence or id."""
        request = pb.GetMessageRequest(interface=to_name("interface", interface))
        if isinstance(message, UUID):
            request.message_id = message.bytes
        else:
            request.sequence = _sequence(message)
        found = await self._call(Kind.READ, "GetMessage", request, pb.GetMessageResponse)
        return from_wire(MessageRecord, found.message, found.withheld)

    async def list_dead_letters(
        self,
        interface: str,
        *,
        stage: str = "",
        destination: str = "",
        after_sequence: int = 0,
        limit: int | None = None,
    ) -> list[DeadLetter]:
        """Returns dead letters by sequence. Those of one sequence stay together, even beyond `limit`."""
        most = UINT64_MAX if limit is None else to_int("limit", limit, 1, UINT64_MAX)
        request = pb.ListDeadLettersRequest(
            interface=to_name("interface", interface),
            after_sequence=to_int("after_sequence", after_sequence, 0, UINT64_MAX),
            filter=pb.DeadLetterFilter(
                stage=to_name("stage", stage, 0), destination=to_name("destination", destination, 0)
            ),
        )
        found: list[DeadLetter] = []
        while True:
            request.limit = min(most - len(found), _PAGE)
            page = await self._call(Kind.READ, "ListDeadLetters", request, pb.ListDeadLettersResponse)
            found += (from_wire(DeadLetter, row, page.withheld) for row in page.dead_letters)
            if not (page.more and page.dead_letters) or len(found) >= most:
                return found
            request.after_sequence = found[-1].sequence

    async def get_dead_letter(self, interface: str, sequence: int, *, destination: str = "") -> DeadLetterDetails:
        """Returns a dead letter with its contents. Name the `destination` if one refused it."""
        request = pb.GetDeadLetterRequest(
            interface=to_name("interface", interface),
            sequence=_sequence(sequence),
            destination=to_name("destination", destination, 0),
        )
        found = await self._call(Kind.READ, "GetDeadLetter", request, pb.GetDeadLetterResponse)
        return from_wire(DeadLetterDetails, found, found.withheld)

    async def redrive_dead_letter(
        self,
        interface: str,
        sequence: int,
        *,
        destination: str = "",
        in_place_only: bool = False,
        turn: int = 0,
        repeat_later: bool = False,
        out_of_order: bool = False,
    ) -> Redrive:
        """Puts a dead letter back to work. With a `turn`, it is refused if another decision came first.

        If later messages of its key were delivered, or any later ones if it has no key, it is refused with
        `Reason.OUT_OF_ORDER` unless `repeat_later` sends those again, or `out_of_order` accepts that.
        """
        request = pb.RedriveDeadLetterRequest(
            interface=to_name("interface", interface),
            sequence=_sequence(sequence),
            destination=to_name("destination", destination, 0),
            in_place_only=in_place_only,
            repeat_later=repeat_later,
            out_of_order=out_of_order,
            turn=to_int("turn", turn, 0, UINT32_MAX),
        )
        redriven = await self._call(Kind.CHANGE, "RedriveDeadLetter", request, pb.RedriveDeadLetterResponse)
        return from_wire(Redrive, redriven)

    async def discard_dead_letter(self, interface: str, sequence: int, *, destination: str = "", turn: int = 0) -> None:
        request = pb.DiscardDeadLetterRequest(
            interface=to_name("interface", interface),
            sequence=_sequence(sequence),
            destination=to_name("destination", destination, 0),
            turn=to_int("turn", turn, 0, UINT32_MAX),
        )
        await self._call(Kind.CHANGE, "DiscardDeadLetter", request, pb.DiscardDeadLetterResponse)

    async def resume_delivery(
        self, interface: str, destination: str = "default", *, turn: int = 0, even_if_ahead: bool = False
    ) -> None:
        """Ends a destination's pause or hold. `even_if_ahead` also ends the hold of a receiver after a restore.

        An operator hold is ended only by `end_delivery_hold`.
        """
        request = pb.ResumeDeliveryRequest(
            interface=to_name("interface", interface),
            destination=to_name("destination", destination),
            turn=to_int("turn", turn, 0, UINT32_MAX),
            even_if_ahead=even_if_ahead,
        )
        await self._call(Kind.CHANGE, "ResumeDelivery", request, pb.ResumeDeliveryResponse)

    async def hold_delivery(self, interface: str, destination: str | None = None, *, reason: str = "") -> Interface:
        """Puts an operator hold on a destination, or on all: nothing more is sent until `end_delivery_hold`.

        Deliveries that were already sent can still be answered. A destination has one hold for each reason, up to 8.
        """
        request = pb.HoldDeliveryRequest(
            interface=to_name("interface", interface),
            destination="" if destination is None else to_name("destination", destination),
            reason=to_name("reason", reason, 0),
        )
        changed = await self._call(Kind.CHANGE, "HoldDelivery", request, pb.HoldDeliveryResponse)
        return from_wire(Interface, changed.interface)

    async def end_delivery_hold(
        self, interface: str, destination: str | None = None, *, turn: int = 0, reason: str | None = None
    ) -> Interface:
        """Ends the operator holds of a destination, or of all. Other holds and pauses stay.

        With a `reason`, it ends only the hold with exactly that reason.
        With a destination's `turn`, it is refused if another decision came first.
        """
        request = pb.EndDeliveryHoldRequest(
            interface=to_name("interface", interface),
            destination="" if destination is None else to_name("destination", destination),
            turn=to_int("turn", turn, 0, UINT32_MAX),
        )
        if reason is not None:
            request.reason = to_name("reason", reason, 0)
        changed = await self._call(Kind.CHANGE, "EndDeliveryHold", request, pb.EndDeliveryHoldResponse)
        return from_wire(Interface, changed.interface)


def _first_sequence(first_sequence: int) -> int:
    return to_int("first_sequence", first_sequence, 1, _FIRST_SEQUENCE_MAX)


def _sequence(sequence: int) -> int:
    return to_int("sequence", sequence, 1, UINT64_MAX)
