"""Prints the messages of the interface "orders" in order until SIGINT or SIGTERM."""

import ordo

consumer = ordo.Client().consumer()


@consumer.on("orders")
def receive(delivery: ordo.Delivery) -> None:
    print(delivery.sequence, delivery.text, flush=True)


ordo.run(consumer)
