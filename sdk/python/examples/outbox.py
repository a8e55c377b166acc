"""Relays the outbox of the PostgreSQL database in DATABASE_URL. Its tables are in docs/guides/outbox.md."""

import os
import time

import psycopg

import ordo
from ordo.blocking import Client, Producer


def place_order(db: psycopg.Connection, customer: str, item: str) -> None:
    with db.transaction():
        db.execute("INSERT INTO orders (customer, item) VALUES (%s, %s)", [customer, item])
        db.execute("SELECT outbox_add('orders', %s, %s)", [customer, item.encode()])


def relay_next(db: psycopg.Connection, producer: Producer, interface: str) -> bool:
    row = db.execute("SELECT * FROM outbox_next(%s)", [interface]).fetchone()
    if row is None:
        return False
    version, number, message_id, key, payload = row
    try:
        producer.send(interface, payload, message_id=message_id, key=key, producer_sequence=number)
        sent = number
    except ordo.RefusedError as error:
        if error.reason is ordo.Reason.PRODUCER_GAP and error.expected_producer_sequence:
            sent = error.expected_producer_sequence - 1  # Ordo was restored, and lacks earlier rows.
        elif db.execute("SELECT * FROM outbox_next(%s)", [interface]).fetchone() != row:
            return True  # Another relay is ahead.
        else:
            raise RuntimeError(f"row {number} of {interface} was refused, and later rows wait") from error
    db.execute("SELECT outbox_move(%s, %s, %s)", [interface, version, sent])
    return True


def main() -> None:
    with psycopg.connect(os.environ["DATABASE_URL"], autocommit=True) as db, Client() as client:
        producer = client.producer(name="outbox")
        while True:
            if not relay_next(db, producer, "orders"):
                time.sleep(0.1)


if __name__ == "__main__":
    main()
