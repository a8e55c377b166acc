//! Computes and applies the `update_mask` of an interface update. The list of settings is generated from the protos, so
//! a new setting needs no change here.

use crate::request::quoted;
use crate::status::Failure;
use crate::v1::{DestinationConfig, InterfaceConfig, StageConfig};
use ordo_core::limits::STAGES_MAX;
pub use prost_types::FieldMask;
use std::collections::BTreeSet;

/// Access by field name to the protobuf configuration of an interface, a stage or a destination.
pub trait Settings: Clone + Default {
    /// The names of all fields of the configuration.
    const FIELDS: &[&str];
    /// Returns true if `self` and `other` differ in the named field.
    fn differs(&self, other: &Self, field: &str) -> bool;
    /// Copies the named field from `other`.
    fn copy(&mut self, other: &Self, field: &str);
    /// Copies from `other` each optional field that is absent in `self`.
    fn fill_absent(&mut self, other: &Self);
}

macro_rules! settings {
    ($config:ident: $($field:ident)*; $($optional:ident)*) => {
        impl Settings for $config {
            const FIELDS: &[&str] = &[$(stringify!($field)),*];

            fn differs(&self, other: &Self, field: &str) -> bool {
                $((field == stringify!($field) && self.$field != other.$field))||*
            }

            fn copy(&mut self, other: &Self, field: &str) {
                $(if field == stringify!($field) {
                    self.$field.clone_from(&other.$field);
                })*
            }

            fn fill_absent(&mut self, other: &Self) {
                $(if self.$optional.is_none() {
                    self.$optional.clone_from(&other.$optional);
                })*
            }
        }
    };
}

include!(concat!(env!("OUT_DIR"), "/settings.rs"));

/// Finds the stage or destination in `parts` that has the same name as `part`.
pub fn same_name<'a, T: Settings>(parts: &'a [T], part: &T) -> Option<&'a T> {
    parts.iter().find(|other| !other.differs(part, "name"))
}

/// Returns the update mask that changes `before` into `after`; `None` if they are equal.
#[must_use]
pub fn between(before: &InterfaceConfig, after: &InterfaceConfig) -> Option<FieldMask> {
    let mut paths = Vec::new();
    for field in InterfaceConfig::FIELDS
        .iter()
        .filter(|field| before.differs(after, field))
    {
        match *field {
            "stages" => paths.extend(between_parts(field, &before.stages, &after.stages)),
            "destinations" => paths.extend(between_parts(
                field,
                &before.destinations,
                &after.destinations,
            )),
            _ => paths.push((*field).to_owned()),
        }
    }
    (!paths.is_empty()).then_some(FieldMask { paths })
}

fn between_parts<T: Settings>(
    list: &str,
    before: &[T],
    after: &[T],
) -> impl Iterator<Item = String> {
    let differs = move |field: &str| {
        after
            .iter()
            .any(|part| same_name(before, part).is_some_and(|other| other.differs(part, field)))
    };
    let fields = T::FIELDS
        .iter()
        .filter(move |field| **field == "name" || differs(field));
    fields.map(move |field| format!("{list}.{field}"))
}

/// Copies the fields that `mask` names from `given` into `config`.
pub fn apply(
    mask: &FieldMask,
    given: &InterfaceConfig,
    config: &mut InterfaceConfig,
) -> Result<(), Failure> {
    if mask.paths.is_empty() {
        return Err(invalid("no path; name at least one field"));
    }
    let paths: BTreeSet<_> = mask.paths.iter().map(String::as_str).collect();
    // Apply whole fields and list membership (`stages.name`, `destinations.name`) first, and then the settings of the
    // individual stages and destinations.
    let (first, rest): (Vec<_>, Vec<_>) = paths
        .iter()
        .copied()
        .partition(|path| !path.contains('.') || path.ends_with(".name"));
    for path in first.into_iter().chain(rest) {
        match path.split_once('.') {
            Some(("stages", field)) => {
                apply_to_parts(path, field, &given.stages, &mut config.stages)?
            }
            Some(("destinations", field)) => {
                apply_to_parts(path, field, &given.destinations, &mut config.destinations)?
            }
            _ => config.copy(given, known::<InterfaceConfig>(path, path)?),
        }
    }
    // A stage that becomes the first has no previous stage to be chained to, so it must not keep its old `chained`
    // value.
    if paths.contains("stages.name")
        && let (Some(first), Some(given)) = (config.stages.first_mut(), given.stages.first())
    {
        first.chained = given.chained;
    }
    Ok(())
}

fn apply_to_parts<T: Settings>(
    path: &str,
    field: &str,
    given: &[T],
    parts: &mut Vec<T>,
) -> Result<(), Failure> {
    if given.len() > STAGES_MAX {
        // Copy the list as it is: validation will refuse a list this long, and matching its items by name would take
        // quadratic time.
        given.clone_into(parts);
        return Ok(());
    }
    if known::<T>(path, field)? == "name" {
        *parts = given
            .iter()
            .map(|part| same_name(parts, part).unwrap_or(part).clone())
            .collect();
        return Ok(());
    }
    for (index, given) in given.iter().enumerate() {
        let part = parts.iter_mut().find(|part| !part.differs(given, "name"));
        let unknown = || {
            invalid(&format!(
                "{path:?}, but the interface lacks item {index} of that list"
            ))
        };
        part.ok_or_else(unknown)?.copy(given, field);
    }
    Ok(())
}

fn known<'a, T: Settings>(path: &str, field: &'a str) -> Result<&'a str, Failure> {
    if T::FIELDS.contains(&field) {
        return Ok(field);
    }
    Err(invalid(&format!(
        "the unknown path {}; allowed: {}",
        quoted(path),
        T::FIELDS.join(", ")
    )))
}

fn invalid(what: &str) -> Failure {
    Failure::field("update_mask", format!("update_mask has {what}"))
}
