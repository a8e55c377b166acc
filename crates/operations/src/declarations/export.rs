//! Exports interfaces as a declaration file.

use std::collections::{BTreeMap, BTreeSet};

use ordo_client::proto::{Interface, InterfaceConfig};

use super::csv_file::needs_apostrophe;
use super::stray_rows::{NameStyle, RowFeatures, UsualNameStyles};
use super::{CreationSettings, Format};
use crate::settings::{self, InterfacePartConfig, literal, literals};

/// Formats the interfaces as a declaration file, with only the settings that differ from their defaults. In TOML,
/// interfaces with identical settings share a template.
pub fn export(interfaces: &[Interface], format: Format) -> String {
    let default = settings::defaults();
    let configs = interfaces.iter().map(|interface| {
        (
            interface.name.as_str(),
            interface.config.as_ref().unwrap_or(&default),
            CreationSettings::of(interface),
        )
    });
    let configs: Vec<_> = configs.collect();
    match format {
        Format::Toml => to_toml(&configs),
        Format::Csv => to_csv(&configs),
    }
}

fn to_csv(interfaces: &[(&str, &InterfaceConfig, CreationSettings)]) -> String {
    let rows: Vec<_> = interfaces
        .iter()
        .map(|(_, config, start)| [settings::non_defaults(config), start.non_defaults()].concat())
        .collect();
    let used: BTreeSet<&str> = rows.iter().flatten().map(|(key, _)| *key).collect();
    let keys: Vec<&str> = settings::keys().filter(|key| used.contains(key)).collect();
    let mut writer = csv::Writer::from_writer(Vec::new());
    let mut write = |cells: Vec<String>| {
        writer
            .write_record(cells)
            .expect("all rows have the same length, and memory takes them");
    };
    let cell = |heading: &str, text: &str| {
        if needs_apostrophe(heading, text) {
            format!("'{text}")
        } else {
            text.to_owned()
        }
    };
    write(
        ["name"]
            .iter()
            .chain(&keys)
            .map(|key| (*key).to_owned())
            .collect(),
    );
    let looks = interfaces
        .iter()
        .zip(&rows)
        .map(|((name, ..), row)| RowFeatures {
            style: NameStyle::of(name),
            has_settings: !row.is_empty(),
            ..RowFeatures::default()
        });
    let usual = UsualNameStyles::of(looks.clone());
    for (((name, ..), row), look) in interfaces.iter().zip(&rows).zip(looks) {
        let mut cells = vec![if usual.is_suspicious(look) {
            format!("'{name}")
        } else {
            cell("name", name)
        }];
        cells.extend(keys.iter().map(|key| {
            let found = row.iter().find(|(name, _)| name == key);
            found.map_or_else(String::new, |(_, text)| cell(key, text))
        }));
        write(cells);
    }
    let bytes = writer.into_inner().expect("memory takes all of it");
    String::from_utf8(bytes).expect("all cells are text")
}

fn to_toml(interfaces: &[(&str, &InterfaceConfig, CreationSettings)]) -> String {
    let bodies: Vec<String> = interfaces
        .iter()
        .map(|(_, config, _)| body(config))
        .collect();
    let mut users: BTreeMap<&str, usize> = BTreeMap::new();
    for body in &bodies {
        *users.entry(body).or_default() += 1;
    }
    let mut head =
        "# Interfaces for `ordo apply`. Settings that are not named have their defaults.\n"
            .to_owned();
    let mut tables = String::new();
    let mut templates: BTreeMap<&str, String> = BTreeMap::new();
    let mut stems: BTreeMap<String, usize> = BTreeMap::new();
    for ((name, config, start), body) in interfaces.iter().zip(&bodies) {
        tables += &format!("\n[[interface]]\nname = {}\n", literal(name));
        if body.is_empty() || users[body.as_str()] == 1 {
            tables += body;
        } else {
            let template = templates.entry(body).or_insert_with(|| {
                let template = template_name(name, &mut stems);
                head += &format!("\n[template.{template}]\n{body}");
                template
            });
            tables += &format!("template = \"{template}\"\n");
        }
        for (key, is_set) in [("paused", config.paused), ("draining", config.draining)] {
            if is_set {
                tables += &format!("{key} = true\n");
            }
        }
        for (key, text) in start.non_defaults() {
            tables += &format!("{key} = {}\n", scalar(&text));
        }
    }
    head + &tables
}

/// Names a template after the first word in the name of the first interface that uses it. If that word is taken,
/// appends a number, as in `lab-2`.
fn template_name(interface: &str, stems: &mut BTreeMap<String, usize>) -> String {
    let mut words = interface.split(|c: char| !c.is_ascii_alphabetic());
    let stem = words.find(|word| !word.is_empty()).unwrap_or("shared");
    let uses = stems.entry(stem.to_owned()).or_default();
    *uses += 1;
    match *uses {
        1 => stem.to_owned(),
        number => format!("{stem}-{number}"),
    }
}

/// Formats the non-default settings as TOML lines, except `paused` and `draining`.
fn body(config: &InterfaceConfig) -> String {
    let mut lines = String::new();
    for (key, text) in settings::non_defaults(config) {
        let value = match key {
            "paused" | "draining" => continue,
            "stages" => parts(&config.stages, settings::stage_non_defaults),
            "destinations" => parts(&config.destinations, settings::destination_non_defaults),
            "keep_headers" => literals(settings::kept_headers(config)),
            "index_headers" => literals(&config.indexed_headers),
            "managed_by" => literal(&text),
            _ => scalar(&text),
        };
        lines += &format!("{key} = {value}\n");
    }
    lines
}

fn parts<T: InterfacePartConfig>(
    parts: &[T],
    settings: fn(&T) -> Vec<(&'static str, String)>,
) -> String {
    let items = parts.iter().map(|part| {
        let name = literal(part.name());
        let settings = settings(part);
        let pairs = settings
            .iter()
            .map(|(key, text)| format!("{key} = {}", scalar(text)));
        if settings.is_empty() {
            name
        } else {
            format!(
                "{{ name = {name}, {} }}",
                pairs.collect::<Vec<_>>().join(", ")
            )
        }
    });
    let items: Vec<String> = items.collect();
    if items.iter().any(|item| item.starts_with('{')) {
        format!("[\n    {},\n]", items.join(",\n    "))
    } else {
        format!("[{}]", items.join(", "))
    }
}

fn scalar(text: &str) -> String {
    if text.parse::<i64>().is_ok() || text.parse::<bool>().is_ok() {
        text.to_owned()
    } else {
        literal(text)
    }
}
