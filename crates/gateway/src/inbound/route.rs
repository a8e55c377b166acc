//! Finds each message's interface on an address that takes messages for many.
//!
//! Each message is looked at by itself: its fields fill in the listener's template, and the result is looked up in the
//! table of names or, if it isn't there, is itself the interface's name. If the cluster has no such interface, the
//! message is rejected, or the interface is created as a copy of another. If the fields make no valid name, the message
//! is rejected and the reply names the field.
//!
//! An interface costs a few hundred bytes here, from its first message on: it has no task, no connection and no queue
//! of its own. All interfaces of an address share one producer; the part of its queue that one interface may take is
//! bounded, so that a paused interface does not hold up the others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::BoxFuture;
use ordo_client::proto::{
    CreateInterfaceRequest, Interface, InterfaceConfig, ListInterfacesRequest,
    UpdateInterfaceRequest,
};
use ordo_client::{Admin, CallError, Reason};
use ordo_hl7::ack::{ErrorCondition, Outcome, Refusal};
use ordo_hl7::msh::Msh;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

use super::intake::{Intake, Sink};
use super::known::KnownInterfaces;
use crate::config::Unknown;
use crate::denials::Denials;
use crate::template::Template;

/// Most lookups at the cluster at once.
const ASKED_AT_ONCE: usize = 16;
/// Number of lookups at once from which it is cheaper to list the interfaces.
const LISTED_FROM: usize = 4;
/// Pause before a lookup that found no leader is repeated.
pub(super) const ASKED_EVERY: Duration = Duration::from_secs(1);
/// Time for which a count of the cluster's interfaces stays valid: other gateways may create some, too.
const COUNTED_FOR: Duration = Duration::from_secs(5);

/// An interface and the intake that takes its messages.
pub(crate) struct Target<K> {
    pub(crate) interface: String,
    pub(crate) intake: Intake<K>,
}

/// The interfaces of one listening address.
pub(crate) enum InterfaceRouter<K> {
    /// All messages belong to one interface.
    One(Arc<Target<K>>),
    /// Each message names its interface.
    ByHeader(Box<RoutedInterfaces<K>>),
}

/// Creates the intake of an interface.
pub(super) type OpenIntake<K> = dyn Fn(&str) -> Intake<K> + Send + Sync;

/// Interfaces that are found from the headers of messages.
pub(crate) struct RoutedInterfaces<K> {
    route: Route,
    directory: Box<dyn Directory>,
    open: Box<OpenIntake<K>>,
    known: Mutex<KnownInterfaces<K>>,
    asked: Semaphore,
    /// The last name that was listed; `None` once the listing has ended.
    listed: tokio::sync::Mutex<Option<String>>,
}

/// Rules that turn a header into an interface's name.
pub(crate) struct Route {
    template: Template,
    names: BTreeMap<String, String>,
    /// Names on the right side of the table: no other fields may lead there.
    taken: BTreeSet<String>,
}

impl Route {
    pub(crate) fn new(template: Template, names: BTreeMap<String, String>) -> Self {
        let taken = names.values().cloned().collect();
        Self {
            template,
            names,
            taken,
        }
    }

    fn interface_of(&self, msh: &Msh<'_>) -> Result<String, Refusal> {
        let made = self.template.fill(msh)?;
        let named = std::str::from_utf8(&made).ok();
        if let Some(name) = named.and_then(|made| self.names.get(made)) {
            return Ok(name.clone());
        }
        self.template.check(msh, &made)?;
        match String::from_utf8(made) {
            Ok(name) if !self.taken.contains(&name) => Ok(name),
            // The table lists that interface under other fields; text that is not UTF-8 was refused before.
            _ => Err(self.unknown()),
        }
    }

    /// Refusal of a message whose interface does not exist. It names the fields that were used to look for it.
    fn unknown(&self) -> Refusal {
        let fields = self.template.fields();
        self.refusal(
            ErrorCondition::UnknownKey,
            format!("{fields} name an interface that does not exist, and this listener does not create interfaces"),
        )
    }

    fn refusal(&self, condition: ErrorCondition, text: String) -> Refusal {
        Refusal {
            msh_field: self.template.first_field(),
            ..Refusal::new(condition, text)
        }
    }
}

/// Knows which interfaces exist: the cluster, except in tests.
pub(crate) trait Directory: Send + Sync + 'static {
    /// Looks up an interface, and creates it if it is missing and may be created.
    fn find(&self, name: String) -> BoxFuture<'_, Result<Found, CallError>>;

    /// Returns a page of the names that follow `after`, in order.
    fn list(&self, after: String) -> BoxFuture<'_, Result<Vec<String>, CallError>>;
}

/// Result of looking up an interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Found {
    /// It exists, or was created.
    There,
    /// It does not exist.
    Missing,
    /// It does not exist, and the limit for creating interfaces is reached.
    Full {
        /// Most interfaces with the listener's prefix.
        cap: usize,
    },
    /// It does not exist, and neither does the interface that it would be a copy of.
    NoTemplate,
}

impl<K: Sink> InterfaceRouter<K> {
    pub(crate) fn many(
        route: Route,
        directory: impl Directory,
        open: impl Fn(&str) -> Intake<K> + Send + Sync + 'static,
    ) -> Self {
        Self::ByHeader(Box::new(RoutedInterfaces {
            route,
            directory: Box::new(directory),
            open: Box::new(open),
            known: Mutex::new(KnownInterfaces::new()),
            asked: Semaphore::new(ASKED_AT_ONCE),
            listed: tokio::sync::Mutex::new(Some(String::new())),
        }))
    }

    /// Finds the interface of a message by its header. If the interface is not known here yet, waits for a leader as
    /// long as it takes.
    pub(super) async fn of(
        &self,
        msh: &Msh<'_>,
        denials: &Denials,
    ) -> Result<Arc<Target<K>>, Outcome> {
        match self {
            Self::One(target) => Ok(Arc::clone(target)),
            Self::ByHeader(many) => {
                let name = many.route.interface_of(msh).map_err(Outcome::Rejected)?;
                if let Some(target) = many.known().get(&name, &many.open) {
                    return Ok(target);
                }
                many.find(name, denials).await
            }
        }
    }

    /// The name of a message's interface, which need not exist; empty if its header makes none.
    pub(super) fn name_of(&self, msh: &Msh<'_>) -> String {
        match self {
            Self::One(target) => target.interface.clone(),
            Self::ByHeader(many) => many.route.interface_of(msh).unwrap_or_default(),
        }
    }

    /// Forgets an interface that no longer exists, so that it is looked up again, if messages name their interfaces.
    pub(super) fn forget(&self, interface: &str) -> bool {
        match self {
            Self::One(_) => false,
            Self::ByHeader(many) => many.known().forget(interface),
        }
    }
}

impl<K: Sink> RoutedInterfaces<K> {
    async fn find(&self, name: String, denials: &Denials) -> Result<Arc<Target<K>>, Outcome> {
        self.list_if_busy().await;
        let found = loop {
            let asked = {
                let _turn = self.asked.acquire().await;
                self.directory.find(name.clone()).await
            };
            match asked {
                Ok(found) => break found,
                Err(error) if denials.record(error.refusal(), ASKED_EVERY) => {
                    sleep(ASKED_EVERY).await
                }
                Err(CallError::Refused(refusal)) if !refusal.is_transient() => {
                    let text = refusal.text.clone();
                    return Err(Outcome::Failed(
                        self.route.refusal(ErrorCondition::Internal, text),
                    ));
                }
                // The reply is delayed, like that of every message without a leader.
                Err(_) => sleep(ASKED_EVERY).await,
            }
        };
        match found {
            Found::There => Ok(self.known().add(&name, &self.open)),
            Found::Missing => Err(Outcome::Rejected(self.route.unknown())),
            Found::Full { cap } => {
                let fields = self.route.template.fields();
                let text = format!(
                    "{fields} name an interface that does not exist, and this listener has reached its limit of {cap} interfaces (unknown.cap)"
                );
                Err(Outcome::Rejected(
                    self.route.refusal(ErrorCondition::UnknownKey, text),
                ))
            }
            Found::NoTemplate => {
                let text = "the template interface (unknown.template) does not exist; create it";
                Err(Outcome::Failed(
                    self.route
                        .refusal(ErrorCondition::Internal, text.to_owned()),
                ))
            }
        }
    }

    /// Learns the next page of names while many lookups are under way. After an error, the lookups alone go on.
    async fn list_if_busy(&self) {
        if ASKED_AT_ONCE - self.asked.available_permits() >= LISTED_FROM
            && let Ok(mut listed) = self.listed.try_lock()
            && let Some(after) = listed.clone()
        {
            let mut names = self.directory.list(after).await.unwrap_or_default();
            let mut known = self.known();
            names.iter().for_each(|name| known.note(name));
            *listed = names.pop();
        }
    }

    fn known(&self) -> MutexGuard<'_, KnownInterfaces<K>> {
        // Nothing in there can be left half changed by a panic.
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The cluster's interfaces.
pub(crate) struct ClusterDirectory {
    admin: Admin,
    unknown: Unknown,
    /// Prefix of the names of all interfaces created here: those with it are counted.
    prefix: String,
    counted: tokio::sync::Mutex<Option<Counted>>,
}

struct Counted {
    at: Instant,
    count: usize,
}

impl ClusterDirectory {
    pub(crate) fn new(admin: Admin, unknown: Unknown, prefix: String) -> Self {
        Self {
            admin,
            unknown,
            prefix,
            counted: tokio::sync::Mutex::default(),
        }
    }

    async fn exists(&self, name: &str) -> Result<Option<Interface>, CallError> {
        match self.admin.get_interface(name).await {
            Ok(interface) => Ok(Some(interface)),
            Err(CallError::Refused(refusal)) if refusal.reason == Reason::UnknownInterface => {
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// Passes on a change that the template has had since it was read. An update of the prefix may have missed the copy.
    async fn catch_up(&self, created: Interface, template: &Interface) -> Result<(), CallError> {
        if let Some(latest) = self.exists(&template.name).await?
            && latest.config_version != template.config_version
        {
            let request = UpdateInterfaceRequest {
                name: created.name,
                config_version: created.config_version,
                config: Some(copy_of(&latest)),
                ..UpdateInterfaceRequest::default()
            };
            self.admin
                .update_interface_from(&copy_of(template), request)
                .await?;
        }
        Ok(())
    }

    async fn create(&self, name: &str, template: &str, cap: usize) -> Result<Found, CallError> {
        // One at a time, so that the count is right.
        let mut counted = self.counted.lock().await;
        if self.exists(name).await?.is_some() {
            return Ok(Found::There);
        }
        let fresh = counted
            .take()
            .filter(|counted| counted.at.elapsed() < COUNTED_FOR);
        let mut now = match fresh {
            Some(counted) => counted,
            None => Counted {
                at: Instant::now(),
                count: self.admin.all_interfaces(&self.prefix).await?.len(),
            },
        };
        if now.count >= cap {
            *counted = Some(now);
            return Ok(Found::Full { cap });
        }
        let Some(found) = self.exists(template).await? else {
            tracing::warn!(
                template,
                "the template interface (unknown.template) does not exist; create it"
            );
            return Ok(Found::NoTemplate);
        };
        let request = CreateInterfaceRequest {
            name: name.to_owned(),
            config: Some(copy_of(&found)),
            held_like: found.interface_id.clone(),
            ..CreateInterfaceRequest::default()
        };
        match self.admin.create_interface_with(request).await {
            Ok(created) => {
                tracing::info!(
                    interface = name,
                    template,
                    "created an interface for a new sender"
                );
                now.count += 1;
                if let Err(error) = self.catch_up(created, &found).await {
                    tracing::warn!(interface = name, template, %error, "the new interface may lack its template's latest change");
                }
            }
            // Another gateway created it meanwhile.
            Err(CallError::Refused(refusal)) if refusal.reason == Reason::InterfaceExists => {}
            Err(error) => return Err(error),
        }
        *counted = Some(now);
        Ok(Found::There)
    }
}

/// The settings of a template's copy. An interface that only serves as a template is best kept paused.
fn copy_of(template: &Interface) -> InterfaceConfig {
    InterfaceConfig {
        paused: false,
        ..template.config.clone().unwrap_or_default()
    }
}

impl Directory for ClusterDirectory {
    fn list(&self, after: String) -> BoxFuture<'_, Result<Vec<String>, CallError>> {
        let request = ListInterfacesRequest {
            prefix: self.prefix.clone(),
            after,
            ..ListInterfacesRequest::default()
        };
        Box::pin(async move {
            let page = self.admin.list_interfaces(request).await?.interfaces;
            Ok(page.into_iter().map(|interface| interface.name).collect())
        })
    }

    fn find(&self, name: String) -> BoxFuture<'_, Result<Found, CallError>> {
        Box::pin(async move {
            if self.exists(&name).await?.is_some() {
                return Ok(Found::There);
            }
            match &self.unknown {
                Unknown::Refuse => Ok(Found::Missing),
                Unknown::Create { template, cap } => self.create(&name, template, *cap).await,
            }
        })
    }
}
