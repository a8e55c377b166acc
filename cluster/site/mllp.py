"""MLLP framing for the simulated wards and laboratories."""

import asyncio

START = b"\x0b"
END = b"\x1c\r"


def address(text: str) -> tuple[str, int]:
    host, port = text.rsplit(":", 1)
    return host, int(port)


async def read(reader: asyncio.StreamReader) -> dict[str, list[str]]:
    """Reads one message, and returns the fields of its segments by the segments' names."""
    frame = await reader.readuntil(END)
    lines = frame.removeprefix(START).removesuffix(END).decode().split("\r")
    segments = {line[:3]: line.split("|") for line in lines}
    # MSH-1 is the separator itself.
    segments["MSH"].insert(1, "|")
    return segments


async def write(writer: asyncio.StreamWriter, *segments: str) -> None:
    writer.write(START + "".join(f"{segment}\r" for segment in segments).encode() + END)
    await writer.drain()
