"""OpenTelemetry spans. Only a client with a tracer provider imports this module, whose dependencies are optional."""

import contextlib
from collections.abc import Callable, Iterable, Iterator, Sequence
from uuid import UUID

try:
    import xxhash
    from opentelemetry import context, trace
    from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator
except ModuleNotFoundError as error:
    raise ImportError(
        f"tracer_provider: needs the module {error.name!r}; install opentelemetry-api 1.27 or later"
    ) from None

from . import _pb as pb
from . import _values as values
from ._assignment import Assignment
from ._delivery import Delivery

# Not the global propagator, which would also write baggage into messages.
_W3C = TraceContextTextMapPropagator()
_HEADERS_MAX = 64
_HEADER_BYTES_MAX = 16 * 1024
_FAILURES = frozenset({"retry", "reject", "unavailable"})


class Span:
    """Takes no text from its callers' errors, which may hold contents."""

    __slots__ = ("_error_type", "_span", "outcome", "sequence")

    def __init__(self, span: trace.Span, outcome: str) -> None:
        self._span = span
        self._error_type: str | None = None
        self.outcome = outcome
        self.sequence = 0

    def failed(self, error: BaseException) -> None:
        self._error_type = type(error).__name__

    def end(self) -> None:
        self._span.set_attribute("ordo.outcome", self.outcome)
        if self.sequence:
            self._span.set_attribute("ordo.sequence", self.sequence)
        if self._error_type or self.outcome in _FAILURES:
            self._span.set_attribute("error.type", self._error_type or self.outcome)
            self._span.set_status(trace.StatusCode.ERROR)
        self._span.end()

    @contextlib.contextmanager
    def current(self) -> Iterator[Span]:
        """Makes it the current span, and ends it afterwards."""
        # The rest of this task's context belongs to whoever started the worker or consumer.
        token = context.attach(trace.set_span_in_context(self._span, context.Context()))
        try:
            yield self
        except BaseException as error:
            self.failed(error)
            raise
        finally:
            self.end()
            context.detach(token)

    def headers_to_add(self, headers: Sequence[pb.Header]) -> list[pb.Header]:
        """Those that make it the parent of a message's later spans, unless the message names one or has no room."""
        own = {header.name for header in headers}
        carrier: dict[str, str] = {}
        if "traceparent" not in own:
            _W3C.inject(carrier, trace.set_span_in_context(self._span))
        added = [pb.Header(name=name, value=value) for name, value in carrier.items() if name not in own]
        return added if _fit([*headers, *added]) else []

    def add_to(self, message: pb.IngestMessage) -> None:
        if added := self.headers_to_add(message.headers):
            # Taken before the headers are added: each try has its own span, and is the same message.
            message.digest = message.digest or _digest(message)
            message.headers.extend(added)


class Tracing:
    def __init__(self, provider: trace.TracerProvider, server: Callable[[], tuple[str, int]]) -> None:
        if not isinstance(provider, trace.TracerProvider):
            raise TypeError(f"tracer_provider: expected OpenTelemetry's TracerProvider, got {type(provider).__name__}")
        self._tracer = provider.get_tracer("ordo")
        self._server = server

    def send(self, interface: str, message_id: UUID, headers: Iterable[pb.Header]) -> Span:
        """Starts a child of the caller's span."""
        named = trace.get_current_span(_W3C.extract(values.from_headers(headers), context.Context())).get_span_context()
        span = self._tracer.start_span(
            "send",
            kind=trace.SpanKind.PRODUCER,
            attributes=self._attributes("send", interface, message_id),
            links=[trace.Link(named)] if named.is_valid else None,
        )
        return Span(span, "failed")

    def process(self, assignment: Assignment) -> Span:
        return self._receive("process", f"process {assignment.stage}", assignment, {"ordo.stage": assignment.stage})

    def deliver(self, delivery: Delivery) -> Span:
        return self._receive("deliver", "deliver", delivery, {"ordo.destination": delivery.destination})

    def _receive(self, operation: str, name: str, message: Assignment | Delivery, place: dict[str, str]) -> Span:
        attributes = self._attributes(operation, message.interface, message.message_id)
        attributes |= {"ordo.sequence": message.sequence, "ordo.attempt": message.attempts + 1, **place}
        parent = _W3C.extract(message.headers, context.Context())
        return Span(self._tracer.start_span(name, parent, trace.SpanKind.CONSUMER, attributes), "aborted")

    def _attributes(self, operation: str, interface: str, message_id: UUID) -> dict[str, str | int]:
        host, port = self._server()
        return {
            "messaging.system": "ordo",
            "messaging.operation.name": operation,
            "messaging.operation.type": "send" if operation == "send" else "process",
            "messaging.destination.name": interface,
            "messaging.message.id": str(message_id),
            "server.address": host,
            "server.port": port,
        }


def _parts(headers: Iterable[pb.Header]) -> list[bytes]:
    return [text.encode() for header in headers for text in (header.name, header.value)]


def _fit(headers: Sequence[pb.Header]) -> bool:
    return len(headers) <= _HEADERS_MAX and sum(map(len, _parts(headers))) <= _HEADER_BYTES_MAX


def _digest(message: pb.IngestMessage) -> bytes:
    """The hash of the payload and the headers in their order: see `digest` in crates/core/src/digest.rs."""
    digest = xxhash.xxh3_128()
    for part in (message.payload, *_parts(message.headers)):
        digest.update(len(part).to_bytes(8, "big"))
        digest.update(part)
    return digest.digest()
