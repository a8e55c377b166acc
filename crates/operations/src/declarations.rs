//! Reads files that declare interfaces, in TOML or CSV. Both formats are parsed into the same key-value entries, which
//! are then validated by the rules that a node applies.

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
pub use start::CreationSettings;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry as MapEntry;
use std::rc::Rc;

use ordo_client::proto::InterfaceConfig;
use ordo_format::Row;
use serde::ser::SerializeMap;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::settings::{self, SettingKey, preset, value};

/// Maximum number of interfaces in one file.
const INTERFACES_MAX: usize = 250_000;
const SAVE_AS_UTF8: &str = "save the file as CSV UTF-8";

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

/// The contents of a valid declaration file.
#[derive(Clone, Debug)]
pub struct Declarations {
    /// The declared interfaces, in file order.
    pub interfaces: Vec<Declaration>,
    /// Human-readable notes about CSV rows that were ignored, or that may not have been meant as interfaces.
    pub notes: Vec<String>,
}

/// One interface as declared in a file.
#[derive(Clone, Debug)]
pub struct Declaration {
    /// The interface's name.
    pub name: String,
    /// The number of the line that contains the interface's name.
    pub line: usize,
    /// The interface's settings, with defaults filled in.
    pub config: InterfaceConfig,
    /// The settings that apply only when the interface is created.
    pub start: CreationSettings,
    /// The protocol field names of the settings that the file sets explicitly.
    explicit_fields: Vec<&'static str>,
    /// If the file requests the `safe` preset: the configuration before the preset was applied. Otherwise `None`.
    before_preset: Option<Box<InterfaceConfig>>,
}

/// Parses and validates a declaration file. Every interface name must start with `prefix`.
///
/// # Errors
/// All errors in the file, ordered by line.
pub fn read(bytes: &[u8], format: Format, prefix: &str) -> Result<Declarations, FileErrors> {
    let mut reader = DeclarationReader {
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
    let text = match format {
        Format::Toml => ordo_wire::text::decode(bytes),
        // Excel saves plain "CSV" in the Windows code page. Names and settings are ASCII, so only titles and comments
        // are affected. The cells that are used must pass `check_decoded`.
        Format::Csv => ordo_wire::text::decode_lossy(bytes),
    };
    match text {
        Ok(text) if text.trim().is_empty() => Err("the file is empty".to_owned()),
        text => text.map_err(|error| error.to_string()),
    }
}

/// Refuses a part of a CSV file that could not be decoded.
fn check_decoded(text: &str) -> Result<(), String> {
    if text.contains(char::REPLACEMENT_CHARACTER) {
        return Err(format!("{text:?} is not valid UTF-8; {SAVE_AS_UTF8}"));
    }
    Ok(())
}

fn too_many_interfaces() -> String {
    format!("the file has more than {INTERFACES_MAX} interfaces; split it")
}

/// One setting from a declaration file, with the value still as text.
#[derive(Debug)]
struct SettingEntry {
    key: SettingKey,
    text: String,
    line: usize,
    /// The CSV column or TOML key that the setting came from, for error messages.
    place: String,
}

/// Collects the interfaces and errors of a declaration file during parsing.
struct DeclarationReader<'a> {
    prefix: &'a str,
    /// The line number of each interface name seen so far, for detecting duplicates.
    lines: BTreeMap<String, usize>,
    interfaces: Vec<Declaration>,
    errors: FileErrors,
}

impl DeclarationReader<'_> {
    /// Returns true if parsing should stop, because there are too many errors or interfaces.
    fn is_finished(&self) -> bool {
        self.errors.is_full() || self.lines.len() > INTERFACES_MAX
    }

    /// Adds an interface, or records why it is invalid. Later entries override earlier ones.
    fn declare(&mut self, name: &str, line: usize, entries: Vec<Rc<SettingEntry>>) {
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

    /// Builds and validates an unnamed declaration from the entries. Validation stops at the first error, so to report
    /// every error it is repeated with the offending entry removed.
    fn resolve(&mut self, line: usize, mut entries: Vec<Rc<SettingEntry>>) -> Option<Declaration> {
        loop {
            let mut config = InterfaceConfig {
                destinations: settings::defaults().destinations,
                ..Default::default()
            };
            let mut start = CreationSettings::default();
            let mut is_safe = false;
            let mut is_list_invalid = false;
            for entry in &entries {
                let field = entry.key.field();
                // If the list of stages or destinations is invalid, skip the settings of individual items, which would
                // only repeat that error.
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
            settings::keep_by_default(&mut config, &named);
            let error = match settings::completed(config.clone()) {
                Ok(config) => {
                    return Some(Declaration {
                        name: String::new(),
                        line,
                        config,
                        start,
                        explicit_fields: named,
                        before_preset: beside_preset,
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

/// Appends `own`, the entries of one TOML table or CSV row, to `entries`. The lists of stages and destinations go
/// first, because the settings of individual items refer to them.
fn extend(entries: &mut Vec<Rc<SettingEntry>>, mut own: Vec<SettingEntry>) {
    own.sort_by_key(|entry| entry.key.field().is_none());
    entries.extend(own.into_iter().map(Rc::new));
}

/// Maps byte offsets in a text to line numbers. It indexes fixed-size blocks, because an index of every line would take
/// 256 MiB for a file of blank lines.
struct LineIndex<'a> {
    text: &'a [u8],
    /// The line number at the start of each fixed-size block of the text, followed by the number of the last line.
    of_blocks: Vec<usize>,
}

impl<'a> LineIndex<'a> {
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
    /// Returns true if the file requests the safe preset for this interface.
    pub(crate) fn is_safe(&self) -> bool {
        self.before_preset.is_some()
    }

    /// Reapplies the safe preset on top of an existing interface's configuration, so that the interface keeps its
    /// failure policies and any longer retention periods.
    pub(crate) fn expand_over(&mut self, current: &InterfaceConfig) {
        if let Some(mut config) = self.before_preset.as_deref().cloned() {
            preset::inherit(&mut config, current, &self.explicit_fields);
            preset::make_safe(&mut config, &self.explicit_fields);
            // Ignore a conflict between the file's settings and the inherited ones here. The leader will refuse the
            // update and name the field.
            self.config = settings::completed(config.clone()).unwrap_or(config);
        }
    }

    /// Returns true if the file sets this protocol field, directly or through a template.
    pub(crate) fn sets_field(&self, field: &str) -> bool {
        self.explicit_fields.contains(&field)
    }

    /// Returns the settings that differ from their defaults, plus `paused` and `draining` if the file explicitly sets
    /// them to false.
    fn settings(&self) -> Vec<(&'static str, String)> {
        let mut all = settings::non_defaults(&self.config);
        let states = [
            ("paused", self.sets_field("paused") && !self.config.paused),
            (
                "draining",
                self.sets_field("draining") && !self.config.draining,
            ),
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
