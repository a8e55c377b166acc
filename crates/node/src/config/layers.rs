//! Converts environment variables and command-line flags to configuration layers that override the file.

use super::Overrides;
use ordo_server::config::{Dict, Layer, Value};

/// The top-level configuration keys, which belong to no section.
const TOP_LEVEL_KEYS: [&str; 7] = [
    "node_id",
    "data_dir",
    "public",
    "peer",
    "http",
    "allow_plaintext",
    "peers",
];

/// Builds a configuration layer from the environment variables `ORDO_KEY`, `ORDO_SECTION__KEY` and
/// `ORDO_SECTION__SUBSECTION__KEY`.
pub(super) fn environment(env: impl Iterator<Item = (String, String)>) -> Layer {
    let mut values = Dict::new();
    for (name, text) in env {
        let Some(key) = name.strip_prefix("ORDO_").map(str::to_lowercase) else {
            continue;
        };
        // Parsing cannot fail, because text that matches no other type becomes a string.
        let Ok(value) = text.parse::<Value>();
        match key.rsplit_once("__") {
            // An unknown section or key is accepted here, and reported by name when the configuration is read.
            Some((sections, inner)) => {
                if let Some(dict) = sections.split("__").try_fold(&mut values, section) {
                    dict.insert(inner.to_owned(), value);
                }
            }
            // Unknown top-level names are ignored, because other programs and Ordo's own scripts also use `ORDO_`
            // variables.
            None if TOP_LEVEL_KEYS.contains(&key.as_str()) => {
                // A directory may be named "1", so never parse `data_dir` as a number or another type.
                let value = if key == "data_dir" {
                    Value::from(text.as_str())
                } else {
                    value
                };
                values.insert(key, value);
            }
            None => {}
        }
    }
    Layer::new(values, |key| {
        let name = key.replace('.', "__").to_uppercase();
        format!("environment variable ORDO_{name}")
    })
}

/// Returns the subtable `name`, which is created if necessary. `None` if another variable has already set `name` to a
/// plain value.
fn section<'a>(values: &'a mut Dict, name: &str) -> Option<&'a mut Dict> {
    let entry = values.entry(name.to_owned());
    match entry.or_insert_with(|| Value::from(Dict::new())) {
        Value::Dict(_, values) => Some(values),
        _ => None,
    }
}

/// Builds a configuration layer from the flags of `ordo serve`.
pub(super) fn flags(overrides: &Overrides) -> Layer {
    let values = Value::serialize(overrides).expect("plain values serialize");
    let values = values.into_dict().expect("a struct is a dictionary");
    Layer::new(values, |key| format!("flag --{}", key.replace('_', "-")))
}

#[cfg(test)]
mod tests {
    use super::{Layer, TOP_LEVEL_KEYS};
    use crate::config::{NodeLimits, read};
    use ordo_server::config::Reader;

    #[test]
    fn the_names_the_environment_knows_are_those_that_are_read() {
        let reader = Reader::new([Layer::text("other = 1").expect("it is TOML")]);
        assert_eq!(read::config(reader.root(), &NodeLimits::default()), None);
        let unknown = reader.into_problems().pop().expect("`other` is unknown");
        assert_eq!(
            unknown.allowed,
            TOP_LEVEL_KEYS.join(", ") + ", limits, raft, storage, status, tls, access, backup"
        );
    }
}
