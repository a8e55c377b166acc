"""Strict conversion between payloads and text. HL7's character sets are found as in crates/hl7."""

import contextlib
import re
from collections.abc import Callable

from . import _values as values
from ._charsets import ISO_2022, key_of, named, read, write
from ._errors import PayloadTextError

# In all but the last, half of a character may look like a field separator.
_READINGS = ("iso2022_jp_1", "cp932", "gb18030", "cp950", "latin_1")
# Blanks and a byte order mark may come first. The mark's three bytes are letters in a single-byte set.
# In a batch, the first message counts. Two delimiters must follow MSH, so that text such as "MSH-10" is no header.
_HEADER = r"\s*(?:[^\x00-\x7f]{1,3}\s*)?(?:[FB]HS[^\r\n]*+\s++){0,2}(MSH[!-/:-@\[-`{-~]{2}[^\r\n]{0,65536})"
_HEADER_IN_TEXT = re.compile(_HEADER, re.ASCII)
_HEADER_IN_BYTES = re.compile(_HEADER.encode())
_NOT_HL7 = "is not an HL7 message; allowed: one that begins with an MSH segment, and is not in UTF-16"
_NAMES_MAX = 16
# The ways in which a handler may have read a payload whose set is not known.
_GUESSES = ("utf_8", "cp1252", "latin_1")


def decode(payload: bytes, encoding: str, origin: str = "", read: Callable[[bytes, str], str] = bytes.decode) -> str:
    try:
        return read(payload, values.to_text("encoding", encoding))
    except LookupError:
        raise ValueError(f"encoding: {encoding!r} is unknown; allowed: a text encoding such as 'latin-1'") from None
    except UnicodeDecodeError as error:
        at = error.start  # That exception holds the payload, so it must not become the context of the next one.
    raise PayloadTextError(f"payload: the byte at offset {at} of {len(payload)} is not valid in {encoding}{origin}")


def decode_hl7(payload: bytes, default: str | None) -> str:
    match = _HEADER_IN_BYTES.match(payload)
    if match is None:
        raise PayloadTextError(f"payload: {_NOT_HL7}")
    for reading in _READINGS:
        names = _msh_18(read(match[1], reading, "replace"))
        codec = _declared(names)
        if codec is not None and _msh_18(read(match[1], codec, "replace")) == names:
            break
    codec, origin = _choose(names, default)
    if codec not in ISO_2022 and (at := payload.find(b"\x1b$")) >= 0:
        raise PayloadTextError(f"payload: the ISO 2022 escape sequence at offset {at} is not valid in {codec}{origin}")
    if codec == "ascii":
        origin = ", which is assumed beyond ASCII; name the set in MSH-18 or `default`, or use `decode`"
        return decode(payload, "utf_8", origin)
    return decode(payload, codec, origin, read)


def encode_hl7(text: str, *, default: str | None = None) -> bytes:
    """Encodes an HL7 message in the character set that its MSH-18 names. It is the inverse of `hl7_text`.

    Args:
        default: The set to use if MSH-18 names no known one. Without it, such a message must be ASCII.

    Raises:
        PayloadTextError: The text is not HL7, or has a character that the set lacks.
    """
    match = _HEADER_IN_TEXT.match(values.to_text("text", text))
    if match is None:
        raise PayloadTextError(f"text: {_NOT_HL7}")
    codec, origin = _choose(_msh_18(match[1]), default)
    payload = write(text, codec)
    # Even a strict codec writes some characters as others, such as the yen sign as HL7's escape character.
    written = read(payload, codec, "replace")
    if written != text:
        at = next((at for at, (a, b) in enumerate(zip(text, written, strict=False)) if a != b), len(text) - 1)
        raise PayloadTextError(f"text: the character at index {at} of {len(text)} is not in {codec}{origin}")
    return payload


def to_payload(field: str, value: values.Data) -> bytes:
    """Text that is HL7 is encoded by its MSH-18, and other text as UTF-8."""
    if isinstance(value, str) and not value.isascii() and _HEADER_IN_TEXT.match(value):
        return encode_hl7(value)
    return values.to_bytes(field, value)


def lacks_charset(text: str) -> bool:
    """Returns true for HL7 text that is not ASCII, and whose MSH-18 names no set in which that can be written."""
    match = None if text.isascii() else _HEADER_IN_TEXT.match(text)
    return match is not None and _declared(_msh_18(match[1])) in (None, "ascii")


def encode_like(text: str, original: bytes) -> bytes:
    """Encodes a stage's result that `lacks_charset`, so that the characters of its `original` keep their bytes."""
    wanted = set(text)
    for codec in _GUESSES:
        with contextlib.suppress(UnicodeDecodeError):
            before = read(original, codec)
            if lacks_charset(before) and "".join(wanted.difference(before)).isascii():
                return write(text, codec)
    raise PayloadTextError(
        "payload: the result adds text that is not ASCII, but no character set is known for that; name one in MSH-18,"
        " or return bytes, as from `ordo.encode_hl7` with `default`"
    )


def _msh_18(header: str) -> list[str]:
    fields = header[4:].split(header[3], 17)
    repetition = fields[0][1] if len(fields[0]) > 1 and fields[0][1].isascii() else "~"
    names = fields[16].split(repetition, _NAMES_MAX) if len(fields) > 16 else []
    return [name for name in names if key_of(name)]


def _declared(names: list[str]) -> str | None:
    """ISO 2022 if one of the sets is reached by escape sequences, or else the first that is more than ASCII."""
    known = [codec for codec in map(named, names) if codec is not None]
    if switching := [codec for codec in ISO_2022 if codec in known]:
        return switching[-1]
    return min(known, key=lambda codec: codec == "ascii", default=None)


def _choose(names: list[str], default: str | None) -> tuple[str, str]:
    """Returns the codec, and the end of an error's text. That never quotes MSH-18, which is part of the payload."""
    fallback = None if default is None else named(values.to_text("default", default))
    if default is not None and fallback is None:
        raise ValueError(f"default: {default!r} is invalid; allowed: a character set such as '8859/1' or 'Shift_JIS'")
    if declared := _declared(names):
        return declared, ", the character set of MSH-18"
    if fallback:
        return fallback, ", the character set of `default`"
    return "ascii", ", and MSH-18 names no known character set; name one there, or pass bytes"
