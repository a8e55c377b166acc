"""A simulated laboratory for docs/tutorial.md.

It appends a line to NAME.filed for each message that it accepts: the ward, the patient, and NW for a new order or CA
for a cancellation. While the file NAME.down exists, it rejects every message.
"""

import argparse
import asyncio
from contextlib import closing, suppress
from functools import partial
from pathlib import Path

import mllp


async def receive(name: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with closing(writer), suppress(asyncio.IncompleteReadError, ConnectionError):
        while True:
            message = await mllp.read(reader)
            ward, control_id = message["MSH"][4], message["MSH"][10]
            if Path(f"{name}.down").exists():
                answer = f"MSA|AR|{control_id}|database not available"
            else:
                with open(f"{name}.filed", "a") as filed:
                    print("ward", ward, "patient", message["PID"][3], message["ORC"][1], file=filed)
                answer = f"MSA|AA|{control_id}"
            await mllp.write(writer, f"MSH|^~\\&|LIS|{name}|HIS|{ward}|20260105080000||ACK|{control_id}|P|2.5", answer)


async def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("name")
    parser.add_argument("address", type=mllp.address, help="HOST:PORT to listen on")
    arguments = parser.parse_args()
    server = await asyncio.start_server(partial(receive, arguments.name), *arguments.address)
    Path(f"{arguments.name}.filed").touch()
    await server.serve_forever()


if __name__ == "__main__":
    asyncio.run(main())
