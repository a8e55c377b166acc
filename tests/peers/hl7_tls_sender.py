"""An MLLP sender on Python's ssl and the package hl7: HOST:PORT CA CERTIFICATE KEY CONTROL_ID...

Sends an order for each control id, and prints MSA-1 and MSA-2 of its reply.
"""

import asyncio
import ssl
import sys

import hl7
from hl7.mllp import open_hl7_connection


async def main(address, ca, certificate, key, *control_ids):
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.load_verify_locations(ca)
    tls.load_cert_chain(certificate, key)
    host, port = address.rsplit(":", 1)
    reader, writer = await open_hl7_connection(host, int(port), ssl=tls)
    for control_id in control_ids:
        header = f"MSH|^~\\&|HIS|WARD|LAB|HOSP|20260101120000||ORM^O01|{control_id}|P|2.5"
        writer.writemessage(hl7.parse(f"{header}\rPID|1||4711\rORC|NW|1\r"))
        await writer.drain()
        reply = (await reader.readmessage()).segment("MSA")
        print(reply(1), reply(2))
    writer.close()
    await writer.wait_closed()


asyncio.run(main(*sys.argv[1:]))
