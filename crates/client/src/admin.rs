//! Typed administrative calls for interfaces, messages, dead letters and the cluster. The calls follow the leader.

mod access;
mod audit;
mod backup;
mod call;
mod cluster_admin;
mod dead_letters;
mod deliveries;
mod held;
mod interfaces;
mod messages;
mod migration;
mod producers;
mod search;
mod status;

pub use access::CreatedToken;
pub use audit::AuditCheck;
pub use backup::BackupReader;
pub(crate) use call::AdminCallKind;
pub use messages::MessageSelector;

use crate::cluster::Cluster;
use crate::operator::Operator;
use std::sync::Arc;
use std::time::Duration;

/// A client for administrative calls.
///
/// A call waits for a leader until its timeout. Within that time, reads are retried, but a change is retried only if it
/// is idempotent or the previous attempt was certainly not executed.
#[derive(Clone, Debug)]
pub struct Admin {
    cluster: Cluster,
    timeout: Duration,
    operator: Operator,
}

impl Cluster {
    /// Returns a client for administrative calls to this cluster.
    #[must_use]
    pub fn admin(&self) -> Admin {
        Admin {
            cluster: self.clone(),
            timeout: Duration::from_secs(10),
            operator: Operator::default(),
        }
    }
}

impl Admin {
    /// Sets who requests the changes (`actor`, at most 255 bytes) and why. Both are recorded in the audit trail without
    /// verification. If the caller has an identity, the identity is recorded instead of `actor`.
    #[must_use]
    pub fn on_behalf_of(mut self, actor: &str, why: &str) -> Self {
        self.operator = self.operator.on_behalf_of(actor, why);
        self
    }

    /// Ties the calls to one instance of an interface, written `ID@INCARNATION` as in [`Message::instance`]. If the
    /// interface has since been deleted and created again, or restored, the calls fail with [`Reason::Stale`] and
    /// change nothing. Use the returned client only for calls about that interface.
    ///
    /// A node checks the instance atomically with a change, but not for a read, a dry run, or a request that it answers
    /// without a change. So each call first reads the interface from the same node and compares the instance itself.
    ///
    /// [`Message::instance`]: ordo_wire::v1::Message::instance
    /// [`Reason::Stale`]: ordo_wire::v1::Reason::Stale
    #[must_use]
    pub fn for_instance(mut self, interface: &str, instance: &str) -> Self {
        self.operator.instance = Some(Arc::new((interface.to_owned(), instance.to_owned())));
        self
    }

    /// Requests responses without payloads, keys and headers, regardless of the caller's roles. Queries then leave no
    /// audit row, except for searches by contents and [`Admin::search_messages`].
    #[must_use]
    pub fn without_contents(mut self) -> Self {
        self.operator.withholds = true;
        self
    }

    pub(crate) fn operator(&self) -> Operator {
        self.operator.clone()
    }

    /// Sets the timeout of each call, including retries. The default is 10 s.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }
}
