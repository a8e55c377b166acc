//! The console actions that pause and resume an interface.

use ordo_client::proto::UpdateInterfaceRequest;
use ordo_operations::command::about;
use ordo_operations::instance;

use super::subject::Target;
use super::{Outcome, PreparedAction, Preview, nothing_to_do, operator_holds};
use crate::console::{PageFailure, link, number};
use crate::session::Visitor;

/// Prepares to pause the interface if `pause` is true, and otherwise to resume it. Both actions also clear the
/// `draining` setting.
pub(super) async fn prepare(
    visitor: &Visitor,
    target: &Target,
    pause: bool,
) -> Result<PreparedAction, PageFailure> {
    let interface = target.read_interface(visitor).await?;
    let instance = instance::of(&interface);
    if interface.forwarding && !pause {
        return Err(nothing_to_do(format!(
            "{} is switched back, and refuses new messages until you run: {}",
            interface.name,
            about("interface switch-over", &interface.name, "", "")
        )));
    }
    let name = interface.name;
    let version = interface.config_version;
    let mut config = interface.config.unwrap_or_default();
    let state = match (config.paused, config.draining) {
        (true, _) => "paused",
        (false, true) => "draining",
        (false, false) => "running",
    };
    let (verb, new_state, effect) = if pause {
        (
            "Pause",
            "paused",
            "New messages are refused, so producers wait and retry. No work is assigned. Released messages are still \
             delivered.",
        )
    } else {
        (
            "Resume",
            "running",
            "New messages are accepted, and work is assigned.",
        )
    };
    if state == new_state {
        return Err(nothing_to_do(format!("{name} is {state} already.")));
    }
    let mut warnings = Vec::new();
    if config.draining {
        warnings.push("This ends the drain.".to_owned());
    }
    if !pause && (interface.ingest_held || interface.delivery_held) {
        warnings.push(
            "It stays held since a restore until `ordo interface release` ends that.".to_owned(),
        );
    }
    if !pause {
        warnings.extend(
            interface
                .destinations
                .iter()
                .filter_map(operator_holds::remaining_hold_warning),
        );
    }
    let preview = Preview {
        title: format!("{verb} {name}"),
        verb: verb.to_owned(),
        interface: name.clone(),
        facts: vec![
            ("State", state.to_owned()),
            (
                "Unreleased messages",
                number(interface.last_sequence - interface.watermark),
            ),
            ("Configuration version", version.to_string()),
        ],
        effects: vec![effect.to_owned(), "The order is kept.".to_owned()],
        warnings,
        command: about(
            &format!("interface {}", verb.to_lowercase()),
            &name,
            "",
            &instance::option(&instance),
        ),
        instance,
        back: link("/interface", &[("name", &name)]),
        ..Preview::default()
    };
    let before = config.clone();
    (config.paused, config.draining) = (pause, false);
    let request = UpdateInterfaceRequest {
        name: name.clone(),
        config_version: version,
        config: Some(config),
        ..Default::default()
    };
    Ok(PreparedAction::new(preview, move |admin| async move {
        let result = admin.update_interface_from(&before, request).await;
        Outcome::of(result.map(|_| format!("{name} is {new_state}.")))
    }))
}
