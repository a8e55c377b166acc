//! Raises the cluster's feature level, and checks it before a call that depends on it.

use super::Admin;
use super::call::Kind;
use crate::error::{CallError, Refusal};
use ordo_wire::v1::{
    InterfaceConfig, ListInterfacesRequest, RaiseFeatureLevelRequest, RaiseFeatureLevelResponse,
};

/// Feature level that brings `hold key`, `max_losses` and `halt_after_failures` of destinations.
const DESTINATION_POLICIES_LEVEL: u32 = 3;

impl Admin {
    /// Raises the cluster's feature level to the highest that its leader supports. This cannot be undone; repeating it
    /// changes nothing.
    ///
    /// # Errors
    /// See [`CallError`]. Refused until every member, learners included, confirms that it supports that level.
    pub async fn raise_feature_level(&self) -> Result<RaiseFeatureLevelResponse, CallError> {
        let request = RaiseFeatureLevelRequest {};
        self.call(Kind::Repeatable, request, async |mut c, r| {
            c.raise_feature_level(r).await
        })
        .await
    }

    /// Refuses a feature that the cluster does not have. A leader of version 0.1 would ignore its fields.
    pub(super) async fn check_level(&self, feature: &str) -> Result<(), CallError> {
        // Finds the leader: a follower may not have applied the level yet.
        let request = ListInterfacesRequest {
            limit: 1,
            ..ListInterfacesRequest::default()
        };
        self.list_interfaces(request).await?;
        if self.cluster_status().await?.feature_level >= DESTINATION_POLICIES_LEVEL {
            return Ok(());
        }
        let text = format!(
            "{feature} needs feature level {DESTINATION_POLICIES_LEVEL}; upgrade all nodes, then run `ordo cluster level raise`"
        );
        let refusal = Refusal::of_item(ordo_wire::v1::Reason::FeatureLevel.into(), text, 0);
        Err(CallError::Refused(Box::new(refusal)))
    }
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
