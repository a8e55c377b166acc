"""Builds one message from three items. Workers and consumers read them with `items()`."""

from uuid import uuid4

from ordo.blocking import Client

with Client() as client:
    order_id = uuid4()
    client.orders.begin("orders", order_id)
    client.orders.add("orders", order_id, {"line-1": "2 gloves", "line-2": "1 mask"})
    client.orders.add("orders", order_id, {"line-3": "5 swabs"})
    print("accepted as", client.orders.finish("orders", order_id, count=3))
