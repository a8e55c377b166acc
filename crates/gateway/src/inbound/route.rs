//! Finds the interface of each message, on a listener that serves many interfaces.
//!
//! Each message is routed independently. Its header fields fill in the listener's template, and the result is looked up
//! in the listener's `names` table. A result that is not in the table is used directly as the interface name. If the
//! cluster has no such interface, the message is rejected, or the interface is created as a copy of a template
//! interface. If the fields do not form a valid name, the message is rejected and the reply names the field.
//!
//! From its first message on, an interface costs a few hundred bytes here, and has no task, connection or queue of its
//! own. All interfaces of a listener share one producer. Each may use only a bounded part of the producer's queue, so
//! that a paused interface does not hold up the others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use ordo_client::proto::{
    CreateInterfaceRequest, Interface, InterfaceConfig, ListInterfacesRequest,
    UpdateInterfaceRequest,
};
use ordo_client::{Admin, CallError, Reason};
use ordo_hl7::ack::{AckOutcome, AckRefusal, ErrorCondition};
use ordo_hl7::msh::Msh;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

use super::intake::{IngestSink, Intake};
use super::known::KnownInterfaces;
use crate::config::OnUnknownInterface;
use crate::denials::DenialTracker;
use crate::template::Template;

/// Maximum number of concurrent interface lookups in the cluster, for each listener.
const LOOKUPS_MAX: usize = 16;
/// Number of concurrent lookups at which listing the interfaces becomes cheaper than looking each one up.
const LISTING_THRESHOLD: usize = 4;
/// Pause before retrying a call to the cluster that failed transiently, for example for lack of a leader.
pub(super) const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How long a cached count of the cluster's interfaces stays valid. The count goes stale because other gateways create
/// interfaces too.
const COUNT_TTL: Duration = Duration::from_secs(5);

/// An interface's name, and the `Intake` that submits messages to that interface.
pub(crate) struct IngestTarget<K> {
    pub(crate) interface: String,
    pub(crate) intake: Intake<K>,
}

/// Maps each message that a listener receives to its interface.
pub(crate) enum InterfaceRouter<K> {
    /// All of the listener's messages belong to one fixed interface.
    One(Arc<IngestTarget<K>>),
    /// The interface is derived from each message's MSH header.
    ByHeader(Box<RoutedInterfaces<K>>),
}

/// A function that creates the `Intake`, which submits messages, for the interface with the given name.
pub(super) type OpenIntake<K> = dyn Fn(&str) -> Intake<K> + Send + Sync;

/// The routing state of a listener that derives each message's interface from the MSH header.
pub(crate) struct RoutedInterfaces<K> {
    route: InterfaceNamingRules,
    directory: Box<dyn InterfaceDirectory>,
    open: Box<OpenIntake<K>>,
    known: Mutex<KnownInterfaces<K>>,
    lookup_permits: Semaphore,
    /// The pagination cursor for listing the cluster's interfaces: the last name received. `None` once the listing has
    /// finished or failed.
    listing_cursor: tokio::sync::Mutex<Option<String>>,
}

/// The rules that turn an MSH header into an interface name: a template, and a table that maps some of the template's
/// results to other names.
pub(crate) struct InterfaceNamingRules {
    template: Template,
    names: BTreeMap<String, String>,
    /// The interface names to which `names` maps. A message may reach these interfaces only through the table, not by
    /// spelling out the name.
    mapped_names: BTreeSet<String>,
}

impl InterfaceNamingRules {
    pub(crate) fn new(template: Template, names: BTreeMap<String, String>) -> Self {
        let taken = names.values().cloned().collect();
        Self {
            template,
            names,
            mapped_names: taken,
        }
    }

    fn interface_of(&self, msh: &Msh<'_>) -> Result<String, AckRefusal> {
        let made = self.template.fill(msh)?;
        let named = std::str::from_utf8(&made).ok();
        if let Some(name) = named.and_then(|made| self.names.get(made)) {
            return Ok(name.clone());
        }
        self.template.check(msh, &made)?;
        match String::from_utf8(made) {
            Ok(name) if !self.mapped_names.contains(&name) => Ok(name),
            // The `names` table reserves this interface for other field values. The UTF-8 error cannot occur, because
            // `check` allows only ASCII.
            _ => Err(self.unknown_interface_refusal()),
        }
    }

    /// Builds the refusal for a message whose interface does not exist. The text names the header fields from which the
    /// name was derived.
    fn unknown_interface_refusal(&self) -> AckRefusal {
        let fields = self.template.fields();
        self.refusal(
            ErrorCondition::UnknownKey,
            format!("{fields} name an interface that does not exist, and this listener does not create interfaces"),
        )
    }

    fn refusal(&self, condition: ErrorCondition, text: String) -> AckRefusal {
        AckRefusal {
            msh_field: self.template.first_field(),
            ..AckRefusal::new(condition, text)
        }
    }
}

/// Looks up, lists and creates interfaces. This is the cluster, except in tests.
pub(crate) trait InterfaceDirectory: Send + Sync + 'static {
    /// Looks up an interface. A missing interface is created if the listener's configuration allows that.
    fn find(&self, name: String) -> BoxFuture<'_, Result<InterfaceLookup, CallError>>;

    /// Returns one page of the interface names that sort after `after`, in order.
    fn list(&self, after: String) -> BoxFuture<'_, Result<Vec<String>, CallError>>;
}

/// Result of looking up an interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InterfaceLookup {
    /// The interface exists, or has just been created.
    Exists,
    /// The interface does not exist, and the listener does not create interfaces.
    Missing,
    /// The interface does not exist, and the listener has reached its limit for creating interfaces.
    Full {
        /// Maximum number of interfaces with the listener's prefix.
        cap: usize,
    },
    /// The interface does not exist, and neither does the template interface from which it would be copied.
    NoTemplate,
}

impl<K: IngestSink> InterfaceRouter<K> {
    pub(crate) fn many(
        route: InterfaceNamingRules,
        directory: impl InterfaceDirectory,
        open: impl Fn(&str) -> Intake<K> + Send + Sync + 'static,
    ) -> Self {
        Self::ByHeader(Box::new(RoutedInterfaces {
            route,
            directory: Box::new(directory),
            open: Box::new(open),
            known: Mutex::new(KnownInterfaces::new()),
            lookup_permits: Semaphore::new(LOOKUPS_MAX),
            listing_cursor: tokio::sync::Mutex::new(Some(String::new())),
        }))
    }

    /// Finds a message's interface from the header. An interface that is not cached is looked up in the cluster, which
    /// waits for a leader without a timeout.
    pub(super) async fn resolve(
        &self,
        msh: &Msh<'_>,
        denials: &DenialTracker,
    ) -> Result<Arc<IngestTarget<K>>, AckOutcome> {
        match self {
            Self::One(target) => Ok(Arc::clone(target)),
            Self::ByHeader(many) => {
                let name = many.route.interface_of(msh).map_err(AckOutcome::Rejected)?;
                if let Some(target) = many.known().get(&name, &many.open) {
                    return Ok(target);
                }
                many.find(name, denials).await
            }
        }
    }

    /// Returns the name of a message's interface, without checking that the interface exists. Returns an empty string
    /// if the header forms no valid name.
    pub(super) fn name_of(&self, msh: &Msh<'_>) -> String {
        match self {
            Self::One(target) => target.interface.clone(),
            Self::ByHeader(many) => many.route.interface_of(msh).unwrap_or_default(),
        }
    }

    /// Removes a deleted interface from the cache. Returns true if the interface was cached, so that another lookup
    /// could help. A listener with a fixed interface always returns false.
    pub(super) fn forget(&self, interface: &str) -> bool {
        match self {
            Self::One(_) => false,
            Self::ByHeader(many) => many.known().forget(interface),
        }
    }
}

impl<K: IngestSink> RoutedInterfaces<K> {
    async fn find(
        &self,
        name: String,
        denials: &DenialTracker,
    ) -> Result<Arc<IngestTarget<K>>, AckOutcome> {
        self.list_if_busy().await;
        let found = loop {
            let asked = {
                let _turn = self.lookup_permits.acquire().await;
                self.directory.find(name.clone()).await
            };
            match asked {
                Ok(found) => break found,
                Err(error) if denials.record(error.refusal(), RETRY_PAUSE) => {
                    sleep(RETRY_PAUSE).await
                }
                Err(CallError::Refused(refusal)) if !refusal.is_transient() => {
                    let text = refusal.text.clone();
                    return Err(AckOutcome::Failed(
                        self.route.refusal(ErrorCondition::Internal, text),
                    ));
                }
                // Retry without a limit. The reply is delayed meanwhile, like every reply while there is no leader.
                Err(_) => sleep(RETRY_PAUSE).await,
            }
        };
        match found {
            InterfaceLookup::Exists => Ok(self.known().add(&name, &self.open)),
            InterfaceLookup::Missing => {
                Err(AckOutcome::Rejected(self.route.unknown_interface_refusal()))
            }
            InterfaceLookup::Full { cap } => {
                let fields = self.route.template.fields();
                let text = format!(
                    "{fields} name an interface that does not exist, and this listener has reached its limit of {cap} interfaces (unknown.cap)"
                );
                Err(AckOutcome::Rejected(
                    self.route.refusal(ErrorCondition::UnknownKey, text),
                ))
            }
            InterfaceLookup::NoTemplate => {
                let text = "the template interface (unknown.template) does not exist; create it";
                Err(AckOutcome::Failed(
                    self.route
                        .refusal(ErrorCondition::Internal, text.to_owned()),
                ))
            }
        }
    }

    /// Prefetches the next page of interface names into the cache, if many lookups are in flight. An error ends the
    /// prefetching permanently, and single lookups continue.
    async fn list_if_busy(&self) {
        if LOOKUPS_MAX - self.lookup_permits.available_permits() >= LISTING_THRESHOLD
            && let Ok(mut listed) = self.listing_cursor.try_lock()
            && let Some(after) = listed.clone()
        {
            let mut names = self.directory.list(after).await.unwrap_or_default();
            let mut known = self.known();
            names.iter().for_each(|name| known.add_name(name));
            *listed = names.pop();
        }
    }

    fn known(&self) -> MutexGuard<'_, KnownInterfaces<K>> {
        self.known.lock()
    }
}

/// Looks up and creates interfaces through the cluster's admin API.
pub(crate) struct ClusterDirectory {
    admin: Admin,
    unknown: OnUnknownInterface,
    /// The name prefix of all interfaces that this listener creates. Every interface with this prefix counts toward
    /// `unknown.cap`.
    prefix: String,
    cached_count: tokio::sync::Mutex<Option<CachedInterfaceCount>>,
}

struct CachedInterfaceCount {
    at: Instant,
    count: usize,
}

impl ClusterDirectory {
    pub(crate) fn new(admin: Admin, unknown: OnUnknownInterface, prefix: String) -> Self {
        Self {
            admin,
            unknown,
            prefix,
            cached_count: tokio::sync::Mutex::default(),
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

    /// Updates a newly `created` interface if its `template` has changed since the template was read. A concurrent
    /// update of all interfaces under the prefix may have missed the new interface.
    async fn apply_template_change(
        &self,
        created: Interface,
        template: &Interface,
    ) -> Result<(), CallError> {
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

    async fn create(
        &self,
        name: &str,
        template: &str,
        cap: usize,
    ) -> Result<InterfaceLookup, CallError> {
        // Hold the lock for the whole creation, so that concurrent creations cannot exceed the cap.
        let mut counted = self.cached_count.lock().await;
        if self.exists(name).await?.is_some() {
            return Ok(InterfaceLookup::Exists);
        }
        let fresh = counted
            .take()
            .filter(|counted| counted.at.elapsed() < COUNT_TTL);
        let mut now = match fresh {
            Some(counted) => counted,
            None => CachedInterfaceCount {
                at: Instant::now(),
                count: self.admin.all_interfaces(&self.prefix).await?.len(),
            },
        };
        if now.count >= cap {
            *counted = Some(now);
            return Ok(InterfaceLookup::Full { cap });
        }
        let Some(found) = self.exists(template).await? else {
            tracing::warn!(
                template,
                "the template interface (unknown.template) does not exist; create it"
            );
            return Ok(InterfaceLookup::NoTemplate);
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
                if let Err(error) = self.apply_template_change(created, &found).await {
                    tracing::warn!(interface = name, template, %error, "the new interface may lack its template's latest change");
                }
            }
            // Another gateway created the interface meanwhile.
            Err(CallError::Refused(refusal)) if refusal.reason == Reason::InterfaceExists => {}
            Err(error) => return Err(error),
        }
        *counted = Some(now);
        Ok(InterfaceLookup::Exists)
    }
}

/// Returns the configuration for a new copy of a template interface. The copy is never paused, because an interface
/// that serves only as a template is best kept paused.
fn copy_of(template: &Interface) -> InterfaceConfig {
    let config = template.config.clone().unwrap_or_default();
    InterfaceConfig {
        paused: false,
        // Set explicitly, so that the copy of a template that keeps nothing does not get the default.
        keep_original: Some(config.keep_original()),
        ..config
    }
}

impl InterfaceDirectory for ClusterDirectory {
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

    fn find(&self, name: String) -> BoxFuture<'_, Result<InterfaceLookup, CallError>> {
        Box::pin(async move {
            if self.exists(&name).await?.is_some() {
                return Ok(InterfaceLookup::Exists);
            }
            match &self.unknown {
                OnUnknownInterface::Refuse => Ok(InterfaceLookup::Missing),
                OnUnknownInterface::Create { template, cap } => {
                    self.create(&name, template, *cap).await
                }
            }
        })
    }
}
