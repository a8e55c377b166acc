//! One run of a case: its interfaces, its history, and the verdict.

use crate::actors::{Client, Shared};
use crate::process::Driver;
use crate::protocol::{CredentialFiles, ErrorKind, Reply};
use crate::site::Site;
use anyhow::{Result, anyhow};
use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use ordo_client::proto::{self, InterfaceConfig, Reason, StageConfig};
use ordo_client::{Admin, MessageSelector};
use ordo_oracle::actors::{declare, finish};
use ordo_oracle::{Completeness, EventBody, EventLog, InterfaceStatus, Name};
use ordo_tests::PATIENCE;
use ordo_tests::secure::DAY;
use std::cell::RefCell;
use std::fmt;
use std::panic::AssertUnwindSafe;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

/// Pause between two reads of a state that a case waits for.
const POLL_PAUSE: Duration = Duration::from_millis(50);
/// Pause between two checks of a running case's history, which end it early if it has broken a rule.
const JUDGE_PAUSE: Duration = Duration::from_millis(500);

pub type Steps = for<'a> fn(&'a Case) -> LocalBoxFuture<'a, Result<()>>;

/// A failed check of the suite or of the oracle.
#[derive(Debug)]
pub struct Failure {
    pub check: String,
    pub text: String,
}

impl Failure {
    pub fn new(check: &str, text: impl fmt::Display) -> Self {
        Self {
            check: check.to_owned(),
            text: text.to_string(),
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.check, self.text)
    }
}

impl std::error::Error for Failure {}

/// Fails the named check unless the condition holds.
macro_rules! require {
    ($holds:expr, $check:expr, $($text:tt)+) => {
        if !$holds {
            return Err($crate::case::Failure::new($check, format!($($text)+)).into());
        }
    };
}
pub(crate) use require;

/// Fails the named check if `future` takes longer than [`PATIENCE`].
pub async fn wait<T>(check: &str, what: &str, future: impl Future<Output = T>) -> Result<T> {
    let late = |_| Failure::new(check, format!("waited {PATIENCE:?} for {what}")).into();
    timeout(PATIENCE, future).await.map_err(late)
}

/// Repeats `read` until it returns a value.
pub async fn poll<T>(
    check: &str,
    what: &str,
    mut read: impl AsyncFnMut() -> Option<T>,
) -> Result<T> {
    let reads = async {
        loop {
            if let Some(value) = read().await {
                return value;
            }
            sleep(POLL_PAUSE).await;
        }
    };
    wait(check, what, reads).await
}

impl Reply {
    pub fn succeeded(self, check: &str) -> Result<Self> {
        match self.error {
            Some(error) => Err(Failure::new(check, error).into()),
            None => Ok(self),
        }
    }

    pub fn refused(&self, reason: Reason) -> Result<()> {
        let reason = reason.as_str_name();
        let error = self.error.as_ref();
        require!(
            error.is_some_and(|it| it.kind == ErrorKind::Refused && it.reason() == reason),
            "refusals_are_reported",
            "expected a refusal with {reason}, and got {self:?}"
        );
        Ok(())
    }
}

/// An interface with these stages, whose messages survive many lost workers and are retried quickly.
pub fn with_stages(names: &[&str]) -> InterfaceConfig {
    let stage = |name: &&str| StageConfig {
        name: (*name).to_owned(),
        max_losses: 100,
        backoff_ms: 10,
        ..StageConfig::default()
    };
    InterfaceConfig {
        stages: names.iter().map(stage).collect(),
        ..InterfaceConfig::default()
    }
}

pub struct Case {
    pub site: Rc<Site>,
    pub admin: Admin,
    /// Unique in the cluster. It is also the name of the case's token.
    pub name: String,
    /// The prefix of the case's interfaces, and the scope of its token.
    pub prefix: String,
    /// The client with that token, in the driver that all cases share.
    pub client: Client,
    command_line: Rc<[String]>,
    shared: Rc<Shared>,
    log: EventLog,
    declared: RefCell<Vec<Name>>,
}

impl Case {
    /// Runs `steps`, and returns the checks that failed. With an `expected` check, violations of others do not end the
    /// case, since one fault can break several rules at different times.
    pub async fn run(
        name: String,
        steps: Steps,
        expected: Option<&str>,
        site: Rc<Site>,
        driver: &Rc<Driver>,
        command_line: Rc<[String]>,
    ) -> Vec<Failure> {
        let (failures, mut failed) = mpsc::unbounded_channel();
        let shared = Rc::new(Shared::new(&name, failures));
        let case = Self {
            admin: site.cluster.admin().timeout(PATIENCE),
            site,
            prefix: shared.prefix.clone(),
            name,
            client: Client::new(driver, &shared),
            command_line,
            log: shared.recorder.event_log("suite"),
            shared,
            declared: RefCell::default(),
        };
        let result = tokio::select! {
            biased;
            error = driver.ended() => Err(error),
            Some(error) = failed.recv() => Err(error),
            () = case.violated(expected) => Ok(Completeness::Cut),
            result = AssertUnwindSafe(case.perform(steps)).catch_unwind() => {
                result.unwrap_or_else(|_| Err(anyhow!("the case panicked")))
            }
        };
        case.shared.abandon();
        let mut failures = case.violations(*result.as_ref().unwrap_or(&Completeness::Cut));
        failures.extend(result.err().map(|error| {
            let failure = error.downcast();
            failure.unwrap_or_else(|error| Failure::new("error", format!("{error:#}")))
        }));
        failures
    }

    async fn perform(&self, steps: Steps) -> Result<Completeness> {
        let file = self.token_file();
        let site = &self.site;
        site.create_token(&self.name, &self.prefix, &file, DAY)
            .await?;
        self.client
            .connect(&site.addresses, self.token_files())
            .await?;
        steps(self).await?;
        let declared = self.declared.borrow().clone();
        if !declared.is_empty() {
            let finished = finish(&site.cluster, &self.log, &declared, PATIENCE).await;
            finished.map_err(|error| Failure::new("everything_ends", error))?;
        }
        self.shared.stop_all().await?;
        Ok(Completeness::Healed)
    }

    async fn violated(&self, expected: Option<&str>) {
        let ends = |failure: &Failure| expected.is_none_or(|check| failure.check == check);
        while !self.violations(Completeness::Cut).iter().any(ends) {
            sleep(JUDGE_PAUSE).await;
        }
    }

    fn violations(&self, completeness: Completeness) -> Vec<Failure> {
        if self.declared.borrow().is_empty() {
            return Vec::new();
        }
        let history = self.shared.recorder.snapshot();
        let violations = ordo_oracle::check(&history, completeness).into_iter();
        let failures = violations.map(|violation| {
            let shown = violation.show(&history, 0);
            let text = shown.strip_prefix(&format!("{}: ", violation.check));
            Failure::new(violation.check, text.unwrap_or(&shown))
        });
        failures.collect()
    }

    pub fn token_file(&self) -> PathBuf {
        self.site.directory.join(format!("{}.token", self.name))
    }

    pub fn token_files(&self) -> CredentialFiles {
        CredentialFiles {
            ca: Some(self.site.directory.join("ca.crt")),
            token_file: Some(self.token_file()),
            ..CredentialFiles::default()
        }
    }

    /// Creates another client in the shared driver.
    pub async fn client_with(&self, files: CredentialFiles) -> Result<Client> {
        self.client_at(&self.site.addresses, files).await
    }

    /// The same, with other addresses than the site's.
    pub async fn client_at(&self, addresses: &[String], files: CredentialFiles) -> Result<Client> {
        let client = Client::new(&self.client.driver, &self.shared);
        client.connect(addresses, files).await?;
        Ok(client)
    }

    /// Creates a client in a new process, which the case may freeze.
    pub async fn client_in_new_driver(&self) -> Result<Client> {
        let client = Client::new(&Driver::start(&self.command_line)?, &self.shared);
        client
            .connect(&self.site.addresses, self.token_files())
            .await?;
        Ok(client)
    }

    /// Creates an interface whose history the oracle judges, and returns its full name.
    pub async fn declare(&self, name: &str, config: InterfaceConfig) -> Result<String> {
        let name = format!("{}{name}", self.prefix);
        declare(&self.site.cluster, &self.log, &name, config).await?;
        self.declared.borrow_mut().push(name.as_str().into());
        Ok(name)
    }

    /// Creates an interface for a case that declares none and judges everything itself.
    pub async fn create(&self, name: &str, config: InterfaceConfig) -> Result<String> {
        let name = format!("{}{name}", self.prefix);
        self.admin.create_interface(&name, config).await?;
        Ok(name)
    }

    /// Reads an interface, and records that in the history.
    pub async fn interface(&self, name: &str) -> Result<proto::Interface> {
        let call = self.log.next_call();
        let interface = name.into();
        self.log.record(EventBody::Reading { call, interface });
        let interface = self.admin.get_interface(name).await?;
        let status = InterfaceStatus::of(&interface);
        self.log.record(EventBody::Read { call, status });
        Ok(interface)
    }

    pub async fn interface_when(
        &self,
        name: &str,
        what: &str,
        wanted: impl Fn(&proto::Interface) -> bool,
    ) -> Result<proto::Interface> {
        let read = async || self.interface(name).await.ok().filter(&wanted);
        poll("progress", &format!("{what} on {name}"), read).await
    }

    /// Waits until every destination has acknowledged `sequence`.
    pub async fn acknowledged(&self, name: &str, sequence: u64) -> Result<proto::Interface> {
        let what = format!("the acknowledgment of sequence {sequence}");
        self.interface_when(name, &what, |interface| {
            let mut destinations = interface.destinations.iter();
            destinations.all(|it| it.checkpoint >= sequence)
        })
        .await
    }

    pub async fn message(&self, interface: &str, sequence: u64) -> Result<proto::Message> {
        let selector = MessageSelector::Sequence(sequence);
        let admin = self.admin.clone().without_contents();
        Ok(admin.get_message(interface, selector).await?)
    }

    /// Waits until the leader lists the case's only worker as `wanted`.
    pub async fn worker_when(
        &self,
        what: &str,
        wanted: impl Fn(&proto::ConnectedClient) -> bool,
    ) -> Result<proto::ConnectedClient> {
        let request = proto::ListClientsRequest {
            kind: proto::ClientKind::Worker.into(),
            ..Default::default()
        };
        poll("progress", what, async || {
            let listed = self.admin.list_clients(request).await.ok()?;
            let mut workers = listed.clients.into_iter();
            workers.find(|it| it.prefix == self.prefix && wanted(it))
        })
        .await
    }
}
