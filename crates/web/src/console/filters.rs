//! The template filters and functions that format values and build links.

use minijinja::value::Kwargs;
use minijinja::{Environment, Error, Value};
use ordo_operations::command;
use ordo_wire::units::{plural, span};
use url::form_urlencoded::Serializer;

use super::typed_time::parse_instant;
use super::{assets, icons};

pub(super) fn add_to(environment: &mut Environment<'static>) {
    environment.add_filter("number", number);
    environment.add_filter("counted", |count: u64, noun: &str| counted(count, noun));
    environment.add_filter("rate", rate);
    environment.add_filter("span", span);
    environment.add_filter("bytes", ordo_operations::bytes);
    environment.add_filter("time", ordo_operations::time);
    environment.add_filter("iso", ordo_operations::iso_time);
    environment.add_filter("instant", |text: &str| parse_instant(text).unwrap_or(0));
    environment.add_filter("ago", |unix_ms: u64| {
        ago(unix_ms, ordo_operations::now_ms())
    });
    environment.add_filter("words", |name: &str| name.replace('_', " "));
    environment.add_function("url", url);
    environment.add_function("read_command", read_command);
    environment.add_function("asset", |name: &str| assets::address(name));
    environment.add_function("icon_path", |name: &str| icons::path(name));
}

/// Formats a number with thousands separators.
pub(crate) fn number(value: u64) -> String {
    let digits = value.to_string();
    let mut text = String::new();
    for (index, digit) in digits.char_indices() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Formats a count with its noun, such as "1,200 messages". Like [`ordo_wire::units::counted`], but with thousands
/// separators.
pub(crate) fn counted(count: u64, noun: &str) -> String {
    format!("{} {noun}{}", number(count), plural(count))
}

/// Formats a rate, with up to two decimals below about 10 and as a whole number above.
pub(super) fn rate(value: f64) -> String {
    match value {
        ..0.005 => "0".to_owned(),
        ..9.95 => ((value * 100.0).round() / 100.0).to_string(),
        _ => number(value.round() as u64),
    }
}

fn ago(unix_ms: u64, now_ms: u64) -> String {
    let span = match now_ms.abs_diff(unix_ms) {
        0..2_000 => return "just now".to_owned(),
        ms @ 2_000..60_000 => span(ms - ms % 1_000),
        ms => span(ms - ms % 60_000),
    };
    if unix_ms < now_ms {
        format!("{span} ago")
    } else {
        format!("in {span}")
    }
}

/// Builds a console URL from a path and query parameters. Parameters with an empty value are omitted.
pub(crate) fn link(path: &str, parameters: &[(&str, &str)]) -> String {
    let given = parameters.iter().filter(|(_, value)| !value.is_empty());
    match Serializer::new(String::new()).extend_pairs(given).finish() {
        query if query.is_empty() => path.to_owned(),
        query => format!("{path}?{query}"),
    }
}

/// The template version of [`link`], which also omits parameters whose value is `none` or `false`.
fn url(path: &str, parameters: Kwargs) -> Result<String, Error> {
    let mut texts = Vec::new();
    for name in parameters.args() {
        let value: Value = parameters.get(name)?;
        let text = match bool::try_from(value.clone()) {
            Ok(true) => "true".to_owned(),
            Ok(false) => continue,
            Err(_) if value.is_none() || value.is_undefined() => continue,
            Err(_) => value.to_string(),
        };
        texts.push((name, text));
    }
    texts.sort();
    let pairs: Vec<_> = texts.iter().map(|(name, text)| (*name, &**text)).collect();
    Ok(link(path, &pairs))
}

/// Returns the CLI command that prints a message's payload.
fn read_command(interface: &str, sequence: u64, destination: &str, part: Option<&str>) -> String {
    let mut options = command::option("destination", destination);
    if let Some(part @ ("original" | "reply")) = part {
        options += &format!(" --{part}");
    }
    command::about("message read", interface, &format!(" {sequence}"), &options)
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn numbers_and_times_are_readable() {
        assert_eq!([0, 999, 1_000].map(number), ["0", "999", "1,000"]);
        assert_eq!(counted(25_000, "interface"), "25,000 interfaces");
        assert_eq!([0.0, 0.2, 1_234.4].map(rate), ["0", "0.2", "1,234"]);
        assert_eq!(ago(1_000, 724_000), "12 min ago");
        assert_eq!(ago(259_200_001, 1), "in 3 d");
    }

    #[test]
    fn a_link_encodes_its_values_and_leaves_out_empty_ones() {
        let mut environment = Environment::new();
        add_to(&mut environment);
        let call = "{{ url('/a', b='x&y/#', c='', d=none, e=false, f=true, g=0, h=1) }}";
        let address = environment.render_str(call, ()).unwrap();
        assert_eq!(address, "/a?b=x%26y%2F%23&f=true&g=0&h=1");
        assert_eq!(link("/a", &[("b", "")]), "/a");
    }
}
