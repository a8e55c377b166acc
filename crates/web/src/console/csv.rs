//! Builds the console's CSV exports and their download responses.

use axum::http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use axum::response::{IntoResponse, Response};
pub(crate) use ordo_operations::iso_time as time;
use ordo_operations::spreadsheet::{CsvExportWriter, SpreadsheetFormat};

use super::{PageFailure, respond};
use crate::session::Visitor;

/// A CSV file for download. The file is built in memory, so the caller must limit the number of rows.
pub(crate) struct Csv {
    name: &'static str,
    sheet: CsvExportWriter,
}

impl Csv {
    /// Creates a file named `{name}.csv`, with `columns` as the header row.
    pub(crate) fn new(name: &'static str, columns: &[&str]) -> Self {
        let sheet = CsvExportWriter::new(columns);
        Self { name, sheet }
    }

    pub(crate) fn row(&mut self, cells: &[impl AsRef<str>]) {
        self.sheet.row(cells);
    }
}

impl IntoResponse for Csv {
    fn into_response(self) -> Response {
        attachment(self.name, SpreadsheetFormat::Csv, self.sheet.into_bytes())
    }
}

/// Builds a response that downloads `bytes` as a file called `name` plus the extension of `format`.
pub(crate) fn attachment(name: &str, format: SpreadsheetFormat, bytes: Vec<u8>) -> Response {
    let disposition = format!("attachment; filename=\"{name}.{}\"", format.extension());
    let headers = [
        (CONTENT_TYPE, format.media_type().to_owned()),
        (CONTENT_DISPOSITION, disposition),
    ];
    (headers, bytes).into_response()
}

/// Responds with the CSV file, or with an error page if the export failed.
pub(crate) fn download(visitor: &Visitor, file: Result<Csv, PageFailure>) -> Response {
    match file {
        Ok(file) => file.into_response(),
        Err(failure) => respond(visitor, Err(failure.no_retry())),
    }
}
