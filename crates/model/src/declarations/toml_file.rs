//! Reads TOML: `[template.NAME]` tables, and `[[interface]]` tables that may name one of them.

use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;

use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use toml::Spanned;

use super::{Entry, Lines, Reader, extend};
use crate::settings::{Key, literals};

/// Most settings of a template or an interface with those that it inherits: several times as many as there are.
const ENTRIES_MAX: usize = 2_000;

/// Most tables, keys and array items in a file. The parser builds the whole document first, at up to 1.3 KB for each, so
/// a limit on bytes would not do: 30 MB of `1,` take 8 GB.
const ITEMS_MAX: usize = 1_000_000;

type Table = Vec<(Spanned<String>, Node)>;

/// A TOML value whose keys know their positions. Reading it by hand finds all errors, where serde stops at the first.
enum Node {
    /// A string, an integer or a Boolean.
    Text(String),
    Float,
    Array(Vec<Node>),
    Table(Table),
}

struct File<'a, 'b> {
    lines: Lines,
    templates: BTreeMap<String, Vec<Rc<Entry>>>,
    reader: &'a mut Reader<'b>,
}

/// Reads the interfaces of a file.
pub(super) fn read(text: &str, reader: &mut Reader<'_>) {
    let items = count_items(text);
    if items > ITEMS_MAX {
        let text = format!(
            "the file is too large to parse: it has {items} tables, keys and array items; allowed: {ITEMS_MAX}; \
             split it, or use templates or CSV"
        );
        return reader.errors.add(0, "", &text);
    }
    let lines = Lines::of(text);
    let mut root = match toml::from_str(text) {
        Ok(Node::Table(root)) => root,
        Ok(_) => unreachable!("a TOML document is a table"),
        Err(error) => {
            let line = error.span().map_or(0, |span| lines.at(span.start));
            let message = error.message().trim().replace('\n', "; ");
            let written = text.lines().nth(line.saturating_sub(1)).unwrap_or_default();
            let is_unquoted = written.split_once('=').is_some_and(|(_, value)| {
                value.contains(char::is_alphabetic) && !value.contains(['"', '\''])
            });
            let hint = if is_unquoted && !message.starts_with("duplicate") {
                "; names, durations and sizes need quotes, such as \"30d\""
            } else {
                ""
            };
            return reader
                .errors
                .add(line, "", &format!("invalid TOML: {message}{hint}"));
        }
    };
    let mut file = File {
        lines,
        templates: BTreeMap::new(),
        reader,
    };
    root.sort_by_key(|(key, _)| key.get_ref() != "template");
    for (key, node) in &root {
        let line = file.line(key);
        match (key.get_ref().as_str(), node) {
            ("template", Node::Table(templates)) => {
                for (name, node) in templates {
                    file.template(name, node);
                }
            }
            ("interface", Node::Array(interfaces)) => {
                for node in interfaces {
                    file.interface(line, node);
                }
            }
            (key, _) => file.error(line, key, "expected [template.NAME] or [[interface]]"),
        }
    }
}

/// Counts tables, keys and array items by their punctuation outside of strings and comments, without parsing.
fn count_items(text: &str) -> usize {
    let mut rest = text.as_bytes();
    let mut count = 0;
    while let [byte, after @ ..] = rest {
        count += usize::from(b"=,.[{".contains(byte));
        rest = match byte {
            b'#' => &rest[rest.iter().take_while(|byte| **byte != b'\n').count()..],
            b'"' | b'\'' => after_string(rest),
            b'[' => rest.strip_prefix(b"[[interface]]").unwrap_or(after),
            _ => after,
        };
    }
    count
}

/// Skips the string that `text` begins with.
fn after_string(text: &[u8]) -> &[u8] {
    let quote = text[0];
    let width = if text.starts_with(&[quote; 3]) { 3 } else { 1 };
    let (delimiter, mut rest) = text.split_at(width);
    while !rest.starts_with(delimiter) {
        rest = match rest {
            [b'\\', _, after @ ..] if quote == b'"' => after,
            [_, after @ ..] => after,
            [] => return rest,
        };
    }
    // A string of several lines may have quotes of its own just before its delimiter.
    &rest[rest.iter().take_while(|byte| **byte == quote).count()..]
}

impl File<'_, '_> {
    fn line(&self, key: &Spanned<String>) -> usize {
        self.lines.at(key.span().start)
    }

    fn error(&mut self, line: usize, key: &str, text: &str) {
        self.reader.errors.add(line, &format!("key {key}"), text);
    }

    fn template(&mut self, name: &Spanned<String>, node: &Node) {
        let line = self.line(name);
        let Node::Table(table) = node else {
            return self.error(line, name.get_ref(), "expected a table: [template.NAME]");
        };
        let entries = self.entries(table.iter());
        self.reader.resolve(line, entries.clone());
        self.templates.insert(name.get_ref().clone(), entries);
    }

    fn interface(&mut self, line_of_first: usize, node: &Node) {
        if self.reader.is_finished() {
            return;
        }
        let Node::Table(table) = node else {
            return self.error(line_of_first, "interface", "expected tables: [[interface]]");
        };
        let (name, line) = match (find(table, "name"), table.first()) {
            (Some((key, Node::Text(name))), _) => (name.as_str(), self.line(key)),
            (_, Some((key, _))) => ("", self.line(key)),
            (_, None) => {
                return self
                    .reader
                    .errors
                    .add(0, "", "an [[interface]] table is empty");
            }
        };
        let entries = self.entries(table.iter().filter(|(key, _)| key.get_ref() != "name"));
        self.reader.declare(name, line, entries);
    }

    /// The settings of a table, after those of its template.
    fn entries<'t>(
        &mut self,
        table: impl Iterator<Item = &'t (Spanned<String>, Node)>,
    ) -> Vec<Rc<Entry>> {
        let mut entries = Vec::new();
        let mut own = Vec::new();
        let mut line = 0;
        for (key, node) in table {
            line = self.line(key);
            match (key.get_ref().as_str(), node) {
                ("template", Node::Text(name)) => match self.templates.get(name) {
                    Some(inherited) => entries.clone_from(inherited),
                    None => {
                        let text = format!(
                            "no template {name:?} is defined; a template can only use one above it"
                        );
                        self.error(line, "template", &text);
                    }
                },
                ("template", _) => {
                    self.error(line, "template", "expected the name of one template")
                }
                (key, node) => self.setting(key, line, node, &mut own),
            }
        }
        if entries.len() + own.len() > ENTRIES_MAX {
            let text = format!("the table and its templates have more than {ENTRIES_MAX} settings");
            self.reader.errors.add(line, "", &text);
            return Vec::new();
        }
        extend(&mut entries, own);
        entries
    }

    fn setting(&mut self, path: &str, line: usize, node: &Node, own: &mut Vec<Entry>) {
        if let Node::Table(table) = node
            && !table.is_empty()
        {
            for (key, node) in table {
                self.setting(
                    &format!("{path}.{}", key.get_ref()),
                    self.line(key),
                    node,
                    own,
                );
            }
            return;
        }
        let entry = Key::parse(path).and_then(|key| {
            let text = match (node, key.field()) {
                (Node::Text(text), _) => text.trim().to_owned(),
                (Node::Array(items), Some("stages")) => self.parts("stage", items, own)?,
                (Node::Array(items), Some("destinations")) => {
                    self.parts("destination", items, own)?
                }
                (Node::Array(items), _) if key.lists_headers() => literals(&strings(items)?),
                (Node::Float, _) => {
                    return Err(
                        "expected a whole number, without a point or an exponent".to_owned()
                    );
                }
                _ => return Err("expected a single value".to_owned()),
            };
            if own
                .iter()
                .take(ENTRIES_MAX)
                .any(|earlier| earlier.key.is_same(&key))
            {
                return Err("an earlier key has the same meaning".to_owned());
            }
            Ok(Entry {
                key,
                text,
                line,
                place: format!("key {path}"),
            })
        });
        match entry {
            Ok(entry) => own.push(entry),
            Err(text) => self.error(line, path, &text),
        }
    }

    /// The text of a list of stages or destinations. The settings of items that are tables become entries of their own.
    fn parts(
        &mut self,
        kind: &str,
        items: &[Node],
        own: &mut Vec<Entry>,
    ) -> Result<String, String> {
        let expected = || format!("each {kind} must be a string, or a table with a `name`");
        let mut texts = Vec::new();
        for item in items {
            let table = match item {
                Node::Text(text) if !text.trim().is_empty() => {
                    texts.push(text.as_str());
                    continue;
                }
                Node::Table(table) => table,
                _ => return Err(expected()),
            };
            let Some((_, Node::Text(name))) = find(table, "name") else {
                return Err(expected());
            };
            let valid = ordo_core::validate_name("name", name, ordo_core::limits::NAME_BYTES_MAX);
            valid.map_err(|error| error.to_string())?;
            for (key, node) in table.iter().filter(|(key, _)| key.get_ref() != "name") {
                self.setting(
                    &format!("{kind}.{name}.{}", key.get_ref()),
                    self.line(key),
                    node,
                    own,
                );
            }
            texts.push(name.as_str());
        }
        Ok(texts.join(";"))
    }
}

fn find<'a>(table: &'a Table, wanted: &str) -> Option<&'a (Spanned<String>, Node)> {
    table.iter().find(|(key, _)| key.get_ref() == wanted)
}

fn strings(items: &[Node]) -> Result<Vec<String>, String> {
    let text = |item: &Node| match item {
        Node::Text(text) => Ok(text.clone()),
        _ => Err("expected a list of strings".to_owned()),
    };
    items.iter().map(text).collect()
}

impl<'de> Deserialize<'de> for Node {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(NodeVisitor)
    }
}

struct NodeVisitor;

impl<'de> Visitor<'de> for NodeVisitor {
    type Value = Node;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a TOML value")
    }

    fn visit_bool<E>(self, value: bool) -> Result<Node, E> {
        Ok(Node::Text(value.to_string()))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Node, E> {
        Ok(Node::Text(value.to_string()))
    }

    fn visit_f64<E>(self, _: f64) -> Result<Node, E> {
        Ok(Node::Float)
    }

    fn visit_str<E>(self, value: &str) -> Result<Node, E> {
        Ok(Node::Text(value.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<Node, A::Error> {
        let items = std::iter::from_fn(|| access.next_element::<Node>().transpose());
        items.collect::<Result<_, _>>().map(Node::Array)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Node, A::Error> {
        let mut table = Table::new();
        // The parser passes a date as a table whose key has no position.
        let is_date = |_: A::Error| {
            <A::Error as serde::de::Error>::custom(
                "no setting takes a date or a time of day; quote it if it is a name",
            )
        };
        while let Some(key) = access.next_key().map_err(is_date)? {
            table.push((key, access.next_value()?));
        }
        Ok(Node::Table(table))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::declarations::{self, Format};

    #[test]
    fn punctuation_in_strings_and_comments_is_no_item() {
        for (text, items) in [
            (
                "[[interface]]\nname = 'a.b' # it's, a.\nstage.s.lease = 1",
                5,
            ),
            (r#"a = ["", "\",", '\', 1]"#, 5),
            (r#"a = ["""",'"""", ''',''', {b = 1}]"#, 6),
            ("a = 'open, ", 1),
        ] {
            assert_eq!(count_items(text), items, "{text}");
        }
    }

    #[test]
    fn a_file_with_too_many_items_is_refused_before_it_is_parsed() {
        let text = format!("a = [{}]", "1,".repeat(ITEMS_MAX));
        let errors = declarations::read(text.as_bytes(), Format::Toml, "").unwrap_err();
        let expected = "it has 1000002 tables, keys and array items; allowed: 1000000";
        assert!(errors.to_string().contains(expected), "{errors}");
    }
}
