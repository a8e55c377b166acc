//! One receiver for all interfaces whose names share a prefix.
//!
//! The cluster is asked every 10 s which interfaces exist. Either each has a connection and a sender of its own, within
//! a [budget](super::budget), or all share a [pool].

mod pool;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt};
use ordo_client::proto::{DeliveryTryKind, DestinationState, Interface};
use ordo_client::{Admin, CallError, Consumer};
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::budget::Budget;
use super::{LateReplies, Outbound};
use crate::config::{OutboundConfig, SendConfig};
use crate::denials::Denials;
use crate::tls::TlsClient;
use crate::webhook::Receiver;

/// Pause between looking for new interfaces.
const ASKED_EVERY: Duration = Duration::from_secs(10);
/// Interfaces that are resumed at once when the receiver is back before the end of a pause.
const RESUMED_AT_ONCE: usize = 16;

type Names = BTreeSet<String>;

/// Delivers messages of several interfaces to one receiver.
pub(crate) struct PrefixSender {
    pub(crate) to: SendConfig,
    pub(crate) tls: Option<Arc<TlsClient>>,
    /// Set if the receiver is an HTTP endpoint.
    pub(crate) webhook: Option<Arc<Receiver>>,
    pub(crate) denials: Denials,
    pub(crate) limits: OutboundConfig,
    /// Most connections at once if each interface has its own.
    pub(crate) connections_max: usize,
    pub(crate) late: LateReplies,
    pub(crate) admin: Admin,
    pub(crate) stop: CancellationToken,
    pub(crate) abort: CancellationToken,
    pub(crate) tasks: TaskTracker,
}

impl PrefixSender {
    /// Delivers until it is stopped.
    pub(crate) async fn run(self, consumer: Arc<Consumer>) {
        let (names, found) = watch::channel(Names::new());
        let follow = self.follow(&names);
        let deliver = async {
            match self.to.connections.pool_size() {
                Some(size) if self.webhook.is_none() => {
                    pool::deliver(&self, size, found, &consumer).await
                }
                _ => self.deliver_apart(found, &consumer).await,
            }
        };
        tokio::select! {
            () = deliver => {}
            () = follow => {}
        }
    }

    /// Keeps `names` up to date.
    async fn follow(&self, names: &watch::Sender<Names>) {
        let mut was_empty = false;
        loop {
            match self.look().await {
                Ok(found) => {
                    // The cluster filters the list by the gateway's roles, so a missing role causes no refusal.
                    if found.is_empty() && !was_empty {
                        tracing::info!(
                            interfaces = self.to.interface,
                            destination = self.to.destination,
                            "no interface with this prefix and destination exists, or the gateway has no role for one"
                        );
                    }
                    was_empty = found.is_empty();
                    names.send_if_modified(|names| {
                        let changed = *names != found;
                        *names = found;
                        changed
                    });
                }
                Err(error) if self.denials.record(error.refusal(), ASKED_EVERY) => {}
                // The next look is near, and a missing leader is reported elsewhere.
                Err(error) => {
                    tracing::debug!(interfaces = self.to.interface, %error, "could not list the interfaces");
                }
            }
            sleep(ASKED_EVERY).await;
        }
    }

    /// Finds the interfaces that have the destination.
    async fn look(&self) -> Result<Names, CallError> {
        let prefix = self.to.prefix().unwrap_or(&self.to.interface);
        let all = self.admin.all_interfaces(prefix).await?;
        let has = |interface: &Interface| {
            let mut destinations = interface.destinations.iter();
            destinations.any(|destination| destination.name == self.to.destination)
        };
        Ok(all
            .into_iter()
            .filter(has)
            .map(|interface| interface.name)
            .collect())
    }

    fn outbound(&self, interface: &str, stop: CancellationToken) -> Outbound {
        let to = SendConfig {
            interface: interface.to_owned(),
            ..self.to.clone()
        };
        Outbound::new(
            to,
            self.tls.clone(),
            self.denials.clone(),
            self.limits.clone(),
            self.late.clone(),
            stop,
            self.abort.clone(),
        )
    }

    /// Delivers each interface's messages on a connection of its own, or on one of a webhook's.
    async fn deliver_apart(&self, mut found: watch::Receiver<Names>, consumer: &Arc<Consumer>) {
        let budget = Arc::new(Budget::new(self.connections_max));
        let mut running: BTreeMap<String, CancellationToken> = BTreeMap::new();
        loop {
            let names = found.borrow_and_update().clone();
            running.retain(|name, stop| {
                let there = names.contains(name);
                if !there {
                    stop.cancel();
                }
                there
            });
            for name in names {
                if running.contains_key(&name) {
                    continue;
                }
                let stop = self.stop.child_token();
                let consumer = Arc::clone(consumer);
                if let Some(webhook) = &self.webhook {
                    let sender = webhook.sender(&name, stop.clone());
                    self.tasks.spawn(sender.run(consumer));
                } else {
                    let (mut outbound, admin) =
                        (self.outbound(&name, stop.clone()), self.admin.clone());
                    outbound.idle_asked_every = super::MANY_IDLE_ASKED_EVERY;
                    outbound.budget = Some(Arc::clone(&budget));
                    self.tasks
                        .spawn(async move { outbound.run(&consumer, &admin).await });
                }
                running.insert(name, stop);
            }
            tokio::select! {
                () = self.stop.cancelled() => return,
                changed = found.changed() => if changed.is_err() { return },
            }
        }
    }

    /// Ends, in the background, the suspensions of interfaces that wait for a pause that is over.
    fn resume(&self, interfaces: HashSet<String>) {
        if interfaces.is_empty() {
            return;
        }
        let why = "the receiver of the shared connection is available again";
        let admin = self.admin.clone().on_behalf_of("gateway", why);
        let (to, stop) = (self.to.clone(), self.stop.clone());
        self.tasks.spawn(async move {
            let resumed = resume_suspended(&admin, &to, &interfaces);
            if let Some(Err(error)) = stop.run_until_cancelled(resumed).await {
                tracing::warn!(interfaces = to.interface, %error, "suspended interfaces could not be resumed; they wait for the end of their pause");
            }
        });
    }
}

/// Resumes those of `interfaces` that are suspended without having been sent anything. Each call names the turn that
/// was read, so that it can't end a hold that began since.
async fn resume_suspended(
    admin: &Admin,
    to: &SendConfig,
    interfaces: &HashSet<String>,
) -> Result<(), CallError> {
    let is_suspended = |state: &&DestinationState| {
        let last = state.tries.last().map(|tried| tried.kind());
        state.name == to.destination
            && state.suspended_ms > 0
            && last == Some(DeliveryTryKind::Unavailable)
    };
    let mut suspended = Vec::new();
    for interface in admin
        .all_interfaces(to.prefix().unwrap_or_default())
        .await?
    {
        let state = interface.destinations.iter().find(is_suspended);
        if let Some(state) = state.filter(|_| interfaces.contains(&interface.name)) {
            suspended.push((interface.name, state.turn));
        }
    }
    let resume = |(interface, turn): (String, u32)| async move {
        match admin
            .resume_delivery(&interface, &to.destination, Some(turn))
            .await
        {
            // It was resumed, answered or deleted meanwhile.
            Ok(_) | Err(CallError::Refused(_)) => Ok(()),
            Err(error) => Err(error),
        }
    };
    let suspended = futures_util::stream::iter(suspended).map(Ok);
    suspended
        .try_for_each_concurrent(RESUMED_AT_ONCE, resume)
        .await
}
