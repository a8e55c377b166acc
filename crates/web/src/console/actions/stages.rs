//! The console action that adds, removes and reorders the stages of an interface.

use axum::http::Uri;
use ordo_client::proto::interface_change::Change;
use ordo_client::proto::{InterfaceChange, StageConfig, UpdateInterfaceRequest};
use ordo_operations::settings::InterfacePartConfig;
use ordo_operations::{instance, stages};
use ordo_wire::phrases::LIVE_OPTION;
use serde::Deserialize;

use super::subject::Target;
use super::{Outcome, PreparedAction, Preview, nothing_to_do};
use crate::console::{PageFailure, link, parse_query};
use crate::session::Visitor;

#[derive(Deserialize)]
struct StagesForm {
    #[serde(default)]
    stages: String,
    #[serde(default)]
    live: bool,
}

pub(super) async fn prepare(
    visitor: &Visitor,
    target: &Target,
    uri: &Uri,
) -> Result<PreparedAction, PageFailure> {
    let form: StagesForm = parse_query(uri)?;
    let interface = target.read_interface(visitor).await?;
    let before = interface.config.clone().unwrap_or_default();
    let mut config = before.clone();
    let names = form
        .stages
        .split([' ', ','])
        .filter(|name| !name.is_empty());
    let kept = |name: &str| {
        before
            .stages
            .iter()
            .find(|stage| stage.name == name)
            .cloned()
    };
    config.stages = names
        .map(|name| kept(name).unwrap_or_else(|| StageConfig::named(name.to_owned())))
        .collect();
    if config == before {
        return Err(nothing_to_do("The interface has these stages already."));
    }
    if let Some(first) = config.stages.first_mut() {
        first.chained = None;
    }
    let admin = visitor.admin();
    let name = &interface.name;
    let [old, new] = [&before, &config].map(|config| {
        if config.stages.is_empty() {
            "none".to_owned()
        } else {
            stages::names(Some(config)).join(" → ")
        }
    });
    let preview = Preview {
        title: format!("Change the stages of {name}"),
        verb: "Change stages".to_owned(),
        interface: name.clone(),
        instance: instance::of(&interface),
        facts: vec![("Stages now", old), ("New stages", new)],
        effects: vec!["Only new messages get the new stages. The order is kept.".to_owned()],
        warnings: stages::unserved(&admin, name, &stages::needed_after(&interface, &config)).await,
        back: link("/interface", &[("name", name)]),
        ..Preview::default()
    };
    let request = UpdateInterfaceRequest {
        name: interface.name,
        config_version: interface.config_version,
        config: Some(config),
        live: form.live,
        ..Default::default()
    };
    let change = Some(Change::Update(request.clone()));
    if let Some(Err(refusal)) = admin
        .change_interfaces(vec![InterfaceChange { change }], true)
        .await?
        .pop()
    {
        return Err(PageFailure::invalid(
            refusal.text.replace(LIVE_OPTION, "“Live”"),
        ));
    }
    Ok(PreparedAction::new(preview, move |admin| async move {
        let result = admin.update_interface_from(&before, request).await;
        Outcome::of(result.map(|interface| format!("{} has the new stages.", interface.name)))
    }))
}
