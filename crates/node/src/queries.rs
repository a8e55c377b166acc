//! Read-only calls. [`StateReader`] gives access to the state and the store, and each submodule adds the methods for
//! one subject. Calls that change something use the same reader for their lookups.
//!
//! The state is read on the machine thread, which cannot apply entries meanwhile, so a long query is split into many
//! short ones. Stored rows are read on other threads, which may block on the disk.

mod audit;
mod awaited;
pub(crate) mod body;
mod clients;
mod cluster;
mod dead_letters;
mod explain;
mod held;
mod interfaces;
mod messages;
pub(crate) mod orders;
mod outcomes;
mod ownership;
mod pipeline;
mod problems;
mod repairs;
pub(crate) mod restore_holds;

use crate::calls::arguments::unknown_interface;
use crate::calls::leadership::{not_leader, require_leadership, stopped};
use crate::calls::store::store_failed;
use crate::context::Context;
use crate::leader::LeaderView;
use openraft::ReadPolicy;
use openraft::errors::{LinearizableReadError, RaftError};
use ordo_core::{DestinationNumber, Interface, InterfaceId};
use ordo_storage::{StateStore, StoreError};
use ordo_wire::request::destination_or_default;
use ordo_wire::status::Failure;
use std::sync::Arc;
use std::time::Duration;

/// Timeout for a quorum to confirm this node's leadership before a read.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(5);

/// Serves the read-only calls.
#[derive(Clone)]
pub(crate) struct StateReader {
    pub(crate) context: Arc<Context>,
}

impl StateReader {
    /// Runs `question` on the machine thread, at a single applied index. The result reflects every acknowledged change,
    /// unless `stale_ok` is set.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        stale_ok: bool,
        question: impl FnOnce(LeaderView<'_>) -> T + Send + 'static,
    ) -> Result<T, Failure> {
        if !stale_ok || self.context.is_diverged() {
            self.confirm_leadership().await?;
        }
        let answer = self.context.ask(question).await;
        answer.ok_or_else(|| stopped(&self.context))
    }

    /// Confirms with a quorum that this node is the leader, and waits until it has applied every change that was
    /// acknowledged before the call.
    pub(crate) async fn confirm_leadership(&self) -> Result<(), Failure> {
        require_leadership(&self.context).await?;
        let context = &self.context;
        let asked = tokio::time::Instant::now();
        let confirmed = async {
            let read = context
                .raft
                .ensure_linearizable(ReadPolicy::ReadIndex)
                .await;
            if read.is_ok() {
                // openraft may have confirmed leadership with a response to an earlier request, so also wait for a
                // confirmation that is newer than this read.
                context.confirmed_since(asked).await;
            }
            read
        };
        match tokio::time::timeout(CONFIRM_TIMEOUT, confirmed).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(_)))) => {
                Err(not_leader(&self.context))
            }
            Ok(Err(RaftError::Fatal(_))) => Err(stopped(&self.context)),
            Ok(Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_)))) | Err(_) => {
                let text = "no quorum confirms that this node is the leader";
                Err(Failure {
                    text: text.to_owned(),
                    ..Failure::not_leader(None)
                })
            }
        }
    }

    /// Runs `question` on the interface called `name`. Fails if there is no such interface.
    pub(crate) async fn read_interface<T: Send + 'static>(
        &self,
        name: &str,
        stale_ok: bool,
        question: impl FnOnce(&Interface, &LeaderView<'_>) -> T + Send + 'static,
    ) -> Result<T, Failure> {
        let wanted = name.to_owned();
        let found = self.read(stale_ok, move |view| {
            let interface = view.state.interface_named(&wanted)?;
            Some(question(interface, &view))
        });
        found.await?.ok_or_else(|| unknown_interface(name))
    }

    /// Runs a follow-up query on an interface, without confirming leadership again, since the earlier lookup did.
    /// `name` is only for the error if the interface has been deleted since.
    pub(crate) async fn read_again<T: Send + 'static>(
        &self,
        name: &str,
        id: InterfaceId,
        question: impl FnOnce(&Interface) -> T + Send + 'static,
    ) -> Result<T, Failure> {
        let look = move |view: LeaderView<'_>| view.state.interface(id).map(question);
        let found = self.read(true, look).await?;
        found.ok_or_else(|| unknown_interface(name))
    }

    /// Reads from the state store off the machine thread; see [`Context::read_store`].
    pub(crate) async fn read_store<T: Send + 'static>(
        &self,
        read: impl FnOnce(&StateStore) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, Failure> {
        let answer = self.context.read_store(read).await;
        let answer = answer.ok_or_else(|| stopped(&self.context))?;
        answer.map_err(|error| store_failed(&error))
    }

    /// Resolves the names of an interface and a destination to an id and a number. An empty destination name gives
    /// `None`.
    pub(crate) async fn resolve_names(
        &self,
        interface: &str,
        destination: &str,
    ) -> Result<(InterfaceId, Option<DestinationNumber>), Failure> {
        let wanted = destination.to_owned();
        let find = move |interface: &Interface, _: &LeaderView<'_>| {
            (interface.id, interface.config.destination_number(&wanted))
        };
        let (id, number) = self.read_interface(interface, false, find).await?;
        if !destination.is_empty() && number.is_none() {
            return Err(crate::calls::arguments::unknown_destination(
                interface,
                destination,
            ));
        }
        Ok((id, number))
    }

    /// Resolves the names of an interface and a destination to an id and a number. An empty destination name means the
    /// default destination.
    pub(crate) async fn resolve_destination(
        &self,
        interface: &str,
        destination: &str,
    ) -> Result<(InterfaceId, DestinationNumber), Failure> {
        let name = destination_or_default(destination);
        let (interface, number) = self.resolve_names(interface, name).await?;
        Ok((
            interface,
            number.expect("a name that is not found is refused"),
        ))
    }
}
