//! An admin actor that creates tokens, grants and revokes their role, and revokes the tokens, while requests with each
//! token probe every node.
//!
//! The actor uses raw gRPC, because the client library would hide unknown outcomes behind retries and would choose the
//! node itself.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use ordo_client::proto::access_service_client::AccessServiceClient;
use ordo_client::proto::admin_service_client::AdminServiceClient;
use ordo_client::proto::ingest_service_client::IngestServiceClient;
use ordo_client::proto::watch_service_client::WatchServiceClient;
use ordo_client::proto::{self, ingest_result};
use ordo_client::{Reason, Refusal, Secret};
use parking_lot::{Mutex, MutexGuard};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Response, Status};

use super::raw::{Raw, request_with};
use super::{random_duration_around, random_duration_between};
use crate::access::{AccessHistory, Change, ChangeKind, Probe, ProbeAnswer};

/// The interfaces that the probes use: the tokens have the producer role on the first, and no role on the second. Both
/// must exist. Their messages are not recorded in any history.
pub const PROBED_INTERFACES: [&str; 2] = ["probe/in", "probe/out"];
const SCOPE: &str = PROBED_INTERFACES[0];

/// Number of tokens that are tested concurrently.
const TOKENS: usize = 3;
/// Validity of a token that must not expire during the run, even if a node's clock is skewed.
const LONG_VALIDITY: Duration = Duration::from_secs(86_400);
/// How long a token is still probed after its revocation or expiry. Long enough to catch a node that exceeds the grace
/// period.
const PROBE_AFTER_REVOCATION: Duration = Duration::from_secs(10);
/// Timeout for a response.
const ANSWER_MAX: Duration = Duration::from_secs(4);
/// Mean pause between two probes of one kind on one node.
const PACE: Duration = Duration::from_millis(700);
/// Pause before a failed request is retried.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Changes tokens and roles, probes the nodes with those tokens, and records both in an `AccessHistory`.
pub struct AccessActor {
    /// Raw gRPC access to the cluster, with an admin's token.
    pub raw: Raw,
    /// The history in which the actor records its changes and probes.
    pub history: Arc<Mutex<AccessHistory>>,
    /// Returns the time since the start of the run.
    pub clock: Box<dyn Fn() -> Duration + Send + Sync>,
    /// The correct wall-clock time at the start of the run, in milliseconds since the Unix epoch.
    pub wall_start_ms: u64,
    /// Upper bound on the network delay of a frame from a node to the actor.
    pub delay_max: Duration,
}

/// Repeatedly makes requests to one node with one token, and records whether they are served.
struct Prober<'a> {
    actor: &'a AccessActor,
    identity: &'a str,
    secret: &'a Secret,
    node: &'a str,
}

impl AccessActor {
    /// Runs the actor until the future is dropped. `name` is the prefix of the token names.
    pub async fn run(&self, name: &str, random: &mut StdRng) {
        let places = (0..TOKENS).map(|place| {
            let mut random = StdRng::seed_from_u64(random.random());
            async move {
                for number in 0..u64::MAX {
                    self.use_token(&format!("{name}-{place}-{number}"), &mut random)
                        .await;
                    sleep(RETRY_PAUSE).await;
                }
            }
        });
        join_all(places).await;
    }

    async fn use_token(&self, name: &str, random: &mut StdRng) {
        let identity = &format!("token:{name}");
        let expires_soon = random.random_ratio(1, 3);
        let valid_for = if expires_soon {
            random_duration_between(random, Duration::from_secs(2), Duration::from_secs(6))
        } else {
            LONG_VALIDITY
        };
        let Some(secret) = &self.create(name, identity, valid_for).await else {
            return;
        };
        let probers = self.raw.addresses().iter().map(|node| {
            let prober = Prober {
                actor: self,
                identity,
                secret,
                node,
            };
            prober.run(random.random())
        });
        let probing = join_all(probers);
        let changing = async {
            self.change_until_acknowledged(name, identity, ChangeKind::Grant)
                .await;
            sleep(random_duration_between(random, PACE, 5 * PACE)).await;
            if expires_soon {
                return sleep(valid_for + PROBE_AFTER_REVOCATION).await;
            }
            if random.random() {
                self.change_until_acknowledged(name, identity, ChangeKind::RevokeRole)
                    .await;
                sleep(random_duration_between(
                    random,
                    RETRY_PAUSE,
                    PROBE_AFTER_REVOCATION,
                ))
                .await;
                self.change_until_acknowledged(name, identity, ChangeKind::Grant)
                    .await;
                sleep(random_duration_between(random, PACE, 5 * PACE)).await;
            }
            self.change_until_acknowledged(name, identity, ChangeKind::RevokeToken)
                .await;
            sleep(PROBE_AFTER_REVOCATION).await;
        };
        tokio::select! {
            biased;
            () = changing => {}
            _ = probing => {}
        }
    }

    async fn create(&self, name: &str, identity: &str, valid_for: Duration) -> Option<Secret> {
        let request = proto::CreateTokenRequest {
            name: name.to_owned(),
            valid_for_ms: valid_for.as_millis() as u64,
        };
        let mut leader = self.leader().await;
        self.begin(identity, ChangeKind::Create);
        let created = answered(leader.create_token(self.raw.request(request)))
            .await
            .ok()?;
        self.acknowledge(identity, true);
        let expires_ms = created
            .token?
            .expires_at_ms
            .saturating_sub(self.wall_start_ms);
        self.history().tokens.get_mut(identity)?.expires = Duration::from_millis(expires_ms);
        created.secret.parse().ok()
    }

    /// Retries a change until it is acknowledged, or until the response shows that an earlier attempt made it.
    async fn change_until_acknowledged(&self, name: &str, identity: &str, kind: ChangeKind) {
        loop {
            let grant = Some(proto::RoleGrant {
                identity: identity.to_owned(),
                role: proto::Role::Producer.into(),
                interface_prefix: SCOPE.to_owned(),
                ..proto::RoleGrant::default()
            });
            let mut leader = self.leader().await;
            self.begin(identity, kind);
            let changed = match kind {
                ChangeKind::Grant => {
                    let request = proto::GrantRoleRequest {
                        grant,
                        allow_unmatched: false,
                    };
                    let granted = answered(leader.grant_role(self.raw.request(request))).await;
                    granted.map(|response| response.changed)
                }
                ChangeKind::RevokeRole => {
                    let request = self.raw.request(proto::RevokeRoleRequest { grant });
                    answered(leader.revoke_role(request)).await.map(|_| true)
                }
                ChangeKind::RevokeToken => {
                    let request = proto::RevokeTokenRequest {
                        name: name.to_owned(),
                    };
                    let revoked = answered(leader.revoke_token(self.raw.request(request))).await;
                    revoked.map(|response| response.changed)
                }
                ChangeKind::Create => unreachable!("a name is used only once"),
            };
            match changed {
                Ok(changed) => return self.acknowledge(identity, changed),
                Err(Reason::UnknownIdentity) if kind == ChangeKind::RevokeRole => return,
                Err(_) => sleep(RETRY_PAUSE).await,
            }
        }
    }

    /// Returns a client for the leader. Finds the leader with a read, because a change sent to the wrong node would be
    /// recorded as an unknown outcome and weaken the checks.
    async fn leader(&self) -> AccessServiceClient<Channel> {
        loop {
            for node in self.raw.addresses() {
                let mut client = AccessServiceClient::new(self.raw.channel(node));
                let request = self.raw.request(proto::ListDeniedCertificatesRequest {});
                let listed = timeout(PACE, client.list_denied_certificates(request)).await;
                if let Ok(Ok(_)) = listed {
                    return client;
                }
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    fn begin(&self, identity: &str, kind: ChangeKind) {
        let change = Change {
            kind,
            began: (self.clock)(),
            acknowledged: None,
            changed: false,
        };
        let mut history = self.history();
        history
            .tokens
            .entry(identity.to_owned())
            .or_default()
            .changes
            .push(change);
    }

    fn acknowledge(&self, identity: &str, changed: bool) {
        let mut history = self.history();
        let change = history
            .tokens
            .get_mut(identity)
            .and_then(|token| token.changes.last_mut());
        let change = change.expect("the change has begun");
        (change.acknowledged, change.changed) = (Some((self.clock)()), changed);
    }

    fn history(&self) -> MutexGuard<'_, AccessHistory> {
        self.history.lock()
    }
}

impl Prober<'_> {
    async fn run(self, seed: u64) {
        let kinds = (0..3).map(|kind| {
            let this = &self;
            let mut random = StdRng::seed_from_u64(seed ^ kind);
            async move {
                loop {
                    // Ignore the result: each probe returns when it is done or has to reconnect.
                    match kind {
                        0 => this.list().await,
                        1 => this.watch().await,
                        _ => this.ingest(&mut random).await,
                    };
                    sleep(random_duration_around(&mut random, PACE)).await;
                }
            }
        });
        join_all(kinds).await;
    }

    /// Probes access by listing interfaces with `stale_ok`, a call that followers serve too.
    async fn list(&self) -> Option<()> {
        let request = proto::ListInterfacesRequest {
            stale_ok: true,
            ..proto::ListInterfacesRequest::default()
        };
        let mut client = AdminServiceClient::new(self.channel());
        let began = self.now();
        let listed = answered(client.list_interfaces(self.request(request))).await;
        let interfaces = self.admitted("list", began, listed)?.interfaces;
        let in_scope = interfaces.iter().all(|interface| interface.name == SCOPE);
        self.record("list", in_scope, began, ProbeAnswer::Served);
        Some(())
    }

    /// Probes with a watch of all interfaces, and records each frame until the stream ends.
    async fn watch(&self) -> Option<()> {
        let mut client = WatchServiceClient::new(self.channel());
        let opened = self.now();
        let stream = answered(client.watch(self.request(proto::WatchRequest::default()))).await;
        let mut stream = self.admitted("watch", opened, stream)?;
        loop {
            let frame = timeout(ANSWER_MAX, stream.message()).await.ok()?.ok()??;
            let in_scope = frame.events.iter().all(|event| event.interface == SCOPE);
            let sent = self.now().saturating_sub(self.actor.delay_max).max(opened);
            self.record("watch frame", in_scope, sent, ProbeAnswer::Served);
        }
    }

    /// Probes with an ingest stream, which sends one message at a time to the interface in scope or to the one out of
    /// scope.
    async fn ingest(&self, random: &mut StdRng) -> Option<()> {
        let mut client = IngestServiceClient::new(self.channel());
        let opened = self.now();
        let (requests, frames) = mpsc::channel(1);
        let stream = answered(client.ingest(self.request(ReceiverStream::new(frames)))).await;
        let mut stream = self.admitted("ingest", opened, stream)?;
        loop {
            let interface = PROBED_INTERFACES[usize::from(random.random_ratio(1, 4))];
            let batch = proto::IngestBatch {
                interface: interface.to_owned(),
                messages: vec![proto::IngestMessage {
                    message_id: Bytes::copy_from_slice(&random.random::<[u8; 16]>()),
                    payload: Bytes::from_static(b"probe"),
                    ..proto::IngestMessage::default()
                }],
                ..proto::IngestBatch::default()
            };
            let began = self.now();
            requests
                .try_send(proto::IngestRequest {
                    batches: vec![batch],
                })
                .ok()?;
            let mut frame = timeout(ANSWER_MAX, stream.message()).await.ok()?.ok()??;
            let answer = match frame.results.pop()?.result? {
                ingest_result::Result::Accepted(_) => ProbeAnswer::Served,
                ingest_result::Result::Refused(refused) => denial(refused.reason())?,
            };
            self.record("ingest frame", interface == SCOPE, began, answer);
            sleep(random_duration_around(random, PACE)).await;
        }
    }

    /// Returns the response of a successful call. For a failed call returns `None`, and records a probe if the cause
    /// was an access denial.
    fn admitted<T>(
        &self,
        what: &'static str,
        began: Duration,
        result: Result<T, Reason>,
    ) -> Option<T> {
        if let Err(reason) = result {
            self.record(what, true, began, denial(reason)?);
        }
        result.ok()
    }

    fn record(&self, what: &'static str, in_scope: bool, began: Duration, answer: ProbeAnswer) {
        let probe = Probe {
            node: self.node.to_owned(),
            what,
            in_scope,
            began,
            ended: self.now(),
            answer,
        };
        let mut history = self.actor.history();
        let token = history.tokens.get_mut(self.identity);
        token.expect("it was created").probes.push(probe);
    }

    fn request<T>(&self, message: T) -> tonic::Request<T> {
        request_with(Some(self.secret), message)
    }

    fn channel(&self) -> Channel {
        self.actor.raw.channel(self.node)
    }

    fn now(&self) -> Duration {
        (self.actor.clock)()
    }
}

/// Waits for a response, with a timeout. The error is the refusal's reason, or [`Reason::Unspecified`] if the node did
/// not respond.
async fn answered<T>(call: impl Future<Output = Result<Response<T>, Status>>) -> Result<T, Reason> {
    match timeout(ANSWER_MAX, call).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) => Err(Refusal::from(status).reason),
        Err(_) => Err(Reason::Unspecified),
    }
}

/// Maps a refusal to the access decision that it expresses; `None` if the refusal is unrelated to access control.
fn denial(reason: Reason) -> Option<ProbeAnswer> {
    match reason {
        Reason::Unauthenticated | Reason::CredentialsRevoked | Reason::PermissionDenied => {
            Some(ProbeAnswer::Denied)
        }
        Reason::CredentialsExpired => Some(ProbeAnswer::Expired),
        _ => None,
    }
}
