//! A driver's process, as the suite sees it.

use crate::case::wait;
use crate::protocol::{self, Command, Event, Named, Numbered, Outcome, Reply};
use anyhow::{Context, Result, bail};
use rustix::process::{Pid, Signal, kill_process};
use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::process::Stdio;
use std::rc::Rc;
use tempfile::NamedTempFile;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdout};
use tokio::sync::{mpsc, oneshot};
use tokio::task::spawn_local;
use tokio_util::sync::CancellationToken;

/// Lines of a driver's standard error that are shown after a failure.
const LOG_LINES_SHOWN: usize = 40;

type Listener = Box<dyn FnMut(Event) -> Result<()>>;

/// A running driver. Dropping it kills the process.
pub struct Driver {
    child: Child,
    input: mpsc::UnboundedSender<String>,
    routes: Rc<Routes>,
    numbers: Cell<u64>,
    log: NamedTempFile,
}

/// Where the driver's output goes.
#[derive(Default)]
struct Routes {
    replies: RefCell<HashMap<u64, oneshot::Sender<Reply>>>,
    listeners: RefCell<HashMap<String, Listener>>,
    ended: CancellationToken,
    /// Why the output has ended.
    cause: RefCell<String>,
}

impl Driver {
    pub fn start(command_line: &[String]) -> Result<Rc<Self>> {
        let (program, arguments) = command_line.split_first().context("no driver was given")?;
        let log = NamedTempFile::new()?;
        let mut child = tokio::process::Command::new(program)
            .args(arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(log.reopen()?)
            .kill_on_drop(true)
            .spawn()
            .with_context(|| format!("cannot start the driver {program:?}"))?;
        let mut stdin = child.stdin.take().expect("it is piped");
        let stdout = child.stdout.take().expect("it is piped");
        let (input, mut lines) = mpsc::unbounded_channel::<String>();
        spawn_local(async move {
            while let Some(line) = lines.recv().await {
                if stdin.write_all(line.as_bytes()).await.is_err() {
                    break;
                }
            }
        });
        let routes = Rc::new(Routes::default());
        spawn_local(Rc::clone(&routes).read(stdout));
        Ok(Rc::new(Self {
            child,
            input,
            routes,
            numbers: Cell::new(0),
            log,
        }))
    }

    /// Returns a number that is unique for this process.
    pub fn number(&self) -> u64 {
        self.numbers.replace(self.numbers.get() + 1) + 1
    }

    /// Writes the command immediately. The future returns its reply, without a time limit.
    pub fn request(&self, command: Command) -> impl Future<Output = Result<Reply>> + use<> {
        let id = self.number();
        let (sender, reply) = oneshot::channel();
        let routes = Rc::clone(&self.routes);
        routes.replies.borrow_mut().insert(id, sender);
        self.write(Some(id), command);
        async move {
            tokio::select! {
                biased;
                Ok(reply) = reply => Ok(reply),
                () = routes.ended.cancelled() => bail!("{}", routes.cause.borrow()),
            }
        }
    }

    /// Runs a command, which may fail.
    pub async fn call(&self, command: Command) -> Result<Reply> {
        wait("calls_return", "the driver's reply", self.request(command)).await?
    }

    /// Runs a command that must succeed.
    pub async fn ok(&self, command: Command) -> Result<Reply> {
        self.call(command).await?.succeeded("calls_succeed")
    }

    pub fn end_call(&self, call: u64, outcome: Outcome) {
        self.write(None, Command::Return { call, outcome });
    }

    /// Passes the events of `name` to `listener`, in the order of the driver's output.
    pub fn listen(&self, name: &str, listener: impl FnMut(Event) -> Result<()> + 'static) {
        let mut listeners = self.routes.listeners.borrow_mut();
        listeners.insert(name.to_owned(), Box::new(listener));
    }

    /// Waits until the driver has exited or broken the protocol.
    pub async fn ended(&self) -> anyhow::Error {
        self.routes.ended.cancelled().await;
        anyhow::anyhow!("{}", self.routes.cause.borrow())
    }

    pub fn signal(&self, signal: Signal) -> Result<()> {
        let id = self.child.id().context("the driver has exited")?;
        let pid = Pid::from_raw(id.try_into()?).context("the process id is 0")?;
        Ok(kill_process(pid, signal)?)
    }

    /// Its standard error so far.
    pub fn log(&self) -> String {
        let log = std::fs::read(self.log.path()).unwrap_or_default();
        String::from_utf8_lossy(&log).into_owned()
    }

    /// The end of its standard error, with a heading; empty if there is none.
    pub fn log_excerpt(&self) -> String {
        let log = self.log();
        let lines: Vec<_> = log.lines().collect();
        match &lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..] {
            [] => String::new(),
            last => format!("\nThe driver's log ends with:\n{}\n", last.join("\n")),
        }
    }

    fn write(&self, id: Option<u64>, body: Command) {
        // A driver that has exited is noticed by the end of its output.
        let _ = self.input.send(protocol::format(&Numbered { id, body }));
    }
}

impl Routes {
    async fn read(self: Rc<Self>, stdout: ChildStdout) {
        let mut lines = BufReader::with_capacity(1 << 16, stdout).lines();
        let cause = loop {
            match lines.next_line().await {
                Ok(Some(line)) => {
                    if let Err(error) = self.route(&line) {
                        break format!("the driver wrote an invalid line: {error:#}: {line:.400}");
                    }
                }
                Ok(None) => break "the driver has exited".to_owned(),
                Err(error) => break format!("cannot read the driver's output: {error}"),
            }
        };
        self.cause.replace(cause);
        self.ended.cancel();
    }

    fn route(&self, line: &str) -> Result<()> {
        let value = protocol::parse(line)?;
        if value.get("event").is_some() {
            let Named { name, event } = protocol::decode(value)?;
            let mut listeners = self.listeners.borrow_mut();
            return listeners.get_mut(&name).context("unknown name")?(event);
        }
        let Numbered { id, body } = protocol::decode(value)?;
        let id = id.context("it has neither `event` nor `id`")?;
        let sender = self.replies.borrow_mut().remove(&id);
        // The case may have ended.
        let _ = sender.context("no command awaits this reply")?.send(body);
        Ok(())
    }
}
