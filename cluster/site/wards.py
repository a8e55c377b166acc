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


async def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("gateway", type=mllp.address, help="the gateway's HOST:PORT")
    parser.add_argument("--patient", type=int, required=True, help="the patient's number in each ward")
    parser.add_argument("--invalid", action="store_true", help="send only one order, from ward 1 and without a test")
    arguments = parser.parse_args()
    if arguments.invalid:
        messages = [order(1, arguments.patient, "chemistry", "NW", "")]
    else:
        messages = [
            order(ward, arguments.patient, laboratory, action, TESTS[laboratory])
            for ward, laboratory, action in product(WARDS, TESTS, ["NW", "CA"])
        ]
    reader, writer = await connect(*arguments.gateway)
    with closing(writer):
        for message in messages:
            await mllp.write(writer, *message)
            answer = (await mllp.read(reader))["MSA"]
            if answer[1] != "AA":
                sys.exit(f"the gateway refused a message: {'|'.join(answer)}")
    print(f"accepted: {len(messages)}")


if __name__ == "__main__":
    asyncio.run(main())
