//! Reads interface declarations from CSV as spreadsheets save it: with any common separator, with a title above the
//! header, or with several sheets pasted together. Every nonempty row becomes an interface, causes an error, or is
//! mentioned in a note.

use csv::{ReaderBuilder, StringRecord};
use ordo_wire::units::counted;

use super::stray_rows::{NameStyle, RowFeatures, UsualNameStyles, is_sum, may_be_sum};
use super::{DeclarationReader, LineIndex, SAVE_AS_UTF8, SettingEntry, check_decoded, extend};
use crate::settings::{self, SettingKey, identifier};

pub(super) const SEPARATORS: [u8; 4] = *b",;\t|";
/// Number of leading rows that are searched for the header.
const HEAD_ROWS: usize = 20;
/// Maximum number of columns in a row.
const COLUMNS_MAX: usize = 16_384;
/// A column whose heading contains one of these words, or its plural, holds comments and is ignored.
const COMMENTS: [&str; 4] = ["comment", "description", "note", "remark"];
/// Valid interface names that more likely mean "no value" or a totals row. They count as names only with a leading
/// apostrophe.
const PLACEHOLDERS: [&str; 6] = ["-", "n/a", "none", "sum", "total", "totals"];
/// Maximum number of line numbers that a note lists.
const LINES_SHOWN: usize = 10;
const DOUBTED: &str = "with a name like a title or a sum; each declares an interface";
const IF_NOTE: &str = "if the row is a title, a sum or a note, remove it";

enum CsvColumn {
    Name,
    Setting(SettingKey),
    /// A column without a heading, whose cells must be empty.
    Blank,
    /// A comment column, or a column whose invalid heading has already been reported.
    Ignored,
}

/// A header row, which defines the meaning of the columns in the rows below.
struct CsvHeader {
    headings: StringRecord,
    columns: Vec<CsvColumn>,
}

/// A CSV row that has a valid interface name.
struct InterfaceCsvRow {
    name: String,
    line: usize,
    /// True if the name has a leading apostrophe, which confirms that the row is an interface and not a title or total.
    is_marked: bool,
    row: RowFeatures,
}

/// The layout of the CSV rows read so far, for detecting stray rows and writing notes.
#[derive(Default)]
struct CsvLayout {
    named: Vec<InterfaceCsvRow>,
    /// The line numbers of additional header rows (`headers`), and of rows with only a comment (`comments`).
    headers: Vec<usize>,
    comments: Vec<usize>,
}

/// Reads the interfaces of a CSV file into `reader`. Returns notes about rows that were ignored, or that may not have
/// been meant as interfaces.
pub(super) fn read(text: &str, reader: &mut DeclarationReader<'_>) -> Vec<String> {
    // Concatenated files may each begin with a byte order mark.
    let text = &text.replace("\n\u{feff}", "\n");
    let lines = LineIndex::of(text);
    let (start, named) = match text
        .split_once('\n')
        .map(|(first, _)| (first.len() + 1, separator_in(first)))
    {
        Some((start, Some(separator))) => (start, vec![separator]),
        _ => (0, SEPARATORS.to_vec()),
    };
    let body = &text[start..];
    let Some((separator, above)) = find_header(body, &named) else {
        let mut text =
            format!("none of the first {HEAD_ROWS} rows is a header with a column `name`");
        if body.contains(char::REPLACEMENT_CHARACTER) {
            text += &format!(", and the text is not valid UTF-8; {SAVE_AS_UTF8}");
        }
        reader.errors.add(0, "", &text);
        return Vec::new();
    };
    let line_at = |offset| lines.at(start + offset);
    let mut rows = rows(body, separator).peekable();
    let titles = rows.by_ref().take(above);
    let titles: Vec<_> = titles.map(|(offset, row)| (line_at(offset), row)).collect();
    let (offset, headings) = rows.next().expect("the header was found in these rows");
    let first = CsvHeader::new(headings, line_at(offset), reader);
    let mut sheet = CsvLayout::default();
    let mut later = None;
    // The line on which the next row starts if no empty row intervenes; `None` directly after a header.
    let mut next_line = None;
    let mut is_apart = false;
    while let Some((offset, row)) = rows.next()
        && !reader.is_finished()
    {
        let line = line_at(offset);
        let header = later.as_ref().unwrap_or(&first);
        let end = rows.peek().map_or(body.len(), |(next, _)| *next);
        let follows_gap = next_line.is_some_and(|next| line > next);
        next_line = Some(line + 1 + row.as_slice().matches('\n').count());
        is_apart |= follows_gap;
        // The CSV parser accepts an unclosed quotation mark and reads the following rows into one cell, so check for
        // that here.
        if row.as_slice().contains('\n') && !has_closed_quotes(&body[offset..end], separator) {
            reader
                .errors
                .add(line, "", "a quotation mark is not closed");
        } else if has_name(&row) && (settings_in(&row) > 0 || header.is_repeated_by(&row)) {
            if let Some(last) = sheet.named.last_mut() {
                last.row.is_above_header = true;
            }
            sheet.headers.push(line);
            (later, next_line, is_apart) = (Some(CsvHeader::new(row, line, reader)), None, false);
        } else if header.has_only_comments(&row) {
            sheet.comments.push(line);
        } else if let Some(mut named) = header.read_row(&row, line, reader) {
            named.row.is_apart = is_apart;
            let first_look = sheet.named.first().map(|named| named.row.style);
            is_apart &= first_look != Some(named.row.style);
            named.row.may_be_title = follows_gap || !titles.is_empty();
            sheet.named.push(named);
        }
    }
    let doubted = sheet.check_stray_rows(&first, &titles, reader);
    let titles: Vec<usize> = titles.iter().map(|(line, _)| *line).collect();
    let notes = [
        note("ignored", &titles, "above the header"),
        note("read", &sheet.headers, "as the header of the rows below"),
        note("ignored", &sheet.comments, "with only a comment"),
        note("found", &doubted, DOUBTED),
    ];
    notes.into_iter().flatten().collect()
}

impl CsvLayout {
    /// Reports errors for titles and notes that would be read as interfaces, and for interfaces above the header that
    /// would be ignored as titles. Returns the line numbers of suspicious rows that are accepted anyway.
    fn check_stray_rows(
        &self,
        first: &CsvHeader,
        titles: &[(usize, StringRecord)],
        reader: &mut DeclarationReader<'_>,
    ) -> Vec<usize> {
        let usual = UsualNameStyles::of(self.named.iter().map(|named| named.row));
        let is_sorted = self.named.iter().map(|named| &named.name).is_sorted();
        let mut doubted = Vec::new();
        for InterfaceCsvRow {
            name,
            line,
            is_marked,
            row,
        } in &self.named
        {
            if *is_marked {
                continue;
            }
            if usual.refuses(*row, is_sorted) {
                let text = format!(
                    "{name:?} looks like a title or a note; remove the row, or write '{name} if it is an interface"
                );
                reader.errors.add(*line, "", &text);
            } else if usual.is_suspicious(*row) || may_be_sum(name) {
                doubted.push(*line);
            }
        }
        for (line, row) in titles {
            let name = first.name_in(row).trim_start_matches('\'');
            let is_like_others = match NameStyle::of(name) {
                // Rows above the header such as `RIS/PACS` and `Updated,2026-01-05` must count as the sheet's titles,
                // not as interfaces.
                NameStyle::Path => first.has_settings(row) || name.starts_with(char::is_lowercase),
                NameStyle::Capitalized => false,
                look => usual.has(look) && first.has_settings(row),
            };
            if is_like_others && ordo_core::validate_interface_name(name).is_ok() {
                let text = format!(
                    "{name:?} looks like an interface, but is above the header; move or remove the row"
                );
                reader.errors.add(*line, "", &text);
            }
        }
        doubted
    }
}

fn note(verb: &str, lines: &[usize], what: &str) -> Option<String> {
    let shown: Vec<String> = lines
        .iter()
        .take(LINES_SHOWN)
        .map(usize::to_string)
        .collect();
    let noun = if lines.len() == 1 { "line" } else { "lines" };
    let more = if lines.len() > LINES_SHOWN {
        ", …"
    } else {
        ""
    };
    let rows = counted(lines.len() as u64, "row");
    (!lines.is_empty()).then(|| format!("{verb} {rows} {what} ({noun} {}{more})", shown.join(", ")))
}

/// Returns true if every cell that begins with a quotation mark also ends with one, ignoring trailing whitespace.
fn has_closed_quotes(mut text: &str, separator: u8) -> bool {
    let ends = [char::from(separator), '\n'];
    loop {
        if text.starts_with('"') {
            // Treat an escaped (doubled) quotation mark as closing and reopening the cell.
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

/// Returns true if an exported cell needs a leading apostrophe to avoid being read as a formula, placeholder, total or
/// heading.
pub(super) fn needs_apostrophe(heading: &str, text: &str) -> bool {
    text.starts_with(['=', '+', '-', '@'])
        || is_placeholder(text)
        || heading == "name" && is_sum(text)
        || ["name", heading].contains(&identifier(text).as_str())
}

fn is_placeholder(text: &str) -> bool {
    PLACEHOLDERS
        .iter()
        .any(|placeholder| placeholder.eq_ignore_ascii_case(text))
}

/// Returns the separator that a first line such as `sep=;` declares.
pub(super) fn separator_in(line: &str) -> Option<u8> {
    let line = line.trim_start_matches('"').to_ascii_lowercase();
    line.strip_prefix("sep=")?
        .bytes()
        .next()
        .filter(u8::is_ascii)
}

/// Returns the nonblank CSV rows, each with its byte offset in `text`.
pub(super) fn rows(text: &str, separator: u8) -> impl Iterator<Item = (usize, StringRecord)> {
    let csv = ReaderBuilder::new()
        .delimiter(separator)
        .has_headers(false)
        .flexible(true)
        .from_reader(text.as_bytes());
    let rows = csv.into_records().map(move |row| {
        let row = row.expect("the text is UTF-8 and in memory, and rows may have any length");
        // The parser's position points at any empty lines before the row, so skip those.
        let offset = row.position().map_or(0, |at| at.byte() as usize);
        let empty_lines = text.as_bytes()[offset..]
            .iter()
            .take_while(|byte| **byte == b'\n');
        (offset + empty_lines.count(), row)
    });
    rows.filter(|(_, row)| !row.as_slice().trim().is_empty())
}

/// Finds the first header row. Returns the separator that yields the most known settings in a header, and the number of
/// rows above the header.
fn find_header(text: &str, separators: &[u8]) -> Option<(u8, usize)> {
    let mut best = None;
    for &separator in separators {
        let head = rows(text, separator).take(HEAD_ROWS).map(|(_, row)| row);
        let candidates: Vec<_> = head.enumerate().filter(|(_, row)| has_name(row)).collect();
        let Some(known) = candidates.iter().map(|(_, row)| settings_in(row)).max() else {
            continue;
        };
        // Skip a title such as `Name,Anna` if a more plausible header follows.
        let is_valid = |row: &StringRecord| row.iter().all(|cell| CsvColumn::of(cell).is_ok());
        let first = candidates
            .iter()
            .find(|(_, row)| settings_in(row) > 0 || is_valid(row));
        let (number, _) = first.unwrap_or(&candidates[0]);
        if best.is_none_or(|(most, _)| known > most) {
            best = Some((known, (separator, *number)));
        }
    }
    best.map(|(_, found)| found)
}

fn has_name(row: &StringRecord) -> bool {
    row.len() <= COLUMNS_MAX
        && row
            .iter()
            .any(|cell| cell.trim().eq_ignore_ascii_case("name"))
}

/// Counts the cells of a row that are valid names of settings.
fn settings_in(row: &StringRecord) -> usize {
    row.iter()
        .filter(|cell| SettingKey::parse(cell).is_ok())
        .count()
}

impl CsvColumn {
    fn of(heading: &str) -> Result<Self, String> {
        let is_comment = |word: &str| COMMENTS.contains(&word.strip_suffix('s').unwrap_or(word));
        match identifier(heading).as_str() {
            "" => Ok(Self::Blank),
            "name" => Ok(Self::Name),
            text if text.starts_with('#') => Ok(Self::Ignored),
            // A heading with a dot, such as `stage.notes.KEY`, is always a setting and never a comment, even if
            // misspelled.
            text if !text.contains('.') && text.split(|c: char| !c.is_alphabetic()).any(is_comment) => {
                Ok(Self::Ignored)
            }
            _ => check_decoded(heading).and_then(|()| SettingKey::parse(heading)).map(Self::Setting).map_err(|text| {
                format!("{text}; to have a column ignored, call it `comment` or begin its heading with #")
            }),
        }
    }

    fn repeats(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Name, Self::Name) => true,
            (Self::Setting(key), Self::Setting(other)) => key.is_same(other),
            _ => false,
        }
    }

    const fn is_read(&self) -> bool {
        matches!(self, Self::Name | Self::Setting(_))
    }
}

impl CsvHeader {
    fn new(headings: StringRecord, line: usize, reader: &mut DeclarationReader<'_>) -> Self {
        let mut columns = Vec::new();
        for heading in &headings {
            let column = CsvColumn::of(heading).and_then(|column| {
                if columns.iter().any(|earlier| column.repeats(earlier)) {
                    Err("an earlier column has the same meaning".to_owned())
                } else {
                    Ok(column)
                }
            });
            columns.push(column.unwrap_or_else(|text| {
                reader
                    .errors
                    .add(line, &place(&headings, columns.len()), &text);
                CsvColumn::Ignored
            }));
        }
        Self { headings, columns }
    }

    /// Returns the nonempty cells of a row as `(index, column, trimmed text)`.
    fn cells<'a>(
        &'a self,
        row: &'a StringRecord,
    ) -> impl Iterator<Item = (usize, &'a CsvColumn, &'a str)> {
        let cells = row.iter().map(str::trim).enumerate();
        let cells = cells.filter(|(_, cell)| !cell.is_empty());
        cells.map(|(number, cell)| {
            (
                number,
                self.columns.get(number).unwrap_or(&CsvColumn::Blank),
                cell,
            )
        })
    }

    fn name_in<'a>(&'a self, row: &'a StringRecord) -> &'a str {
        let found = self
            .cells(row)
            .find(|(_, column, _)| matches!(column, CsvColumn::Name));
        found.map_or("", |(.., cell)| cell)
    }

    fn has_settings(&self, row: &StringRecord) -> bool {
        self.cells(row)
            .any(|(_, column, _)| matches!(column, CsvColumn::Setting(_)))
    }

    fn has_only_comments(&self, row: &StringRecord) -> bool {
        self.cells(row)
            .all(|(_, column, _)| matches!(column, CsvColumn::Ignored))
    }

    fn is_repeated_by(&self, row: &StringRecord) -> bool {
        row.iter()
            .map(identifier)
            .eq(self.headings.iter().map(identifier))
    }

    /// Declares the interface that a row describes. If the row is malformed or lacks a valid name, records an error and
    /// returns `None`.
    fn read_row(
        &self,
        row: &StringRecord,
        line: usize,
        reader: &mut DeclarationReader<'_>,
    ) -> Option<InterfaceCsvRow> {
        if let Err((place, text)) = self.check_row(row) {
            reader.errors.add(line, &place, &text);
            return None;
        }
        let mut name = "";
        let mut own = Vec::new();
        for (number, column, cell) in self.cells(row) {
            let text = cell.strip_prefix('\'').unwrap_or(cell);
            match column {
                _ if text.is_empty() => {}
                CsvColumn::Name => name = text,
                CsvColumn::Setting(key) => own.push(SettingEntry {
                    key: key.clone(),
                    text: text.to_owned(),
                    line,
                    place: place(&self.headings, number),
                }),
                CsvColumn::Blank => {
                    let text = format!(
                        "{text:?} is in a column without a heading; quote values that contain the separator"
                    );
                    reader
                        .errors
                        .add(line, &place(&self.headings, number), &text);
                }
                CsvColumn::Ignored => {}
            }
        }
        let invalid = match name {
            "" => Some("the interface has no name".to_owned()),
            _ => ordo_core::validate_interface_name(name)
                .err()
                .map(|error| error.to_string()),
        };
        if let Some(text) = invalid {
            reader.errors.add(line, "", &format!("{text}; {IF_NOTE}"));
            return None;
        }
        let named = InterfaceCsvRow {
            name: name.to_owned(),
            line,
            is_marked: self.name_in(row).starts_with('\''),
            row: RowFeatures {
                style: NameStyle::of(name),
                has_settings: !own.is_empty(),
                ..RowFeatures::default()
            },
        };
        match_case(&mut own, reader);
        let mut entries = Vec::new();
        extend(&mut entries, own);
        reader.declare(name, line, entries);
        Some(named)
    }

    /// Checks a row's length, and that it has no cell that could not be decoded or looks like a placeholder, total or
    /// heading. The error is `(column label, message)`.
    fn check_row(&self, row: &StringRecord) -> Result<(), (String, String)> {
        if row.len() > COLUMNS_MAX {
            let text = format!(
                "the row has {} columns; allowed: at most {COLUMNS_MAX}",
                row.len()
            );
            return Err((String::new(), text));
        }
        let needed = self
            .columns
            .iter()
            .rposition(CsvColumn::is_read)
            .map_or(0, |last| last + 1);
        if row.len() < needed {
            let text = format!(
                "the row ends after column {}, and the header has {needed} columns; {IF_NOTE}",
                row.len()
            );
            return Err((String::new(), text));
        }
        for (number, column, cell) in self.cells(row) {
            if !matches!(column, CsvColumn::Ignored) {
                check_decoded(cell).map_err(|text| {
                    (place(&self.headings, number), format!("{text}; {IF_NOTE}"))
                })?;
            }
        }
        for (number, column, cell) in self
            .cells(row)
            .filter(|(_, column, cell)| column.is_read() && !cell.starts_with('\''))
        {
            let lists_headers = matches!(column, CsvColumn::Setting(key) if key.lists_headers());
            let what = if is_placeholder(cell) || matches!(column, CsvColumn::Name) && is_sum(cell)
            {
                "a placeholder or a row of sums"
            } else if cell.eq_ignore_ascii_case("name") && !lists_headers
                || identifier(cell) == identifier(&self.headings[number])
            {
                "a part of an incomplete header"
            } else {
                continue;
            };
            let text =
                format!("{cell:?} looks like {what}; remove it, or write '{cell} if it is a name");
            return Err((place(&self.headings, number), text));
        }
        Ok(())
    }
}

/// Matches stage and destination names in headings case-insensitively, so that `STAGE.CHECK.LEASE_MS` refers to the
/// row's stage `check`.
fn match_case(own: &mut [SettingEntry], reader: &mut DeclarationReader<'_>) {
    if own.iter().all(|entry| entry.key.field().is_some()) {
        return;
    }
    let mut config = settings::defaults();
    for entry in own
        .iter()
        .filter(|entry| matches!(entry.key.field(), Some("stages" | "destinations")))
    {
        // Ignore errors here; they are reported when the interface is declared.
        let _ = entry.key.set(&mut config, &entry.text);
    }
    for at in 0..own.len() {
        let written = own[at].key.clone();
        own[at].key.match_case(&config);
        let entry = &own[at];
        if entry.key != written && own.iter().filter(|other| other.key == entry.key).count() > 1 {
            reader.errors.add(
                entry.line,
                &entry.place,
                "another column has the same meaning",
            );
        }
    }
}

/// Labels a column for an error message, by its heading or else by its 1-based number.
fn place(header: &StringRecord, number: usize) -> String {
    match header.get(number).map_or("", str::trim) {
        "" => format!("column {}", number + 1),
        heading => format!("column {heading}"),
    }
}
