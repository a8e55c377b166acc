//! The environment and the command line as layers of the configuration.

use super::Overrides;
use ordo_server::config::{Dict, Layer, Value};

/// The keys outside any table.
const TOP: [&str; 7] = [
    "node_id",
    "data_dir",
    "public",
    "peer",
    "http",
    "allow_plaintext",
    "peers",
];

/// The variables `ORDO_KEY`, `ORDO_SECTION__KEY` and `ORDO_SECTION__SUBSECTION__KEY`.
pub(super) fn environment(env: impl Iterator<Item = (String, String)>) -> Layer {
    let mut values = Dict::new();
    for (name, text) in env {
        let Some(key) = name.strip_prefix("ORDO_").map(str::to_lowercase) else {
            continue;
        };
        // Infallible: anything that is nothing else is a string.
        let Ok(value) = text.parse::<Value>();
        match key.rsplit_once("__") {
            // Refused later, with its name, when the section or key is unknown.
            Some((sections, inner)) => {
                if let Some(dict) = sections.split("__").try_fold(&mut values, section) {
                    dict.insert(inner.to_owned(), value);
                }
            }
            // Other programs, and our own scripts, have ORDO_ variables too.
            None if TOP.contains(&key.as_str()) => {
                // A directory may be called "1": numbers and the like are meant as text here.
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

/// The subtable `name`; `None` if another variable has given it a plain value.
fn section<'a>(values: &'a mut Dict, name: &str) -> Option<&'a mut Dict> {
    let entry = values.entry(name.to_owned());
    match entry.or_insert_with(|| Value::from(Dict::new())) {
        Value::Dict(_, values) => Some(values),
        _ => None,
    }
}

/// The flags of `ordo serve`.
pub(super) fn flags(overrides: &Overrides) -> Layer {
    let values = Value::serialize(overrides).expect("plain values serialize");
    let values = values.into_dict().expect("a struct is a dictionary");
    Layer::new(values, |key| format!("flag --{}", key.replace('_', "-")))
}

#[cfg(test)]
mod tests {
    use super::{Layer, TOP};
    use crate::config::{Limits, read};
    use ordo_server::config::Reader;

    #[test]
    fn the_names_the_environment_knows_are_those_that_are_read() {
        let reader = Reader::new([Layer::text("other = 1").expect("it is TOML")]);
        assert_eq!(read::config(reader.root(), &Limits::default()), None);
        let unknown = reader.into_problems().pop().expect("`other` is unknown");
        assert_eq!(
            unknown.allowed,
            TOP.join(", ") + ", limits, raft, storage, status, tls, access, backup"
        );
    }
}
