//! Reads a configuration and collects all errors, so that one run reports every problem.
//!
//! A [`Reader`] merges [`Layer`]s and hands out the root [`Table`]. The program reads the keys that it knows from each
//! table, and all other keys are reported as unknown.

mod table;
mod tls;

pub use figment::value::{Dict, Value};
pub use ordo_wire::config_errors::{ConfigErrors, InvalidSetting};
pub use table::{Table, render};
pub use tls::{TlsKey, TlsTable, file_problem, is_token};

use std::cell::RefCell;
use std::path::Path;

use figment::providers::{Format, Toml};
use figment::value::Map;
use figment::{Figment, Metadata, Profile, Provider};

/// The configuration values from one source: a file, the environment or the command line.
pub struct Layer {
    values: Dict,
    metadata: Metadata,
}

impl Layer {
    /// Creates a layer. `place` describes where a key such as `raft.heartbeat_ms` was set, for error messages.
    pub fn new(
        values: Dict,
        place: impl Fn(&str) -> String + Clone + Send + Sync + 'static,
    ) -> Self {
        let metadata = Metadata::named("configuration")
            .interpolater(move |_: &Profile, keys: &[&str]| place(&keys.join(".")));
        Self { values, metadata }
    }

    /// Reads a TOML file.
    ///
    /// # Errors
    /// The file can't be read or is not TOML.
    pub fn file(path: &Path) -> Result<Self, ConfigErrors> {
        let place = path.display().to_string();
        let text = ordo_wire::text::read(path)
            .map_err(|error| unusable(format!("unreadable: {error}"), Some(&place)))?;
        let values = parse(&text, Some(&place))?;
        Ok(Self::new(values, move |_| place.clone()))
    }

    /// Parses TOML text. Errors in this layer's values are reported without a source location.
    ///
    /// # Errors
    /// The text is not TOML.
    pub fn text(text: &str) -> Result<Self, ConfigErrors> {
        Ok(Self::new(parse(text, None)?, |_| String::new()))
    }

    /// Omits the source location from errors in this layer's values, for a program that has only one layer.
    #[must_use]
    pub fn without_place(self) -> Self {
        Self::new(self.values, |_| String::new())
    }
}

impl Provider for Layer {
    fn metadata(&self) -> Metadata {
        self.metadata.clone()
    }

    fn data(&self) -> Result<Map<Profile, Dict>, figment::Error> {
        Ok(Profile::Default.collect(self.values.clone()))
    }
}

/// The merged layers of a configuration, and the problems found in them so far.
pub struct Reader {
    figment: Figment,
    /// The problems found so far. They are in a `RefCell` because a table and its subtables borrow the reader at the
    /// same time.
    problems: RefCell<Vec<InvalidSetting>>,
}

impl Reader {
    /// Merges layers. A later layer overrides an earlier one key by key, and a list is replaced as a whole.
    pub fn new(layers: impl IntoIterator<Item = Layer>) -> Self {
        Self {
            figment: layers.into_iter().fold(Figment::new(), Figment::merge),
            problems: RefCell::default(),
        }
    }

    /// Returns the top-level table.
    pub fn root(&self) -> Table<'_> {
        let values = self.figment.find_value("").ok().and_then(Value::into_dict);
        Table::new(self, String::new(), values.unwrap_or_default())
    }

    /// Returns all problems, in the order in which they were found.
    #[must_use]
    pub fn into_problems(self) -> Vec<InvalidSetting> {
        self.problems.into_inner()
    }

    /// Describes where `value` was set, such as in which file. Returns `None` if the value's layer gives no source
    /// locations.
    fn place(&self, key: &str, value: &Value) -> Option<String> {
        let metadata = self.figment.get_metadata(value.tag())?;
        Some(metadata.interpolate(&Profile::Default, &[key])).filter(|place| !place.is_empty())
    }
}

fn parse(text: &str, place: Option<&str>) -> Result<Dict, ConfigErrors> {
    Toml::from_str(text).map_err(|error| {
        let error = error.to_string();
        unusable(format!("not valid TOML: {}", error.trim_end()), place)
    })
}

fn unusable(why: String, place: Option<&str>) -> ConfigErrors {
    ConfigErrors(vec![InvalidSetting {
        place: place.map(str::to_owned),
        ..InvalidSetting::new("the configuration file", why, "a readable TOML file")
    }])
}
