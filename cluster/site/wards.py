"""Simulated wards for docs/tutorial.md.

Wards 1 to 100 each order a test for one patient from every laboratory, and cancel it at once. The same arguments give
the same messages, which Ordo recognizes as duplicates.
"""

import argparse
import asyncio
import sys
from contextlib import closing
from itertools import product

import mllp

WARDS = range(1, 101)
TESTS = {"chemistry": "GLUCOSE", "hematology": "CBC", "microbiology": "CULTURE"}
CONNECT_SECONDS = 60
# Each reply waits for the stage validate, so several connections are faster than one. A ward always uses the same one.
CONNECTIONS = 10


def order(ward: int, patient: int, laboratory: str, action: str, test: str) -> list[str]:
    number = f"{patient}-{laboratory[:4]}"
    return [
        f"MSH|^~\\&|HIS|{ward}|LIS|{laboratory}|20260105080000||ORM^O01|{number}-{action}|P|2.5",
        f"PID|1||{patient}",
        f"ORC|{action}|{number}",
        f"OBR|1|{number}||{test}",
    ]


async def connect(host: str, port: int) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Waits for a gateway that is still starting."""
    for _ in range(CONNECT_SECONDS):
        try:
            return await asyncio.open_connection(host, port)
        except ConnectionRefusedError:
            await asyncio.sleep(1)
    sys.exit(f"no gateway listens on {host}:{port}; see its log")


async def send(gateway: tuple[str, int], messages: list[list[str]]) -> int:
    """Sends messages on one connection, prints the refusals, and returns the number of accepted messages."""
    accepted = 0
    reader, writer = await connect(*gateway)
    with closing(writer):
        for message in messages:
            await mllp.write(writer, *message)
            answer = (await mllp.read(reader))["MSA"]
            if answer[1] == "AA":
                accepted += 1
            else:
                print(f"refused: {'|'.join(answer)}")
    return accepted


async def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("gateway", type=mllp.address, help="the gateway's HOST:PORT")
    parser.add_argument("--patient", type=int, required=True, help="the patient's number in each ward")
    parser.add_argument("--test", help="send only one order, from ward 1 and for this test; an empty one is invalid")
    arguments = parser.parse_args()
    if arguments.test is not None:
        shares = [[order(1, arguments.patient, "chemistry", "NW", arguments.test)]]
    else:
        shares = [
            [
                order(ward, arguments.patient, laboratory, action, TESTS[laboratory])
                for ward, laboratory, action in product(WARDS[first::CONNECTIONS], TESTS, ["NW", "CA"])
            ]
            for first in range(CONNECTIONS)
        ]
    accepted = await asyncio.gather(*(send(arguments.gateway, share) for share in shares))
    print(f"accepted: {sum(accepted)}")


if __name__ == "__main__":
    asyncio.run(main())
