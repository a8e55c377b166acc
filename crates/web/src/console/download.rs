//! Downloads the exact payload of one message as a file. The nodes audit the read.

use axum::http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use ordo_client::proto::Role;

use super::message::{MessagePageQuery, VersionForm};
use super::require_role;
use crate::console::{PageFailure, parse_query, respond};
use crate::session::{PostedForm, Visitor};

/// Maximum number of characters of the interface name in a file name. File systems limit the whole name to 255 bytes.
const NAME_MAX: usize = 200;

pub(super) async fn send(
    visitor: Visitor,
    uri: Uri,
    PostedForm(version): PostedForm<VersionForm>,
) -> Response {
    let file = read(&visitor, &uri, version).await;
    file.unwrap_or_else(|failure| respond(&visitor, Err(failure.no_retry())))
}

async fn read(visitor: &Visitor, uri: &Uri, version: VersionForm) -> Result<Response, PageFailure> {
    let query: MessagePageQuery = parse_query(uri)?;
    require_role(visitor, Role::Reader, &query.interface)?;
    let request = version.part.request(&query, &version.destination);
    let admin = visitor.admin_because("download in the console");
    let read = admin.read_message(request).await?;
    if read.withheld {
        let text = "Downloading needs the role reader.";
        return Err(PageFailure::new(StatusCode::FORBIDDEN, text));
    }
    let name = match version.part.word() {
        "" => query.interface,
        part => format!("{part} {}", query.interface),
    };
    let name = file_name(&name, query.sequence, &read.payload);
    // Send the payload as an opaque attachment, because it may be HTML, which the browser must never render.
    let headers = [
        (CONTENT_TYPE, "application/octet-stream".to_owned()),
        (
            CONTENT_DISPOSITION,
            format!("attachment; filename=\"{name}\""),
        ),
    ];
    Ok((headers, read.payload).into_response())
}

/// Returns a safe file name for a payload. The name cannot be taken for a path, a command-line option or a hidden file,
/// and the extension is not executable.
pub(super) fn file_name(interface: &str, sequence: u64, payload: &[u8]) -> String {
    let plain = |character: char| {
        if character.is_ascii_alphanumeric() {
            character
        } else {
            '_'
        }
    };
    let name: String = interface.chars().take(NAME_MAX).map(plain).collect();
    let extension = match ordo_hl7::message::Hl7Message::read(payload) {
        Ok(_) => "hl7",
        Err(_) => "bin",
    };
    format!("{name}-{sequence}.{extension}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_name_has_only_plain_characters() {
        assert_eq!(file_name("lab/a", 7, b"MSH|^~\\&|HIS\r"), "lab_a-7.hl7");
        assert_eq!(file_name("-../\"é", 7, b"<html>"), "______-7.bin");
        assert!(file_name(&"a".repeat(255), u64::MAX, b"").len() < 255);
    }
}
