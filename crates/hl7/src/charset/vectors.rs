//! Runs the character set test vectors that all clients share. The vector file describes its own format.

use super::{Charset, ESCAPE};
use crate::msh::Msh;

const VECTORS: &str = include_str!("../../../../tests/data/hl7-charsets.tsv");

fn message(msh_18: &str, escaped: &str) -> Vec<u8> {
    let text = format!(
        "MSH|^~\\&|A|{escaped}|C|D|2026||ORM^O01|1|P|2.5||||||{msh_18}\rPID|1||||{escaped}\r"
    );
    let mut parts = text.split('%');
    let mut bytes = parts.next().unwrap().as_bytes().to_vec();
    for part in parts {
        bytes.push(u8::from_str_radix(&part[..2], 16).unwrap());
        bytes.extend(part[2..].bytes());
    }
    bytes
}

#[test]
fn messages_are_read_as_the_shared_vectors_say() {
    for line in VECTORS.lines().filter(|line| !line.starts_with('#')) {
        let [kind, names, bytes, text] = line.split('\t').collect::<Vec<_>>()[..] else {
            panic!("{line}");
        };
        for name in names.split(',') {
            let payload = message(name, bytes);
            let charset = Msh::scan(&payload).unwrap().charset();
            let strictly = charset.decode(&payload);
            match kind {
                // JIS X 0212 is recognized when scanning for separators, but cannot be decoded.
                "both" if bytes.contains("%1B$(D") => assert!(charset.is_multibyte(), "{name}"),
                "both" | "read" => {
                    let read = strictly.or_else(|| charset.read(&payload).map(String::from));
                    assert_eq!(read, String::from_utf8(message(name, text)).ok(), "{name}");
                }
                // Only `decode` has to fail, because `read` guesses for display. Text with ISO 2022 escapes is exempt,
                // since it is still split into fields.
                "unreadable" => assert!(strictly.is_none() || payload.contains(&ESCAPE), "{name}"),
                "unknown" => assert_eq!(Charset::named(name.as_bytes()), None, "{name}"),
                // Encoding is not tested here, because only the Java and Python clients encode whole messages.
                _ => assert_eq!(kind, "unwritable"),
            }
        }
    }
}
