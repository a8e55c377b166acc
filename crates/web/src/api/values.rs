//! Fields that several API requests share, and their conversion to the types of the gRPC protocol.

use std::collections::BTreeMap;
use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use ordo_client::{Header, Uuid, proto};
use ordo_format::values;
use serde::de::{Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::problem::Problem;

/// Maximum number of calls to the cluster for one page of search results. Each call does a bounded amount of work, so a
/// page may need several.
pub(super) const CALLS_PER_PAGE: usize = 5;

/// Converts an optional filter field to the protocol's form, in which an empty string means "no filter". Refuses an
/// explicitly empty value, which would otherwise widen a change unnoticed.
pub(super) fn optional_filter(field: &str, text: Option<String>) -> Result<String, Problem> {
    match text.as_deref() {
        Some("") => Err(Problem::invalid(
            field,
            "it is empty; give a value or omit it",
        )),
        _ => Ok(text.unwrap_or_default()),
    }
}

/// Names an interface in a query.
#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct OfInterface {
    /// Name of the interface.
    pub(super) interface: String,
}

/// The result of a change that may be repeated.
#[derive(Serialize, ToSchema)]
pub(super) struct Changed {
    /// False if the call changed nothing, because the requested state had been reached already.
    pub(super) changed: bool,
}

/// New contents of a message, which replace its payload and all its headers. Needs the role `reader`, except with
/// `from_original`.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ContentsEdit {
    /// The payload as text. Give this or `payload_base64`.
    payload: Option<String>,
    /// The payload in base64.
    payload_base64: Option<String>,
    /// The headers, by name. Required with a payload.
    #[serde(default, deserialize_with = "given_names")]
    #[schema(nullable = false)]
    headers: Option<BTreeMap<String, String>>,
    /// Use the contents as they were ingested, and begin again at the first stage. Not together with the other fields,
    /// and not for a message that holds a destination.
    #[serde(default)]
    from_original: bool,
}

fn given_names<'de, D: Deserializer<'de>>(
    from: D,
) -> Result<Option<BTreeMap<String, String>>, D::Error> {
    distinct_names(from).map(Some)
}

/// Deserializes a JSON object of strings, and refuses duplicate names. A plain map would silently keep the last value
/// of a repeated name.
pub(super) fn distinct_names<'de, D: Deserializer<'de>>(
    from: D,
) -> Result<BTreeMap<String, String>, D::Error> {
    struct DistinctNamesVisitor;

    impl<'de> Visitor<'de> for DistinctNamesVisitor {
        type Value = BTreeMap<String, String>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a map")
        }

        fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Self::Value, A::Error> {
            let mut map = BTreeMap::new();
            while let Some((name, value)) = entries.next_entry()? {
                if map.insert(name, value).is_some() {
                    return Err(A::Error::custom("a name is given twice"));
                }
            }
            Ok(map)
        }
    }

    from.deserialize_map(DistinctNamesVisitor)
}

pub(super) fn edit(edit: Option<ContentsEdit>) -> Result<Option<proto::MessageEdit>, Problem> {
    let Some(edit) = edit else { return Ok(None) };
    if edit.from_original {
        return match (edit.payload, edit.payload_base64, edit.headers) {
            (None, None, None) => Ok(Some(ordo_operations::dead_letters::from_original())),
            _ => Err(Problem::invalid(
                "edit",
                "give from_original without a payload and headers",
            )),
        };
    }
    let missing = || Problem::invalid("edit.headers", "it is missing; give {} for no headers");
    Ok(Some(proto::MessageEdit {
        payload: payload("edit", edit.payload, edit.payload_base64)?,
        headers: headers(edit.headers.ok_or_else(missing)?),
        from_original: false,
    }))
}

/// Returns the payload of a request, given as exactly one of `text` and `base64`. `field` names the enclosing JSON
/// object in errors.
pub(super) fn payload(
    field: &str,
    text: Option<String>,
    base64: Option<String>,
) -> Result<Bytes, Problem> {
    match (text, base64) {
        (Some(text), None) => Ok(text.into()),
        (None, Some(base64)) => STANDARD.decode(base64).map(Bytes::from).map_err(|_| {
            Problem::invalid(
                &format!("{field}.payload_base64"),
                "expected base64 with padding",
            )
        }),
        _ => Err(Problem::invalid(
            field,
            "give exactly one of payload and payload_base64",
        )),
    }
}

pub(super) fn headers(pairs: impl IntoIterator<Item = (String, String)>) -> Vec<Header> {
    pairs
        .into_iter()
        .map(|(name, value)| Header { name, value })
        .collect()
}

/// Parses a message key, given as text or as `hex:` followed by hexadecimal digits. `None` becomes the empty key.
pub(super) fn key(field: &str, text: Option<&str>) -> Result<Bytes, Problem> {
    let key = text.map_or(Ok(Bytes::new()), values::key);
    key.map_err(|text| Problem::invalid(field, text))
}

fn uuid(field: &str, text: &str) -> Result<Uuid, Problem> {
    text.parse()
        .map_err(|_| Problem::invalid(field, "expected a UUID"))
}

/// Parses a UUID into the 16 bytes that the protocol carries. `None` becomes empty bytes.
pub(super) fn id(field: &str, text: Option<&str>) -> Result<Bytes, Problem> {
    let id = text.map(|text| uuid(field, text)).transpose()?;
    Ok(id.map_or_else(Bytes::new, |id| Bytes::from_owner(id.into_bytes())))
}

/// Returns the name prefix of the interfaces that a bulk change applies to; empty for all interfaces. An empty prefix
/// in a request usually comes from an unset variable, so it is refused, and changing everything requires `all`.
pub(super) fn prefix(prefix: Option<String>, all: bool) -> Result<String, Problem> {
    match (prefix, all) {
        (None, true) => Ok(String::new()),
        (Some(prefix), false) if !prefix.is_empty() => Ok(prefix),
        _ => Err(Problem::invalid(
            "prefix",
            "give either a prefix that is not empty, or \"all\": true",
        )),
    }
}

/// Returns the scope of a change as (interface name, name prefix). The request must give exactly one of an interface, a
/// prefix and `all`. The unused element is empty, and both are empty for `all`.
pub(super) fn scope(
    interface: Option<String>,
    begins: Option<String>,
    all: bool,
) -> Result<(String, String), Problem> {
    match interface {
        None if begins.is_some() || all => Ok((String::new(), prefix(begins, all)?)),
        Some(name) if !name.is_empty() && begins.is_none() && !all => Ok((name, String::new())),
        _ => Err(Problem::invalid(
            "interface",
            "give exactly one of interface, prefix and \"all\": true",
        )),
    }
}

/// Converts each item of a list with `From`.
pub(super) fn list<T, U: From<T>>(items: Vec<T>) -> Vec<U> {
    items.into_iter().map(U::from).collect()
}
