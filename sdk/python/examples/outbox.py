"""Relays the outbox of the PostgreSQL database in DATABASE_URL. Its tables are in docs/guides/outbox.md."""

import faulthandler
import os
import time
from typing import Any

import psycopg

import ordo
from ordo.blocking import Admin, Client, Producer

TIMEOUT_SECONDS = int(os.environ.get("DATABASE_TIMEOUT_SECONDS", "30"))


def place_order(db: psycopg.Connection, customer: str, item: str) -> None:
    with db.transaction():
        db.execute("INSERT INTO orders (customer, item) VALUES (%s, %s)", [customer, item])
        db.execute("SELECT outbox_add('orders', %s, %s)", [customer, item.encode()])


def query(db: psycopg.Connection, sql: str, *values: object) -> tuple[Any, ...] | None:
    # psycopg has no limit for a silent connection. This one ends the process.
    faulthandler.dump_traceback_later(TIMEOUT_SECONDS, exit=True)
    try:
        return db.execute(sql, values).fetchone()
    finally:
        faulthandler.cancel_dump_traceback_later()


def check_interface(db: psycopg.Connection, admin: Admin, interface: str) -> None:
    query(db, "SELECT outbox_check(%s, %s)", interface, admin.get_interface(interface).interface_id)


def relay_next(db: psycopg.Connection, producer: Producer, admin: Admin, interface: str) -> bool:
    row = query(db, "SELECT * FROM outbox_next(%s)", interface)
    if row is None:
        return False
    version, number, message_id, key, payload = row
    try:
        producer.send(interface, payload, message_id=message_id, key=key, producer_sequence=number)
        sent = number
    except ordo.RefusedError as error:
        if error.reason is ordo.Reason.PRODUCER_GAP and error.expected_producer_sequence:
            check_interface(db, admin, interface)
            sent = error.expected_producer_sequence - 1  # Ordo was restored, and lacks earlier rows.
        elif query(db, "SELECT * FROM outbox_next(%s)", interface) != row:
            return True  # Another relay is ahead.
        else:
            raise RuntimeError(f"row {number} of {interface} was refused, and later rows wait") from error
    query(db, "SELECT outbox_move(%s, %s, %s)", interface, version, sent)
    return True


def main() -> None:
    url = os.environ["DATABASE_URL"]
    with psycopg.connect(url, autocommit=True, connect_timeout=TIMEOUT_SECONDS) as db, Client() as client:
        producer = client.producer(name="outbox")
        check_interface(db, client.admin, "orders")
        while True:
            if not relay_next(db, producer, client.admin, "orders"):
                time.sleep(0.1)


if __name__ == "__main__":
    main()
