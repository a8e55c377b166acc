//! Ensures that a confirmed change applies to the state that was previewed. A change to one interface carries the
//! instance: the interface's id plus the cluster's incarnation. A change to many interfaces carries a plan id, which is
//! a digest of all their instances.

use ordo_client::proto::Interface;
use ordo_client::{Admin, CallError, Reason, Refusal, Uuid};
use ordo_wire::instance::{FIELD, Instance};
use ordo_wire::request::quoted;
use ordo_wire::status::Failure;

use crate::calls::refused;

/// Returns the interface's instance, written `ID@INCARNATION`.
pub fn of(interface: &Interface) -> String {
    Instance::of(interface).to_string()
}

/// Abbreviates an instance for display. Returns an empty string if `instance` is empty or invalid.
pub fn short(instance: &str) -> String {
    Instance::parse(FIELD, instance).map_or_else(|_| String::new(), |instance| instance.short())
}

/// Formats the `--instance` option with a leading space, or returns an empty string if `instance` is empty.
pub fn option(instance: &str) -> String {
    crate::command::option("instance", &short(instance))
}

/// Fails unless the interface's current instance matches `expected`.
pub fn check(expected: &str, interface: &Interface) -> Result<(), CallError> {
    let expected = Instance::parse(FIELD, expected).map_err(refused)?;
    expected.check(&Instance::of(interface)).map_err(refused)
}

/// Returns true if a change was refused because it was meant for a different instance of the interface.
pub fn is_instance_mismatch(refusal: &Refusal) -> bool {
    refusal.reason == Reason::Stale
        && refusal
            .fields
            .iter()
            .any(|violation| violation.field == FIELD)
}

/// Encodes one step of a plan as input for the plan's id. It uses JSON because, unlike `Debug` output, that is stable
/// across versions.
pub fn step(values: impl serde::Serialize) -> String {
    serde_json::json!(values).to_string()
}

/// Computes a plan's id, written `DIGEST@INCARNATION`. Each step is a pair of an instance and a text that describes the
/// action on that instance.
pub fn plan_id<'a>(steps: impl IntoIterator<Item = (&'a str, String)>) -> String {
    let mut digest = Uuid::nil();
    let mut incarnation = None;
    for (instance, what) in steps {
        digest = Uuid::new_v5(&digest, format!("{instance} {what}").as_bytes());
        incarnation = incarnation.or(incarnation_of(instance));
    }
    let incarnation = incarnation.unwrap_or(0);
    format!("{:012x}@{incarnation}", digest.as_u128() >> 80)
}

/// Embeds a time range in a plan's id, so that confirming the plan can exclude messages that arrived after the dry run.
pub fn with_time_range(plan_id: &str, (from, before): (u64, u64)) -> String {
    plan_id.replace('@', &format!("-{from:x}-{:x}@", before - from))
}

/// Extracts the half-open time range `(from, before)` of the selected messages from the id of a previewed change (a
/// plan), if the id contains one.
pub fn time_range_of(plan_id: &str) -> Option<(u64, u64)> {
    let mut parts = plan_id.split_once('@')?.0.split('-').skip(1);
    let mut next = || u64::from_str_radix(parts.next()?, 16).ok();
    let from = next()?;
    Some((from, from.checked_add(next()?)?))
}

/// Computes the id of the plan that ends the restore holds on the interfaces under `prefix`.
pub async fn release_plan_id(
    admin: &Admin,
    prefix: &str,
    ingest: bool,
    delivery: bool,
) -> Result<String, CallError> {
    let interfaces = admin.all_interfaces(prefix).await?;
    Ok(release_plan_id_of(&interfaces, ingest, delivery))
}

/// Computes the id of the plan that ends the restore holds on `interfaces`, without querying the cluster.
pub fn release_plan_id_of(interfaces: &[Interface], ingest: bool, delivery: bool) -> String {
    let mut steps = Vec::new();
    for interface in interfaces {
        let ended = [
            ingest && interface.ingest_held,
            delivery && interface.delivery_held,
        ];
        if ended.contains(&true) {
            steps.push((of(interface), ended));
        }
    }
    let steps = steps
        .iter()
        .map(|(instance, ended)| (instance.as_str(), step(("release", ended))));
    plan_id(steps)
}

/// Fails if the caller supplied a plan id, `given`, that differs from `current`, the id of the freshly computed plan.
pub fn check_plan(given: Option<&str>, current: &str) -> Result<(), CallError> {
    let Some(given) = given.filter(|given| *given != current) else {
        return Ok(());
    };
    let cause = match (incarnation_of(given), incarnation_of(current)) {
        (None, _) => {
            let text = format!(
                "plan_id is {}; allowed: the id that a dry run has printed",
                quoted(given)
            );
            return Err(refused(Failure::field("plan_id", text)));
        }
        (Some(then), Some(now)) if then != now && then.min(now) > 0 => {
            "the cluster was restored from a backup since the dry run"
        }
        _ => {
            "the plan is not that of the dry run: an interface was deleted and created again, or the selection has changed, \
             or the later messages of its keys have, which `ordo delivery hold` prevents"
        }
    };
    let text = format!("{cause}, so nothing was changed; repeat the dry run");
    Err(refused(Failure::new(Reason::Stale, text)))
}

fn incarnation_of(id: &str) -> Option<u32> {
    id.split_once('@')?.1.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_is_confirmed_only_with_the_same_instances_and_steps() {
        let id = |instance, what: &str| {
            plan_id([("aaaaaaaa@1", String::new()), (instance, what.to_owned())])
        };
        let seen = id("bbbbbbbb@1", "discard 1");
        let refusal = |current: &str| match check_plan(Some(&seen), current) {
            Ok(()) => String::new(),
            Err(error) => error.to_string(),
        };
        assert_eq!(refusal(&seen), "");
        for other in [
            id("cccccccc@1", "discard 1"),
            id("bbbbbbbb@1", "discard 2"),
            plan_id([]),
        ] {
            assert!(refusal(&other).contains("deleted and created again"));
        }
        assert!(refusal(&plan_id([("bbbbbbbb@9", String::new())])).contains("restored"));
        assert!(check_plan(None, &seen).is_ok() && check_plan(Some(""), &seen).is_err());
    }
}
