//! Reads CSV as spreadsheets save it: with any usual separator, and with a title above the header.

use csv::{ReaderBuilder, StringRecord};

use super::{Entry, Lines, Reader, extend};
use crate::settings::{Key, identifier};

const SEPARATORS: [u8; 4] = *b",;\t|";
/// Rows among which the header is looked for.
const HEAD_ROWS: usize = 20;
/// Most columns of a header.
const COLUMNS_MAX: usize = 16_384;
/// Columns for people, which are not read.
const COMMENTS: [&str; 3] = ["comment", "description", "notes"];
/// Valid names that more likely mean "no value" or a row of sums. They are names only after an apostrophe.
const PLACEHOLDERS: [&str; 6] = ["-", "n/a", "none", "sum", "total", "totals"];

enum Column {
    Name,
    Setting(Key),
    /// It has no heading, so it must be empty.
    Blank,
    /// A comment, or a heading that is reported as an error.
    Ignored,
}

/// Reads the interfaces of a file. Returns the number of rows with text above the header.
pub(super) fn read(text: &str, reader: &mut Reader<'_>) -> usize {
    let lines = Lines::of(text);
    let (start, named) = match text
        .split_once('\n')
        .map(|(first, _)| (first.len() + 1, separator_in(first)))
    {
        Some((start, Some(separator))) => (start, vec![separator]),
        _ => (0, SEPARATORS.to_vec()),
    };
    let body = &text[start..];
    let Some((separator, ignored)) = find_header(body, &named) else {
        let text = format!("none of the first {HEAD_ROWS} rows is a header with a column `name`");
        reader.errors.add(0, "", &text);
        return 0;
    };
    let mut rows = rows(body, separator).skip(ignored).peekable();
    let (offset, header) = rows.next().expect("the header was found in these rows");
    let columns = columns(&header, lines.at(start + offset), reader);
    while let Some((offset, row)) = rows.next().filter(|_| !reader.is_finished()) {
        let line = lines.at(start + offset);
        let end = rows.peek().map_or(body.len(), |(next, _)| *next);
        // The parser accepts a stray quotation mark, and reads the rows after it as a part of one cell.
        if row.as_slice().contains('\n') && !has_closed_quotes(&body[offset..end], separator) {
            reader
                .errors
                .add(line, "", "a quotation mark is not closed");
        } else {
            read_row(&row, &header, &columns, line, reader);
        }
    }
    ignored
}

/// True if each cell that begins with a quotation mark also ends with one, apart from padding.
fn has_closed_quotes(mut text: &str, separator: u8) -> bool {
    let ends = [char::from(separator), '\n'];
    loop {
        if text.starts_with('"') {
            // A doubled quotation mark closes the cell and opens it again.
            while let Some(quoted) = text.strip_prefix('"') {
                let Some((_, rest)) = quoted.split_once('"') else {
                    return false;
                };
                text = rest;
            }
            let padding = text.split(ends).next().unwrap_or_default();
            if !padding.trim().is_empty() {
                return false;
            }
        }
        match text.split_once(ends) {
            Some((_, rest)) => text = rest,
            None => return true,
        }
    }
}

/// True if a cell needs an apostrophe in front, to be neither a formula nor a placeholder.
pub(super) fn needs_apostrophe(text: &str) -> bool {
    text.starts_with(['=', '+', '-', '@']) || is_placeholder(text)
}

fn is_placeholder(text: &str) -> bool {
    PLACEHOLDERS.iter().any(|it| it.eq_ignore_ascii_case(text))
}

/// The separator that a first line such as `sep=;` names.
fn separator_in(line: &str) -> Option<u8> {
    let line = line.trim_start_matches('"').to_ascii_lowercase();
    line.strip_prefix("sep=")?
        .bytes()
        .next()
        .filter(u8::is_ascii)
}

/// The rows that have any text, each with its offset.
fn rows(text: &str, separator: u8) -> impl Iterator<Item = (usize, StringRecord)> {
    let csv = ReaderBuilder::new()
        .delimiter(separator)
        .has_headers(false)
        .flexible(true)
        .from_reader(text.as_bytes());
    let rows = csv.into_records().map(move |row| {
        let row = row.expect("the text is UTF-8 and in memory, and rows may have any length");
        // The position is that of the empty lines before the row.
        let offset = row.position().map_or(0, |at| at.byte() as usize);
        let empty_lines = text.as_bytes()[offset..]
            .iter()
            .take_while(|byte| **byte == b'\n');
        (offset + empty_lines.count(), row)
    });
    rows.filter(|(_, row)| !row.as_slice().trim().is_empty())
}

/// The separator and the number of the header: the first row with a cell `name` and the most known headings.
fn find_header(text: &str, separators: &[u8]) -> Option<(u8, usize)> {
    let mut best = None;
    for &separator in separators {
        for (number, (_, row)) in rows(text, separator).take(HEAD_ROWS).enumerate() {
            if row.len() > COLUMNS_MAX || !row.iter().any(|cell| identifier(cell) == "name") {
                continue;
            }
            let known = row.iter().filter(|cell| Key::parse(cell).is_ok()).count();
            if best.is_none_or(|(most, _)| known > most) {
                best = Some((known, (separator, number)));
            }
        }
    }
    best.map(|(_, found)| found)
}

fn columns(header: &StringRecord, line: usize, reader: &mut Reader<'_>) -> Vec<Column> {
    let mut columns = Vec::new();
    for heading in header {
        let column = match identifier(heading).as_str() {
            "" => Ok(Column::Blank),
            "name" => Ok(Column::Name),
            word if COMMENTS.contains(&word) => Ok(Column::Ignored),
            _ => Key::parse(heading).map(Column::Setting).map_err(|text| {
                format!("{text}; columns named {} are ignored", COMMENTS.join(", "))
            }),
        };
        let column = column.and_then(|column| match columns.iter().any(|it| column.repeats(it)) {
            true => Err("an earlier column has the same meaning".to_owned()),
            false => Ok(column),
        });
        columns.push(column.unwrap_or_else(|text| {
            reader
                .errors
                .add(line, &place(header, columns.len()), &text);
            Column::Ignored
        }));
    }
    columns
}

impl Column {
    fn repeats(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Name, Self::Name) => true,
            (Self::Setting(key), Self::Setting(other)) => key.is_same(other),
            _ => false,
        }
    }
}

fn read_row(
    row: &StringRecord,
    header: &StringRecord,
    columns: &[Column],
    line: usize,
    reader: &mut Reader<'_>,
) {
    let is_read = |column: &Column| matches!(column, Column::Name | Column::Setting(_));
    let needed = columns.iter().rposition(is_read).map_or(0, |last| last + 1);
    if row.len() < needed {
        let text = format!(
            "the row ends after column {}, and the header has {needed} columns",
            row.len()
        );
        return reader.errors.add(line, "", &text);
    }
    let (mut name, mut own) = ("", Vec::new());
    for (number, cell) in row.iter().map(str::trim).enumerate() {
        let column = columns.get(number).unwrap_or(&Column::Blank);
        if is_read(column) && is_placeholder(cell) {
            let text = format!(
                "{cell:?} looks like a placeholder or a row of sums; remove it, or write '{cell} if it is a name"
            );
            return reader.errors.add(line, &place(header, number), &text);
        }
        let text = cell.strip_prefix('\'').unwrap_or(cell);
        match column {
            _ if text.is_empty() => {}
            Column::Name => name = text,
            Column::Setting(key) => own.push(Entry {
                key: key.clone(),
                text: text.to_owned(),
                line,
                place: place(header, number),
            }),
            Column::Blank => {
                let text = format!(
                    "{text:?} is in a column without a heading; quote values that contain the separator"
                );
                reader.errors.add(line, &place(header, number), &text);
            }
            Column::Ignored => {}
        }
    }
    let mut entries = Vec::new();
    extend(&mut entries, own);
    reader.declare(name, line, entries);
}

/// Names a column by its heading, or else by its number.
fn place(header: &StringRecord, number: usize) -> String {
    match header.get(number).map_or("", str::trim) {
        "" => format!("column {}", number + 1),
        heading => format!("column {heading}"),
    }
}
