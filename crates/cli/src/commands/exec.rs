//! Runs the `--exec` program of `ordo work` and `ordo consume`. The program gets the payload on standard input and
//! reports the result through its exit status.

mod group;
mod pipes;
mod verdict;

use std::collections::BTreeMap;
use std::io;
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ordo_cli_support::connection::TOKEN_VARIABLE;
use ordo_client::Header;
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, Command};
use tokio::sync::{Semaphore, watch};
use tokio::time::{sleep, timeout};

use self::group::{Guard, GuardedProcessGroup};
use self::pipes::Pipes;
use self::verdict::verdict_of;
pub use self::verdict::{ExecVerdict, FilterStatus, parse_deferral};
use crate::input::PAYLOAD_BYTES_MAX;
use crate::{output, values, views};

/// Default `--exec-timeout`, in seconds: how long the program may run for one message.
pub const TIMEOUT: &str = "600";
/// How long to keep reading output after the program exits. Child processes, such as a process substitution, may still
/// be writing.
const OUTPUT_GRACE: Duration = Duration::from_millis(200);
/// How long to wait for this process's own stop signal after a program was killed, before deciding the verdict. A
/// service manager signals all processes of a service at once, and the program's exit may be noticed first.
const STOP_GRACE: Duration = Duration::from_millis(500);
/// Maximum number of finished runs whose background processes are left running. Each such run holds two file
/// descriptors.
const BACKGROUND_MAX: usize = 256;
const BACKGROUND_CHECK_EVERY: Duration = Duration::from_millis(200);
/// Prefix for the shell command that blocks until a line feed arrives on standard input. The line feed is sent after
/// the process group is registered with the guard process, so the program never runs unguarded.
const GATE: &str = "read -r _ || exit; ";
const HEADER_PREFIX: &str = "ORDO_HEADER_";
/// The environment variables in which OpenTelemetry expects the W3C trace context. The message headers have the same
/// names, ignoring case.
const TRACE_VARIABLES: [&str; 2] = ["TRACEPARENT", "TRACESTATE"];

/// The part of the `--exec` help text that `ordo work` and `ordo consume` share.
pub const HELP: &str = "Each header is passed as ORDO_HEADER_<NAME>, with the name in upper case and every \
                        character other than a letter or digit replaced by _. ORDO_HEADERS contains all headers as \
                        a JSON object. The headers traceparent and tracestate are also passed as TRACEPARENT and \
                        TRACESTATE. To split a multipart order into its items, pipe the payload to `ordo order \
                        unpack`. The program does not inherit ORDO_TOKEN; if it calls the cluster, give it a \
                        token file or a context.\n\n\
                        The exit status takes effect when the program exits, even if a background process keeps \
                        its output open. On SIGTERM or SIGINT a running program is allowed to finish; a second \
                        signal kills it. The program's process group is always killed when this command exits.";

/// Runs a shell command once for each message.
#[derive(Clone, Debug)]
pub struct Exec {
    command: String,
    time_max: Option<Duration>,
    filter: FilterStatus,
    guard: Arc<Guard>,
    background: Arc<Semaphore>,
    /// Names of the `ORDO_HEADER_*` variables in this process's own environment. They describe another message, so they
    /// are removed from the program's environment.
    inherited_header_variables: Vec<String>,
    stopping: watch::Sender<bool>,
}

impl Exec {
    /// Creates a runner that passes `command` to `sh -c`. `time_max` limits each run, and zero means no limit.
    pub fn new(command: String, time_max: Duration) -> Self {
        let time_max = (!time_max.is_zero()).then_some(time_max);
        let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
        Self {
            command: format!("{GATE}{command}"),
            time_max,
            filter: FilterStatus::default(),
            guard: Arc::default(),
            background: Arc::new(Semaphore::new(BACKGROUND_MAX)),
            inherited_header_variables: names
                .filter(|name| name.starts_with(HEADER_PREFIX))
                .collect(),
            stopping: watch::Sender::new(false),
        }
    }

    /// Records that this process was asked to stop. The same signal may also kill the running programs, which then does
    /// not count as a failure of their messages.
    pub fn begin_stopping(&self) {
        self.stopping.send_replace(true);
    }

    /// Returns true once [`Self::begin_stopping`] has been called on this runner or any clone.
    pub fn is_stopping(&self) -> bool {
        *self.stopping.borrow()
    }

    /// Sets the exit status that filters a message out, in place of 77.
    pub fn with_filter_status(self, filter: FilterStatus) -> Self {
        Self { filter, ..self }
    }

    /// Runs the program for one message, with `headers` and `variables` added to the environment. Dropping the future
    /// kills the program and all its descendants.
    pub async fn run(
        &self,
        payload: &Bytes,
        headers: &[Header],
        variables: &[(&str, String)],
    ) -> ExecVerdict {
        let (mut child, mut group) = match self.start(headers, variables) {
            Ok(started) => started,
            Err(error) => {
                return ExecVerdict::Unavailable(format!("the program could not be run: {error}"));
            }
        };
        let mut pipes = Pipes::of(&mut child);
        let time_max = self.time_max.unwrap_or(Duration::MAX);
        let status = match timeout(time_max, feed_and_wait(&mut child, &mut pipes, payload)).await {
            Ok(Ok(status)) => status,
            Ok(Err(error)) => {
                return ExecVerdict::Killed(format!("the program was killed: {error}"));
            }
            Err(_) => {
                return ExecVerdict::Killed(format!(
                    "the program was killed: it ran for longer than {} s",
                    time_max.as_secs_f64()
                ));
            }
        };
        if !matches!(timeout(OUTPUT_GRACE, pipes.read()).await, Ok(Ok(()))) {
            pipes.read_buffered();
        }
        let status = match status {
            Some(status) if !pipes.is_too_large() => status,
            _ => {
                return ExecVerdict::Reject(format!(
                    "the program wrote more than {PAYLOAD_BYTES_MAX} bytes"
                ));
            }
        };
        let verdict = verdict_of(
            status,
            self.filter,
            pipes.take_output(),
            &pipes.last_error_line(),
        );
        let has_ended = group.has_ended();
        let ExecVerdict::Killed(reason) = verdict else {
            if !has_ended {
                self.leave_running(group, pipes);
            }
            return verdict;
        };
        // Kill any processes that the killed program left behind, so that they cannot run concurrently with the retry.
        drop(group);
        let mut stopping = self.stopping.subscribe();
        let stop = stopping.wait_for(|is_stopping| *is_stopping);
        let is_stopping = timeout(STOP_GRACE, stop).await.is_ok();
        if is_stopping {
            ExecVerdict::Killed(reason)
        } else if status.code().is_some() {
            // Status 137 or 143 outside a shutdown counts as an attempt, because the message may be the cause, for
            // example by making a command run out of memory.
            ExecVerdict::Retry(reason)
        } else {
            ExecVerdict::Crashed(reason)
        }
    }

    fn start(
        &self,
        headers: &[Header],
        variables: &[(&str, String)],
    ) -> io::Result<(Child, GuardedProcessGroup)> {
        let mut command = Command::new("sh");
        command.arg("-c").arg(&self.command).kill_on_drop(true);
        for name in &self.inherited_header_variables {
            command.env_remove(name);
        }
        command.env_remove(TOKEN_VARIABLE);
        command.envs(header_variables(headers));
        for variable in TRACE_VARIABLES {
            let is_it = |header: &&Header| {
                header.name.eq_ignore_ascii_case(variable) && !header.value.contains('\0')
            };
            // If the message has no such header, remove the variable: this process's own trace context is unrelated to
            // the message.
            match headers.iter().find(is_it) {
                Some(header) => command.env(variable, &header.value),
                None => command.env_remove(variable),
            };
        }
        command.envs(variables.iter().map(|(name, value)| (name, value)));
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .process_group(0);
        let child = command.spawn()?;
        let group = GuardedProcessGroup::of(child.id().expect("not waited for yet"), &self.guard)?;
        Ok((child, group))
    }

    /// Lets the background processes of a finished program keep running, and kills them after `time_max`. Kills them
    /// immediately if `BACKGROUND_MAX` earlier runs still have background processes.
    fn leave_running(&self, mut group: GuardedProcessGroup, mut pipes: Pipes) {
        let Ok(permit) = Arc::clone(&self.background).try_acquire_owned() else {
            output::note(&format!(
                "killing a program's background processes: {BACKGROUND_MAX} earlier runs still have processes running"
            ));
            return;
        };
        let time_max = self.time_max.unwrap_or(Duration::MAX);
        tokio::spawn(async move {
            let _permit = permit;
            let discard = async {
                pipes.discard().await;
                std::future::pending::<()>().await;
            };
            let ended = async {
                while !group.has_ended() {
                    sleep(BACKGROUND_CHECK_EVERY).await;
                }
            };
            tokio::select! {
                () = ended => {}
                _ = timeout(time_max, discard) => output::note("killing a program's background processes after --exec-timeout"),
            }
        });
    }

    /// Prints a note to standard error if background processes are still running, because they are killed when this
    /// process exits.
    pub fn note_background(&self) {
        let runs = BACKGROUND_MAX - self.background.available_permits();
        if runs > 0 {
            output::note(&format!(
                "killing background processes left by {runs} runs of the program"
            ));
        }
    }
}

/// Writes the payload to the program and reads its output concurrently, until the program exits. Returns `None` as soon
/// as the output exceeds the maximum payload size.
async fn feed_and_wait(
    child: &mut Child,
    pipes: &mut Pipes,
    payload: &Bytes,
) -> io::Result<Option<ExitStatus>> {
    let mut input = child.stdin.take().expect("piped");
    let write = async move {
        input.write_all(b"\n").await?;
        input.write_all(payload).await
    };
    let mut write = std::pin::pin!(write);
    let mut is_writing = true;
    let mut is_reading = true;
    while !pipes.is_too_large() {
        tokio::select! {
            status = child.wait() => return status.map(Some),
            written = &mut write, if is_writing => match written {
                // Ignore a broken pipe, because a program need not read all its input.
                Err(error) if error.kind() != io::ErrorKind::BrokenPipe => return Err(error),
                _ => is_writing = false,
            },
            read = pipes.read(), if is_reading => {
                read?;
                is_reading = false;
            }
        }
    }
    Ok(None)
}

/// Builds the environment variables for a message's headers. If two header names map to the same variable, the later
/// header wins.
fn header_variables(headers: &[Header]) -> BTreeMap<String, String> {
    let variable = |header: &Header| {
        let name = header
            .name
            .replace(|c: char| !c.is_ascii_alphanumeric(), "_");
        let value = values::text_or_hex(header.value.as_bytes(), |c| c != '\0');
        (
            format!("{HEADER_PREFIX}{}", name.to_ascii_uppercase()),
            value,
        )
    };
    let all = serde_json::to_string(&views::headers(headers)).expect("texts serialize");
    headers
        .iter()
        .map(variable)
        .chain([("ORDO_HEADERS".to_owned(), all)])
        .collect()
}

#[cfg(test)]
mod tests {

    use super::*;

    async fn run(command: &str, payload: &str) -> ExecVerdict {
        let payload = Bytes::copy_from_slice(payload.as_bytes());
        Exec::new(command.to_owned(), Duration::ZERO)
            .run(&payload, &[], &[("ORDO_SEQUENCE", "17".to_owned())])
            .await
    }

    #[tokio::test]
    async fn exit_status_0_is_done_with_what_was_written() {
        assert_eq!(
            run("tr a-z A-Z", "hello").await,
            ExecVerdict::Done("HELLO".into())
        );
        assert_eq!(
            run("cat >/dev/null", "hello").await,
            ExecVerdict::Done(Bytes::new())
        );
        assert_eq!(
            run("printf %s $ORDO_SEQUENCE", "").await,
            ExecVerdict::Done("17".into())
        );
    }

    #[tokio::test]
    async fn other_exit_statuses_mean_what_sysexits_says_and_the_last_line_is_the_reason() {
        let say = "echo one >&2; echo two >&2; echo >&2; exit";
        assert_eq!(
            run(&format!("{say} 75"), "").await,
            ExecVerdict::Retry("two".into())
        );
        assert_eq!(
            run(&format!("{say} 65"), "").await,
            ExecVerdict::Reject("two".into())
        );
        assert_eq!(
            run(&format!("{say} 77"), "").await,
            ExecVerdict::Filter("two".into())
        );
        assert_eq!(
            run(&format!("{say} 69"), "").await,
            ExecVerdict::Unavailable("two".into())
        );
        assert_eq!(
            run(&format!("{say} 3"), "").await,
            ExecVerdict::Retry("exit status 3: two".into())
        );
        let silent = run("exit 65", "").await;
        assert_eq!(
            silent,
            ExecVerdict::Reject("the program rejected it (exit status 65)".into())
        );
    }

    #[tokio::test]
    async fn another_try_may_name_its_time_and_leave_a_state() {
        let defer = |after, state: &'static str| ExecVerdict::Defer {
            after: Duration::from_secs(after),
            state: state.into(),
            reason: "not shipped".into(),
        };
        let say = |output: &str| format!("printf '{output}'; echo not shipped >&2; exit 75");
        assert_eq!(
            run(&say("defer 15m\\nshipment 7\\n"), "").await,
            defer(900, "shipment 7\n")
        );
        assert_eq!(run(&say("defer 2h"), "").await, defer(7_200, ""));
        assert_eq!(
            run(&say(" Defer\\t1h 30M\\r\\n"), "").await,
            defer(5_400, "")
        );
        for (wrong, cause) in [
            ("defer", "expected a number"),
            ("defer 900", "no unit"),
            ("deferred 15m", "expected a number"),
            ("x\\ndefer 15m", "first line"),
        ] {
            let verdict = run(&say(wrong), "").await;
            assert!(
                matches!(&verdict, ExecVerdict::InvalidDefer(reason) if reason.contains(cause)),
                "{verdict:?}"
            );
        }
        for other in ["", "try later"] {
            assert_eq!(
                run(&say(other), "").await,
                ExecVerdict::Retry("not shipped".into()),
                "{other}"
            );
        }
    }

    #[tokio::test]
    async fn the_exit_status_decides_while_a_background_process_keeps_the_pipes_open() {
        let payload = "x".repeat(1 << 20);
        let done = run("exec 3<&0; sleep 1000 <&3 & printf filed", &payload).await;
        assert_eq!(done, ExecVerdict::Done("filed".into()));
        let rejected = run("sleep 1000 & echo no >&2; exit 65", "").await;
        assert_eq!(rejected, ExecVerdict::Reject("no".into()));
    }

    #[tokio::test]
    async fn endless_output_is_rejected() {
        let verdict = run("cat /dev/zero", "").await;
        assert!(
            matches!(&verdict, ExecVerdict::Reject(reason) if reason.contains("wrote more")),
            "{verdict:?}"
        );
    }

    #[tokio::test]
    async fn a_program_finds_the_headers_in_its_environment() {
        let headers = ["MSH-10=17 $x", "zero=\0"].map(|text| crate::args::header(text).unwrap());
        let command = r#"printf '%s;' "$ORDO_HEADER_MSH_10" "$ORDO_HEADER_ZERO" "$ORDO_HEADERS""#;
        let exec = Exec::new(command.to_owned(), Duration::ZERO);
        let expected = r#"17 $x;hex:00;{"MSH-10":"17 $x","zero":"\u0000"};"#;
        let verdict = exec.run(&Bytes::new(), &headers, &[]).await;
        assert_eq!(verdict, ExecVerdict::Done(expected.into()));
    }

    #[tokio::test]
    async fn a_program_that_is_killed_has_not_answered() {
        assert_eq!(
            run("kill -9 $$", "").await,
            ExecVerdict::Crashed("the program was ended by signal 9".into())
        );
    }

    #[tokio::test]
    async fn exit_statuses_137_and_143_are_failed_attempts_unless_this_process_is_stopping() {
        let check = async |status| {
            let reason = format!("the program was killed (exit status {status})");
            let exec = Exec::new(format!("exit {status}"), Duration::ZERO);
            let verdict = exec.run(&Bytes::new(), &[], &[]).await;
            assert_eq!(verdict, ExecVerdict::Retry(reason.clone()));
            exec.begin_stopping();
            let verdict = exec.run(&Bytes::new(), &[], &[]).await;
            assert_eq!(verdict, ExecVerdict::Killed(reason));
        };
        tokio::join!(check(137), check(143));
    }

    #[tokio::test]
    async fn a_program_that_can_not_be_run_is_unavailable() {
        // A directory is found, and can't be executed.
        for command in ["exec /nonexistent/program", "/nonexistent/program", "/"] {
            let verdict = run(command, "").await;
            assert!(
                matches!(&verdict, ExecVerdict::Unavailable(reason) if reason.contains("could not be run")),
                "{command}: {verdict:?}"
            );
        }
        // An environment takes no zero bytes, so that not even the shell is started.
        let exec = Exec::new("exit 0".to_owned(), Duration::ZERO);
        let verdict = exec
            .run(&Bytes::new(), &[], &[("X", "\0".to_owned())])
            .await;
        assert!(
            matches!(&verdict, ExecVerdict::Unavailable(reason) if reason.contains("could not be run")),
            "{verdict:?}"
        );
    }

    #[tokio::test]
    async fn a_program_that_hangs_is_killed_with_what_it_has_started_and_tried_again() {
        let directory = tempfile::tempdir().unwrap();
        let pids = directory.path().join("pids");
        // The second one holds on to standard output, too.
        let command = format!("sleep 1000 & echo $$ $! > {}; sleep 1000", pids.display());
        let exec = Exec::new(command, Duration::from_millis(300));
        let verdict = exec.run(&Bytes::new(), &[], &[]).await;
        assert_eq!(
            verdict,
            ExecVerdict::Killed("the program was killed: it ran for longer than 0.3 s".into())
        );
        let pids = std::fs::read_to_string(pids).unwrap();
        let is_gone = |pid: &str| {
            // A zombie that nobody has asked about yet is gone, too.
            let status = std::fs::read_to_string(format!("/proc/{pid}/status"));
            status.map_or(true, |status| status.contains("State:\tZ"))
        };
        let deadline = tokio::time::Instant::now() + Duration::from_secs(20);
        while !pids.split_whitespace().all(is_gone) {
            assert!(tokio::time::Instant::now() < deadline, "{pids} live on");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    #[tokio::test]
    async fn a_program_may_ignore_a_large_input_and_write_a_large_output() {
        let payload = "x".repeat(1 << 20);
        assert_eq!(
            run("exit 0", &payload).await,
            ExecVerdict::Done(Bytes::new())
        );
        assert_eq!(
            run("cat", &payload).await,
            ExecVerdict::Done(payload.into())
        );
    }

    #[tokio::test]
    async fn only_the_end_of_a_long_complaint_is_kept() {
        let verdict = run(
            "for i in $(seq 5000); do echo line $i >&2; done; exit 75",
            "",
        )
        .await;
        assert_eq!(verdict, ExecVerdict::Retry("line 5000".into()));
    }
}
