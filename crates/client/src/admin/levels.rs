//! Raises the cluster's feature level, and checks it before a call that depends on it.

use super::Admin;
use super::call::Kind;
use crate::error::{CallError, Refusal};
use ordo_wire::v1::{
    CreateInterfaceRequest, InterfaceConfig, ListInterfacesRequest, MessageEdit,
    RaiseFeatureLevelRequest, RaiseFeatureLevelResponse,
};
use tonic::Code;

/// Feature level that brings `hold key`, `max_losses` and `halt_after_failures` of destinations.
const DESTINATION_POLICIES_LEVEL: u32 = 3;
/// Feature level that brings operator holds, first sequences, switching back, kept headers and chained stages.
pub(super) const LEVEL_4: u32 = 4;
/// Feature level that brings originals, the receivers' replies, `managed_by`, pending first sequences and holds by reason.
pub(super) const LEVEL_5: u32 = 5;
/// Feature level that brings unmatched rejections.
pub(super) const LEVEL_6: u32 = 6;

impl Admin {
    /// Raises the cluster's feature level to the highest that its leader supports. This cannot be undone; repeating it
    /// changes nothing.
    ///
    /// # Errors
    /// See [`CallError`]. Refused until every member, learners included, confirms that it supports that level.
    pub async fn raise_feature_level(&self) -> Result<RaiseFeatureLevelResponse, CallError> {
        let request = RaiseFeatureLevelRequest {};
        self.call(Kind::Repeatable, request).await
    }

    /// Refuses a feature that the cluster does not have. A leader of version 0.1 would ignore its fields.
    pub(super) async fn check_level(&self, feature: &str) -> Result<(), CallError> {
        self.require_level(DESTINATION_POLICIES_LEVEL, feature)
            .await
    }

    /// Refuses an edit from the original below [`LEVEL_5`]. Nodes before version 0.4 would store an empty payload.
    pub(super) async fn check_edit(&self, edit: Option<&MessageEdit>) -> Result<(), CallError> {
        match edit.is_some_and(|it| it.from_original) {
            true => {
                self.require_level(LEVEL_5, "starting from the original")
                    .await
            }
            false => Ok(()),
        }
    }

    pub(super) async fn require_level(&self, level: u32, feature: &str) -> Result<(), CallError> {
        match self.has_level(level).await? {
            true => Ok(()),
            false => Err(needs_level(level, feature)),
        }
    }

    pub(super) async fn has_level(&self, level: u32) -> Result<bool, CallError> {
        // Finds the leader: a follower may not have applied the level yet.
        let request = ListInterfacesRequest {
            limit: 1,
            ..ListInterfacesRequest::default()
        };
        self.list_interfaces(request).await?;
        Ok(self.cluster_status().await?.feature_level >= level)
    }
}

fn needs_level(level: u32, feature: &str) -> CallError {
    let text = format!(
        "{feature} needs feature level {level}; upgrade all nodes, then run `ordo cluster level raise`"
    );
    let refusal = Refusal::of_item(ordo_wire::v1::Reason::FeatureLevel.into(), text, 0);
    CallError::Refused(Box::new(refusal))
}

/// Words the error of a node that lacks a call of [`LEVEL_4`] like that of a cluster below that level.
pub(super) fn on_older_nodes(feature: &str) -> impl FnOnce(CallError) -> CallError {
    move |error| match error.refusal().code {
        Code::Unimplemented => needs_level(LEVEL_4, feature),
        _ => error,
    }
}

/// The error for a request that only nodes of version 0.4 understand.
pub(super) fn needs_version_0_4(what: &str) -> CallError {
    let text = format!("{what} needs nodes of version 0.4; upgrade the cluster first");
    CallError::Refused(Box::new(Refusal::local(Code::Unimplemented, text)))
}

/// Words the error of a node before version 0.4, which lacks a call, or refuses the `field` that it reads instead of a newer one.
pub(super) fn before_version_0_4(
    what: &str,
    field: Option<&str>,
) -> impl FnOnce(CallError) -> CallError {
    move |error| {
        let refusal = error.refusal();
        let is_of_field = refusal
            .fields
            .iter()
            .any(|it| Some(it.field.as_str()) == field);
        match is_of_field || refusal.code == Code::Unimplemented {
            true => needs_version_0_4(what),
            false => error,
        }
    }
}

/// Names a field of the request that needs [`LEVEL_5`]. Nodes before version 0.4 would ignore it.
pub(super) fn field_of_level_5(request: &CreateInterfaceRequest) -> Option<&'static str> {
    if request.first_sequence_pending {
        return Some("a pending first sequence");
    }
    request.config.as_ref().and_then(setting_of_level_5)
}

/// Names a setting of the configuration that needs [`LEVEL_5`].
pub(super) fn setting_of_level_5(config: &InterfaceConfig) -> Option<&'static str> {
    if config.keep_original() {
        return Some("keep_original");
    }
    (!config.managed_by().is_empty()).then_some("managed_by")
}

/// Names a field of the request that needs [`LEVEL_4`]. Nodes before version 0.3 would ignore it.
pub(super) fn field_of_level_4(request: &CreateInterfaceRequest) -> Option<&'static str> {
    if request.held {
        return Some("creating an interface held");
    }
    if request.first_sequence > 1 {
        return Some("first_sequence");
    }
    request.config.as_ref().and_then(setting_of_level_4)
}

/// Names a setting of the configuration that needs [`LEVEL_4`].
pub(super) fn setting_of_level_4(config: &InterfaceConfig) -> Option<&'static str> {
    if config.stages.iter().any(|stage| stage.chained()) {
        return Some("a chained stage");
    }
    let kept = config.kept_headers.as_ref()?;
    (!kept.names.is_empty()).then_some("kept_headers")
}

/// Names a setting of the configuration that needs [`DESTINATION_POLICIES_LEVEL`].
pub(super) fn setting_of_level_3(config: &InterfaceConfig) -> Option<&'static str> {
    if config.silence_ms() > 0 {
        return Some("a silence alarm");
    }
    config.destinations.iter().find_map(|destination| {
        let action = destination.on_failure.map(|policy| policy.action());
        if action == Some(ordo_wire::v1::FailureAction::HoldKey) {
            Some("a destination's on_failure=hold key")
        } else if destination.max_losses() > 0 {
            Some("a destination's max_losses")
        } else {
            (destination.halt_after_failures() > 0).then_some("a destination's halt_after_failures")
        }
    })
}
