//! Updates an interface's configuration. With a field mask, only the named settings change. Without one, the settings
//! that an older client does not know keep their values.

use super::{OperatorActions, zeros};
use ordo_core::{
    Command, FeatureLevel, Interface, InterfaceConfig, InterfaceId, Refusal, Reply, UpdateInterface,
};
use ordo_wire::convert::{interface_config_from_proto, interface_config_to_proto};
use ordo_wire::mask::{self, Settings, same_name};
use ordo_wire::phrases::LIVE_OPTION;
use ordo_wire::status::Failure;
use ordo_wire::v1::{self, Reason};
use std::sync::Arc;

/// A snapshot of the interface's current configuration, on which an update is based.
pub(super) struct CurrentInterfaceConfig {
    pub(super) id: InterfaceId,
    pub(super) config: Arc<InterfaceConfig>,
    config_version: u64,
}

impl CurrentInterfaceConfig {
    pub(super) fn of(interface: &Interface) -> Self {
        Self {
            id: interface.id,
            config: Arc::clone(&interface.config),
            config_version: interface.config_version,
        }
    }
}

/// A validated update of an interface, ready to be proposed.
pub(super) struct PreparedInterfaceUpdate {
    pub(super) command: UpdateInterface,
    removes_destinations: bool,
    changes_stages: bool,
    /// True if the update gives the destinations new numbers instead of leaving placeholders. This only
    /// selects a hint for the error message.
    renumbers: bool,
}

impl PreparedInterfaceUpdate {
    pub(super) fn of(
        request: v1::UpdateInterfaceRequest,
        current: &CurrentInterfaceConfig,
        level: FeatureLevel,
    ) -> Result<Self, Failure> {
        // Apply refuses a request for an older configuration version, but a newer version could have become current by
        // then. If a request for version 8 were merged into version 7 here, it would undo the update that created
        // version 8.
        if request.config_version > current.config_version {
            return Err(Failure::from(&Refusal::ConfigVersion {
                given: request.config_version,
                current: current.config_version,
            }));
        }
        let mut given = request.config.unwrap_or_default();
        let mut config = interface_config_to_proto(&current.config);
        if let Some(mask) = &request.update_mask {
            mask::apply(mask, &given, &mut config)?;
        } else {
            keep_unknown_settings(&mut given, &config);
            config = given;
        }
        let mut config = interface_config_from_proto(config)?;
        zeros::interpret(
            &mut config,
            request.zero_is_off,
            Some(&current.config),
            level,
        );
        let [before, after] =
            [&*current.config, &config].map(|config| config.stages.iter().map(|stage| &stage.name));
        let changes_stages = before.ne(after);
        let mut destinations = current.config.named_destinations();
        let removes_destinations =
            destinations.any(|destination| config.destination_number(&destination.name).is_none());
        let discard = request.discard && removes_destinations;
        let renumbers = current
            .config
            .with_placeholders(&config, FeatureLevel::FLOOR)
            .is_none();
        let command = UpdateInterface {
            interface: current.id,
            config_version: request.config_version,
            config,
            release_held: request.release_held,
            discard,
            live: request.live,
        };
        Ok(Self {
            command,
            removes_destinations,
            changes_stages,
            renumbers,
        })
    }

    /// Appends to a refusal a hint about how to make the update succeed.
    pub(super) fn with_hint(&self, mut failure: Failure) -> Failure {
        if failure.reason == Reason::ConfigVersion {
            failure
                .text
                .push_str("; another update came first, so check the settings and repeat this one");
        }
        if failure.reason == Reason::NotDrained && self.changes_stages && !self.command.live {
            failure.text.push_str(&format!("; with {LIVE_OPTION}, these keep their stages and only new messages get the new ones"));
        }
        if failure.reason == Reason::NotDrained && self.renumbers {
            failure.text.push_str(
                "; the other destinations need not be drained if they keep their order, new ones come last, and there are at \
                 most 16 with the removed ones",
            );
        }
        if failure.reason == Reason::NotDrained
            && self.removes_destinations
            && !self.command.discard
        {
            failure.text.push_str(
                "; with `--discard`, messages that only the removed destinations wait for are dropped",
            );
        }
        failure
    }
}

impl OperatorActions {
    pub(crate) async fn update(
        &self,
        request: v1::UpdateInterfaceRequest,
    ) -> Result<v1::UpdateInterfaceResponse, Failure> {
        let name = request.name.clone();
        let current = self
            .reader
            .read_interface(&name, false, |interface, _| {
                CurrentInterfaceConfig::of(interface)
            })
            .await?;
        let level = self.reader.context.proposer.level();
        self.propose_update(PreparedInterfaceUpdate::of(request, &current, level)?)
            .await?;
        let interface = Some(self.reader.get(&name, true).await?);
        Ok(v1::UpdateInterfaceResponse { interface })
    }

    pub(super) async fn propose_update(
        &self,
        update: PreparedInterfaceUpdate,
    ) -> Result<Reply, Failure> {
        // Removing a destination discards its dead letters, a few thousand per command. Repeat the command until none
        // are left and the configuration changes.
        loop {
            match self
                .change(Command::UpdateInterface(Box::new(update.command.clone())))
                .await
            {
                Ok(Reply::Discarding { .. }) => {}
                result => return result.map_err(|failure| update.with_hint(failure)),
            }
        }
    }
}

/// Copies into `given` the current values of the settings that an older client does not know, so that its update does
/// not reset them.
fn keep_unknown_settings(given: &mut v1::InterfaceConfig, current: &v1::InterfaceConfig) {
    given.fill_absent(current);
    given.kept_headers = given
        .kept_headers
        .take()
        .or_else(|| current.kept_headers.clone());
    for destination in &mut given.destinations {
        if let Some(existing) = same_name(&current.destinations, destination) {
            destination.fill_absent(existing);
        }
    }
    for (index, stage) in given.stages.iter_mut().enumerate() {
        if let Some(existing) = same_name(&current.stages, stage) {
            let chained = stage.chained;
            stage.fill_absent(existing);
            // Do not inherit `chained` for a stage that becomes the first, because it has no previous stage to chain
            // to.
            if index == 0 {
                stage.chained = chained;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ordo_core::{DestinationConfig, OnFailure, StageConfig};

    fn current() -> v1::InterfaceConfig {
        interface_config_to_proto(&InterfaceConfig {
            stages: vec![StageConfig {
                deadline_ms: 5_000,
                ..StageConfig::named("check")
            }],
            destinations: vec![DestinationConfig {
                on_failure: OnFailure::HoldKey,
                max_losses: 2,
                halt_after_failures: 7,
                ..DestinationConfig::named("lab")
            }],
            on_failure: OnFailure::Halt,
            hold_key: true,
            keep_payload_hours: 48,
            silence_ms: 60_000,
            kept_headers: vec!["MSH-10".to_owned()],
            ..InterfaceConfig::default()
        })
    }

    fn updated(mut given: v1::InterfaceConfig) -> v1::InterfaceConfig {
        keep_unknown_settings(&mut given, &current());
        given
    }

    #[test]
    fn an_update_is_not_merged_into_an_earlier_version_than_it_names() {
        let read = CurrentInterfaceConfig {
            id: InterfaceId(uuid::Uuid::nil()),
            config: Arc::default(),
            config_version: 7,
        };
        for (config_version, refused) in [(7, None), (8, Some(Reason::ConfigVersion))] {
            let mut request = v1::UpdateInterfaceRequest {
                config_version,
                config: Some(current()),
                ..Default::default()
            };
            request
                .update_mask
                .get_or_insert_default()
                .paths
                .push("hold_key".to_owned());
            let update = PreparedInterfaceUpdate::of(request, &read, FeatureLevel::LATEST);
            assert_eq!(update.as_ref().err().map(|failure| failure.reason), refused);
            if let Ok(update) = update {
                let overtaken = update.with_hint(Failure::new(Reason::ConfigVersion, "version 8"));
                assert!(overtaken.text.contains("repeat this one"));
            }
        }
    }

    #[test]
    fn an_update_keeps_the_settings_that_its_client_does_not_know() {
        let expected = v1::InterfaceConfig {
            window: 5,
            ..current()
        };
        let mut given = expected.clone();
        given.destinations[0].max_losses = None;
        given.destinations[0].halt_after_failures = None;
        (given.silence_ms, given.kept_headers) = (None, None);
        assert_eq!(updated(given), expected);
    }

    #[test]
    fn final_rejections_survive_an_older_client() {
        let mut expected = current();
        expected.stages[0].set_on_reject(v1::OnReject::Final);
        expected.destinations[0].set_on_reject(v1::OnReject::Final);
        let mut given = current();
        keep_unknown_settings(&mut given, &expected);
        assert_eq!(given, expected);
    }

    #[test]
    fn the_safe_preset_survives_an_older_client() {
        let safe = current().safe();
        let before = CurrentInterfaceConfig {
            config_version: 0,
            id: InterfaceId(uuid::Uuid::nil()),
            config: Arc::new(interface_config_from_proto(safe.clone()).unwrap()),
        };
        let request = v1::UpdateInterfaceRequest {
            config: Some(v1::InterfaceConfig {
                breaker_failures: None,
                keep_original: None,
                ..safe
            }),
            ..v1::UpdateInterfaceRequest::default()
        };
        let update = PreparedInterfaceUpdate::of(request, &before, FeatureLevel::LATEST);
        assert!(update.is_ok_and(|it| it.command.config == *before.config));
    }

    #[test]
    fn a_zero_turns_a_setting_off_only_if_the_request_and_the_level_allow_it() {
        for (zero_is_off, level, was_off, expected) in [
            (true, FeatureLevel::V10, false, Some(0)),
            (true, FeatureLevel::V9, false, None),
            (false, FeatureLevel::V10, false, None),
            (false, FeatureLevel::V10, true, Some(0)),
        ] {
            let mut off = InterfaceConfig::default();
            off.take_zeros_as_off();
            let request = v1::UpdateInterfaceRequest {
                config: Some(interface_config_to_proto(&off)),
                zero_is_off,
                ..Default::default()
            };
            let before = CurrentInterfaceConfig {
                config_version: 0,
                id: InterfaceId(uuid::Uuid::nil()),
                config: if was_off {
                    Arc::new(off)
                } else {
                    Arc::default()
                },
            };
            let update = PreparedInterfaceUpdate::of(request, &before, level).ok();
            let logged = interface_config_to_proto(&update.unwrap().command.config);
            assert_eq!(
                [logged.breaker_failures, logged.destinations[0].max_losses],
                [expected; 2],
                "{zero_is_off} {level} {was_off}"
            );
        }
    }

    #[test]
    fn a_mask_changes_only_what_it_names() {
        let mut given = v1::InterfaceConfig::default();
        given
            .stages
            .extend(["new", "check"].map(|name| v1::StageConfig {
                name: name.into(),
                lease_ms: 7_000,
                ..Default::default()
            }));
        let masked = |paths: &str| {
            let paths = paths.split_whitespace().map(str::to_owned).collect();
            let mut config = current();
            mask::apply(&mask::FieldMask { paths }, &given, &mut config)
                .map(|()| config)
                .map_err(|it| it.text)
        };
        let mut expected = current();
        expected.silence_ms = None;
        expected.stages[0].lease_ms = 7_000;
        expected.stages.insert(0, given.stages[0].clone());
        let paths = mask::between(&current(), &expected)
            .unwrap_or_default()
            .paths
            .join(" ");
        assert_eq!(paths, "stages.name stages.lease_ms silence_ms");
        assert_eq!(masked(&paths), Ok(expected));
        assert!(masked("stages").is_ok_and(|it| it.stages == given.stages && it.hold_key));
        for wrong in [
            "",
            "*",
            "windows",
            "stages.lease",
            "stages.lease_ms",
            "on_failure.action",
        ] {
            assert!(
                masked(wrong).is_err_and(|it| it.starts_with("update_mask has")),
                "{wrong}"
            );
        }
    }

    #[test]
    fn a_stage_stays_chained_unless_it_is_switched_off_or_becomes_the_first() {
        let request = |stages: &[(&str, Option<bool>)]| {
            let stages = stages.iter().map(|(name, chained)| v1::StageConfig {
                name: (*name).to_owned(),
                chained: *chained,
                ..v1::StageConfig::default()
            });
            v1::UpdateInterfaceRequest {
                config: Some(v1::InterfaceConfig {
                    stages: stages.collect(),
                    ..v1::InterfaceConfig::default()
                }),
                ..v1::UpdateInterfaceRequest::default()
            }
        };
        let chained = StageConfig {
            chained: true,
            ..StageConfig::named("b")
        };
        let before = CurrentInterfaceConfig {
            config_version: 0,
            id: InterfaceId(uuid::Uuid::nil()),
            config: Arc::new(InterfaceConfig {
                stages: vec![StageConfig::named("a"), chained],
                ..InterfaceConfig::default()
            }),
        };
        for (stages, expected) in [
            (&[("a", None), ("b", None)][..], [false, true]),
            (&[("a", None), ("b", Some(false))][..], [false, false]),
            (&[("b", None), ("a", None)][..], [false, false]),
        ] {
            let update =
                PreparedInterfaceUpdate::of(request(stages), &before, FeatureLevel::LATEST).ok();
            let stages = update.into_iter().flat_map(|it| it.command.config.stages);
            assert_eq!(stages.map(|it| it.chained).collect::<Vec<_>>(), expected);
        }
    }

    #[test]
    fn a_client_that_knows_a_setting_can_switch_it_off() {
        let mut given = current();
        (given.on_failure, given.hold_key, given.keep_payload_hours) = (None, false, 0);
        given.destinations[0].on_failure = None;
        given.destinations[0].max_losses = Some(0);
        given.silence_ms = Some(0);
        given.kept_headers = Some(v1::KeptHeaders::default());
        assert_eq!(updated(given.clone()), given);
        let defaults = v1::InterfaceConfig {
            silence_ms: Some(0),
            kept_headers: Some(v1::KeptHeaders::default()),
            ..v1::InterfaceConfig::default()
        };
        assert_eq!(updated(defaults.clone()), defaults);
    }
}
