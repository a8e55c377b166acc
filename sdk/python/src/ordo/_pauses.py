"""Pauses during an outage, for interfaces with the circuit breaker."""

from collections.abc import Hashable
from dataclasses import dataclass, field

_LEAST = 1.0
_PROBE_EVERY = 15.0


@dataclass
class _Outage:
    subscriptions: set[int] = field(default_factory=set)
    others_pass: bool = False


class OutagePauses:
    """Shortens a consumer's pauses where the leader spaces the tries, so that they do not delay the recovery.

    Each message that passes makes the leader wake others. While some pass, the pause therefore still grows: in full for
    a message that fails alone, and otherwise to the time between two probes.
    """

    def __init__(self) -> None:
        self._outages: dict[Hashable, _Outage] = {}

    def failed(self, receiver: Hashable, subscription: int, usual: float) -> float:
        """Returns the pause in place of the usual one."""
        outage = self._outages.setdefault(receiver, _Outage())
        outage.subscriptions.add(subscription)
        if not outage.others_pass:
            return _LEAST
        return usual if len(outage.subscriptions) == 1 else min(usual, _PROBE_EVERY)

    def passed(self, receiver: Hashable, subscription: int) -> None:
        if outage := self._outages.get(receiver):
            outage.others_pass = True
            self.forget(receiver, subscription)

    def forget(self, receiver: Hashable, subscription: int) -> None:
        if outage := self._outages.get(receiver):
            outage.subscriptions.discard(subscription)
            if not outage.subscriptions:
                del self._outages[receiver]
