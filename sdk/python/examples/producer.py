"""Sends three messages to the interface "orders"."""

from ordo.blocking import Client

with Client() as client:
    producer = client.producer()
    for text in ["first", "second", "third"]:
        accepted = producer.send("orders", text, key="customer-7", headers={"source": "shop"})
        print(f"accepted as {accepted.sequence}")
