"""Stores each message of "orders" exactly once, by keeping the position in the same transaction."""

import sqlite3

import ordo

# The handler runs in another thread, for one delivery at a time.
db = sqlite3.connect("orders.db", check_same_thread=False)
db.execute("CREATE TABLE IF NOT EXISTS orders (payload BLOB)")
db.execute("CREATE TABLE IF NOT EXISTS progress (id INTEGER PRIMARY KEY, position TEXT)")


def stored() -> ordo.Position | None:
    row = db.execute("SELECT position FROM progress").fetchone()
    return ordo.Position.parse(row[0]) if row else None


consumer = ordo.Client().consumer()


@consumer.on("orders", position=stored())
def store(delivery: ordo.Delivery) -> ordo.Answer:
    with db:
        db.execute("BEGIN IMMEDIATE")  # Locks out a standby that shares the database.
        position = stored()
        if hold := delivery.answer_if_behind(position):
            return hold
        if position is None or not position.covers(delivery.position):
            db.execute("INSERT INTO orders VALUES (?)", [delivery.payload])
            db.execute("REPLACE INTO progress VALUES (1, ?)", [str(delivery.position)])
    return ordo.Answer.ack()


ordo.run(consumer)
