from pathlib import Path
from urllib.parse import unquote, unquote_to_bytes

import pytest

import ordo
from ordo.testing import assignment as work

from support import SECRET, dead_letter, receive, send

FILE = Path(__file__).parents[3] / "tests/data/hl7-charsets.tsv"
VECTORS = [line for line in FILE.read_text(encoding="utf-8").splitlines() if not line.startswith("#")]


def message(msh_18: str, name: str, facility: str = "WARD") -> str:
    return f"MSH|^~\\&|HIS|{facility}|LIS|LAB|20240101||ORM^O01|1|P|2.5|||||DEU|{msh_18}\rPID|||{SECRET}||{name}\r"


async def test_an_order_in_latin_1_passes_a_stage_with_only_the_intended_change(client: ordo.Client) -> None:
    text = message("8859/1", "Müller 5 µg")
    await client.admin.create_interface("a", stages="route")
    await send(client, "a", [text])
    worker = client.worker()
    worker.stage("route")(lambda work: work.hl7_text().replace("|LAB|", "|NEW|"))
    async with worker:
        (delivery,) = await receive(client, "a", 1)
    expected = text.replace("|LAB|", "|NEW|")
    assert delivery.payload == expected.encode("latin-1")
    assert delivery.hl7_text() == delivery.decode("latin-1") == expected


@pytest.mark.parametrize("msh_18", ["", "ASCII"])
async def test_without_a_set_characters_keep_their_bytes(client: ordo.Client, msh_18: str) -> None:
    cases = [("Łukasz", "utf-8"), ("Müller €", "cp1252"), ("Müller \x80", "latin-1")]
    sent = [message(msh_18, name).encode(codec) for name, codec in cases]
    await client.admin.create_interface("a", stages="route")
    await send(client, "a", sent)
    worker = client.worker()
    worker.stage("route")(lambda work: work.decode(cases[work.sequence - 1][1]) + "NTE|1\r")
    async with worker:
        received = await receive(client, "a", 3)
    assert [it.payload for it in received] == [it + b"NTE|1\r" for it in sent]


@pytest.mark.parametrize(
    ("sent", "result", "reason"),
    [
        (message("", "Miller").encode(), message("", "Miller µ"), "no character set is known"),
        (message("", "Müller").encode(), message("", "Müller µ"), "no character set is known"),
        (message("8859/1", "Müller"), message("", "Müller"), "no character set is known"),
        (message("8859/1", "Müller"), message("8859/1", "Łukasz"), "not in cp1252, the character set of MSH-18"),
    ],
)
async def test_text_that_cannot_be_encoded_is_a_failed_attempt(
    client: ordo.Client, sent: bytes | str, result: str, reason: str
) -> None:
    await client.admin.create_interface("a", stages=[ordo.StageConfig("s", max_attempts=1)])
    await send(client, "a", [sent])
    worker = client.worker()
    worker.stage("s")(lambda work: result)
    async with worker:
        failed = await dead_letter(client, "a")
    assert failed.cause is ordo.DeadLetterCause.ATTEMPTS
    assert reason in failed.reason
    assert SECRET not in failed.reason


async def test_a_producer_refuses_text_whose_set_is_unknown(client: ordo.Client) -> None:
    await client.admin.create_interface("a")
    with pytest.raises(ordo.PayloadTextError, match="name one there, or pass bytes"):
        await client.producer().send("a", message("", "Müller"))
    batch = "FHS|^~\\&\rBHS|^~\\&\r" + message("8859/1", "Müller")
    await send(client, "a", [message("", "Miller"), "MSH-4: Müller", batch])
    expected = [message("", "Miller").encode(), "MSH-4: Müller".encode(), batch.encode("latin-1")]
    assert [it.payload for it in await receive(client, "a", 3)] == expected


@pytest.mark.parametrize("line", VECTORS, ids=lambda line: ascii(line[:32]))
def test_the_vectors_that_all_clients_share(line: str) -> None:
    kind, names, escaped_bytes, escaped_text = line.split("\t")
    for name in names.split(","):
        payload = unquote_to_bytes(message(name, escaped_bytes, facility=escaped_bytes))
        text = unquote(message(name, escaped_text, facility=escaped_text))
        if kind in ("both", "read"):
            assert work(payload).hl7_text() == text, name
            assert kind == "read" or ordo.encode_hl7(text) == payload, name
        elif kind == "unreadable":
            with pytest.raises(ValueError, match="is not valid in"):
                work(payload).hl7_text()
        elif kind == "unwritable":
            with pytest.raises(ValueError, match="is not in"):
                ordo.encode_hl7(text)
        else:
            assert kind == "unknown"
            with pytest.raises(ValueError, match="default"):
                ordo.encode_hl7(text, default=name)


@pytest.mark.parametrize("msh_18", ["", "8859/1"])
def test_other_separators_and_what_precedes_the_header_are_kept(msh_18: str) -> None:
    payload = b"\xef\xbb\xbf\r\n " + message(msh_18, "ü").replace("|", "#").replace("\r", "\n").encode()
    assert ordo.encode_hl7(work(payload).hl7_text(), default="UTF-8") == payload


@pytest.mark.parametrize(("msh_18", "codec"), [("", "latin-1"), ("nonsense", "latin-1"), ("UNICODE", "utf-8")])
def test_the_default_counts_only_if_msh_18_names_no_set(msh_18: str, codec: str) -> None:
    text = message(msh_18, "Müller")
    assert work(text.encode(codec)).hl7_text(default="8859/1") == text
    assert ordo.encode_hl7(text, default="8859/1") == text.encode(codec)


def test_nothing_is_replaced_and_errors_hold_no_contents() -> None:
    latin_1 = work(message("", "ü").encode("latin-1"))
    for call, expected in [
        (lambda: latin_1.decode("utf-8"), r"payload: the byte at offset \d+ of \d+ is not valid in utf-8"),
        (lambda: latin_1.decode("hex"), "encoding: 'hex' is unknown"),
        (latin_1.hl7_text, "name the set in MSH-18 or `default`"),
        (lambda: latin_1.hl7_text(default="utf-16"), "default: 'utf-16' is invalid"),
        (work(message(SECRET, "ü").encode("latin-1")).hl7_text, "not valid in utf_8"),
        (work(message("8859/11", "ÿ").encode("latin-1")).hl7_text, "not valid in cp874"),
        (work(message("", "病院").encode("iso2022-jp")).hl7_text, "escape sequence"),
        (work(message("", "").encode("utf-16")).hl7_text, "not an HL7 message"),
        (lambda: ordo.encode_hl7(SECRET), "not an HL7 message"),
        (lambda: ordo.encode_hl7(message("8859/1", "Ł")), r"text: the character at index \d+ of \d+ is not in cp1252"),
        (lambda: ordo.encode_hl7(message("8859/1", "\x80")), "not in cp1252"),
        (lambda: ordo.encode_hl7(message("EUC-JP", "¥")), "not in euc_jp"),
    ]:
        with pytest.raises(ValueError, match=expected) as raised:
            call()
        assert SECRET not in repr(raised.value) + repr(raised.value.__context__)
