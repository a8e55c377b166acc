"""Orders that a producer sends in parts."""

from collections.abc import Mapping
from uuid import UUID

from google.protobuf.message import Message

from . import _pb as pb
from . import _values as values
from ._cluster import Cluster, Kind
from ._model import OpenOrder, OrderState, from_wire
from ._text import to_payload
from ._values import Data, Duration, to_id, to_name


class Orders:
    """Builds one message from parts: begin, add items, finish. Get it from `Client.orders`.

    Nobody sees an order before it is finished. Every call is idempotent, and is retried until the client's timeout.
    """

    def __init__(self, cluster: Cluster, timeout: float) -> None:
        self._cluster = cluster
        self._timeout = timeout

    async def _call[R: Message](self, kind: Kind, method: str, request: Message, response: type[R]) -> R:
        return await self._cluster.call(kind, f"OrderService/{method}", request, response, self._timeout)

    async def begin(
        self, interface: str, order_id: UUID, *, key: Data = b"", ttl: Duration | None = None
    ) -> OrderState:
        """Begins an order, or returns its state if it exists. It expires after `ttl`, by default 24 hours."""
        request = pb.BeginOrderRequest(
            interface=to_name("interface", interface),
            order_id=to_id("order_id", order_id),
            key=values.to_key(key),
            ttl_ms=0 if ttl is None else max(values.to_ms("ttl", values.to_seconds("ttl", ttl, positive=True)), 1),
        )
        begun = await self._call(Kind.IDEMPOTENT, "BeginOrder", request, pb.BeginOrderResponse)
        return from_wire(OrderState, begun.state)

    async def add(self, interface: str, order_id: UUID, items: Mapping[str, Data]) -> OrderState:
        """Adds items by key, all or none. An item that is already there with the same payload changes nothing."""
        if not isinstance(items, Mapping):
            raise TypeError(f"items: expected a mapping of keys to payloads, got {type(items).__name__}")
        request = pb.AddItemsRequest(interface=to_name("interface", interface), order_id=to_id("order_id", order_id))
        for key, payload in items.items():
            request.items.add(key=to_name("item key", key), payload=to_payload("item payload", payload))
        if request.ByteSize() > values.BODY_BYTES_MAX:
            raise ValueError(f"items: have {request.ByteSize()} bytes; a request allows {values.BODY_BYTES_MAX}")
        added = await self._call(Kind.IDEMPOTENT, "AddItems", request, pb.AddItemsResponse)
        return from_wire(OrderState, added.state)

    async def finish(
        self,
        interface: str,
        order_id: UUID,
        count: int,
        *,
        headers: Mapping[str, str] | None = None,
        digest: bytes = b"",
    ) -> int:
        """Turns the order into a message if it has `count` items, and returns its sequence.

        `digest` is optional: the SHA-256 of the items' payloads, in order.
        """
        request = pb.FinishOrderRequest(
            interface=to_name("interface", interface),
            order_id=to_id("order_id", order_id),
            items=values.to_int("count", count, 0, values.UINT64_MAX),
            headers=values.to_headers(headers),
            digest=values.to_bytes("digest", digest),
        )
        if self._cluster.tracing is None:
            return await self._finish(request)
        with self._cluster.tracing.send(interface, order_id, request.headers).current() as span:
            request.headers.extend(span.headers_to_add(request.headers))
            span.sequence = await self._finish(request)
            span.outcome = "accepted"
            return span.sequence

    async def _finish(self, request: pb.FinishOrderRequest) -> int:
        return (await self._call(Kind.IDEMPOTENT, "FinishOrder", request, pb.FinishOrderResponse)).sequence

    async def abandon(self, interface: str, order_id: UUID) -> int | None:
        """Deletes an order. If it is already finished, it stays, and its sequence is returned."""
        request = pb.AbandonOrderRequest(
            interface=to_name("interface", interface), order_id=to_id("order_id", order_id)
        )
        return (await self._call(Kind.IDEMPOTENT, "AbandonOrder", request, pb.AbandonOrderResponse)).sequence or None

    async def item_keys(self, interface: str, order_id: UUID) -> list[str]:
        """Returns the keys of the items that have arrived, so that a producer can continue after a crash."""
        request = pb.ListItemsRequest(interface=to_name("interface", interface), order_id=to_id("order_id", order_id))
        keys: list[str] = []
        while True:
            page = await self._call(Kind.READ, "ListItems", request, pb.ListItemsResponse)
            keys += (item.key for item in page.items)
            if not (page.more and page.items):
                return keys
            request.after = len(keys)

    async def list_open(self, interface: str) -> list[OpenOrder]:
        """Returns the orders that have no sequence yet, including expired ones."""
        request = pb.ListOrdersRequest(interface=to_name("interface", interface))
        found: list[OpenOrder] = []
        while True:
            page = await self._call(Kind.READ, "ListOrders", request, pb.ListOrdersResponse)
            found += (from_wire(OpenOrder, order, page.withheld) for order in page.orders)
            if not (page.more and page.orders):
                return found
            request.after = found[-1].order_id.bytes
