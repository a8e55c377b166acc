//! Raises the cluster's feature level, and checks it before a call that depends on it.

use super::Admin;
use super::call::Kind;
use crate::error::{CallError, Refusal};
use ordo_wire::convert::needed_level;
use ordo_wire::v1::{
    CreateInterfaceRequest, ListInterfacesRequest, MessageEdit, RaiseFeatureLevelRequest,
    RaiseFeatureLevelResponse, UpdateInterfaceRequest,
};
use tonic::Code;

/// Feature level that brings `hold key`, `max_losses` and `halt_after_failures` of destinations.
const DESTINATION_POLICIES_LEVEL: u32 = 3;
/// Feature level that brings operator holds, first sequences, switching back, kept headers and chained stages.
pub(super) const LEVEL_4: u32 = 4;
/// Feature level that brings originals, the receivers' replies, `managed_by`, pending first sequences and holds by reason.
pub(super) const LEVEL_5: u32 = 5;
/// Feature level that brings unmatched rejections, live changes of stages and update masks.
pub(super) const LEVEL_6: u32 = 6;
/// Feature level that brings awaited replies.
pub(super) const LEVEL_7: u32 = 7;
/// Feature level that brings lists by the time of processing or delivery.
pub(super) const LEVEL_8: u32 = 8;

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
        if edit.is_some_and(|edit| edit.from_original) {
            self.require_level(LEVEL_5, "starting from the original")
                .await
        } else {
            Ok(())
        }
    }

    pub(super) async fn require_level(&self, level: u32, feature: &str) -> Result<(), CallError> {
        if self.has_level(level).await? {
            Ok(())
        } else {
            Err(needs_level(level, feature))
        }
    }

    pub(super) async fn require(&self, needed: Needed) -> Result<(), CallError> {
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
            .any(|violation| Some(violation.field.as_str()) == field);
        if is_of_field || refusal.code == Code::Unimplemented {
            needs_version_0_4(what)
        } else {
            error
        }
    }
}

/// A feature level, and the field that needs it. An older leader would ignore that field.
pub(super) type Needed = Option<(u32, &'static str)>;

pub(super) fn needed_to_create(request: &CreateInterfaceRequest) -> Needed {
    let all = [
        request
            .held
            .then_some((LEVEL_4, "creating an interface held")),
        (request.first_sequence > 1).then_some((LEVEL_4, "first_sequence")),
        request
            .first_sequence_pending
            .then_some((LEVEL_5, "a pending first sequence")),
        request.config.as_ref().and_then(needed_level),
    ];
    all.into_iter()
        .flatten()
        .rev()
        .max_by_key(|(level, _)| *level)
}

pub(super) fn needed_to_update(request: &UpdateInterfaceRequest) -> Needed {
    let all = [
        request.config.as_ref().and_then(needed_level),
        request
            .update_mask
            .as_ref()
            .map(|_| (LEVEL_6, "update_mask")),
        request.live.then_some((LEVEL_6, "a live change of stages")),
    ];
    all.into_iter().flatten().max_by_key(|(level, _)| *level)
}
