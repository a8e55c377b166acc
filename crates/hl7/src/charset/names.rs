//! The names of character sets: those of HL7 table 0211, and the common web labels. As on the web, a name stands for
//! the superset that senders really use. The Java and Python clients have the same table.

#[allow(
    clippy::wildcard_imports,
    reason = "the table names nearly every encoding"
)]
use encoding_rs::*;

use super::{Charset, ReadingMode};

/// Looks up a character set by name, ignoring case, blanks and punctuation.
pub(super) fn look_up(name: &[u8]) -> Option<Charset> {
    let counts = |byte: &&u8| byte.is_ascii_alphanumeric() || !byte.is_ascii();
    let key = name.iter().filter(counts).map(u8::to_ascii_lowercase);
    let of = |reading, encoding| Charset { reading, encoding };
    let bytewise = |encoding| of(ReadingMode::Bytes, Some(encoding));
    let multibyte = |encoding| of(ReadingMode::Decoded(encoding), Some(encoding));
    let switching = |encoding| of(ReadingMode::Iso2022, encoding);
    Some(match String::from_utf8(key.collect()).ok()?.as_str() {
        "isoir6" | "ascii" | "usascii" | "ansix341968" => Charset::ASCII,
        "big5" | "csbig5" | "cnbig5" | "xxbig5" | "big5hkscs" | "cp950" => multibyte(BIG5),
        "eucjp" | "xeucjp" | "cseucpkdfmtjapanese" => bytewise(EUC_JP),
        "korean" | "euckr" | "cseuckr" | "ksc5601" | "isoir149" | "windows949"
        | "csksc56011987" | "ksc56011987" | "ksc56011989" | "cp949" => bytewise(EUC_KR),
        "gb180302000" | "gb18030" => multibyte(GB18030),
        "gbk" | "xgbk" | "gb2312" | "chinese" | "csgb2312" | "isoir58" | "gb231280"
        | "csiso58gb231280" | "cp936" => multibyte(GBK),
        "866" | "cp866" | "ibm866" | "csibm866" => bytewise(IBM866),
        "isoir87" | "isoir13" | "isoir14" | "iso2022jp" | "csiso2022jp" | "isoir159"
        | "iso2022jp1" | "iso2022jp2" | "cns116431992" | "hzgb2312" | "iso2022cn" | "iso2022kr"
        | "csiso2022kr" | "iso2022cnext" => switching(None),
        "88592" | "l2" | "latin2" | "isoir101" | "iso88592" | "csisolatin2" | "iso885921987" => {
            bytewise(ISO_8859_2)
        }
        "88593" | "l3" | "latin3" | "iso88593" | "isoir109" | "csisolatin3" | "iso885931988" => {
            bytewise(ISO_8859_3)
        }
        "88594" | "l4" | "latin4" | "isoir110" | "iso88594" | "csisolatin4" | "iso885941988" => {
            bytewise(ISO_8859_4)
        }
        "88595" | "cyrillic" | "isoir144" | "iso88595" | "iso885951988" | "csisolatincyrillic" => {
            bytewise(ISO_8859_5)
        }
        "88596" | "arabic" | "ecma114" | "asmo708" | "iso88596" | "isoir127" | "csiso88596e"
        | "csiso88596i" | "iso88596e" | "iso88596i" | "iso885961987" | "csisolatinarabic" => {
            bytewise(ISO_8859_6)
        }
        "88597" | "greek" | "greek8" | "ecma118" | "elot928" | "isoir126" | "iso88597"
        | "suneugreek" | "iso885971987" | "csisolatingreek" => bytewise(ISO_8859_7),
        "88598" | "visual" | "hebrew" | "logical" | "iso88598" | "isoir138" | "csiso88598e"
        | "csiso88598i" | "iso88598e" | "iso88598i" | "iso885981988" | "csisolatinhebrew" => {
            bytewise(ISO_8859_8)
        }
        "885910" | "l6" | "latin6" | "isoir157" | "iso885910" | "csisolatin6" => {
            bytewise(ISO_8859_10)
        }
        "885913" | "iso885913" | "latin7" => bytewise(ISO_8859_13),
        "885914" | "iso885914" | "latin8" => bytewise(ISO_8859_14),
        "885915" | "l9" | "iso885915" | "csisolatin9" | "latin9" => bytewise(ISO_8859_15),
        "885916" | "iso885916" | "latin10" => bytewise(ISO_8859_16),
        "koi" | "koi8" | "koi8r" | "cskoi8r" => bytewise(KOI8_R),
        "koi8u" | "koi8ru" => bytewise(KOI8_U),
        "ksx1001" => switching(Some(EUC_KR)),
        "mac" | "macintosh" | "csmacintosh" | "xmacroman" | "macroman" => bytewise(MACINTOSH),
        "sjis" | "ms932" | "xsjis" | "mskanji" | "shiftjis" | "csshiftjis" | "windows31j"
        | "cp932" => multibyte(SHIFT_JIS),
        "unicodeutf8" | "unicode" | "utf8" | "unicode20utf8" | "xunicode20utf8"
        | "unicode11utf8" => bytewise(UTF_8),
        "885911" | "tis620" | "dos874" | "iso885911" | "windows874" | "cp874" => {
            bytewise(WINDOWS_874)
        }
        "cp1250" | "xcp1250" | "windows1250" => bytewise(WINDOWS_1250),
        "cp1251" | "xcp1251" | "windows1251" => bytewise(WINDOWS_1251),
        "88591" | "l1" | "cp819" | "latin1" | "cp1252" | "ibm819" | "xcp1252" | "isoir100"
        | "iso88591" | "csisolatin1" | "windows1252" | "iso885911987" => bytewise(WINDOWS_1252),
        "cp1253" | "xcp1253" | "windows1253" => bytewise(WINDOWS_1253),
        "88599" | "l5" | "cp1254" | "latin5" | "xcp1254" | "isoir148" | "iso88599"
        | "csisolatin5" | "windows1254" | "iso885991989" => bytewise(WINDOWS_1254),
        "cp1255" | "xcp1255" | "windows1255" => bytewise(WINDOWS_1255),
        "cp1256" | "xcp1256" | "windows1256" => bytewise(WINDOWS_1256),
        "cp1257" | "xcp1257" | "windows1257" => bytewise(WINDOWS_1257),
        "cp1258" | "xcp1258" | "windows1258" => bytewise(WINDOWS_1258),
        "xmaccyrillic" | "xmacukrainian" => bytewise(X_MAC_CYRILLIC),
        _ => return None,
    })
}
