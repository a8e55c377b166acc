"""One connection to a node: its credentials, the incarnation fence, and gRPC's errors as failures."""

import asyncio
import ipaddress
import logging
import re
from collections.abc import Sequence
from typing import Any

import grpc
from google.protobuf.message import Message
from grpc import aio

from ._credentials import CredentialFiles
from ._enums import Reason
from ._errors import Failure
from ._fork import GRPC
from ._tasks import Signal
from ._values import RESPONSE_BYTES_MAX

log = logging.getLogger("ordo")

Metadata = Sequence[tuple[str, str | bytes]]

OPEN_MAX = 2.0
# How long a stream without an incarnation may still turn out to be an error.
_STATUS_WITHIN = 0.1
_INCARNATION = "ordo-incarnation"
_ADDRESS = re.compile(r"(?:(https?)://)?([\w.-]+|\[[0-9A-Fa-f:.]+\]):([0-9]{1,5})/?", re.ASCII)
_OPTIONS = (
    # Without this, gRPC shares connections between channels, and a stream that is not read could stall the others.
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.enable_retries", 0),
    ("grpc.enable_http_proxy", 0),
    ("grpc.service_config_disable_resolution", 1),
    ("grpc.max_receive_message_length", RESPONSE_BYTES_MAX),
    ("grpc.keepalive_time_ms", 3000),
    ("grpc.keepalive_timeout_ms", 5000),
    # Newer versions of gRPC wait this long for the answer to a keepalive ping instead, by default for a minute.
    ("grpc.http2.ping_timeout_ms", 5000),
    ("grpc.http2.max_pings_without_data", 0),
)


class Fence:
    """The highest incarnation that a client has seen. It uses no node with a lower one."""

    def __init__(self, incarnation: int) -> None:
        self.incarnation = incarnation

    def check(self, address: str, incarnation: int) -> None:
        if incarnation > self.incarnation:
            self.incarnation = incarnation
            log.info("using a restored cluster: %s has incarnation %d", address, incarnation)
        elif incarnation < self.incarnation:
            text = f"{address} has incarnation {incarnation}, from before the restore to {self.incarnation}"
            raise Failure(text, reason=Reason.OLD_INCARNATION, from_node=True)


def authority_of(address: str, files: CredentialFiles) -> str:
    """Returns HOST:PORT for an address. Raises ValueError if it is invalid or does not fit the credentials."""
    match = _ADDRESS.fullmatch(address)
    if not match or not 0 < int(match[3]) < 65536:
        raise ValueError(f"the address {address!r} is invalid; allowed: HOST:PORT")
    scheme, host, port = match.groups()
    tls = files.settings.ca is not None
    if scheme and (scheme == "https") != tls:
        raise ValueError(f"the address {address!r} is invalid: a CA turns TLS on, and https needs one")
    if files.current.token and not (tls or files.settings.allow_plaintext or _is_loopback(host)):
        raise ValueError(
            f"a token is not sent in plaintext to {address!r}, which is not a loopback address; give the CA of the"
            " nodes' certificates to use TLS"
        )
    return f"{host}:{port}"


def _target(ips: list[str], port: int) -> str:
    """Returns gRPC's name for these addresses. Its lists have one family, so a mixed one has IPv4 mapped to IPv6."""
    if not any(":" in ip for ip in ips):
        return "ipv4:" + ",".join(f"{ip}:{port}" for ip in ips)
    return "ipv6:" + ",".join(f"[{ip}]:{port}" if ":" in ip else f"[::ffff:{ip}]:{port}" for ip in ips)


def host_and_port(address: str) -> tuple[str, int]:
    """A node may name an invalid address as the leader's. That has the port 0."""
    match = _ADDRESS.fullmatch(address)
    return (match[2].strip("[]"), int(match[3])) if match else (address, 0)


def _is_loopback(host: str) -> bool:
    try:
        return ipaddress.ip_address(host.strip("[]")).is_loopback
    except ValueError:
        return host.lower() == "localhost"


def _value(key: str, *sources: Any) -> Any:
    return next((value for source in sources for name, value in source or () if name == key), None)


def _incarnation(*sources: Any) -> int:
    value = _value(_INCARNATION, *sources)
    return int(value) if value and value.isdecimal() else 1


def _serialize(message: Message) -> bytes:
    return message.SerializeToString()


class Connection:
    """A channel with the credentials as they were when it was created. Its methods raise Failure."""

    def __init__(self, address: str, ips: list[str], files: CredentialFiles, fence: Fence) -> None:
        self.address = address
        self.secrets = files.reload()
        self.fence = fence
        self.calls = 0
        self.files = files
        try:
            authority = authority_of(address, files)
        except ValueError as error:
            # A node named this address. Another one may be usable.
            raise Failure(str(error), unsent=True, handshake_refused=True) from None
        if not ips:
            raise Failure(f"{address}: no address is known", unsent=True)
        target = _target(ips, host_and_port(address)[1])
        name = files.settings.server_name
        # The node's certificate is checked against the authority.
        options = [
            *_OPTIONS,
            ("grpc.ssl_target_name_override", name) if name else ("grpc.default_authority", authority),
        ]
        GRPC.opening(self)
        if self.secrets.ca is None:
            self.channel = aio.insecure_channel(target, options)
        else:
            tls = grpc.ssl_channel_credentials(self.secrets.ca, self.secrets.key, self.secrets.cert)
            self.channel = aio.secure_channel(target, tls, options)
        GRPC.opened()

    def metadata(self, more: Metadata = ()) -> aio.Metadata:
        metadata = aio.Metadata(*more)
        if self.secrets.token:
            metadata.add("authorization", f"Bearer {self.secrets.token}")
        if self.fence.incarnation > 1:
            metadata.add(_INCARNATION, str(self.fence.incarnation))
        return metadata

    async def connect(self, timeout: float) -> None:
        """Connects with a health check: for the call itself, gRPC would not say whether a failed one was sent."""
        if self.channel.get_state() == grpc.ChannelConnectivity.READY:
            return
        check: aio.UnaryUnaryMultiCallable[bytes, bytes] = self.channel.unary_unary("/grpc.health.v1.Health/Check")
        try:
            await check(b"", timeout=timeout)
        except aio.AioRpcError as error:
            if error.code() in (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED):
                failure = self.failure(error)
                failure.unsent = True
                raise failure from None

    async def call[R: Message](
        self, method: str, request: Message, response: type[R], timeout: float, more: Metadata = ()
    ) -> R:
        stub = self.channel.unary_unary(f"/ordo.v1.{method}", _serialize, response.FromString)
        call = stub(request, timeout=timeout, metadata=self.metadata(more))
        try:
            result: R = await call
        except aio.AioRpcError as error:
            raise self.failure(error) from None
        self.fence.check(self.address, _incarnation(await call.initial_metadata()))
        self.files.has_worked = True
        return result

    def failure(self, error: aio.AioRpcError) -> Failure:
        trailers = error.trailing_metadata()
        details = _value("grpc-status-details-bin", trailers) or b""
        failure = Failure.of_status(self.address, error.code(), error.details() or "", details)
        sources = error.initial_metadata(), trailers
        # An error from a proxy says nothing about the node's incarnation. Nor does one whose headers were lost.
        if failure.from_node:
            try:
                self.fence.check(self.address, _incarnation(*sources))
            except Failure as old:
                return old
        # Repeated failures to authenticate are answered with a rate limit.
        if failure.about_credentials or failure.reason is Reason.RATE_LIMITED:
            failure.new_credentials = self.files.reload() != self.secrets
            failure.awaits_token = not failure.new_credentials and self.files.awaits_renewal(failure)
        return failure

    async def close(self) -> None:
        await self.channel.close(None)
        GRPC.closed(self)


class Stream[R: Message]:
    """A stream on a connection of its own. With `request`, only the node sends."""

    def __init__(
        self,
        connection: Connection,
        method: str,
        response: type[R],
        request: Message | None = None,
        more: Metadata = (),
    ) -> None:
        self.address = connection.address
        self._connection = connection
        self._incarnation = 1
        channel, path, metadata = connection.channel, f"/ordo.v1.{method}", connection.metadata(more)
        self._call: Any
        if request is None:
            self._call = channel.stream_stream(path, _serialize, response.FromString)(metadata=metadata)
        else:
            self._call = channel.unary_stream(path, _serialize, response.FromString)(request, metadata=metadata)

    async def accepted(self, timeout: float = OPEN_MAX) -> None:
        """Waits for the node's headers. A write before that can make gRPC replace the node's error with INTERNAL."""
        try:
            async with asyncio.timeout(timeout):
                headers = await self._call.initial_metadata()
        except TimeoutError:
            raise Failure(f"{self.address} did not respond within {timeout:g} s", unsent=True) from None
        if _value(_INCARNATION, headers) is None and not self._call.done():
            # A node accepts a stream with its incarnation, so the status of a refusal is probably about to arrive.
            ended = Signal()
            self._call.add_done_callback(lambda _: ended.set())
            await ended.wait(_STATUS_WITHIN)
        if self._call.done():
            await self.read()
        self._incarnation = _incarnation(headers)
        self._connection.fence.check(self.address, self._incarnation)

    async def read(self) -> R:
        try:
            frame: R | None = await self._call.read()
        except aio.AioRpcError as error:
            raise self._connection.failure(error) from None
        if not isinstance(frame, Message):
            raise Failure(f"{self.address} ended the stream")
        # Another part of this client may have reached a restored cluster since the stream began.
        self._connection.fence.check(self.address, self._incarnation)
        self._connection.files.has_worked = True
        return frame

    async def write(self, frame: Message) -> bool:
        """Returns false if the stream has ended; `read` raises the reason."""
        try:
            await self._call.write(frame)
        except aio.AioRpcError, asyncio.InvalidStateError:
            return False
        return True

    async def close(self) -> None:
        self._call.cancel()
        await self._connection.close()
