//! Starts and stops a gateway, with all its listeners, senders and webhook stages.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use ordo_client::{Cluster, Consumer, Producer};
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::cluster_health::{ClusterHealth, monitor};
use crate::config::{ConfigErrors, GatewayConfig, ListenConfig};
use crate::inbound::{
    ClusterDirectory, ConnectionLimiter, InboundListener, IngestTarget, Intake,
    InterfaceNamingRules, InterfaceProducer, InterfaceRouter, LogThrottle, ReplyIds, SHARE_BYTES,
    SenderHabits, SequenceNumberStore, StageWait, WAITING_CALLS_MAX,
};
use crate::metrics::Metrics;
use crate::outbound::dial::ReceiverDialer;
use crate::outbound::{AddressState, LateReplies, MllpSender, Reporter, SendContext, budget};
use crate::refusals::RefusalList;
use crate::refused_frames::RefusedFrames;
use crate::report::GatewayReporter;
use crate::seams::{Sockets, SystemSockets};
use crate::template::Template;
use crate::tls::GatewayTls;
use crate::webhook::{WebhookEndpoint, WebhookReceiver, WebhookStage};

/// The name under which the cluster shows a gateway's consumer and workers to operators.
pub(crate) const NAME: &str = "gateway";
/// Maximum number of bytes in the producer queue of a listener that serves many interfaces. This is enough for 256
/// interfaces to use their full share, `SHARE_BYTES` each.
const SHARED_QUEUE_BYTES_MAX: usize = 256 * SHARE_BYTES;

/// Reasons why a gateway can't start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The configuration contains invalid values.
    #[error(transparent)]
    Config(#[from] ConfigErrors),
    /// The address of an MLLP listener could not be bound.
    #[error("interface {interface}: can't listen on {address}: {error}")]
    Listen {
        /// The listener's interface name, or its template for interface names.
        interface: String,
        /// The address that could not be bound.
        address: SocketAddr,
        /// The error from the operating system.
        error: std::io::Error,
    },
    /// The state directory can't be used.
    #[error("state: can't use {}: {error}", directory.display())]
    State {
        /// The configured state directory.
        directory: PathBuf,
        /// The error from the operating system.
        error: std::io::Error,
    },
    /// The address for `/healthz`, `/readyz` and `/metrics` could not be bound.
    #[error("http: can't listen on {address}: {error}")]
    Http {
        /// The address that could not be bound.
        address: SocketAddr,
        /// The error from the operating system.
        error: std::io::Error,
    },
    /// The connection pools to receivers would leave too few file descriptors for inbound connections and for the
    /// cluster.
    #[error(
        "send.connections is {pooled} in all; allowed: {available} with this limit of file descriptors (ulimit -n)"
    )]
    Descriptors {
        /// The total size of all configured connection pools.
        pooled: usize,
        /// The number of file descriptors that are available for the pools.
        available: usize,
    },
    /// The client library rejects a setting.
    #[error(transparent)]
    Client(#[from] ordo_client::ConfigError),
}

/// A running gateway: MLLP listeners that feed interfaces, and senders that deliver to receivers.
///
/// A gateway that is dropped without [`Gateway::shutdown`] stops immediately. Messages in flight are aborted, and the
/// sending system or the cluster, having had no answer, sends them again later.
pub struct Gateway {
    listening: Vec<SocketAddr>,
    http: Option<SocketAddr>,
    health: Arc<ClusterHealth>,
    report: GatewayReporter,
    metrics: Metrics,
    producers: Vec<Producer>,
    consumer: Option<Arc<Consumer>>,
    /// `None` without listeners.
    refused_frames: Option<RefusedFrames>,
    shutdown_max: std::time::Duration,
    tasks: TaskTracker,
    /// Begins a graceful shutdown: no new connections, frames or deliveries are accepted.
    stop: CancellationToken,
    /// Aborts the work in flight, when the graceful shutdown has timed out or the gateway is dropped.
    abort: CancellationToken,
    /// Stops the background tasks, such as the HTTP endpoints and the cluster probes, when the gateway is dropped.
    stop_background: CancellationToken,
}

impl Gateway {
    /// Binds every address of `config` and starts the gateway. An unreachable cluster is not an error: replies are
    /// delayed until the cluster can be reached.
    ///
    /// # Errors
    /// The configuration contains invalid values or names an unusable file, or an address cannot be bound. After an
    /// error, nothing is running.
    #[inline(never)] // Also boxed, so that the future is compiled in this crate: see Cargo.toml's release profile
    pub fn start(
        config: GatewayConfig,
        cluster: &Cluster,
    ) -> BoxFuture<'_, Result<Self, StartError>> {
        Box::pin(async move {
            let gateway = Self::start_with(config, cluster, Arc::new(SystemSockets)).await?;
            if let Some(frames) = &gateway.refused_frames {
                frames.resume();
            }
            Ok(gateway)
        })
    }

    /// Starts a gateway like [`Gateway::start`], but on the given sockets, and without looking for refused frames that an
    /// earlier gateway has left. Simulations use this.
    ///
    /// # Errors
    /// See [`Gateway::start`].
    #[inline(never)]
    pub fn start_with(
        config: GatewayConfig,
        cluster: &Cluster,
        sockets: Arc<dyn Sockets>,
    ) -> BoxFuture<'_, Result<Self, StartError>> {
        Box::pin(Self::bind_and_run(config, cluster, sockets))
    }

    async fn bind_and_run(
        config: GatewayConfig,
        cluster: &Cluster,
        sockets: Arc<dyn Sockets>,
    ) -> Result<Self, StartError> {
        config.check()?;
        let metrics = Metrics::new();
        let tls = GatewayTls::load(&config, &metrics)?;
        for warning in config.warnings() {
            tracing::warn!("{warning}");
        }
        let refusals = match &config.state {
            None => RefusalList::in_memory(),
            Some(directory) => RefusalList::open(directory).map_err(|error| StartError::State {
                directory: directory.clone(),
                error,
            })?,
        };
        let mut listeners = Vec::with_capacity(config.listen.len());
        for listen in &config.listen {
            let bound = sockets.listen(listen.address).await;
            listeners.push(bound.map_err(|error| StartError::Listen {
                interface: listen.interface.clone(),
                address: listen.address,
                error,
            })?);
        }
        let pages = match config.http {
            None => None,
            Some(address) => {
                let bound = bind(address).await;
                let bound = bound.map_err(|error| StartError::Http { address, error })?;
                tracing::info!(address = %bound.1, tls = %config.http_tls.mode, "health and metrics");
                Some(bound)
            }
        };
        let mut gateway = Self {
            listening: listeners.iter().map(|(_, address)| *address).collect(),
            http: pages.as_ref().map(|(_, address)| *address),
            health: Arc::new(ClusterHealth::new()),
            report: GatewayReporter {
                admin: cluster.admin(),
                senders: Arc::default(),
                partners: Arc::clone(&tls.partners),
                files: Arc::clone(&tls.files),
            },
            metrics,
            producers: Vec::new(),
            consumer: None,
            refused_frames: None,
            shutdown_max: config.shutdown,
            tasks: TaskTracker::new(),
            stop: CancellationToken::new(),
            abort: CancellationToken::new(),
            stop_background: CancellationToken::new(),
        };
        gateway.report_health(cluster, pages.map(|(listener, _)| listener), &tls);
        let files = Arc::clone(&tls.files);
        let ended = gateway.stop_background.clone();
        tokio::spawn(async move { ended.run_until_cancelled(files.watch()).await });
        let following = cluster.clone();
        let ended = gateway.stop_background.clone();
        tokio::spawn(async move {
            ended
                .run_until_cancelled(following.follow_token_file())
                .await
        });
        let reply_ids = Arc::new(ReplyIds::new());
        let refused_frames = RefusedFrames::start(
            cluster,
            &config.inbound,
            gateway.metrics.clone(),
            &gateway.tasks,
            &gateway.stop,
        )?;
        gateway.refused_frames = (!config.listen.is_empty()).then(|| refused_frames.clone());
        let tables: Vec<_> = config
            .send
            .iter()
            .filter(|to| to.webhook.is_none())
            .cloned()
            .map(Arc::new)
            .collect();
        let has_receivers = !tables.is_empty();
        let reporter = Reporter {
            send_configs: tables,
            reply_within: config.outbound.ack_max,
            cluster: cluster.clone(),
            metrics: gateway.metrics.clone(),
            refusals: refusals.clone(),
            frames: refused_frames.clone(),
            abort: gateway.abort.clone(),
        };
        let (late, reporting) = reporter.start();
        gateway.tasks.spawn(reporting);
        let waiting_calls = Arc::new(Semaphore::new(WAITING_CALLS_MAX));
        let connections = budget::connections_per_listener(&config, sockets.descriptors_max());
        let ports = listeners.into_iter().zip(&tls.listen);
        for (listen, ((listener, address), port)) in config.listen.iter().zip(ports) {
            let interface = listen.interface.clone();
            tracing::info!(interface, %address, tls = %listen.tls.mode, connections, "MLLP listener");
            let messages = listen.messages.clone();
            let mut numbers: Option<Box<dyn SequenceNumberStore>> = None;
            if messages.sequence_numbers {
                numbers = Some(Box::new(cluster.admin()));
            }
            let denials = if Template::is_template_syntax(&interface) {
                gateway.health.routed_denials.clone()
            } else {
                gateway.health.denials.clone()
            };
            let stage_wait = Some(StageWait::new(
                (listen.reply_after.clone(), listen.reply_within),
                Box::new(cluster.clone()),
                Arc::clone(&waiting_calls),
                gateway.metrics.clone(),
                (gateway.stop.clone(), config.shutdown),
            ));
            let inbound = Arc::new(InboundListener {
                tls: port.clone(),
                denials,
                interface,
                limits: config.inbound.clone(),
                messages,
                numbers,
                stage_wait,
                refusals: refusals.clone(),
                refused_frames: Some(refused_frames.clone()),
                sender_problems: Arc::clone(&gateway.report.senders),
                habits: SenderHabits::default(),
                partners: Arc::clone(&tls.partners),
                late_replies: has_receivers.then(|| late.clone()),
                admin: Some(cluster.admin()),
                router: gateway.start_router(listen, cluster)?,
                limiter: ConnectionLimiter::new(connections),
                metrics: gateway.metrics.clone(),
                reply_ids: Arc::clone(&reply_ids),
                warnings: LogThrottle::default(),
                stop: gateway.stop.clone(),
                abort: gateway.abort.clone(),
                tasks: gateway.tasks.clone(),
            });
            gateway.tasks.spawn(inbound.listen(listener));
        }
        gateway.start_senders(&config, cluster, &tls, late, &sockets)?;
        gateway.start_stages(&config, cluster, &tls);
        Ok(gateway)
    }

    /// Starts the producer of a listener, and creates the router that finds the interface for each of the listener's
    /// messages.
    fn start_router(
        &mut self,
        listen: &ListenConfig,
        cluster: &Cluster,
    ) -> Result<InterfaceRouter<InterfaceProducer>, StartError> {
        let tasks = self.tasks.clone();
        let abort = self.abort.clone();
        let Ok(template) = Template::parse(&listen.interface) else {
            // Each listener with a fixed interface has its own producer, so that a paused interface cannot fill the
            // queue of another.
            let producer = InterfaceProducer::builder(cluster).start()?;
            self.producers.push(producer.clone());
            let interface = listen.interface.clone();
            let producer = InterfaceProducer {
                producer,
                interface: interface.clone(),
                share: None,
            };
            let intake = Intake::new(producer, tasks, abort);
            return Ok(InterfaceRouter::One(Arc::new(IngestTarget {
                interface,
                intake,
            })));
        };
        let producer = InterfaceProducer::builder(cluster)
            .queue_bytes_max(SHARED_QUEUE_BYTES_MAX)
            .start()?;
        self.producers.push(producer.clone());
        let open = move |interface: &str| {
            let producer = InterfaceProducer {
                producer: producer.clone(),
                interface: interface.to_owned(),
                share: Some(Arc::new(Semaphore::new(SHARE_BYTES))),
            };
            Intake::new(producer, tasks.clone(), abort.clone())
        };
        let prefix = template.prefix().to_owned();
        let directory = ClusterDirectory::new(cluster.admin(), listen.unknown.clone(), prefix);
        let route = InterfaceNamingRules::new(template, listen.names.clone());
        Ok(InterfaceRouter::many(route, directory, open))
    }

    fn report_health(&self, cluster: &Cluster, pages: Option<TcpListener>, tls: &GatewayTls) {
        if let Some(listener) = pages {
            tokio::spawn(crate::http::serve(
                listener,
                tls.http.clone(),
                Arc::clone(&tls.files),
                self.metrics.clone(),
                Arc::clone(&self.health),
                self.stop_background.clone(),
            ));
        }
        tokio::spawn(self.report.clone().repeat(self.stop_background.clone()));
        let health = Arc::clone(&self.health);
        let cluster = cluster.clone();
        let metrics = self.metrics.clone();
        let ended = self.stop_background.clone();
        tokio::spawn(async move { monitor(&health, &cluster, &metrics, &ended).await });
    }

    fn start_senders(
        &mut self,
        config: &GatewayConfig,
        cluster: &Cluster,
        tls: &GatewayTls,
        late: LateReplies,
        sockets: &Arc<dyn Sockets>,
    ) -> Result<(), StartError> {
        if config.send.is_empty() {
            return Ok(());
        }
        let consumer = cluster
            .consumer()
            .name(NAME)
            .close_max(config.shutdown)
            .start()?;
        let consumer = Arc::new(consumer);
        let shared = SendContext {
            consumer: Arc::clone(&consumer),
            admin: cluster.admin(),
            limits: config.outbound.clone(),
            late,
            denials: self.health.denials.clone(),
            prefix_refusals: self.health.prefix_refusals.clone(),
            metrics: self.metrics.clone(),
            stop: self.stop.clone(),
            abort: self.abort.clone(),
        };
        let per_prefix = budget::connections_per_prefix(config, sockets.descriptors_max())?;
        let mut addresses: BTreeMap<&str, Arc<AddressState>> = BTreeMap::new();
        let mut senders: Vec<MllpSender> = Vec::new();
        for ((to, tls), files) in config.send.iter().zip(&tls.send).zip(&tls.send_webhooks) {
            tracing::info!(
                interface = to.interface,
                destination = to.destination,
                address = to.address,
                tls = to.tls.is_some(),
                "{} sender",
                if to.webhook.is_some() {
                    "webhook"
                } else {
                    "MLLP"
                }
            );
            if let Some((webhook, files)) = to.webhook.clone().zip(files.clone()) {
                let endpoint = WebhookEndpoint::new(webhook, files, config, self.metrics.clone());
                let receiver = WebhookReceiver {
                    endpoint,
                    config: to.clone(),
                    shared: shared.clone(),
                };
                self.tasks.spawn(Arc::new(receiver).run(self.tasks.clone()));
                continue;
            }
            let capacity = to
                .prefix()
                .map_or(1, |_| to.connections.pool_size().unwrap_or(per_prefix));
            let is_same_receiver = |sender: &&mut MllpSender| {
                sender.tcp.address == to.address && sender.sends[0].tls == to.tls
            };
            if let Some(sender) = senders.iter_mut().find(is_same_receiver) {
                sender.sends.push(Arc::new(to.clone()));
                sender.capacity += capacity;
                continue;
            }
            let tcp = ReceiverDialer {
                sockets: Arc::clone(sockets),
                address: to.address.clone(),
                timeout: config.outbound.connect,
                tls: tls.clone(),
            };
            senders.push(MllpSender {
                sends: vec![Arc::new(to.clone())],
                tcp,
                capacity,
                address: Arc::clone(addresses.entry(&to.address).or_default()),
                shared: shared.clone(),
            });
        }
        for sender in senders {
            self.tasks.spawn(Arc::new(sender).run());
        }
        self.consumer = Some(consumer);
        Ok(())
    }

    fn start_stages(&self, config: &GatewayConfig, cluster: &Cluster, tls: &GatewayTls) {
        for (stage, files) in config.stage.iter().zip(&tls.stage_webhooks) {
            let webhook = stage.webhook.clone();
            let metrics = self.metrics.clone();
            let endpoint = WebhookEndpoint::new(webhook, files.clone(), config, metrics);
            tracing::info!(
                stage = stage.name,
                address = endpoint.address(),
                tls = stage.tls.is_some(),
                "webhook stage"
            );
            let stage = WebhookStage::new(
                stage,
                endpoint,
                config.outbound.pause_min,
                self.abort.clone(),
            );
            let denials = self.health.denials.clone();
            self.tasks
                .spawn(stage.run(cluster.clone(), denials, self.stop.clone()));
        }
    }

    /// Returns the addresses of the MLLP listeners in the order of the configuration, with the actual ports in place of
    /// port 0.
    #[must_use]
    pub fn listening(&self) -> &[SocketAddr] {
        &self.listening
    }

    /// Returns the address of `/healthz`, `/readyz` and `/metrics`, if one is configured.
    #[must_use]
    pub fn http(&self) -> Option<SocketAddr> {
        self.http
    }

    /// Shuts down gracefully. Stops accepting connections, frames and deliveries, lets the messages in flight finish
    /// (aborting them after [`GatewayConfig::shutdown`]), and gives the grants back to the cluster. Returns the number
    /// of late rejections that could not be stored in that time.
    pub async fn shutdown(self) -> u64 {
        let dropped_before = self.metrics.dropped_rejections();
        self.health.stop();
        self.stop.cancel();
        self.tasks.close();
        if timeout(self.shutdown_max, self.tasks.wait()).await.is_err() {
            tracing::warn!(
                tasks = self.tasks.len(),
                "shutdown_ms has passed: aborting messages in flight; their senders will send them again"
            );
            self.abort.cancel();
            self.tasks.wait().await;
        }
        if let Some(consumer) = &self.consumer {
            consumer.close().await;
        }
        for producer in &self.producers {
            // No connection is waiting for the messages that are still queued. They get a short time to finish, and
            // their senders, having had no reply, will send them again.
            if timeout(CLOSE_MAX, producer.close()).await.is_err() {
                tracing::debug!("a producer was left with messages unanswered");
            }
        }
        self.report.finish().await;
        self.metrics.dropped_rejections() - dropped_before
    }
}

/// Timeout for closing a producer at shutdown, when no connection is waiting for the producer's responses any more.
const CLOSE_MAX: std::time::Duration = std::time::Duration::from_millis(200);

impl Drop for Gateway {
    fn drop(&mut self) {
        self.stop.cancel();
        self.abort.cancel();
        self.stop_background.cancel();
    }
}

impl std::fmt::Debug for Gateway {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Gateway")
            .field("listening", &self.listening)
            .finish_non_exhaustive()
    }
}

async fn bind(address: SocketAddr) -> std::io::Result<(TcpListener, SocketAddr)> {
    let listener = TcpListener::bind(address).await?;
    let address = listener.local_addr()?;
    Ok((listener, address))
}
