"""Resolves the nodes' names, and keeps their last addresses for when DNS fails or hangs."""

import asyncio
import ipaddress
import logging
import socket
import threading
import time
from concurrent.futures import Future

log = logging.getLogger("ordo")

_NAMES_MAX = 64
# How long after the start of a lookup connections wait for it: without addresses, and with earlier ones.
_RESOLVE_WITHIN = 1.5
_REFRESH_WITHIN = 0.05


class _Host:
    """A name. It has one lookup at a time, in a daemon thread, since a lookup cannot be canceled."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._error: str | None = None
        self._asked_at = 0.0
        self._lookup: Future[None] | None = None
        self.addresses: list[str] = []

    def start_lookup(self) -> Future[None]:
        if self._lookup is None or self._lookup.done():
            lookup: Future[None] = Future()
            lookup.set_running_or_notify_cancel()
            threading.Thread(target=self._look_up, args=(lookup,), name="ordo-dns", daemon=True).start()
            self._lookup, self._asked_at = lookup, time.monotonic()
        return self._lookup

    def _look_up(self, lookup: Future[None]) -> None:
        try:
            found = socket.getaddrinfo(self._name, None, type=socket.SOCK_STREAM)
            self.addresses, self._error = [str(entry[4][0]) for entry in found], None
        except (OSError, UnicodeError) as error:
            if self.addresses and self._error is None:
                log.warning("DNS cannot resolve %s, so its last addresses are used: %s", self._name, error)
            self._error = f"DNS cannot resolve {self._name}: {error}"
        finally:
            lookup.set_result(None)

    async def refresh(self, timeout: float) -> None:
        lookup = self.start_lookup()
        left = self._asked_at + (_REFRESH_WITHIN if self.addresses else _RESOLVE_WITHIN) - time.monotonic()
        if left > 0:
            waiting = asyncio.wrap_future(lookup)
            try:
                await asyncio.wait([waiting], timeout=min(left, timeout))
            finally:
                waiting.cancel()

    def trouble(self) -> str | None:
        is_running = self._lookup is not None and not self._lookup.done()
        is_late = is_running and (not self.addresses or time.monotonic() - self._asked_at >= _REFRESH_WITHIN)
        return self._error or (f"DNS has not answered for {self._name}" if is_late else None)


class Resolver:
    """Every new connection asks the system again. An answer that comes too late for it serves the next."""

    def __init__(self) -> None:
        self._hosts: dict[str, _Host] = {}

    async def resolve(self, name: str, timeout: float) -> list[str]:
        """Returns the IP addresses of a host. If there are none, `trouble` says why."""
        if _is_ip_address(name):
            return [name]
        host = self._host(name)
        await host.refresh(timeout)
        return host.addresses

    def prefetch(self, name: str) -> None:
        if not _is_ip_address(name):
            self._host(name).start_lookup()

    def trouble(self, name: str) -> str | None:
        """Returns a sentence if the last lookup has failed or is unanswered."""
        return self._hosts[name].trouble() if name in self._hosts else None

    def _host(self, name: str) -> _Host:
        if name not in self._hosts:
            if len(self._hosts) >= _NAMES_MAX:
                log.warning("forgetting an address: the nodes have more than %d names", _NAMES_MAX)
                del self._hosts[next(iter(self._hosts))]
            self._hosts[name] = _Host(name)
        return self._hosts[name]


def _is_ip_address(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True
