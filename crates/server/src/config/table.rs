//! Typed access to the keys of one configuration table.

use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::str::FromStr;

use ordo_wire::units::{ByteSize, DURATION_EXAMPLES, Milliseconds, SIZE_EXAMPLES};
use serde::de::DeserializeOwned;

use super::{Dict, InvalidSetting, Reader, Value};

/// One table of a configuration.
///
/// A getter returns `None` if the key is absent or its value is invalid. An invalid value is also recorded as a problem
/// in the [`Reader`], together with the getter's argument `allowed`, which describes the valid values.
#[must_use = "`finish` reports the unknown keys"]
pub struct Table<'a> {
    reader: &'a Reader,
    /// The prefix of this table's keys in error messages, such as `raft.` or `listen[0].`. Empty for the root table.
    path: String,
    values: Dict,
    known: Vec<&'static str>,
}

impl<'a> Table<'a> {
    pub(super) fn new(reader: &'a Reader, path: String, values: Dict) -> Self {
        Self {
            reader,
            path,
            values,
            known: Vec::new(),
        }
    }

    /// Returns true if the key or subtable is present, valid or not.
    #[must_use]
    pub fn has(&self, name: &str) -> bool {
        self.values.contains_key(name)
    }

    /// Returns a key's raw value without validation, and marks the key as known.
    pub fn value(&mut self, name: &'static str) -> Option<Value> {
        self.known.push(name);
        self.values.get(name).cloned()
    }

    /// Reads an optional value. A value of the wrong type is recorded as a problem.
    pub fn get<T: DeserializeOwned>(&mut self, name: &'static str, allowed: &str) -> Option<T> {
        self.get_if(name, allowed, |_| true)
    }

    /// Reads an optional value. A value that has the wrong type or fails the predicate `valid` is recorded as a
    /// problem.
    pub fn get_if<T: DeserializeOwned>(
        &mut self,
        name: &'static str,
        allowed: &str,
        valid: impl FnOnce(&T) -> bool,
    ) -> Option<T> {
        let value = self.value(name)?;
        let read = value.deserialize().ok().filter(valid);
        if read.is_none() {
            self.invalid(name, render(&value), allowed);
        }
        read
    }

    /// Reads an optional string that must parse as a `T`.
    pub fn parsed<T: FromStr>(&mut self, name: &'static str, allowed: &str) -> Option<T> {
        let text = self.get_if(name, allowed, |text: &String| text.parse::<T>().is_ok());
        text?.parse().ok()
    }

    /// Reads an optional path. A multi-line or PEM value is refused without being quoted in the error, because it may
    /// be a private key that was pasted in place of its file name.
    pub fn path(&mut self, name: &'static str, allowed: &str) -> Option<PathBuf> {
        let value = self.value(name)?;
        let found = match value.as_str() {
            Some(text) if text.contains('\n') || text.contains("-----BEGIN") => {
                "a file's content instead of its path".to_owned()
            }
            Some(text) if !text.is_empty() => return Some(text.into()),
            _ => render(&value),
        };
        self.invalid(name, found, allowed);
        None
    }

    /// Overwrites `target` with the value of the key `name`, if that is present and valid.
    pub fn set<T: DeserializeOwned>(&mut self, name: &'static str, target: &mut T, allowed: &str) {
        if let Some(value) = self.get(name, allowed) {
            *target = value;
        }
    }

    /// Reads a value that must be present. A missing key is recorded as a problem.
    pub fn required<T: DeserializeOwned>(
        &mut self,
        name: &'static str,
        allowed: &str,
    ) -> Option<T> {
        self.required_if(name, allowed, |_| true)
    }

    /// Reads a value that must be present and must satisfy the predicate `valid`.
    pub fn required_if<T: DeserializeOwned>(
        &mut self,
        name: &'static str,
        allowed: &str,
        valid: impl FnOnce(&T) -> bool,
    ) -> Option<T> {
        if !self.has(name) {
            self.invalid(name, "missing", allowed);
        }
        self.get_if(name, allowed, valid)
    }

    /// Reads an optional number that must lie within `range`.
    pub fn number(&mut self, name: &'static str, range: RangeInclusive<u64>) -> Option<u64> {
        let allowed = format!("a number{}", bounds(&range));
        self.get_if(name, &allowed, |number| range.contains(number))
    }

    /// Reads an optional size in bytes that must lie within `range`. The value may be a number, or a string with a
    /// unit.
    pub fn size(&mut self, name: &'static str, range: RangeInclusive<u64>) -> Option<u64> {
        self.quantity(name, &range, ("bytes", SIZE_EXAMPLES), |ByteSize(bytes)| {
            bytes
        })
    }

    /// Reads an optional duration in milliseconds that must lie within `range`. The value may be a number, or a string
    /// with a unit.
    pub fn duration(&mut self, name: &'static str, range: RangeInclusive<u64>) -> Option<u64> {
        let unit = ("milliseconds", DURATION_EXAMPLES);
        self.quantity(name, &range, unit, |Milliseconds(ms)| ms)
    }

    fn quantity<T: DeserializeOwned>(
        &mut self,
        name: &'static str,
        range: &RangeInclusive<u64>,
        (unit, examples): (&str, &str),
        number: fn(T) -> u64,
    ) -> Option<u64> {
        let value = self.value(name)?;
        let (found, hint) = match (value.deserialize().map(number), value.as_str()) {
            (Ok(number), _) if range.contains(&number) => return Some(number),
            (Ok(number), Some(text)) => (
                format!("{text:?}, which is {number}"),
                "with a unit".to_owned(),
            ),
            // The parse error already names the cause and gives examples, so `examples` is not added.
            (Err(error), Some(_)) => (render(&value), format!("with a unit ({})", error.kind)),
            (_, None) => (render(&value), format!("such as {examples}")),
        };
        let allowed = format!("a number of {unit}{}, or a string {hint}", bounds(range));
        self.invalid(name, found, &allowed);
        None
    }

    /// Opens the subtable `[name]`. Returns an empty table if the key is absent or is not a table.
    pub fn table(&mut self, name: &'static str) -> Table<'a> {
        let values = match self.value(name) {
            None => Dict::new(),
            Some(Value::Dict(_, values)) => values,
            Some(other) => {
                self.invalid(name, render(&other), &format!("a table: [{name}]"));
                Dict::new()
            }
        };
        Table::new(self.reader, format!("{}{name}.", self.path), values)
    }

    /// Opens the subtables `[[name]]`. A single `[name]` counts as a list of one.
    pub fn tables(&mut self, name: &'static str) -> Vec<Table<'a>> {
        let values = match self.value(name) {
            None => Vec::new(),
            Some(Value::Array(_, values)) => values,
            Some(other) => vec![other],
        };
        let mut tables = Vec::new();
        for (i, value) in values.into_iter().enumerate() {
            if let Value::Dict(_, values) = value {
                let path = format!("{}{name}[{i}].", self.path);
                tables.push(Table::new(self.reader, path, values));
            } else {
                self.invalid_item(name, i, render(&value), &format!("a table: [[{name}]]"));
            }
        }
        tables
    }

    /// Records a problem with the key `name`. `found` describes the invalid value, and `allowed` the valid values.
    pub fn invalid(&self, name: &str, found: impl Into<String>, allowed: &str) {
        self.record(name, "", found.into(), allowed);
    }

    /// Records a problem with item `index` of the list `name`. `found` describes the invalid item, and `allowed` the
    /// valid values.
    pub fn invalid_item(&self, name: &str, index: usize, found: String, allowed: &str) {
        self.record(name, &format!("[{index}]"), found, allowed);
    }

    /// Records every key that the program has not read as an unknown key.
    pub fn finish(self) {
        let allowed = self.known.join(", ");
        for name in self.values.keys() {
            if !self.known.contains(&name.as_str()) {
                self.invalid(name, "not a key of the configuration", &allowed);
            }
        }
    }

    fn record(&self, name: &str, suffix: &str, found: String, allowed: &str) {
        let key = format!("{}{}", self.path, quoted(name));
        let value = self.values.get(name);
        self.reader.problems.borrow_mut().push(InvalidSetting {
            place: value.and_then(|value| self.reader.place(&key, value)),
            ..InvalidSetting::new(format!("{key}{suffix}"), found, allowed)
        });
    }
}

/// Formats a value for an error message, much as TOML would.
#[must_use]
pub fn render(value: &Value) -> String {
    match value {
        Value::String(_, text) => format!("{text:?}"),
        Value::Char(_, text) => format!("{text:?}"),
        Value::Bool(_, value) => value.to_string(),
        Value::Num(_, number) => match (number.to_u128(), number.to_i128(), number.to_f64()) {
            (Some(number), ..) => number.to_string(),
            (_, Some(number), _) => number.to_string(),
            (.., Some(number)) => number.to_string(),
            _ => "a number".to_owned(),
        },
        Value::Empty(..) => "empty".to_owned(),
        Value::Dict(_, values) => {
            let pairs = values
                .iter()
                .map(|(key, value)| format!("{} = {}", quoted(key), render(value)));
            format!("{{ {} }}", pairs.collect::<Vec<_>>().join(", "))
        }
        Value::Array(_, values) => {
            let items: Vec<_> = values.iter().map(render).collect();
            format!("[{}]", items.join(", "))
        }
    }
}

/// Describes a range in words that follow "a number" in an error message, such as " from 1 to 9".
fn bounds(range: &RangeInclusive<u64>) -> String {
    match (*range.start(), *range.end()) {
        (0, u64::MAX) => String::new(),
        (min, u64::MAX) => format!(" (at least {min})"),
        (min, max) => format!(" from {min} to {max}"),
    }
}

/// Formats a key as in a TOML file, with quotes if necessary.
fn quoted(key: &str) -> String {
    let bare = |c: char| c.is_ascii_alphanumeric() || "_-".contains(c);
    if !key.is_empty() && key.chars().all(bare) {
        key.to_owned()
    } else {
        format!("{key:?}")
    }
}
