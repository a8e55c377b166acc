"""The safe preset. The client expands it, so a node only sees ordinary settings."""

from . import _pb as pb
from ._enums import FailureAction
from ._model import FailurePolicy, InterfaceConfig, Unchosen, to_wire

_BREAKER_FAILURES = 5
_KEEP_HOURS = 7 * 24
_SKIPS = (0, FailureAction.SKIP.value)


def make_safe(config: pb.InterfaceConfig, given: InterfaceConfig, existing: pb.InterfaceConfig | None = None) -> None:
    """Adds the preset to `config`, which was converted from `given`.

    A value overrides the preset if it is set and is not merely the `existing` one, read back.
    """
    current = pb.InterfaceConfig() if existing is None else existing
    is_read_back = current.HasField("breaker_failures") and config.breaker_failures == current.breaker_failures
    if is_read_back or not config.HasField("breaker_failures"):
        config.breaker_failures = current.breaker_failures or _BREAKER_FAILURES
    if not config.HasField("keep_original"):
        config.keep_original = True
    if current.HasField("on_failure") and not config.HasField("on_failure"):
        config.on_failure.CopyFrom(current.on_failure)
    # For a message with a key, `hold_key` would take the place of a policy that holds or halts.
    config.hold_key |= config.on_failure.action in _SKIPS

    if not config.destinations:
        config.destinations.add(name="default")
    policies = {it.name: it.on_failure for it in current.destinations if it.HasField("on_failure")}
    for destination in config.destinations:
        if destination.HasField("on_failure"):
            continue
        if destination.name in policies:
            destination.on_failure.CopyFrom(policies[destination.name])
        else:
            to_wire(FailurePolicy(FailureAction.HOLD_KEY), destination.on_failure, "on_failure")

    # Payloads cannot outlive their records.
    has_records = config.keep_record_hours not in (0, current.keep_record_hours)
    is_read_back = existing is not None and config.keep_payload_hours == existing.keep_payload_hours
    if is_read_back or isinstance(given.keep_payload_hours, Unchosen):
        possible = min(_KEEP_HOURS, config.keep_record_hours) if has_records else _KEEP_HOURS
        config.keep_payload_hours = max(current.keep_payload_hours, possible)
    if not has_records:
        config.keep_record_hours = max(current.keep_record_hours or _KEEP_HOURS, config.keep_payload_hours)
