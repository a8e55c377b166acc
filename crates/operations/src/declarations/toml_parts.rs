//! Splits a TOML file into parts that can be parsed one at a time: each interface, and the rest with the templates.
//!
//! The parser builds a whole document in memory, at up to 1.3 KB for each table, key and array item. Parsed at once, a
//! valid file of 32 MiB would take 3 GB, and 30 MB of `1,` would take 8 GB. The lexer does not allocate, so it is used
//! first to find the parts and count their items.
//!
//! Splitting validates nothing. Every byte of the file goes to exactly one part, and the parser finds the errors there.

use std::mem::take;
use std::ops::Range;

use toml_parser::Source;
use toml_parser::lexer::{Token, TokenKind};

use super::INTERFACES_MAX;

/// The usual spelling of the table header that begins an interface.
const HEADER: &str = "[[interface]]";

/// A TOML file, split into parts that can be parsed separately.
#[derive(Default)]
pub(super) struct TomlParts {
    /// Everything outside the interfaces, such as templates.
    pub(super) rest: TomlPart,
    /// One part per interface, in file order. Splitting stops once the limit on interfaces is exceeded.
    pub(super) interfaces: Vec<TomlPart>,
}

/// Byte ranges of a file that together form one TOML document.
#[derive(Default)]
pub(super) struct TomlPart {
    /// The part's byte ranges in the file, in ascending order. An interface has several ranges if a template lies
    /// between its TOML tables.
    ranges: Vec<Range<usize>>,
    /// The number of tables, keys and array items, estimated from the punctuation.
    pub(super) items: usize,
    /// True if the part is an element of the inline array `interface = [...]`.
    is_inline: bool,
}

/// The text of one part as a standalone TOML document, with a mapping back to offsets in the file.
pub(super) struct TomlPartDocument {
    pub(super) text: String,
    /// For each range of the part: `(start in text, start in the file)`.
    starts: Vec<(usize, usize)>,
}

/// The section of the TOML file that the lexer is currently in.
#[derive(Clone, Copy, PartialEq)]
enum TomlSection {
    /// The top-level keys before the first table header.
    Root,
    /// The value of `interface = [...]`.
    InlineArray,
    /// A TOML table that belongs to the most recently declared interface.
    Interface,
    OtherTable,
}

struct Splitter {
    parts: TomlParts,
    place: TomlSection,
    /// True if the key `interface` is defined other than by `[[interface]]`. Later `[[interface]]` headers then stay in
    /// `parts.rest`, where the parser reports the conflict.
    is_key_taken: bool,
    /// The offset of the text that is not yet assigned to a part (`start`), and the number of items in that text
    /// (`items`).
    start: usize,
    items: usize,
}

impl TomlParts {
    pub(super) fn of(text: &str) -> Self {
        let mut splitter = Splitter {
            parts: Self::default(),
            place: TomlSection::Root,
            is_key_taken: false,
            start: 0,
            items: 0,
        };
        let mut depth = 0_usize;
        let mut is_line_start = true;
        for token in tokens(text) {
            let span = token.span();
            let line = &text[span.start()..];
            // No value can look like `[[interface]]`, so treat that as a header at any depth. An unclosed bracket then
            // cannot swallow the following interfaces.
            if is_line_start && (depth == 0 || line.starts_with(HEADER)) {
                depth = 0;
                if token.kind() == TokenKind::LeftSquareBracket
                    || splitter.place == TomlSection::Root
                {
                    splitter.begin_line(line, span.start());
                }
            }
            is_line_start = token.kind() == TokenKind::Newline;
            match token.kind() {
                TokenKind::LeftSquareBracket | TokenKind::LeftCurlyBracket => {
                    depth += 1;
                    splitter.items += 1;
                }
                TokenKind::RightSquareBracket | TokenKind::RightCurlyBracket => {
                    depth = depth.saturating_sub(1);
                }
                TokenKind::Equals | TokenKind::Comma | TokenKind::Dot => splitter.items += 1,
                _ => continue,
            }
            if splitter.place == TomlSection::InlineArray {
                splitter.split_array(token, depth);
            }
            if splitter.parts.has_too_many_interfaces() {
                break;
            }
        }
        splitter.assign(text.len(), splitter.place == TomlSection::Interface);
        splitter.parts
    }

    /// Returns true if the file exceeds the limit on interfaces. One extra part is allowed, because a trailing comma in
    /// an inline array produces an empty part.
    pub(super) fn has_too_many_interfaces(&self) -> bool {
        self.interfaces.len() > INTERFACES_MAX + 1
    }
}

impl Splitter {
    /// Updates the current section at a line that holds a table header or a top-level key. `line` is the rest of the
    /// file from offset `start`.
    fn begin_line(&mut self, line: &str, start: usize) {
        let words = first_words(line);
        if words[0] == "[" {
            self.assign(start, self.place == TomlSection::Interface);
            self.place = TomlSection::OtherTable;
        }
        match words {
            ["[", "[", "interface", "]"] if !self.is_key_taken => {
                self.parts.interfaces.push(TomlPart::default());
                self.place = TomlSection::Interface;
            }
            ["[", "interface", ..] | ["[", "[", "interface", _] => {
                if self.is_key_taken || self.parts.interfaces.is_empty() {
                    self.is_key_taken = true;
                } else {
                    self.place = TomlSection::Interface;
                }
            }
            ["interface", after @ ..] => {
                self.is_key_taken = true;
                if after.starts_with(&["=", "["]) {
                    self.place = TomlSection::InlineArray;
                }
            }
            _ => {}
        }
    }

    /// Splits the inline array into one part per element, including the element's comma. `depth` is the bracket depth
    /// after `token`.
    fn split_array(&mut self, token: Token, depth: usize) {
        let end = match (token.kind(), depth) {
            (TokenKind::LeftSquareBracket, 1) => return self.assign(token.span().end(), false),
            (TokenKind::Comma, 1) => token.span().end(),
            (TokenKind::RightSquareBracket | TokenKind::RightCurlyBracket, 0) => {
                self.place = TomlSection::Root;
                token.span().start()
            }
            _ => return,
        };
        self.parts.interfaces.push(TomlPart {
            is_inline: true,
            ..TomlPart::default()
        });
        self.assign(end, true);
    }

    /// Assigns the unassigned text up to `end` to the last interface if `is_of_interface` is set, and otherwise to
    /// `parts.rest`.
    fn assign(&mut self, end: usize, is_of_interface: bool) {
        let part = match self.parts.interfaces.last_mut() {
            Some(last) if is_of_interface => last,
            _ => &mut self.parts.rest,
        };
        match part.ranges.last_mut() {
            Some(last) if last.end == self.start => last.end = end,
            _ => part.ranges.push(self.start..end),
        }
        part.items += take(&mut self.items);
        self.start = end;
    }
}

impl TomlPart {
    /// Returns the offset in the file at which the part begins.
    pub(super) fn start(&self) -> usize {
        self.ranges.first().map_or(0, |range| range.start)
    }

    pub(super) fn document(&self, file: &str) -> TomlPartDocument {
        let (opening, closing) = if self.is_inline {
            ("interface = [", "]")
        } else {
            ("", "")
        };
        let mut text = opening.to_owned();
        let mut starts = Vec::new();
        for range in &self.ranges {
            starts.push((text.len(), range.start));
            text.push_str(&file[range.clone()]);
        }
        text.push_str(closing);
        TomlPartDocument { text, starts }
    }
}

impl TomlPartDocument {
    /// Converts an offset in the document to an offset in the file.
    pub(super) fn offset_in_file(&self, offset: usize) -> usize {
        let begun = self.starts.partition_point(|(start, _)| *start <= offset);
        let (start, start_in_file) = self.starts[begun.saturating_sub(1)];
        start_in_file + offset.saturating_sub(start)
    }
}

fn tokens(text: &str) -> impl Iterator<Item = Token> {
    let all = Source::new(text).lex();
    all.filter(|token| !matches!(token.kind(), TokenKind::Whitespace | TokenKind::Comment))
}

/// Returns the first four tokens of `text` verbatim, except that a quoted or escaped `interface` key is decoded.
fn first_words(text: &str) -> [&str; 4] {
    let source = Source::new(text);
    let mut words = tokens(text).filter_map(|token| source.get(token));
    std::array::from_fn(|_| {
        words.next().map_or("", |word| {
            let mut key = String::new();
            if word.as_str().starts_with(['"', '\'']) {
                word.decode_key(&mut key, &mut ());
            }
            match key.as_str() {
                "interface" => "interface",
                _ => word.as_str(),
            }
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(file: &str) -> Vec<String> {
        let parts = TomlParts::of(file);
        let all = [&parts.rest].into_iter().chain(&parts.interfaces);
        all.map(|part| part.document(file).text).collect()
    }

    #[test]
    fn punctuation_in_strings_and_comments_is_no_item() {
        for (text, items) in [
            ("[a]\nname = 'a.b' # it's, a.\nstage.s.lease = 1", 5),
            (r#"a = ["", "\",", '\', 1]"#, 5),
            (r#"a = ["""",'"""", ''',''', {b = 1}]"#, 6),
            ("a = 'open, ", 1),
        ] {
            assert_eq!(TomlParts::of(text).rest.items, items, "{text}");
        }
    }

    #[test]
    fn an_interface_has_its_tables_wherever_they_stand() {
        let first = "[[interface]]\na = '''\n[[interface]]\n'''\nb = [\n[1],\n]\n";
        let template = "[template.t]\ninterface = 1\n";
        let table = "[interface.stage.s]\r\n";
        let second = "[[ \"interf\\u0061ce\" ]] # another\n[['interface'.stages]]";
        assert_eq!(
            texts(&[first, template, table, second].concat()),
            [template, &[first, table].concat(), second]
        );
    }

    #[test]
    fn an_inline_array_is_split_at_its_own_commas() {
        assert_eq!(
            texts("interface = [{ a = [1, 2], b = 3 }, # ],\n{}]\nc = [4, 5]"),
            [
                "interface = []\nc = [4, 5]",
                "interface = [{ a = [1, 2], b = 3 },]",
                "interface = [ # ],\n{}]"
            ]
        );
    }
}
