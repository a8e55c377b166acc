//! Calls that create, change and inspect interfaces.

use super::Admin;
use super::call::{AdminCallKind, present};
use crate::error::{CallError, Refusal};
use futures_util::{Stream, TryStreamExt, stream};
use ordo_wire::v1::interface_change::Change;
use ordo_wire::v1::{
    ChangeInterfacesRequest, CreateInterfaceRequest, DeleteInterfaceRequest,
    ExplainInterfaceRequest, ExplainInterfaceResponse, GetInterfaceRequest, Interface,
    InterfaceChange, InterfaceConfig, ListInterfacesRequest, ListInterfacesResponse,
    RepairInterfaceRequest, UpdateInterfaceRequest,
};

impl Admin {
    /// Creates an interface. Values that are 0 or empty in `config` get their defaults, but `Some(0)` turns
    /// `breaker_failures` or a destination's `max_losses` off. Payloads and originals are
    /// [kept for 24 hours](InterfaceConfig::keep_by_default) unless `keep_original` is set.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn create_interface(
        &self,
        name: &str,
        config: InterfaceConfig,
    ) -> Result<Interface, CallError> {
        self.create_interface_with(CreateInterfaceRequest {
            name: name.to_owned(),
            config: Some(config),
            ..CreateInterfaceRequest::default()
        })
        .await
    }

    /// Like [`Admin::create_interface`], but takes the full request: `held` puts an operator hold on every destination,
    /// and `first_sequence` sets the sequence of the first message.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn create_interface_with(
        &self,
        mut request: CreateInterfaceRequest,
    ) -> Result<Interface, CallError> {
        complete_creation(&mut request);
        let response = self.call(AdminCallKind::Change, request).await?;
        present(response.interface)
    }

    /// Replaces an interface's whole configuration; `config_version` is the version that the change is based on.
    /// Change a configuration that was read: a `keep_payload_hours` of 0 deletes the kept payloads.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn update_interface(
        &self,
        name: &str,
        config_version: u64,
        config: InterfaceConfig,
    ) -> Result<Interface, CallError> {
        self.update_interface_with(UpdateInterfaceRequest {
            name: name.to_owned(),
            config_version,
            config: Some(config),
            ..UpdateInterfaceRequest::default()
        })
        .await
    }

    /// Like [`Admin::update_interface`], but takes the full request. A change that would release held messages is
    /// refused ([`Reason::Held`](ordo_wire::v1::Reason::Held)) unless `release_held` is set.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn update_interface_with(
        &self,
        mut request: UpdateInterfaceRequest,
    ) -> Result<Interface, CallError> {
        request.zero_is_off = true;
        present(self.call(AdminCallKind::Change, request).await?.interface)
    }

    /// Updates only the settings in which the request's configuration differs from `before`, the configuration that the
    /// caller read. All other settings are preserved, including those that this version of the library does not know.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn update_interface_from(
        &self,
        before: &InterfaceConfig,
        mut request: UpdateInterfaceRequest,
    ) -> Result<Interface, CallError> {
        request.update_mask = request
            .config
            .as_ref()
            .and_then(|after| ordo_wire::mask::between(before, after));
        self.update_interface_with(request).await
    }

    /// Deletes an interface and frees its name. The interface must be drained and have no dead letters, unless
    /// `discard` allows the remaining messages to be lost.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn delete_interface(&self, name: &str, discard: bool) -> Result<(), CallError> {
        let request = DeleteInterfaceRequest {
            name: name.to_owned(),
            discard,
        };
        self.call(AdminCallKind::Change, request).await?;
        Ok(())
    }

    /// Creates, updates and deletes up to 1,000 interfaces. Each change succeeds or fails independently, and its result
    /// is the new configuration version (0 for a deletion) or the refusal. With `dry_run` nothing changes, and the
    /// results say which changes would be refused.
    ///
    /// # Errors
    /// See [`CallError`]. The whole call is refused if the caller lacks a role for one of the changes.
    pub async fn change_interfaces(
        &self,
        changes: Vec<InterfaceChange>,
        dry_run: bool,
    ) -> Result<Vec<Result<u64, Refusal>>, CallError> {
        self.change_instances(changes, Vec::new(), dry_run).await
    }

    /// Like [`Admin::change_interfaces`], with the [instance](Admin::for_instance) that each change is meant for. An
    /// empty string matches any instance.
    ///
    /// # Errors
    /// See [`Admin::change_interfaces`].
    pub async fn change_instances(
        &self,
        mut changes: Vec<InterfaceChange>,
        instances: Vec<String>,
        dry_run: bool,
    ) -> Result<Vec<Result<u64, Refusal>>, CallError> {
        for item in &mut changes {
            match &mut item.change {
                Some(Change::Create(request)) => complete_creation(request),
                Some(Change::Update(request)) => request.zero_is_off = true,
                _ => {}
            }
        }
        let count = changes.len();
        let kind = AdminCallKind::change_unless(dry_run);
        let request = ChangeInterfacesRequest {
            changes,
            dry_run,
            instances,
        };
        let response = self.call(kind, request).await?;
        let results = present(Some(response.results).filter(|all| all.len() == count))?;
        let results = results.into_iter().map(|result| {
            if result.error.is_empty() {
                Ok(result.config_version)
            } else {
                Err(Refusal::of_item(result.reason, result.error, 0))
            }
        });
        Ok(results.collect())
    }

    /// Returns an interface's configuration and state.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn get_interface(&self, name: &str) -> Result<Interface, CallError> {
        let request = GetInterfaceRequest {
            name: name.to_owned(),
        };
        let response = self.call(AdminCallKind::Read, request).await?;
        present(response.interface)
    }

    /// Repairs a quarantined interface: recomputes all derived state, and lifts the quarantine if all invariants then
    /// hold. An interface that is not quarantined is unchanged.
    ///
    /// # Errors
    /// See [`CallError`]. [`Reason::Quarantined`](ordo_wire::v1::Reason::Quarantined) if an invariant is still
    /// violated. The error's text names the invariant.
    pub async fn repair_interface(&self, name: &str) -> Result<Interface, CallError> {
        let request = RepairInterfaceRequest {
            name: name.to_owned(),
        };
        let response = self.call(AdminCallKind::Change, request).await?;
        present(response.interface)
    }

    /// Returns one page of the interfaces, ordered by name.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn list_interfaces(
        &self,
        request: ListInterfacesRequest,
    ) -> Result<ListInterfacesResponse, CallError> {
        let kind = if request.stale_ok {
            AdminCallKind::ReadAnywhere
        } else {
            AdminCallKind::Read
        };
        self.call(kind, request).await
    }

    /// Returns every interface whose name begins with `prefix`, ordered by name.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn all_interfaces(&self, prefix: &str) -> Result<Vec<Interface>, CallError> {
        self.interface_pages(prefix).try_concat().await
    }

    /// Like [`Self::all_interfaces`], but yields one page at a time, so that they need not be in memory together.
    pub fn interface_pages(
        &self,
        prefix: &str,
    ) -> impl Stream<Item = Result<Vec<Interface>, CallError>> {
        stream::try_unfold(Some(String::new()), move |after| async move {
            let Some(after) = after else { return Ok(None) };
            let request = ListInterfacesRequest {
                prefix: prefix.to_owned(),
                after,
                ..Default::default()
            };
            let page = self.list_interfaces(request).await?;
            let last = page.interfaces.last().map(|last| last.name.clone());
            Ok(Some((page.interfaces, if page.more { last } else { None })))
        })
    }

    /// Explains what the head of an interface is waiting for.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn explain_interface(
        &self,
        interface: &str,
    ) -> Result<ExplainInterfaceResponse, CallError> {
        let request = ExplainInterfaceRequest {
            interface: interface.to_owned(),
        };
        self.call(AdminCallKind::Read, request).await
    }
}

fn complete_creation(request: &mut CreateInterfaceRequest) {
    request.zero_is_off = true;
    request.config.get_or_insert_default().keep_by_default();
}
