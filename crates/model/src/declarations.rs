//! Files that declare interfaces, in TOML or CSV. Both formats are read into the same entries of key and text, which
//! are then checked as a node would check them.

mod csv_file;
mod errors;
mod export;
pub(crate) mod listed;
mod sql_output;
mod start;
mod stray_rows;
mod toml_file;
mod toml_parts;

pub use errors::FileErrors;
pub use export::export;
pub use start::Start;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry as MapEntry;
use std::rc::Rc;

use ordo_client::proto::InterfaceConfig;
use ordo_format::Row;
use serde::ser::SerializeMap;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::settings::{self, Key, preset, value};

/// Most interfaces in one file.
const INTERFACES_MAX: usize = 250_000;

/// The format of a file of interfaces.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, ToSchema, clap::ValueEnum)]
#[serde(rename_all = "snake_case")]
#[schema(as = FileFormat)]
pub enum Format {
    /// Tables for templates and interfaces.
    Toml,
    /// A `name` column and one column for each setting.
    Csv,
}

/// The contents of a valid file.
#[derive(Clone, Debug)]
pub struct Declarations {
    /// The interfaces, in the order of the file.
    pub interfaces: Vec<Declaration>,
    /// Sentences about the rows of a CSV file that declare no interface, or may not be meant to.
    pub notes: Vec<String>,
}

/// One interface of a file.
#[derive(Clone, Debug)]
pub struct Declaration {
    /// Its name.
    pub name: String,
    /// The line that names it.
    pub line: usize,
    /// Its settings, with the defaults filled in.
    pub config: InterfaceConfig,
    /// What applies only if it is created.
    pub start: Start,
    /// The protocol's fields of the settings that the file gives it.
    named: Vec<&'static str>,
    /// With `safe`, the settings that the file gives beside it.
    beside_preset: Option<Box<InterfaceConfig>>,
}

/// Reads and checks a whole file. Every name in it must start with `prefix`.
///
/// # Errors
/// All that is wrong with it, by line.
pub fn read(bytes: &[u8], format: Format, prefix: &str) -> Result<Declarations, FileErrors> {
    let mut reader = Reader {
        prefix,
        lines: BTreeMap::new(),
        interfaces: Vec::new(),
        errors: FileErrors::default(),
    };
    let mut notes = Vec::new();
    match (decode(bytes, format), format) {
        (Err(text), _) => reader.errors.add(0, "", &text),
        (Ok(text), Format::Toml) => toml_file::read(&text, &mut reader),
        (Ok(text), Format::Csv) => notes = csv_file::read(&text, &mut reader),
    }
    if reader.errors.is_empty() {
        Ok(Declarations {
            interfaces: reader.interfaces,
            notes,
        })
    } else {
        Err(reader.errors)
    }
}

fn decode(bytes: &[u8], format: Format) -> Result<String, String> {
    if bytes.starts_with(b"PK\x03\x04") || bytes.starts_with(b"\xd0\xcf\x11\xe0") {
        return Err("the file is a workbook or an archive; save the sheet as CSV".to_owned());
    }
    let text = match ordo_wire::text::decode(bytes) {
        // Excel's plain "CSV" has the code page of Windows. UTF-16 and UTF-32 have zero bytes.
        Err(_) if format == Format::Csv && !bytes.contains(&0) => {
            let (text, ..) = encoding_rs::WINDOWS_1252.decode(bytes);
            ordo_wire::text::decode(text.as_bytes())
        }
        text => text,
    };
    match text {
        Ok(text) if text.trim().is_empty() => Err("the file is empty".to_owned()),
        text => text.map_err(|error| error.to_string()),
    }
}

fn too_many_interfaces() -> String {
    format!("the file has more than {INTERFACES_MAX} interfaces; split it")
}

/// One setting, as a file gives it.
#[derive(Debug)]
struct Entry {
    key: Key,
    text: String,
    line: usize,
    /// The column or key, for errors.
    place: String,
}

/// Collects the interfaces and the errors of a file.
struct Reader<'a> {
    prefix: &'a str,
    /// The line of each name so far.
    lines: BTreeMap<String, usize>,
    interfaces: Vec<Declaration>,
    errors: FileErrors,
}

impl Reader<'_> {
    /// True once reading on is of no use.
    fn is_finished(&self) -> bool {
        self.errors.is_full() || self.lines.len() > INTERFACES_MAX
    }

    /// Adds an interface, or its errors. Later entries override earlier ones.
    fn declare(&mut self, name: &str, line: usize, entries: Vec<Rc<Entry>>) {
        if let Err(text) = self.check_name(name, line) {
            self.errors.add(line, "", &text);
        }
        if let Some(declared) = self.resolve(line, entries) {
            let name = name.to_owned();
            self.interfaces.push(Declaration { name, ..declared });
        }
    }

    fn check_name(&mut self, name: &str, line: usize) -> Result<(), String> {
        if name.is_empty() {
            return Err("the interface has no name".to_owned());
        }
        ordo_core::validate_interface_name(name).map_err(|error| error.to_string())?;
        if !name.starts_with(self.prefix) {
            return Err(format!(
                "name {name:?} does not start with the prefix {:?}",
                self.prefix
            ));
        }
        match self.lines.entry(name.to_owned()) {
            MapEntry::Occupied(first) => {
                return Err(format!(
                    "interface {name:?} is already declared in line {}",
                    first.get()
                ));
            }
            MapEntry::Vacant(free) => free.insert(line),
        };
        if self.lines.len() > INTERFACES_MAX {
            Err(too_many_interfaces())
        } else {
            Ok(())
        }
    }

    /// The declaration, without a name, that the entries describe. Validation stops at the first error, so it is repeated
    /// without the entry that caused it, to report all.
    fn resolve(&mut self, line: usize, mut entries: Vec<Rc<Entry>>) -> Option<Declaration> {
        loop {
            let mut config = InterfaceConfig {
                destinations: settings::defaults().destinations,
                ..Default::default()
            };
            let mut start = Start::default();
            let mut is_safe = false;
            let mut is_list_invalid = false;
            for entry in &entries {
                let field = entry.key.field();
                // A setting of a stage or a destination would only repeat the error of its list.
                if field.is_none() && is_list_invalid {
                    continue;
                }
                let of_start = field.and_then(|field| start.set(field, &entry.text));
                let set = of_start.unwrap_or_else(|| match field {
                    Some("safe") => value::boolean(&entry.text).map(|safe| is_safe = safe),
                    _ => entry.key.set(&mut config, &entry.text),
                });
                if let Err(text) = set {
                    self.errors.add(entry.line, &entry.place, &text);
                    is_list_invalid |= matches!(field, Some("stages" | "destinations"));
                }
            }
            settings::raise_omitted(&mut config);
            let named: Vec<_> = entries
                .iter()
                .filter_map(|entry| entry.key.field())
                .collect();
            let beside_preset = is_safe.then(|| Box::new(config.clone()));
            if is_safe {
                preset::make_safe(&mut config, &named);
            }
            let error = match settings::completed(config.clone()) {
                Ok(config) => {
                    return Some(Declaration {
                        name: String::new(),
                        line,
                        config,
                        start,
                        named,
                        beside_preset,
                    });
                }
                Err(error) => error,
            };
            let Some(at) = entries
                .iter()
                .rposition(|entry| entry.key.causes(&error, &config))
            else {
                self.errors.add(line, "", &error.to_string());
                return None;
            };
            let cause = entries.remove(at);
            let text = cause.key.explain(&cause.text, &error, &config);
            self.errors.add(cause.line, &cause.place, &text);
            if matches!(cause.key.field(), Some("stages" | "destinations")) {
                entries.retain(|entry| entry.key.field().is_some());
            }
        }
    }
}

/// Appends the entries of one table or row. Its lists come before the settings of their items.
fn extend(entries: &mut Vec<Rc<Entry>>, mut own: Vec<Entry>) {
    own.sort_by_key(|entry| entry.key.field().is_none());
    entries.extend(own.into_iter().map(Rc::new));
}

/// Finds the lines of offsets in a text. An index of every line would take 256 MiB for a file of blank lines.
struct Lines<'a> {
    text: &'a [u8],
    /// The line in which each block of the text begins, and then the last line.
    of_blocks: Vec<usize>,
}

impl<'a> Lines<'a> {
    const BLOCK_BYTES: usize = 128;

    fn of(text: &'a str) -> Self {
        let text = text.as_bytes();
        let mut line = 1;
        let mut of_blocks = vec![line];
        for block in text.chunks(Self::BLOCK_BYTES) {
            line += line_feeds(block);
            of_blocks.push(line);
        }
        Self { text, of_blocks }
    }

    fn at(&self, offset: usize) -> usize {
        let offset = offset.min(self.text.len());
        let block = offset / Self::BLOCK_BYTES;
        self.of_blocks[block] + line_feeds(&self.text[block * Self::BLOCK_BYTES..offset])
    }
}

fn line_feeds(bytes: &[u8]) -> usize {
    bytes.iter().map(|byte| usize::from(*byte == b'\n')).sum()
}

impl Declaration {
    /// True if the file gives it the safe preset.
    pub(crate) fn is_safe(&self) -> bool {
        self.beside_preset.is_some()
    }

    /// Expands the preset again for an interface that exists, which keeps its longer retentions and its policies.
    pub(crate) fn expand_over(&mut self, current: &InterfaceConfig) {
        if let Some(mut config) = self.beside_preset.as_deref().cloned() {
            preset::inherit(&mut config, current, &self.named);
            preset::make_safe(&mut config, &self.named);
            // If the file's settings contradict the inherited ones, the leader refuses the update and names the field.
            self.config = settings::completed(config.clone()).unwrap_or(config);
        }
    }

    /// True if the file gives a value for this field of the protocol, directly or by a template.
    pub(crate) fn names(&self, field: &str) -> bool {
        self.named.contains(&field)
    }

    /// The settings that differ from their defaults, and `paused` and `draining` where the file names them.
    fn settings(&self) -> Vec<(&'static str, String)> {
        let mut all = settings::non_defaults(&self.config);
        let states = [
            ("paused", self.names("paused") && !self.config.paused),
            ("draining", self.names("draining") && !self.config.draining),
        ];
        let ended = states.into_iter().filter(|(_, is_ended)| *is_ended);
        all.extend(ended.map(|(key, _)| (key, false.to_string())));
        all.extend(self.start.non_defaults());
        all
    }
}

impl Serialize for Declaration {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(2))?;
        map.serialize_entry("name", &self.name)?;
        map.serialize_entry(
            "settings",
            &self.settings().into_iter().collect::<BTreeMap<_, _>>(),
        )?;
        map.end()
    }
}

impl Row for Declaration {
    const HEADINGS: &'static [&'static str] = &["interface", "settings other than defaults"];

    fn cells(&self) -> Vec<String> {
        let settings = self.settings().into_iter();
        let settings: Vec<_> = settings
            .map(|(key, text)| format!("{key} = {text}"))
            .collect();
        vec![self.name.clone(), settings.join(" | ")]
    }
}

#[cfg(test)]
mod tests;
