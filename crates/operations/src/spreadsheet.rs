//! Writes CSV and XLSX exports. Cells are sanitized so that none is evaluated as a formula or contains control or
//! bidirectional characters.

use csv::{QuoteStyle, Terminator, Writer, WriterBuilder};
use ordo_format::escape::one_line;
use rust_xlsxwriter::{Workbook, XlsxError};

/// The prefix that tells spreadsheets that a CSV file is UTF-8.
const BYTE_ORDER_MARK: &str = "\u{feff}";

/// Maximum number of characters that a spreadsheet allows in a cell.
const CELL_CHARACTERS_MAX: usize = 32_767;

/// The file format of a spreadsheet export.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpreadsheetFormat {
    /// CSV. A spreadsheet guesses each cell's type, and so may alter values that look like numbers.
    Csv,
    /// An Excel workbook in which every cell has the type text.
    Xlsx,
}

impl SpreadsheetFormat {
    /// Returns the file name extension, without the dot.
    pub const fn extension(self) -> &'static str {
        match self {
            Self::Csv => "csv",
            Self::Xlsx => "xlsx",
        }
    }

    /// Returns the media type for a `Content-Type` header.
    pub const fn media_type(self) -> &'static str {
        match self {
            Self::Csv => "text/csv; charset=utf-8",
            Self::Xlsx => "application/vnd.openxmlformats-officedocument.spreadsheetml.sheet",
        }
    }

    /// Builds a file in memory. The caller must keep the numbers of rows and columns well below a spreadsheet's limits.
    pub fn file(self, headings: &[&str], rows: impl Iterator<Item = Vec<String>>) -> Vec<u8> {
        if self == Self::Xlsx {
            return workbook(headings, rows).expect("the cells fit, and are written to memory");
        }
        let mut sheet = CsvExportWriter::new(headings);
        rows.for_each(|row| sheet.row(&row));
        sheet.into_bytes()
    }
}

fn workbook(
    headings: &[&str],
    rows: impl Iterator<Item = Vec<String>>,
) -> Result<Vec<u8>, XlsxError> {
    let mut workbook = Workbook::new();
    let sheet = workbook.add_worksheet();
    // The number format `@` keeps a cell as text even after someone edits it.
    let text = rust_xlsxwriter::Format::new().set_num_format("@");
    sheet.write_row_with_format(0, 0, headings.iter().copied(), &text.clone().set_bold())?;
    for (row, cells) in (1..).zip(rows) {
        for (column, cell) in (0..).zip(&cells) {
            let cell: String = one_line(cell).chars().take(CELL_CHARACTERS_MAX).collect();
            sheet.write_string_with_format(row, column, cell, &text)?;
        }
    }
    sheet.set_freeze_panes(1, 0)?.autofit();
    workbook.save_to_buffer()
}

/// A CSV file that is built in memory. The caller must limit the number of rows.
#[derive(Debug)]
pub struct CsvExportWriter(Writer<Vec<u8>>);

impl CsvExportWriter {
    /// Starts a CSV file with a row of column headings.
    pub fn new(columns: &[&str]) -> Self {
        let writer = WriterBuilder::new()
            .quote_style(QuoteStyle::Always)
            .terminator(Terminator::CRLF)
            .flexible(true)
            .from_writer(BYTE_ORDER_MARK.as_bytes().to_vec());
        let mut sheet = Self(writer);
        sheet.row(columns);
        sheet
    }

    /// Adds a row, with any number of cells.
    pub fn row(&mut self, cells: &[impl AsRef<str>]) {
        let cells = cells.iter().map(|cell| sanitize_cell(cell.as_ref()));
        let written = self.0.write_record(cells);
        written.expect("writing to memory cannot fail");
    }

    /// Finishes the file and returns its contents.
    pub fn into_bytes(self) -> Vec<u8> {
        let bytes = self.0.into_inner();
        bytes.expect("writing to memory cannot fail")
    }
}

/// Guards a cell against formula injection: escapes special characters, and inserts an apostrophe before any character
/// that would start a formula. This also applies after each semicolon, because a spreadsheet that splits at semicolons
/// ignores the quotes.
fn sanitize_cell(cell: &str) -> String {
    let mut text = String::with_capacity(cell.len());
    let mut may_start = true;
    for character in one_line(cell).chars() {
        if may_start && "=+-@＝＋－＠".contains(character) {
            text.push('\'');
        }
        let is_skipped = character.is_whitespace() || character == '"';
        may_start = character == ';' || (may_start && is_skipped);
        text.push(character);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_cell_starts_a_formula() {
        for (cell, safe) in [
            ("=1+1", "'=1+1"),
            ("  @SUM(A1)", "  '@SUM(A1)"),
            ("\t-2\u{202e}\x1b", r"\t-2\u{202e}\u{1b}"),
            ("a;=1\n+2", r"a;'=1\n+2"),
            ("in/ward-3 a=b", "in/ward-3 a=b"),
        ] {
            assert_eq!(sanitize_cell(cell), safe);
        }
    }

    #[test]
    fn a_workbook_has_only_text_cells() {
        let cells = ["0000563", "20261230031500123456", "=1+1"];
        let file =
            SpreadsheetFormat::Xlsx.file(&["a"], [cells.map(str::to_owned).into()].into_iter());
        let mut parts = zip::ZipArchive::new(std::io::Cursor::new(file)).expect("it is an archive");
        let mut read =
            |name| std::io::read_to_string(parts.by_name(name).expect(name)).expect(name);
        let sheet = read("xl/worksheets/sheet1.xml");
        let texts = read("xl/sharedStrings.xml");
        assert_eq!(
            (
                sheet.matches("<c ").count(),
                sheet.matches("t=\"s\"").count()
            ),
            (4, 4)
        );
        assert!(
            cells
                .iter()
                .all(|it| texts.contains(&format!("<t>{it}</t>"))),
            "{texts}"
        );
    }

    #[test]
    fn a_file_is_marked_as_utf8_and_quotes_its_cells() {
        let mut sheet = CsvExportWriter::new(&["a", "b"]);
        sheet.row(&["Zoë, \"Z\"", "=1"]);
        let expected = "\u{feff}\"a\",\"b\"\r\n\"Zoë, \"\"Z\"\"\",\"'=1\"\r\n";
        assert_eq!(sheet.into_bytes(), expected.as_bytes());
    }
}
