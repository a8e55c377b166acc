"""A mail server on the package aiosmtpd: PORT RECORD.

The Message-ID and the receiver of each mail are written to the file RECORD, on one line, before it is accepted.
"""

import asyncio
import email
import sys

from aiosmtpd.smtp import SMTP

PORT, RECORD = int(sys.argv[1]), sys.argv[2]


class Mailbox:
    async def handle_DATA(self, server, session, envelope):
        mail = email.message_from_bytes(envelope.content)
        with open(RECORD, "a") as record:
            print(mail["Message-ID"], *envelope.rcpt_tos, file=record)
        return "250 taken"


async def main():
    loop = asyncio.get_running_loop()
    server = await loop.create_server(lambda: SMTP(Mailbox(), hostname="localhost", loop=loop), "127.0.0.1", PORT)
    async with server:
        await server.serve_forever()


asyncio.run(main())
