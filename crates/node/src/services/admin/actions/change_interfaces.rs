//! Creates, updates, deletes and holds many interfaces in one call.

use super::OperatorActions;
use super::update::{CurrentInterfaceConfig, PreparedInterfaceUpdate};
use crate::calls::arguments::{unknown_destination, unknown_interface};
use crate::leader::LeaderView;
use futures_util::future::join_all;
use ordo_core::access::Role;
use ordo_core::{
    Command, CreateInterface, DeleteInterface, DestinationNumber, EndDeliveryHold, HoldDelivery,
    InterfaceId, Refusal, Reply,
};
use ordo_wire::instance::Instance;
use ordo_wire::limits::INTERFACE_CHANGES_MAX;
use ordo_wire::migration::{hold_reason_of, hold_turn_of};
use ordo_wire::request::quoted;
use ordo_wire::status::Failure;
use ordo_wire::v1;
use ordo_wire::v1::interface_change::Change;
use std::collections::BTreeMap;

/// Maximum number of interfaces that one query on the machine thread examines. That many take less than a millisecond.
const EXAMINED_AT_ONCE: usize = 250;

/// A validated change to one interface, ready to be proposed.
enum PreparedInterfaceChange {
    Create(CreateInterface),
    Update(PreparedInterfaceUpdate),
    Delete(DeleteInterface),
    Hold(HoldDelivery),
    EndHold(EndDeliveryHold),
    Resume(v1::ResumeDeliveryRequest),
}

impl OperatorActions {
    pub(crate) async fn change_interfaces(
        &self,
        request: v1::ChangeInterfacesRequest,
    ) -> Result<v1::ChangeInterfacesResponse, Failure> {
        let changes = self.admit(request.changes)?;
        let instances = instances_of(&request.instances, changes.len())?;
        let look = |view: LeaderView<'_>| view.state.incarnation();
        let incarnation = self.reader.read(false, look).await?;
        let mut currents = Vec::with_capacity(changes.len());
        for some in changes.chunks(EXAMINED_AT_ONCE) {
            let names: Vec<String> = some
                .iter()
                .map(|change| name_of(change).to_owned())
                .collect();
            let look = move |view: LeaderView<'_>| {
                let found = names.iter().map(|name| view.state.interface_named(name));
                found
                    .map(|interface| interface.map(CurrentInterfaceConfig::of))
                    .collect::<Vec<_>>()
            };
            currents.extend(self.reader.read(true, look).await?);
        }
        let changes = changes.into_iter().zip(currents).zip(instances);
        let prepared: Vec<_> = changes
            .map(|((change, current), expected)| {
                if let (Some(expected), Some(current)) = (expected, &current) {
                    expected.check(&Instance::new(current.id.0, incarnation.0))?;
                }
                self.prepare(change, current)
            })
            .collect();
        let results = if request.dry_run {
            self.predict(prepared).await?
        } else {
            // Propose all changes concurrently. The proposer batches them into log entries that are small enough to
            // apply quickly.
            join_all(prepared.into_iter().map(|change| self.execute(change))).await
        };
        Ok(v1::ChangeInterfacesResponse {
            results: results.into_iter().map(result_to_proto).collect(),
        })
    }

    /// Validates the list of changes as a whole, and checks the caller's roles for each change.
    fn admit(&self, given: Vec<v1::InterfaceChange>) -> Result<Vec<Change>, Failure> {
        if given.len() > INTERFACE_CHANGES_MAX {
            let text = format!(
                "changes has {} items; allowed: at most {INTERFACE_CHANGES_MAX}",
                given.len()
            );
            return Err(Failure::field("changes", text));
        }
        let mut names = BTreeMap::new();
        for (number, item) in given.iter().enumerate() {
            let Some(change) = &item.change else {
                let text = format!(
                    "changes[{number}] is empty; allowed: create, update, delete, hold, end_hold or resume"
                );
                return Err(Failure::field("changes", text));
            };
            let name = name_of(change);
            self.caller.check(name)?;
            if matches!(change, Change::Delete(_)) {
                self.caller.require(Role::Admin, name, "")?;
            }
            let is_hold = matches!(
                change,
                Change::Hold(_) | Change::EndHold(_) | Change::Resume(_)
            );
            if names
                .insert(name, is_hold)
                .is_some_and(|was_hold| !(was_hold && is_hold))
            {
                let text = format!(
                    "changes[{number}] names interface {} again; allowed: one change for each interface",
                    quoted(name)
                );
                return Err(Failure::field("changes", text));
            }
        }
        Ok(given.into_iter().filter_map(|item| item.change).collect())
    }

    fn prepare(
        &self,
        change: Change,
        current: Option<CurrentInterfaceConfig>,
    ) -> Result<PreparedInterfaceChange, Failure> {
        match (change, current) {
            (Change::Create(request), _) => self
                .prepare_create(request)
                .map(PreparedInterfaceChange::Create),
            (Change::Update(request), Some(current)) => {
                let level = self.reader.context.proposer.level();
                PreparedInterfaceUpdate::of(request, &current, level)
                    .map(PreparedInterfaceChange::Update)
            }
            (Change::Delete(request), Some(current)) => {
                Ok(PreparedInterfaceChange::Delete(DeleteInterface {
                    interface: current.id,
                    discard: request.discard,
                }))
            }
            (Change::Hold(request), Some(current)) => {
                Ok(PreparedInterfaceChange::Hold(HoldDelivery {
                    interface: current.id,
                    destination: held_destination(
                        &request.interface,
                        &request.destination,
                        &current,
                    )?,
                    reason: hold_reason_of(request.reason)?,
                }))
            }
            (Change::EndHold(request), Some(current)) => {
                Ok(PreparedInterfaceChange::EndHold(EndDeliveryHold {
                    interface: current.id,
                    destination: held_destination(
                        &request.interface,
                        &request.destination,
                        &current,
                    )?,
                    turn: hold_turn_of(&request)?,
                    reason: request.reason.map(hold_reason_of).transpose()?,
                }))
            }
            (Change::Resume(request), Some(_)) => Ok(PreparedInterfaceChange::Resume(request)),
            (change, None) => Err(unknown_interface(name_of(&change))),
        }
    }

    /// Proposes one change. Returns the interface's new configuration version, or 0 for a change that has none.
    async fn execute(
        &self,
        prepared: Result<PreparedInterfaceChange, Failure>,
    ) -> Result<u64, Failure> {
        let reply = match prepared? {
            PreparedInterfaceChange::Create(create) => {
                self.change(Command::CreateInterface(Box::new(create)))
                    .await?
            }
            PreparedInterfaceChange::Update(update) => self.propose_update(update).await?,
            PreparedInterfaceChange::Hold(hold) => self.change(Command::HoldDelivery(hold)).await?,
            PreparedInterfaceChange::EndHold(end) => {
                self.change(Command::EndDeliveryHold(end)).await?
            }
            PreparedInterfaceChange::Resume(request) => {
                return Box::pin(self.resume(request)).await.map(|_| 0);
            }
            PreparedInterfaceChange::Delete(delete) => {
                self.change(Command::DeleteInterface(delete)).await?
            }
        };
        Ok(match reply {
            Reply::Configured { config_version, .. } => config_version,
            _ => 0,
        })
    }

    /// Performs a dry run: checks each change against the current state, without proposing it.
    async fn predict(
        &self,
        prepared: Vec<Result<PreparedInterfaceChange, Failure>>,
    ) -> Result<Vec<Result<u64, Failure>>, Failure> {
        let mut results = Vec::with_capacity(prepared.len());
        let mut left = prepared.into_iter();
        while left.len() > 0 {
            let some: Vec<_> = left.by_ref().take(EXAMINED_AT_ONCE).collect();
            let look = move |view: LeaderView<'_>| {
                let checked = some
                    .into_iter()
                    .map(|change| change?.check(&view).map(|()| 0));
                checked.collect::<Vec<_>>()
            };
            results.extend(self.reader.read(true, look).await?);
        }
        Ok(results)
    }
}

impl PreparedInterfaceChange {
    /// Fails if apply would refuse the change now.
    fn check(&self, view: &LeaderView<'_>) -> Result<(), Failure> {
        let state = view.state;
        let find = |id: InterfaceId| state.interface(id).ok_or(Refusal::UnknownInterface(id));
        let checked = match self {
            Self::Create(create) => match state.interface_named(&create.name) {
                Some(_) => Err(Refusal::InterfaceExists(create.name.clone())),
                None => Ok(()),
            },
            Self::Update(PreparedInterfaceUpdate { command, .. }) => find(command.interface)
                .and_then(|interface| {
                    interface.check_update(command, state.level(), view.cluster_time())
                }),
            Self::Hold(_) | Self::EndHold(_) | Self::Resume(_) => {
                return Err(Failure::field(
                    "dry_run",
                    "dry_run is true; allowed for a hold: false",
                ));
            }
            Self::Delete(delete) => {
                find(delete.interface).and_then(|interface| interface.check_delete(delete))
            }
        };
        checked.map_err(|refusal| match self {
            Self::Update(update) => update.with_hint(Failure::from(&refusal)),
            _ => Failure::from(&refusal),
        })
    }
}

/// Resolves the destination whose hold begins or ends. An empty `name` means all destinations, and gives `None`.
fn held_destination(
    interface: &str,
    name: &str,
    current: &CurrentInterfaceConfig,
) -> Result<Option<DestinationNumber>, Failure> {
    match current.config.destination_number(name) {
        None if !name.is_empty() => Err(unknown_destination(interface, name)),
        number => Ok(number),
    }
}

/// Parses the expected interface instance for each of `count` changes; `None` for a change that names no instance.
fn instances_of(given: &[String], count: usize) -> Result<Vec<Option<Instance>>, Failure> {
    if given.is_empty() {
        return Ok(vec![None; count]);
    }
    if given.len() != count {
        let text = format!(
            "instances has {} items; allowed: none, or {count} like changes",
            given.len()
        );
        return Err(Failure::field("instances", text));
    }
    let parse = |text: &String| (!text.is_empty()).then(|| Instance::parse("instances", text));
    given.iter().map(|text| parse(text).transpose()).collect()
}

fn name_of(change: &Change) -> &str {
    match change {
        Change::Create(request) => &request.name,
        Change::Update(request) => &request.name,
        Change::Delete(request) => &request.name,
        Change::Hold(request) => &request.interface,
        Change::EndHold(request) => &request.interface,
        Change::Resume(request) => &request.interface,
    }
}

fn result_to_proto(result: Result<u64, Failure>) -> v1::InterfaceChangeResult {
    match result {
        Ok(config_version) => v1::InterfaceChangeResult {
            config_version,
            ..Default::default()
        },
        Err(failure) => v1::InterfaceChangeResult {
            error: failure.text,
            reason: failure.reason.into(),
            config_version: 0,
        },
    }
}
