"""The protocol's limits, and checks of the values that callers pass. Error texts never quote contents."""

import math
from collections.abc import Iterable, Mapping
from datetime import timedelta
from uuid import UUID

from google.protobuf.message import DecodeError

from . import _pb as pb

Data = bytes | bytearray | memoryview | str
"""Bytes, or text that is sent as UTF-8. A payload that is HL7 text is encoded by its MSH-18."""

Duration = float | timedelta
"""Seconds, or a timedelta."""

NAME_BYTES_MAX = 255
REASON_BYTES_MAX = 1024
PAUSE_MS_MAX = 24 * 3600 * 1000
CREDITS_MAX = 100_000
UINT32_MAX = 2**32 - 1
UINT64_MAX = 2**64 - 1
RESPONSE_BYTES_MAX = 64 << 20
# The largest message or report that fits into a frame.
BODY_BYTES_MAX = 30 << 20
# The size of a report after which no further stage of its chain begins.
CHAIN_BYTES_TARGET = 4 << 20
FRAME_BYTES_TARGET = 1 << 20
FRAME_ITEMS_MAX = 4096
# Headers and destination names.
FRAME_PARTS_MAX = 50_000
FRAME_EXTENDS_MAX = 50_000
FRAME_SUBSCRIPTIONS_MAX = 1024


def to_bytes(field: str, value: Data) -> bytes:
    if isinstance(value, bytes):
        return value
    if isinstance(value, str):
        try:
            return value.encode()
        except UnicodeEncodeError:
            pass  # That exception holds the text, so it must not become the context of the next one.
        raise ValueError(f"{field}: contains a surrogate, which UTF-8 cannot encode")
    if isinstance(value, bytearray | memoryview):
        return bytes(value)
    raise TypeError(f"{field}: expected bytes or str, got {type(value).__name__}")


def to_key(value: Data) -> bytes:
    key = to_bytes("key", value)
    if len(key) > NAME_BYTES_MAX:
        raise ValueError(f"key: has {len(key)} bytes; allowed: at most {NAME_BYTES_MAX}")
    return key


def to_text(field: str, value: str) -> str:
    if not isinstance(value, str):
        raise TypeError(f"{field}: expected str, got {type(value).__name__}")
    if not value.isascii():
        to_bytes(field, value)
    return value


def to_name(field: str, value: str, shortest: int = 1) -> str:
    size = len(to_text(field, value).encode())
    if not shortest <= size <= NAME_BYTES_MAX:
        raise ValueError(f"{field}: has {size} bytes; allowed: {shortest} to {NAME_BYTES_MAX}")
    return value


def to_names(field: str, values: Iterable[str]) -> list[str]:
    """Accepts one name as well, which would otherwise be split into letters."""
    return [to_name(field, value) for value in ([values] if isinstance(values, str) else values)]


def to_id(field: str, value: UUID) -> bytes:
    if not isinstance(value, UUID):
        raise TypeError(f"{field}: expected uuid.UUID, got {type(value).__name__}")
    return value.bytes


def to_int(field: str, value: int, low: int, high: int) -> int:
    if not isinstance(value, int) or isinstance(value, bool):
        raise TypeError(f"{field}: expected int, got {type(value).__name__}")
    if not low <= value <= high:
        raise ValueError(f"{field}: {value} is out of range; allowed: {low} to {high}")
    return value


def to_seconds(field: str, value: Duration, *, positive: bool = False) -> float:
    seconds = value.total_seconds() if isinstance(value, timedelta) else value
    if not isinstance(seconds, int | float):
        raise TypeError(f"{field}: expected seconds or a timedelta, got {type(value).__name__}")
    if not math.isfinite(seconds) or seconds < 0 or (positive and seconds == 0):
        allowed = "more than 0" if positive else "0 or more"
        raise ValueError(f"{field}: {seconds} s is out of range; allowed: {allowed}, and finite")
    return seconds


def to_ms(field: str, value: Duration, most: int = UINT64_MAX) -> int:
    return min(round(to_seconds(field, value) * 1000), most)


def to_reason(text: str) -> str:
    """Cuts a reason to the protocol's limit, at a character boundary."""
    if not isinstance(text, str):
        raise TypeError(f"reason: expected str, got {type(text).__name__}")
    return text[:REASON_BYTES_MAX].encode(errors="replace")[:REASON_BYTES_MAX].decode(errors="ignore")


def to_headers(headers: Mapping[str, str] | None) -> list[pb.Header]:
    if headers is None:
        return []
    if not isinstance(headers, Mapping):
        raise TypeError(f"headers: expected a mapping, got {type(headers).__name__}")
    if len(headers) > FRAME_PARTS_MAX:
        raise ValueError(f"headers: there are {len(headers)}; a request allows at most {FRAME_PARTS_MAX}")
    return [
        pb.Header(name=to_text("header name", name), value=to_text("header value", value))
        for name, value in headers.items()
    ]


def from_headers(headers: Iterable[pb.Header]) -> dict[str, str]:
    """Of headers with the same name, the first counts."""
    found: dict[str, str] = {}
    for header in headers:
        found.setdefault(header.name, header.value)
    return found


def order_items(payload: bytes) -> dict[str, bytes]:
    """Returns the items of an order's payload by key, in the order in which they were added."""
    try:
        order = pb.Order.FromString(payload)
    except DecodeError:
        raise ValueError("the payload is not an order") from None
    # Other bytes can parse as unknown fields.
    order.DiscardUnknownFields()
    if payload and not order.items:
        raise ValueError("the payload is not an order")
    return {item.key: item.payload for item in order.items}
