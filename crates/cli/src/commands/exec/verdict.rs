//! Reads the result of an `--exec` program from its exit status and output.

use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::time::Duration;

use bytes::Bytes;

use crate::values;

/// `EX_TEMPFAIL` from `sysexits.h`: retry the message later.
const RETRY: i32 = 75;
/// `EX_DATAERR` from `sysexits.h`: reject the message permanently.
const REJECT: i32 = 65;
/// `EX_NOPERM` from `sysexits.h`: a consumer's bare refusal. A worker filters with it only on request, because curl
/// exits with 77 if its CA file is missing.
const FILTER: i32 = 77;
/// `EX_UNAVAILABLE` from `sysexits.h`: the receiver, or another dependency of the program, is unreachable.
const UNAVAILABLE: i32 = 69;
/// The shell's exit status for a program that is not executable.
const NOT_EXECUTABLE: i32 = 126;
/// The shell's exit status for a program that was not found.
const NOT_FOUND: i32 = 127;
/// The shell's exit statuses for a program that was killed by SIGKILL or SIGTERM.
const KILLED: [i32; 2] = [128 + 9, 128 + 15];
/// Maximum number of characters of an invalid `defer` line that may be quoted in a failure reason.
const QUOTED_MAX: usize = 40;

/// The exit status with which a program filters a message out. `None` disables filtering.
#[derive(Clone, Copy, Debug)]
pub struct FilterStatus(Option<i32>);

impl Default for FilterStatus {
    fn default() -> Self {
        Self(Some(FILTER))
    }
}

impl std::str::FromStr for FilterStatus {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.parse() {
            Ok(status @ 1..NOT_EXECUTABLE) if ![REJECT, UNAVAILABLE, RETRY].contains(&status) => {
                Ok(Self(Some(status)))
            }
            _ if text == "none" => Ok(Self(None)),
            _ => Err("allowed: none, or 1 to 125 except 65, 69 and 75"),
        }
    }
}

/// The result of running the `--exec` program for one message. Each `String` is the reason to record.
#[derive(Clone, PartialEq, Eq)]
pub enum ExecVerdict {
    /// Exit status 0, with the program's standard output.
    Done(Bytes),
    /// Exit status 75, or any other nonzero status that has no special meaning.
    Retry(String),
    /// Exit status 75, with `defer` and a duration on the first line of standard output.
    Defer {
        /// How long to defer the message.
        after: Duration,
        /// The defer state: the standard output that follows the `defer` line.
        state: Bytes,
        /// The failure reason to use if the caller is a consumer, which cannot defer.
        reason: String,
    },
    /// Exit status 75 with a malformed or misplaced `defer` line.
    InvalidDefer(String),
    /// Exit status 65, or the program's output exceeded the maximum payload size.
    Reject(String),
    /// The exit status is the [`FilterStatus`].
    Filter(String),
    /// Exit status 69, or the program could not be run.
    Unavailable(String),
    /// The program was killed by the timeout, or by a signal while this process was stopping, which the statuses 137
    /// and 143 also show. The message may or may not have been handled.
    Killed(String),
    /// A signal ended the program while this process was not stopping. The message may or may not have been handled.
    Crashed(String),
}

impl std::fmt::Debug for ExecVerdict {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Done(output) => f
                .debug_struct("Done")
                .field("bytes", &output.len())
                .finish(),
            Self::Retry(reason) => f.debug_tuple("Retry").field(reason).finish(),
            Self::Defer { after, state, .. } => f
                .debug_struct("Defer")
                .field("after", after)
                .field("bytes", &state.len())
                .finish(),
            Self::InvalidDefer(reason) => f.debug_tuple("InvalidDefer").field(reason).finish(),
            Self::Reject(reason) => f.debug_tuple("Reject").field(reason).finish(),
            Self::Filter(reason) => f.debug_tuple("Filter").field(reason).finish(),
            Self::Unavailable(reason) => f.debug_tuple("Unavailable").field(reason).finish(),
            Self::Killed(reason) => f.debug_tuple("Killed").field(reason).finish(),
            Self::Crashed(reason) => f.debug_tuple("Crashed").field(reason).finish(),
        }
    }
}

/// Returns the rest of `line` if it starts with `defer`, ignoring case, surrounding white space and a byte order mark.
fn after_defer(line: &str) -> Option<&str> {
    let (word, rest) = line
        .trim_start_matches('\u{feff}')
        .trim()
        .split_at_checked("defer".len())?;
    word.eq_ignore_ascii_case("defer").then_some(rest)
}

/// Parses a request such as `defer 15m` on the first line of `output`, and returns the delay and the defer state, which
/// is the rest of the output. Returns `None` if there is no `defer` line, and an error text if that line is malformed
/// or misplaced.
pub fn parse_deferral(
    output: &Bytes,
    last_error_line: &str,
) -> Result<Option<(Duration, Bytes)>, String> {
    let mut lines = output.split(|byte| *byte == b'\n');
    let first = lines.next().unwrap_or_default();
    if let Some(time) = after_defer(&String::from_utf8_lossy(first)) {
        // The parse error quotes the text, which may be payload data. Limit how much of it can leak into a failure
        // reason.
        if time.chars().count() > QUOTED_MAX {
            return Err("the line is too long; expected a line such as `defer 15m`".to_owned());
        }
        let state = output.slice(output.len().min(first.len() + 1)..);
        return Ok(Some((values::span(time.trim())?, state)));
    }
    let is_deferral = |line: &str| after_defer(line).is_some_and(|time| values::span(time).is_ok());
    if is_deferral(last_error_line)
        || lines.any(|line| std::str::from_utf8(line).is_ok_and(is_deferral))
    {
        Err("it must be the first line on standard output".to_owned())
    } else {
        Ok(None)
    }
}

/// Interprets how a program ended. Whether [`ExecVerdict::Killed`] is a crash is left to the caller.
pub(super) fn verdict_of(
    status: ExitStatus,
    filter: FilterStatus,
    output: Bytes,
    last_line: &str,
) -> ExecVerdict {
    let reason = |what: &str| match last_line {
        "" => what.to_owned(),
        line => line.to_owned(),
    };
    match (status.code(), status.signal()) {
        (Some(0), _) => ExecVerdict::Done(output),
        (Some(RETRY), _) => {
            let reason = reason("the program asked for another try (exit status 75)");
            match parse_deferral(&output, last_line) {
                Ok(Some((after, state))) => ExecVerdict::Defer {
                    after,
                    state,
                    reason,
                },
                Ok(None) => ExecVerdict::Retry(reason),
                Err(cause) => ExecVerdict::InvalidDefer(format!(
                    "invalid `defer` line, counted as a failed attempt: {cause}"
                )),
            }
        }
        (Some(REJECT), _) => {
            ExecVerdict::Reject(reason("the program rejected it (exit status 65)"))
        }
        (Some(code), _) if filter.0 == Some(code) => ExecVerdict::Filter(reason(&format!(
            "the program filtered it (exit status {code})"
        ))),
        (Some(UNAVAILABLE), _) => ExecVerdict::Unavailable(reason("unavailable (exit status 69)")),
        (Some(code @ (NOT_EXECUTABLE | NOT_FOUND)), _) => ExecVerdict::Unavailable(format!(
            "the program could not be run (exit status {code}): {}",
            reason("no reason given")
        )),
        (Some(code), _) if KILLED.contains(&code) => {
            ExecVerdict::Killed(format!("the program was killed (exit status {code})"))
        }
        (Some(FILTER), _) if filter.0.is_none() => ExecVerdict::Retry(format!(
            "exit status 77, which filters only with --filter-status 77: {}",
            reason("no reason given")
        )),
        (Some(code), _) => {
            ExecVerdict::Retry(format!("exit status {code}: {}", reason("no reason given")))
        }
        (None, signal) => ExecVerdict::Killed(format!(
            "the program was ended by signal {}",
            signal.unwrap_or(0)
        )),
    }
}
