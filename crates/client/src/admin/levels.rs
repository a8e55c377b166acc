//! Raises the cluster's feature level, and checks the level before a call that depends on it.

use super::Admin;
use super::call::AdminCallKind;
use crate::error::{CallError, Refusal};
use ordo_wire::FeatureLevel;
use ordo_wire::convert::needed_level;
use ordo_wire::v1::{
    CreateInterfaceRequest, ListInterfacesRequest, MessageEdit, RaiseFeatureLevelRequest,
    RaiseFeatureLevelResponse, UpdateInterfaceRequest,
};
use tonic::Code;

impl Admin {
    /// Raises the cluster's feature level to the highest that its leader supports. This cannot be undone. The call is
    /// idempotent.
    ///
    /// # Errors
    /// See [`CallError`]. Refused until every member, learners included, confirms that it supports that level.
    pub async fn raise_feature_level(&self) -> Result<RaiseFeatureLevelResponse, CallError> {
        let request = RaiseFeatureLevelRequest {};
        self.call(AdminCallKind::Repeatable, request).await
    }

    /// Fails if `edit` starts from the message's original and the cluster is below [`FeatureLevel::ORIGINALS`].
    /// Nodes before version 0.4 would store an empty payload instead.
    pub(super) async fn check_edit(&self, edit: Option<&MessageEdit>) -> Result<(), CallError> {
        if edit.is_some_and(|edit| edit.from_original) {
            self.require_level(FeatureLevel::ORIGINALS, "starting from the original")
                .await
        } else {
            Ok(())
        }
    }

    /// Refuses `feature` while the cluster is below `level`. An older leader would ignore the feature's fields.
    pub(super) async fn require_level(
        &self,
        level: FeatureLevel,
        feature: &str,
    ) -> Result<(), CallError> {
        if self.has_level(level.0).await? {
            Ok(())
        } else {
            Err(needs_level(level, feature))
        }
    }

    pub(super) async fn require(&self, needed: LevelRequirement) -> Result<(), CallError> {
        match needed {
            Some((level, field)) => self.require_level(level, field).await,
            None => Ok(()),
        }
    }

    /// Returns true if the cluster has at least this feature level.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn has_level(&self, level: u32) -> Result<bool, CallError> {
        // This call only serves to find the leader, so that the status comes from there. A follower may not have
        // applied the latest level yet.
        let request = ListInterfacesRequest {
            limit: 1,
            ..ListInterfacesRequest::default()
        };
        self.list_interfaces(request).await?;
        Ok(self.cluster_status().await?.feature_level >= level)
    }
}

fn needs_level(level: FeatureLevel, feature: &str) -> CallError {
    let text = format!(
        "{feature} needs feature level {level}; upgrade all nodes, then run `ordo cluster level raise`"
    );
    let refusal = Refusal::of_item(ordo_wire::v1::Reason::FeatureLevel.into(), text, 0);
    CallError::Refused(Box::new(refusal))
}

/// Returns an error mapper that turns an older node's `Unimplemented` error into the refusal that a cluster below
/// `level` would give.
pub(super) fn on_older_nodes(
    level: FeatureLevel,
    feature: &str,
) -> impl FnOnce(CallError) -> CallError {
    move |error| match error.refusal().code {
        Code::Unimplemented => needs_level(level, feature),
        _ => error,
    }
}

/// Returns the error saying that the operation `what` needs nodes of version 0.4.
pub(super) fn needs_version_0_4(what: &str) -> CallError {
    let text = format!("{what} needs nodes of version 0.4; upgrade the cluster first");
    CallError::Refused(Box::new(Refusal::local(Code::Unimplemented, text)))
}

/// Returns an error mapper that reports that `what` needs version 0.4. An older node is recognized because it either
/// lacks the call, or ignores a newer field and therefore reports `field` as invalid.
pub(super) fn before_version_0_4(
    what: &str,
    field: Option<&str>,
) -> impl FnOnce(CallError) -> CallError {
    move |error| {
        let refusal = error.refusal();
        let is_of_field = refusal
            .fields
            .iter()
            .any(|violation| Some(violation.field.as_str()) == field);
        if is_of_field || refusal.code == Code::Unimplemented {
            needs_version_0_4(what)
        } else {
            error
        }
    }
}

/// The feature level that a request needs, and the name of the field that needs it; `None` if any level will do. An
/// older leader would silently ignore that field.
pub(super) type LevelRequirement = Option<(FeatureLevel, &'static str)>;

pub(super) fn needed_to_create(request: &CreateInterfaceRequest) -> LevelRequirement {
    let all = [
        request
            .held
            .then_some((FeatureLevel::OPERATOR_HOLDS, "creating an interface held")),
        (request.first_sequence > 1).then_some((FeatureLevel::MIGRATION, "first_sequence")),
        request.first_sequence_pending.then_some((
            FeatureLevel::PENDING_FIRST_SEQUENCE,
            "a pending first sequence",
        )),
        request.config.as_ref().and_then(needed_level),
    ];
    all.into_iter()
        .flatten()
        .rev()
        .max_by_key(|(level, _)| *level)
}

pub(super) fn needed_to_update(request: &UpdateInterfaceRequest) -> LevelRequirement {
    let all = [
        request.config.as_ref().and_then(needed_level),
        request
            .update_mask
            .as_ref()
            .map(|_| (FeatureLevel::UPDATE_MASKS, "update_mask")),
        request
            .live
            .then_some((FeatureLevel::LIVE_STAGE_CHANGES, "a live change of stages")),
    ];
    all.into_iter().flatten().max_by_key(|(level, _)| *level)
}
