"""The character sets that MSH-18 can name. tests/data/hl7-charsets.tsv keeps them the same in all clients."""

import codecs
import functools
import re

# Those of HL7 table 0211 and of the web, where a name stands for the superset that senders really use.
_NAMES = {
    "ascii": "isoir6 ascii usascii ansix341968 cns116431992 hzgb2312 iso2022cn iso2022kr csiso2022kr iso2022cnext",
    "big5": "big5 csbig5 cnbig5 xxbig5 big5hkscs cp950",
    "euc_jp": "eucjp xeucjp cseucpkdfmtjapanese",
    "cp949": "korean euckr cseuckr ksc5601 isoir149 windows949 csksc56011987 ksc56011987 ksc56011989 cp949 ksx1001",
    "gb18030": "gb180302000 gb18030",
    "gbk": "gbk xgbk gb2312 chinese csgb2312 isoir58 gb231280 csiso58gb231280 cp936",
    "cp866": "866 cp866 ibm866 csibm866",
    "iso2022_jp": "isoir87 isoir13 isoir14 iso2022jp csiso2022jp",
    "iso2022_jp_1": "isoir159 iso2022jp1 iso2022jp2",
    "iso8859_2": "88592 l2 latin2 isoir101 iso88592 csisolatin2 iso885921987",
    "iso8859_3": "88593 l3 latin3 iso88593 isoir109 csisolatin3 iso885931988",
    "iso8859_4": "88594 l4 latin4 isoir110 iso88594 csisolatin4 iso885941988",
    "iso8859_5": "88595 cyrillic isoir144 iso88595 iso885951988 csisolatincyrillic",
    "iso8859_6": (
        "88596 arabic ecma114 asmo708 iso88596 isoir127 csiso88596e csiso88596i iso88596e iso88596i iso885961987"
        " csisolatinarabic"
    ),
    "iso8859_7": "88597 greek greek8 ecma118 elot928 isoir126 iso88597 suneugreek iso885971987 csisolatingreek",
    "iso8859_8": (
        "88598 visual hebrew logical iso88598 isoir138 csiso88598e csiso88598i iso88598e iso88598i iso885981988"
        " csisolatinhebrew"
    ),
    "iso8859_10": "885910 l6 latin6 isoir157 iso885910 csisolatin6",
    "iso8859_13": "885913 iso885913 latin7",
    "iso8859_14": "885914 iso885914 latin8",
    "iso8859_15": "885915 l9 iso885915 csisolatin9 latin9",
    "iso8859_16": "885916 iso885916 latin10",
    "koi8_r": "koi koi8 koi8r cskoi8r",
    "koi8_u": "koi8u koi8ru",
    "mac_roman": "mac macintosh csmacintosh xmacroman macroman",
    "cp932": "sjis ms932 xsjis mskanji shiftjis csshiftjis windows31j cp932",
    "utf_8": "unicodeutf8 unicode utf8 unicode20utf8 xunicode20utf8 unicode11utf8",
    "cp874": "885911 tis620 dos874 iso885911 windows874 cp874",
    "cp1250": "cp1250 xcp1250 windows1250",
    "cp1251": "cp1251 xcp1251 windows1251",
    "cp1252": "88591 l1 cp819 latin1 cp1252 ibm819 xcp1252 isoir100 iso88591 csisolatin1 windows1252 iso885911987",
    "cp1253": "cp1253 xcp1253 windows1253",
    "cp1254": "88599 l5 cp1254 latin5 xcp1254 isoir148 iso88599 csisolatin5 windows1254 iso885991989",
    "cp1255": "cp1255 xcp1255 windows1255",
    "cp1256": "cp1256 xcp1256 windows1256",
    "cp1257": "cp1257 xcp1257 windows1257",
    "cp1258": "cp1258 xcp1258 windows1258",
    "mac_cyrillic": "xmaccyrillic xmacukrainian",
}
_CODECS = {name: codec for codec, names in _NAMES.items() for name in names.split()}
# The second also has JIS X 0212.
ISO_2022 = ("iso2022_jp", "iso2022_jp_1")
_JIS_X_0212 = b"\x1b$(D"
_WINDOWS = ("cp874", *(f"cp{page}" for page in range(1250, 1259)))
_UNASSIGNED = "\ufffe"
_IGNORED = re.compile(r"[^0-9A-Za-z\x80-\U0010ffff]")


def key_of(name: str) -> str:
    """Case, blanks and punctuation do not count in a name."""
    key = _IGNORED.sub("", name)
    return key.lower() if key.isascii() else key


def named(name: str) -> str | None:
    return _CODECS.get(key_of(name))


def read(payload: bytes, codec: str, errors: str = "strict") -> str:
    if codec in _WINDOWS:
        return codecs.charmap_decode(payload, errors, _code_page(codec))[0]
    if codec in ISO_2022:
        if codec == ISO_2022[0] and errors == "strict" and (at := payload.find(_JIS_X_0212)) >= 0:
            raise UnicodeDecodeError(codec, b"", at, at + 1, "JIS X 0212 is not declared")
        # After ESC ( J, two of HL7's delimiters would be a yen sign and an overline.
        return payload.replace(b"\x1b(J", b"\x1b(B").decode("iso2022_jp_ext", errors)
    if codec == "big5":
        return _read_big5(payload, errors)
    return payload.decode(codec, errors)


def write(text: str, codec: str) -> bytes:
    """Writes a question mark for each character that the set lacks."""
    if codec in _WINDOWS:
        return codecs.charmap_encode(text, "replace", codecs.charmap_build(_code_page(codec)))[0]
    if codec in ISO_2022:
        payload = text.encode("iso2022_jp_ext", "replace")
        return text.encode(codec, "replace") if codec == ISO_2022[0] and _JIS_X_0212 in payload else payload
    if codec == "big5":
        return re.sub(r"[^\x00-\x7f]", lambda found: _big5_pairs().get(found[0], "?"), text).encode("latin_1")
    if codec == "cp932" and not _ibm_pairs().keys().isdisjoint(text):
        return b"".join(_ibm_pairs().get(character) or character.encode(codec, "replace") for character in text)
    return text.encode(codec, "replace")


@functools.cache
def _code_page(codec: str) -> str:
    """A Windows code page as the gateway reads it: unassigned bytes below 0xa0 are ISO 8859's control characters."""
    return "".join(
        bytes([byte]).decode(codec, "ignore") or (chr(byte) if byte < 0xA0 else _UNASSIGNED) for byte in range(256)
    )


@functools.cache
def _ibm_pairs() -> dict[str, bytes]:
    """Kanji of names that cp932 has twice. Python would write NEC's bytes, where Windows and Java write IBM's."""
    pairs = (code.to_bytes(2, "big") for code in range(0xFA40, 0xFC4C))
    characters = {pair.decode("cp932", "replace"): pair for pair in pairs}
    return {text: pair for text, pair in characters.items() if text.encode("cp932", "replace")[0] in b"\xed\xee"}


def _read_big5(payload: bytes, errors: str) -> str:
    def character(found: re.Match[str]) -> str:
        known = _big5().get(found[0])
        if known is None and errors == "strict":
            raise UnicodeDecodeError("big5", b"", found.start(), found.end(), "unassigned")
        return known or "\ufffd"

    return re.sub(r"[\x80-\xff][\x40-\xfe]?", character, payload.decode("latin_1"))


@functools.cache
def _big5() -> dict[str, str]:
    """Windows' Big5 with the supplement of Hong Kong, which no codec of Python combines. Keys are bytes as Latin-1.

    Python's tables lack the 68 characters that Hong Kong added in 2008.
    """
    characters = {}
    for code in range(0x8140, 0xFEFF):
        pair = code.to_bytes(2, "big")
        is_supplement = not 0xA140 <= code <= 0xF9FE or 0xC6A1 <= code <= 0xC8FE
        text = pair.decode("big5hkscs" if is_supplement else "cp950", "replace")
        if "\ufffd" not in text:
            characters[pair.decode("latin_1")] = text
    return characters


@functools.cache
def _big5_pairs() -> dict[str, str]:
    # A few characters are there twice, and Windows' choice is the usual one.
    pairs = {text: pair for pair, text in _big5().items()}
    for text in pairs:
        usual = text.encode("cp950", "ignore").decode("latin_1")
        if _big5().get(usual) == text:
            pairs[text] = usual
    return pairs
