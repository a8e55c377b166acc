"""The messages of every measurement. Sdk.java makes the same ones."""

from collections.abc import Iterator

PREFIX = "in/"
INTERFACES = 100
NOTE = "x" * 900


def places(count: int) -> Iterator[tuple[str, int]]:
    """The interface and sequence of each message. The interfaces take turns."""
    return ((f"{PREFIX}{number % INTERFACES}", number // INTERFACES + 1) for number in range(count))


def key(sequence: int) -> str:
    return f"patient-{sequence % 1000}"


def payload(interface: str, sequence: int) -> bytes:
    return (
        f"MSH|^~\\&|HIS|{interface}|LIS|LAB|20260105080000||ORM^O01|{sequence}|P|2.5\r"
        f"PID|1||{key(sequence)}||SYNTHETIC^PATIENT\rNTE|1||{NOTE}\r"
    ).encode()
