//! Reads interface declarations from TOML: `[template.NAME]` tables, and `[[interface]]` tables that may each refer to
//! a template.

use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;

use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use toml::Spanned;

use super::toml_parts::{TomlPartDocument, TomlParts};
use super::{DeclarationReader, FileErrors, LineIndex, SettingEntry, extend, too_many_interfaces};
use crate::settings::{KEY_BYTES_MAX, SettingKey, literals};

/// Maximum number of settings in a template or interface, including inherited ones. This is several times the number of
/// settings that exist.
const ENTRIES_MAX: usize = 2_000;

/// Maximum numbers of tables, keys and array items within one interface, and outside all interfaces. These limits bound
/// the parser's memory.
const INTERFACE_ITEMS_MAX: usize = 10_000;
const OTHER_ITEMS_MAX: usize = 1_000_000;

/// The entries of a TOML table, in the order of the file.
type Table = Vec<(Spanned<String>, TomlValue)>;

/// A TOML value whose keys carry their source positions. Walking this tree by hand reports all errors, whereas a serde
/// derive would stop at the first.
enum TomlValue {
    /// A string, integer or boolean, converted to text.
    Text(String),
    Float,
    Array(Vec<TomlValue>),
    Table(Table),
}

/// Reads the templates and interfaces in one separately parsed part of a TOML file.
struct TomlPartReader<'a, 'b> {
    lines: &'a LineIndex<'a>,
    document: &'a TomlPartDocument,
    templates: &'a mut BTreeMap<String, Vec<Rc<SettingEntry>>>,
    reader: &'a mut DeclarationReader<'b>,
}

/// Reads the interfaces of a TOML file into `reader`.
pub(super) fn read(text: &str, reader: &mut DeclarationReader<'_>) {
    let lines = LineIndex::of(text);
    let parts = TomlParts::of(text);
    if let Err((line, error)) = check_sizes(&parts, &lines) {
        return reader.errors.add(line, "", &error);
    }
    let mut templates = BTreeMap::new();
    for part in [&parts.rest].into_iter().chain(&parts.interfaces) {
        if reader.is_finished() {
            return;
        }
        let mut file = TomlPartReader {
            lines: &lines,
            document: &part.document(text),
            templates: &mut templates,
            reader,
        };
        match toml::from_str(&file.document.text) {
            Ok(TomlValue::Table(root)) => file.root(root),
            Ok(_) => unreachable!("a TOML document is a table"),
            Err(error) => return file.syntax_error(text, &error),
        }
    }
}

/// Rejects a file that is too large to parse. The error is `(line, message)`.
fn check_sizes(parts: &TomlParts, lines: &LineIndex<'_>) -> Result<(), (usize, String)> {
    if parts.has_too_many_interfaces() {
        return Err((0, too_many_interfaces()));
    }
    let items = parts.rest.items;
    if items > OTHER_ITEMS_MAX {
        let text = format!(
            "the file is too large to parse: it has {items} tables, keys and array items outside of its interfaces; \
             allowed: {OTHER_ITEMS_MAX}; split it"
        );
        return Err((0, text));
    }
    let mut interfaces = parts.interfaces.iter();
    let Some(large) = interfaces.find(|part| part.items > INTERFACE_ITEMS_MAX) else {
        return Ok(());
    };
    let text = format!(
        "the interface is too large to parse: it has {} tables, keys and array items; allowed: \
         {INTERFACE_ITEMS_MAX}; begin each interface with [[interface]]",
        large.items
    );
    Err((lines.at(large.start()), text))
}

impl TomlPartReader<'_, '_> {
    fn root(&mut self, mut root: Table) {
        root.sort_by_key(|(key, _)| key.get_ref() != "template");
        for (key, node) in &root {
            let line = self.line(key);
            match (key.get_ref().as_str(), node) {
                ("template", TomlValue::Table(templates)) => {
                    for (name, node) in templates {
                        self.template(name, node);
                    }
                }
                ("interface", TomlValue::Array(interfaces)) => {
                    for node in interfaces {
                        self.interface(line, node);
                    }
                }
                (key, _) => self.error(line, key, "expected [template.NAME] or [[interface]]"),
            }
        }
    }

    /// Reports a syntax error and discards all other errors, which may only be consequences of it. `text` is the whole
    /// file.
    fn syntax_error(&mut self, text: &str, error: &toml::de::Error) {
        let line = error.span().map_or(0, |span| self.line_at(span.start));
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
        let errors = &mut self.reader.errors;
        *errors = FileErrors::default();
        errors.add(line, "", &format!("invalid TOML: {message}{hint}"));
    }

    fn line(&self, key: &Spanned<String>) -> usize {
        self.line_at(key.span().start)
    }

    fn line_at(&self, offset: usize) -> usize {
        self.lines.at(self.document.offset_in_file(offset))
    }

    fn error(&mut self, line: usize, key: &str, text: &str) {
        self.reader.errors.add(line, &format!("key {key}"), text);
    }

    fn template(&mut self, name: &Spanned<String>, node: &TomlValue) {
        let line = self.line(name);
        let TomlValue::Table(table) = node else {
            return self.error(line, name.get_ref(), "expected a table: [template.NAME]");
        };
        let entries = self.entries(table.iter());
        self.reader.resolve(line, entries.clone());
        self.templates.insert(name.get_ref().clone(), entries);
    }

    fn interface(&mut self, line_of_array: usize, node: &TomlValue) {
        let TomlValue::Table(table) = node else {
            return self.error(line_of_array, "interface", "expected tables: [[interface]]");
        };
        let (name, line) = match (find(table, "name"), table.first()) {
            (Some((key, TomlValue::Text(name))), _) => (name.as_str(), self.line(key)),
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

    /// Returns the settings of a table, preceded by the settings that it inherits from its template.
    fn entries<'t>(
        &mut self,
        table: impl Iterator<Item = &'t (Spanned<String>, TomlValue)>,
    ) -> Vec<Rc<SettingEntry>> {
        let mut entries = Vec::new();
        let mut own = Vec::new();
        let mut line = 0;
        for (key, node) in table {
            line = self.line(key);
            match (key.get_ref().as_str(), node) {
                ("template", TomlValue::Text(name)) => match self.templates.get(name) {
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

    fn setting(&mut self, path: &str, line: usize, node: &TomlValue, own: &mut Vec<SettingEntry>) {
        if let TomlValue::Table(table) = node
            && !table.is_empty()
            && path.len() <= KEY_BYTES_MAX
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
        let entry = SettingKey::parse(path).and_then(|key| {
            let text = match (node, key.field()) {
                (TomlValue::Text(text), _) => text.trim().to_owned(),
                (TomlValue::Array(items), Some("stages")) => self.parts("stage", items, own)?,
                (TomlValue::Array(items), Some("destinations")) => {
                    self.parts("destination", items, own)?
                }
                (TomlValue::Array(items), _) if key.lists_headers() => literals(&strings(items)?),
                (TomlValue::Float, _) => {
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
            Ok(SettingEntry {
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

    /// Converts an array of stages or destinations to the text form, joined by `;`. The settings of items that are
    /// tables are appended to `own` as separate entries.
    fn parts(
        &mut self,
        kind: &str,
        items: &[TomlValue],
        own: &mut Vec<SettingEntry>,
    ) -> Result<String, String> {
        let expected = || format!("each {kind} must be a string, or a table with a `name`");
        let mut texts = Vec::new();
        for item in items {
            let table = match item {
                TomlValue::Text(text) if !text.trim().is_empty() => {
                    texts.push(text.as_str());
                    continue;
                }
                TomlValue::Table(table) => table,
                _ => return Err(expected()),
            };
            let Some((_, TomlValue::Text(name))) = find(table, "name") else {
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

fn find<'a>(table: &'a Table, wanted: &str) -> Option<&'a (Spanned<String>, TomlValue)> {
    table.iter().find(|(key, _)| key.get_ref() == wanted)
}

fn strings(items: &[TomlValue]) -> Result<Vec<String>, String> {
    let text = |item: &TomlValue| match item {
        TomlValue::Text(text) => Ok(text.clone()),
        _ => Err("expected a list of strings".to_owned()),
    };
    items.iter().map(text).collect()
}

impl<'de> Deserialize<'de> for TomlValue {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(NodeVisitor)
    }
}

struct NodeVisitor;

impl<'de> Visitor<'de> for NodeVisitor {
    type Value = TomlValue;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a TOML value")
    }

    fn visit_bool<E>(self, value: bool) -> Result<TomlValue, E> {
        Ok(TomlValue::Text(value.to_string()))
    }

    fn visit_i64<E>(self, value: i64) -> Result<TomlValue, E> {
        Ok(TomlValue::Text(value.to_string()))
    }

    fn visit_f64<E>(self, _: f64) -> Result<TomlValue, E> {
        Ok(TomlValue::Float)
    }

    fn visit_str<E>(self, value: &str) -> Result<TomlValue, E> {
        Ok(TomlValue::Text(value.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<TomlValue, A::Error> {
        let items = std::iter::from_fn(|| access.next_element::<TomlValue>().transpose());
        items.collect::<Result<_, _>>().map(TomlValue::Array)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<TomlValue, A::Error> {
        let mut table = Table::new();
        // The parser represents a date as a table whose key has no position, so reading that key fails.
        let is_date = |_: A::Error| {
            <A::Error as serde::de::Error>::custom(
                "no setting takes a date or a time of day; quote it if it is a name",
            )
        };
        while let Some(key) = access.next_key().map_err(is_date)? {
            table.push((key, access.next_value()?));
        }
        // The parser yields the keys sorted by name.
        table.sort_by_key(|(key, _)| key.span().start);
        Ok(TomlValue::Table(table))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::declarations::{self, Format, INTERFACES_MAX};

    fn error(text: &str) -> String {
        let errors = declarations::read(text.as_bytes(), Format::Toml, "").unwrap_err();
        errors.to_string()
    }

    #[test]
    fn a_template_can_use_one_above_it_whatever_their_names() {
        for templates in [
            "[template.ward]\nwindow = 10\n[template.icu]\ntemplate = 'ward'",
            "template = { ward = { window = 10 }, icu = { template = 'ward' } }",
            "[template]\nward.window = 10\nicu.template = 'ward'\nward.stages = 's'",
            "[template.ward]\nwindow = 10\nstages = 's'\n[template.icu]\ntemplate = 'ward'\n\
             [template.ward.stage.s]\nlease_ms = '5s'",
        ] {
            let text = format!("{templates}\n[[interface]]\nname = 'a'\ntemplate = 'icu'");
            let file = declarations::read(text.as_bytes(), Format::Toml, "").unwrap();
            assert_eq!(file.interfaces[0].config.window, 10, "{text}");
        }
    }

    #[test]
    fn errors_follow_the_order_of_the_file() {
        for (text, expected) in [
            (
                "[template.ward]\ntemplate = 'icu'\n[template.icu]\nwindow = 10",
                "line 2, key template: no template \"icu\"",
            ),
            (
                "[[interface]]\nname = 'a'\nsilence_ms = '1h'\nexpect_every = '2h'",
                "line 4, key expect_every: an earlier key has the same meaning",
            ),
            (
                "[[interface]]\nwindow = 10\nbacklog = 20",
                "line 2: the interface has no name",
            ),
        ] {
            let error = error(text);
            assert!(error.starts_with(expected), "{text}: {error}");
        }
    }

    #[test]
    fn a_part_with_too_many_items_is_refused_before_it_is_parsed() {
        let rest = format!("a = [{}]", ",".repeat(OTHER_ITEMS_MAX));
        let interface = format!("\n[[interface]]\n{}", "=".repeat(INTERFACE_ITEMS_MAX));
        let array = format!("interface = [{}]", ",".repeat(2 * INTERFACES_MAX));
        for (text, expected) in [
            (rest, "it has 1000002 tables, keys and array items outside"),
            (interface, "line 2: the interface is too large to parse"),
            (array, "more than 250000 interfaces"),
        ] {
            let error = error(&text);
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn errors_have_the_lines_of_the_whole_file() {
        for (text, expected) in [
            (
                "[[interface]]\nname = 'a'\n[template.t]\n[interface.stage.s]\nlease_ms = '1s'",
                "line 5, key stage.s.lease_ms: there is no stage",
            ),
            (
                "interface = [\n{ name = 'a' },\n{ name = 'a' },\n]",
                "line 3: interface \"a\" is already declared in line 2",
            ),
            ("interface = [\n{}\n{}]", "line 3: invalid TOML"),
            ("interface = [{},\n,{}]", "line 2: invalid TOML"),
            ("interface = [{},\n{}", "line 2: invalid TOML"),
            ("interface = []\n[[interface]]", "line 2: invalid TOML"),
            ("[interface.a]\n[[interface]]", "line 2: invalid TOML"),
            ("[[interface]]\n[interface]", "line 2: invalid TOML"),
            (
                "[[interface]]\n[[interface]]\nstages = [\n[[interface]]",
                "line 3: invalid TOML",
            ),
        ] {
            let error = error(text);
            assert!(error.starts_with(expected), "{text}: {error}");
        }
    }
}
