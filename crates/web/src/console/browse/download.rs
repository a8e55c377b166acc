//! Downloads the exact payloads of the selected messages as one ZIP archive. The nodes audit each read.

use std::io::{Cursor, Write};

use axum::http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use ordo_client::Reason;
use ordo_client::proto::{MessagePart, ReadMessageRequest, Role};
use ordo_operations::spreadsheet::CsvExportWriter;
use zip::ZipWriter;
use zip::result::ZipResult;
use zip::write::SimpleFileOptions;

use super::Query;
use crate::console::download::file_name;
use crate::console::selection::BrowserSelection;
use crate::console::{PageFailure, parse_query, respond};
use crate::places;
use crate::session::{PostedForm, Visitor};

/// Maximum total size of the payloads in one archive.
const BYTES_MAX: usize = 64 * 1024 * 1024;
const IN_MEMORY: &str = "the archive is small and in memory, and its names differ";

pub(super) async fn download(
    visitor: Visitor,
    uri: Uri,
    PostedForm(form): PostedForm<Vec<(String, String)>>,
) -> Response {
    let archive = archive(&visitor, &uri, &form).await;
    archive.unwrap_or_else(|failure| respond(&visitor, Err(failure.no_retry())))
}

async fn archive(
    visitor: &Visitor,
    uri: &Uri,
    form: &[(String, String)],
) -> Result<Response, PageFailure> {
    let query: Query = parse_query(uri)?;
    let selection = BrowserSelection::parse(form).map_err(PageFailure::invalid)?;
    let is_original = form
        .iter()
        .any(|(field, value)| field == "action" && value == "originals");
    let part = if is_original {
        MessagePart::Original
    } else {
        MessagePart::Unspecified
    };
    let _place = places::try_acquire()?;
    let admin = visitor.admin_because("download in the console");
    let mut zip = ZipWriter::new(Cursor::new(Vec::new()));
    let mut index = CsvExportWriter::new(&["interface", "sequence", "file", "missing"]);
    let mut selected = 0;
    let mut files = 0;
    let mut bytes = 0;
    let mut missing = String::new();
    for (interface, sequences) in selection.read(visitor, Role::Reader).await? {
        // Read the version for the destination that the list is filtered by, because a message may have been edited for
        // that destination alone.
        let mut destinations = interface.destinations.iter();
        let destination =
            destinations.find(|destination| destination.name == query.destination && !is_original);
        let destination = destination
            .map(|destination| destination.name.clone())
            .unwrap_or_default();
        for sequence in sequences {
            selected += 1;
            let request = ReadMessageRequest {
                interface: interface.name.clone(),
                sequence,
                destination: destination.clone(),
                payload_bytes_max: 0,
                part: part.into(),
            };
            let payload = match admin.read_message(request).await {
                Err(error) if is_gone(error.refusal().reason) => {
                    missing.clone_from(&error.refusal().text);
                    let sequence = sequence.to_string();
                    index.row(&[interface.name.as_str(), &sequence, "", &missing]);
                    continue;
                }
                read => read?.payload,
            };
            (files, bytes) = (files + 1, bytes + payload.len());
            if bytes > BYTES_MAX {
                return Err(PageFailure::invalid(format!(
                    "The first {selected} selected messages have {bytes} bytes; at most {BYTES_MAX} are allowed in one \
                     download. Go back and select fewer."
                )));
            }
            // `file_name` replaces punctuation, so the names for different interfaces can collide. A running number
            // makes them unique.
            let name = file_name(&interface.name, sequence, &payload);
            let name = format!("{files:03}-{name}");
            add(&mut zip, &name, &payload).expect(IN_MEMORY);
            index.row(&[interface.name.as_str(), &sequence.to_string(), &name, ""]);
        }
    }
    if files == 0 {
        let text = format!("None of the selected messages has a payload any more: {missing}.");
        return Err(PageFailure::new(StatusCode::GONE, text));
    }
    add(&mut zip, "index.csv", &index.into_bytes()).expect(IN_MEMORY);
    let name = if is_original { "originals" } else { "messages" };
    let name = if files == selected {
        name.to_owned()
    } else {
        format!("{name}-only-{files}-of-{selected}")
    };
    let disposition = format!("attachment; filename=\"{name}.zip\"");
    let headers = [
        (CONTENT_TYPE, "application/zip".to_owned()),
        (CONTENT_DISPOSITION, disposition),
    ];
    Ok((headers, zip.finish().expect(IN_MEMORY).into_inner()).into_response())
}

fn add(zip: &mut ZipWriter<Cursor<Vec<u8>>>, name: &str, contents: &[u8]) -> ZipResult<()> {
    zip.start_file(name, SimpleFileOptions::default())?;
    Ok(zip.write_all(contents)?)
}

fn is_gone(reason: Reason) -> bool {
    matches!(reason, Reason::Trimmed | Reason::UnknownMessage)
}
