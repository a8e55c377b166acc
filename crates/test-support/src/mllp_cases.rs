//! Synthetic byte streams with the unusual framing or encoding that real MLLP peers use.
//!
//! A case named `in-…` is written to a listener unchanged. A case named `ack-…` is a laboratory's reply to the lab
//! order `CTRL-1` (for `ack-09`, to `LONGER-CONTROL-ID-0001`).

use std::collections::BTreeMap;

/// Returns all cases, keyed by name.
#[must_use]
pub fn all() -> BTreeMap<&'static str, Vec<u8>> {
    let frames = |ids: &[&str], end: &str| -> String {
        let frames = ids.iter().map(|id| format!("\x0b{}{end}", order(id)));
        frames.collect()
    };
    let without_id = order("").replace("|P|2.3", "|P|2.5.1|||NE|AL");
    // In ISO-2022-JP, the second byte of the first character equals the HL7 field separator `|`.
    let japanese = order("V1")
        .replace("WARD", "\x1b$BK|IB1!\x1b(B")
        .replace("|P|2.3", "|P|2.5||||||~ISO IR87");
    let later = order("N0").replace("120000", "120031");
    let utf_16: String = order("U0").chars().flat_map(|it| [it, '\0']).collect();
    let accept = reply("AA", "CTRL-1");
    let refusal = "MSH|^~\\&|L|L|H|W|20240101||ACK|1|P|2.5|||||UNICODE UTF-8\r\
                   MSA|AR|CTRL-1|Prüfung: Größe 検査\r";
    let cases = [
        (
            "in-01-frames-ended-fs-cr-lf",
            frames(&["A0", "A1", "A2"], "\x1c\r\n"),
        ),
        (
            "in-02-crlf-before-first-vt",
            format!("\r\n{}", framed(&order("D0"))),
        ),
        (
            "in-03-nul-between-frames",
            [framed(&order("C0")), framed(&order("C1"))].join("\0"),
        ),
        ("in-04-fs-without-cr", frames(&["F1", "F2"], "\x1c")),
        (
            "in-05-bom-inside-frame",
            framed(&format!("\u{feff}{}", order("G0"))),
        ),
        (
            "in-07-two-msh-in-a-frame",
            framed(&(order("J0") + &order("J1"))),
        ),
        ("in-08-ne-al-without-msh10", framed(&without_id)),
        ("in-09-utf16le-without-bom", framed(&utf_16)),
        ("in-10-msh4-iso2022jp", framed(&japanese)),
        (
            "in-11-same-msh10-new-msh7",
            framed(&order("N0")) + &framed(&later),
        ),
        (
            "ack-01-ca-then-aa",
            framed(&reply("CA", "CTRL-1")) + &framed(&accept),
        ),
        ("ack-03-fs-cr-lf", framed(&accept) + "\n"),
        ("ack-04-fs-only", format!("\x0b{accept}\x1c")),
        ("ack-05-unframed", accept.clone()),
        ("ack-06-lf-before-vt", format!("\n{}", framed(&accept))),
        ("ack-08-bom", framed(&format!("\u{feff}{accept}"))),
        (
            "ack-09-msa2-cut-to-20",
            framed(&reply("AA", "LONGER-CONTROL-ID-00")),
        ),
        ("ack-11-utf8-reason", framed(refusal)),
    ];
    cases.map(|(name, text)| (name, text.into_bytes())).into()
}

/// Returns the case with the given name. Panics if there is none.
#[must_use]
pub fn case(name: &str) -> Vec<u8> {
    all().remove(name).expect(name)
}

fn order(id: &str) -> String {
    format!(
        "MSH|^~\\&|HIS|WARD|LIS|LAB|20240101120000||ORM^O01|{id}|P|2.3\rPID|1||77^^^H^MR||TEST^PATIENT\r\
         ORC|NW|{id}\rOBR|1|{id}||X^Chest|||||||||||||||||||||RAD\r"
    )
}

fn reply(code: &str, id: &str) -> String {
    format!("MSH|^~\\&|LIS|LAB|HIS|WARD|20240101120001||ACK|A{id}|P|2.3\rMSA|{code}|{id}\r")
}

fn framed(message: &str) -> String {
    format!("\x0b{message}\x1c\r")
}
