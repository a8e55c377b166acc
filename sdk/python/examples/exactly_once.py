"""Stores each message of the interfaces under "orders" exactly once, with its position in the same transaction."""

import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager

import ordo


@contextmanager
def transaction() -> Iterator[sqlite3.Connection]:
    with closing(sqlite3.connect("orders.db")) as db, db:
        db.execute("BEGIN IMMEDIATE")  # Locks out other threads, and a standby that shares the database.
        yield db


def stored(db: sqlite3.Connection, interface: str) -> ordo.Position | None:
    row = db.execute("SELECT position FROM progress WHERE interface = ?", [interface]).fetchone()
    return ordo.Position.parse(row[0]) if row else None


with transaction() as db:
    db.execute("CREATE TABLE IF NOT EXISTS orders (payload BLOB)")
    db.execute("CREATE TABLE IF NOT EXISTS progress (interface TEXT PRIMARY KEY, position TEXT)")


def positions(destination: str, interfaces: list[str]) -> dict[str, ordo.Position]:
    with transaction() as db:
        return {name: position for name in interfaces if (position := stored(db, name))}


def store(delivery: ordo.Delivery) -> ordo.Answer:
    with transaction() as db:
        position = stored(db, delivery.interface)
        if hold := delivery.answer_if_behind(position):
            return hold
        if position is None or not position.covers(delivery.position):
            db.execute("INSERT INTO orders VALUES (?)", [delivery.payload])
            db.execute("REPLACE INTO progress VALUES (?, ?)", [delivery.interface, str(delivery.position)])
    return ordo.Answer.ack()


consumer = ordo.Client().consumer()
consumer.subscribe_prefix("orders", store, position_store=positions)
ordo.run(consumer)
