"""Prints what happened to the messages of "orders", from the oldest retained event on."""

from ordo.blocking import Client

with Client() as client:
    for event in client.watch("orders", cursor="0"):
        # Store event.cursor to continue from here after a restart.
        print(event.sequence, event.kind.name, flush=True)
