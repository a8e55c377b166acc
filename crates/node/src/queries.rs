//! Calls that change nothing. [`Reader`] reaches the state and the store, and each module here adds the queries of one
//! subject to it. Actions look things up through it, too.
//!
//! The state is read on the machine thread, which applies nothing meanwhile, so a long query asks many short questions.
//! Rows are read on other threads, which may wait for the disk.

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
pub(crate) mod overtaken;
mod ownership;
mod pipeline;
mod problems;
mod repairs;
pub(crate) mod restore_holds;

use crate::calls::arguments::unknown_interface;
use crate::calls::leadership::{lead, not_leader, stopped};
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

/// Time that a read waits for a quorum to confirm that this node leads.
const CONFIRMED_WITHIN: Duration = Duration::from_secs(5);

/// Serves the calls that change nothing.
#[derive(Clone)]
pub(crate) struct Reader {
    pub(crate) context: Arc<Context>,
}

impl Reader {
    /// Runs a query at one applied index. It reflects every acknowledged change, unless the caller accepts a stale
    /// answer.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        stale_ok: bool,
        question: impl FnOnce(LeaderView<'_>) -> T + Send + 'static,
    ) -> Result<T, Failure> {
        if !stale_ok || self.context.is_diverged() {
            self.confirm().await?;
        }
        let answer = self.context.ask(question).await;
        answer.ok_or_else(|| stopped(&self.context))
    }

    /// Makes sure that this node leads and has applied every change acknowledged before.
    pub(crate) async fn confirm(&self) -> Result<(), Failure> {
        lead(&self.context).await?;
        let context = &self.context;
        let asked = tokio::time::Instant::now();
        let confirmed = async {
            let read = context
                .raft
                .ensure_linearizable(ReadPolicy::ReadIndex)
                .await;
            if read.is_ok() {
                // openraft may have counted the answer to an earlier request.
                context.confirmed_since(asked).await;
            }
            read
        };
        match tokio::time::timeout(CONFIRMED_WITHIN, confirmed).await {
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

    /// Runs a query about one interface.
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

    /// Runs a further query about an interface that was looked up before, which has confirmed that this node leads.
    /// `name` is for the failure if it has been deleted since.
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

    /// Reads rows; see [`Context::read_store`].
    pub(crate) async fn read_store<T: Send + 'static>(
        &self,
        read: impl FnOnce(&StateStore) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, Failure> {
        let answer = self.context.read_store(read).await;
        let answer = answer.ok_or_else(|| stopped(&self.context))?;
        answer.map_err(|error| store_failed(&error))
    }

    /// Resolves an interface's id and a destination's number by name; an empty destination name gives `None`.
    pub(crate) async fn find(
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

    /// The same for a call about one destination, in which an empty name stands for the default one.
    pub(crate) async fn place(
        &self,
        interface: &str,
        destination: &str,
    ) -> Result<(InterfaceId, DestinationNumber), Failure> {
        let name = destination_or_default(destination);
        let (interface, number) = self.find(interface, name).await?;
        Ok((
            interface,
            number.expect("a name that is not found is refused"),
        ))
    }
}
