//! `ordo consume`: receives a destination's messages in order, and prints them, writes them to files or passes them to
//! a program.

mod pipe;
mod tally;
mod wait;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use ordo_cli_support::files::create_private_directory;
use ordo_client::proto::DeliveredMessage;
use ordo_client::{Answer, AnswerBasis, Delivery, GrantState, SubscribeTo, Subscription};
use serde::Serialize;

use self::pipe::OutputPipe;
use self::tally::FailureTally;
use self::wait::DeliveryWaiter;
use super::EXPLAIN_WAIT_AFTER;
use super::exec::{self, Exec, ExecVerdict};
use super::shutdown::Signals;
use crate::args::{self, Global};
use crate::exit::ConflictError;
use crate::output::{self, Output};
use crate::values;
use crate::views::{self, Payload};

/// Delay before a message is redelivered after the `--exec` program has failed, was killed or reported an outage.
const REDELIVERY_DELAY: Duration = Duration::from_secs(1);

#[derive(Debug, clap::Args)]
#[command(
    after_help = format!("Each message is acknowledged after it has been printed, written to a file or handled by \
                          the --exec program. In a pipe, a message counts as printed once the reader has taken it.\n\n\
                          The program receives the payload on standard input and reports the result with its exit \
                          status:\n  \
                          0         Acknowledge the message\n  \
                          65        Reject the message: it fails at once\n  \
                          69        The receiver is unavailable: retry without counting an attempt\n  \
                          75        Retry and count an attempt\n  \
                          77        Reject the message: it fails once the program has accepted another\n  \
                          126, 127  The shell could not run the program: same as 69\n\n\
                          Any other status is treated as 75. The last line on standard error is recorded as the \
                          reason. If a signal or --exec-timeout ends the program, the message may have reached the \
                          receiver; it is redelivered without counting an attempt. The same goes for the statuses \
                          137 and 143 while this command is stopping. At other times a signal is a crash, which counts \
                          toward the destination's max_losses. If the program has used up a message's \
                          attempts and accepted no message, this command ends with exit status 1.\n\n\
                          The program's environment contains ORDO_INTERFACE, ORDO_INTERFACE_ID, ORDO_INCARNATION, \
                          ORDO_SEQUENCE, ORDO_ORIGIN, ORDO_EPOCH, ORDO_MESSAGE_ID and ORDO_KEY. ORDO_REPEATS is above 0 \
                          if the message may have reached the receiver before.\n\n\
                          {}", exec::HELP)
)]
pub struct Args {
    /// The interface's name.
    interface: String,
    /// The destination to consume from. If omitted, the destination named `default`.
    #[arg(long, value_name = "NAME", default_value = "")]
    destination: String,
    /// Write each payload to a file in this directory, named after its sequence, instead of printing it. A missing
    /// directory is created for this user only.
    #[arg(long, value_name = "DIRECTORY", conflicts_with = "exec")]
    dir: Option<PathBuf>,
    /// Run this command (with sh -c) for each message instead of printing it.
    #[arg(long, value_name = "COMMAND", value_parser = args::not_blank)]
    exec: Option<String>,
    /// Timeout of the --exec command for one message: seconds, or a duration such as 2m; 0 disables it. On timeout, the
    /// command and its child processes are killed and the message is redelivered.
    #[arg(long, value_name = "TIME", default_value = exec::TIMEOUT, value_parser = args::seconds, requires = "exec")]
    exec_timeout: Duration,
    /// Stop after this many acknowledged deliveries, skip markers included.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    count: Option<u64>,
    /// Stop when no message has arrived for this long: seconds, or a duration such as 2m. Exits with status 5 if no
    /// leader responds, or the destination is assigned to another consumer, for this long or for --timeout, whichever
    /// is longer.
    #[arg(long, value_name = "TIME", value_parser = args::seconds)]
    idle: Option<Duration>,
    /// Consumer name shown in status output.
    #[arg(long, default_value = "ordo-consume")]
    name: String,
    /// Name of the system that gets the messages, at most 255 bytes. Consumers that give the same name share one circuit
    /// breaker. If omitted, this consumer has its own.
    #[arg(long, value_name = "NAME", value_parser = args::not_blank)]
    receiver: Option<String>,
}

/// Where `ordo consume` sends each message: to standard output, to a file in a directory, or to an `--exec` program.
enum MessageSink {
    Print(Output, Option<OutputPipe>),
    Directory(PathBuf, Output),
    Program(Exec, Output),
}

pub async fn run(global: &Global, args: Args) -> Result<()> {
    let mut signals = Signals::new()?;
    let output = Output::new(global.output);
    let receiver = match (args.dir, args.exec) {
        (Some(directory), _) => {
            create_private_directory(&directory)
                .with_context(|| format!("{}", directory.display()))?;
            MessageSink::Directory(directory, output)
        }
        (None, Some(command)) => {
            MessageSink::Program(Exec::new(command, args.exec_timeout), output)
        }
        (None, None) => MessageSink::Print(output, OutputPipe::open()?),
    };
    let cluster = global.connect()?;
    let consumer = cluster.consumer().name(args.name).start()?;
    let destination = if args.destination.is_empty() {
        "default".to_owned()
    } else {
        args.destination
    };
    let to = SubscribeTo::interface(&args.interface)
        .destination(&destination)
        .receiver(args.receiver.unwrap_or_default());
    let mut subscription = consumer.subscribe(to);
    let mut waiter = DeliveryWaiter {
        admin: cluster.admin().timeout(EXPLAIN_WAIT_AFTER),
        interface: args.interface,
        destination,
        idle: args.idle,
        grant_timeout: global.call_timeout(),
        last_printed_cause: None,
        may_list_held: true,
    };
    let count = args.count.unwrap_or(u64::MAX);
    let mut tally = FailureTally::default();
    let consumed = consume(
        &mut subscription,
        &mut waiter,
        &receiver,
        &mut signals,
        &mut tally,
        count,
    )
    .await;
    // Close the consumer even after an error. Otherwise the last acknowledgments are lost, and the cluster counts the
    // next delivery of those messages as a repeat.
    consumer.close().await;
    if let MessageSink::Program(exec, _) = &receiver {
        exec.note_background();
    }
    consumed.and(tally.finish(&waiter).await)
}

async fn consume(
    subscription: &mut Subscription,
    waiter: &mut DeliveryWaiter,
    receiver: &MessageSink,
    signals: &mut Signals,
    tally: &mut FailureTally,
    count: u64,
) -> Result<()> {
    let mut done = 0;
    let mut is_stopping = false;
    let mut refused = pin!(waiter.refused_handshake());
    while done < count && !is_stopping {
        let next = tokio::select! {
            biased;
            () = signals.recv() => None,
            next = waiter.next(subscription) => next?,
            error = &mut refused => return Err(error.into()),
        };
        let Some(delivery) = next else { break };
        if let GrantState::Granted { checkpoint, .. } = subscription.state() {
            tally.settle_through(checkpoint);
        }
        let mut is_killed = false;
        let second_signal = async {
            signals.recv().await;
            is_stopping = true;
            if let MessageSink::Program(exec, _) = receiver {
                exec.begin_stopping();
            }
            signals.wait_for_debounce().await;
            if matches!(receiver, MessageSink::Program(..)) {
                output::note(
                    "stopping after the message in flight; a second signal kills its program",
                );
                signals.recv().await;
            }
            is_killed = true;
        };
        let aborted = |reason| {
            (
                Answer::unavailable_sent(REDELIVERY_DELAY, reason),
                AnswerBasis::Application,
            )
        };
        let (answer, basis) = tokio::select! {
            biased;
            answer = receiver.receive(&delivery) => answer?,
            // The grant is revoked: abort the handler now, before another consumer can start on the same message.
            () = delivery.revoked() => aborted("the grant may have passed to another consumer"),
            () = second_signal => aborted(match receiver {
                MessageSink::Program(..) => "the program was killed: its consumer was interrupted",
                _ => "the consumer was interrupted before its pipe was read",
            }),
        };
        let sequence = delivery.sequence();
        let is_done = answer == Answer::Ack;
        let reported = receiver.report(&delivery, &answer);
        if is_done {
            done += 1;
        }
        if let Err(error) = delivery.answer_as(basis, answer.clone(), None) {
            // The message will be redelivered under the next grant.
            tracing::debug!(%error, "answer not given");
        } else {
            tally.add(waiter, &delivery, &answer, basis).await;
        }
        reported?;
        ensure!(
            !is_killed,
            "interrupted: #{sequence} may have reached its receiver, and will be delivered again"
        );
    }
    Ok(())
}

#[derive(Serialize)]
struct Received<'a> {
    interface: &'a str,
    destination: &'a str,
    sequence: u64,
    message_id: String,
    epoch: u64,
    attempts: u32,
    repeats: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    skipped: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    dead_letter: Option<bool>,
    #[serde(flatten)]
    descent: Option<Descent>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    headers: BTreeMap<String, String>,
    #[serde(flatten)]
    payload: Option<Payload>,
}

/// The lineage of a message (origin, edits, redrive, correction and resend) and its key, for JSON output.
#[derive(Serialize)]
struct Descent {
    origin: u64,
    edits: u32,
    redrive_of: u64,
    corrects: u64,
    resend_of: u64,
    key: String,
}

impl Descent {
    fn of(message: &DeliveredMessage) -> Self {
        Self {
            origin: message.origin,
            edits: message.edits,
            redrive_of: message.redrive_of,
            corrects: message.corrects,
            resend_of: message.resend_of,
            key: values::key_text(&message.key),
        }
    }
}

impl<'a> Received<'a> {
    fn new(delivery: &'a Delivery, with_payload: bool) -> Self {
        let skip = match delivery.content() {
            ordo_client::Content::Skip(skip) => Some(skip),
            ordo_client::Content::Message(_) => None,
        };
        let payload = || Payload::of(delivery.payload());
        Self {
            interface: delivery.interface(),
            destination: delivery.destination(),
            sequence: delivery.sequence(),
            message_id: delivery.message_id().to_string(),
            epoch: delivery.epoch(),
            attempts: delivery.attempts(),
            repeats: delivery.repeats(),
            skipped: skip.map(|skip| views::word(skip.reason().as_str_name(), "SKIP_REASON_")),
            dead_letter: skip.map(|skip| skip.dead_letter),
            descent: delivery.message().map(Descent::of),
            headers: views::headers(delivery.headers()),
            payload: (with_payload && skip.is_none()).then(payload),
        }
    }
}

impl MessageSink {
    async fn receive(&self, delivery: &Delivery) -> Result<(Answer, AnswerBasis)> {
        match self {
            Self::Print(output, pipe) => {
                if output.is_json() {
                    output.json_line(&Received::new(delivery, true))?;
                } else {
                    print(delivery)?;
                }
                if let Some(pipe) = pipe {
                    pipe.drained().await?;
                }
            }
            Self::Directory(directory, _) => write(directory, delivery)?,
            Self::Program(exec, _) => return Ok(run_program(exec, delivery).await),
        }
        Ok((Answer::Ack, AnswerBasis::Application))
    }

    /// Prints the outcome of a delivery. The caller sends the answer even if printing fails.
    fn report(&self, delivery: &Delivery, answer: &Answer) -> Result<()> {
        let (what, reason) = match (answer, self) {
            (Answer::Ack, Self::Print(..)) => return Ok(()),
            (Answer::Ack, Self::Directory(_, output) | Self::Program(_, output)) => {
                // Flatten the I/O error to text, so that a closed pipe counts as a failure. A closed pipe is a request
                // to stop only when the payloads themselves are printed.
                return print_summary(*output, delivery)
                    .map_err(|error| anyhow!("standard output: {error}"));
            }
            (Answer::Reject { reason }, _) => ("rejected", reason),
            (Answer::Retry { reason, .. }, _) => ("failed an attempt", reason),
            (Answer::Unavailable { reason, .. }, _) => ("will be delivered again", reason),
        };
        output::note(&format!("#{} {what}: {reason}", delivery.sequence()));
        Ok(())
    }
}

/// Prints the payload, and appends a newline if it lacks one. Skip markers are reported on standard error.
fn print(delivery: &Delivery) -> Result<()> {
    if let Some(reason) = delivery.skip_reason() {
        let reason = views::word(reason.as_str_name(), "SKIP_REASON_");
        eprintln!("#{} skipped: {reason}", delivery.sequence());
        return Ok(());
    }
    output::payload(delivery.payload())?;
    if delivery.payload().last() != Some(&b'\n') {
        output::payload(b"\n")?;
    }
    Ok(())
}

/// Writes the payload atomically to a file named after the sequence, and syncs the file and the directory so that the
/// message is durable before the acknowledgment.
fn write(directory: &Path, delivery: &Delivery) -> Result<()> {
    if delivery.skip_reason().is_some() {
        return Ok(());
    }
    let name = format!("{:012}", delivery.sequence());
    let path = directory.join(&name);
    // An existing file with identical contents is just a repeated delivery, and may be overwritten.
    if std::fs::read(&path).is_ok_and(|existing| existing != *delivery.payload()) {
        bail!(ConflictError(format!(
            "{} already exists with different contents; move it or use another directory",
            path.display()
        )));
    }
    ordo_wire::file::replace(directory, &name, delivery.payload())
        .with_context(|| format!("writing {}", path.display()))
}

/// Prints one line about a handled delivery, without the payload.
fn print_summary(output: Output, delivery: &Delivery) -> Result<()> {
    if output.is_json() {
        return output.json_line(&Received::new(delivery, false));
    }
    match delivery.skip_reason() {
        Some(reason) => {
            let reason = views::word(reason.as_str_name(), "SKIP_REASON_");
            output::line(&format!("#{} skipped: {reason}", delivery.sequence()))
        }
        None => output::line(&format!(
            "#{} {} {}",
            delivery.sequence(),
            delivery.message_id(),
            views::bytes(delivery.payload().len() as u64)
        )),
    }
}

async fn run_program(exec: &Exec, delivery: &Delivery) -> (Answer, AnswerBasis) {
    let Some(message) = delivery.message() else {
        return (Answer::Ack, AnswerBasis::Application);
    };
    let position = delivery.position();
    let variables = [
        ("ORDO_INTERFACE", delivery.interface().to_owned()),
        ("ORDO_INTERFACE_ID", position.interface_id.to_string()),
        ("ORDO_INCARNATION", position.incarnation.to_string()),
        ("ORDO_SEQUENCE", position.sequence.to_string()),
        ("ORDO_ORIGIN", message.origin.to_string()),
        ("ORDO_EPOCH", delivery.epoch().to_string()),
        ("ORDO_REPEATS", delivery.repeats().to_string()),
        ("ORDO_MESSAGE_ID", delivery.message_id().to_string()),
        ("ORDO_KEY", values::key_text(&message.key)),
    ];
    answer_of(
        exec.run(delivery.payload(), delivery.headers(), &variables)
            .await,
    )
}

fn answer_of(verdict: ExecVerdict) -> (Answer, AnswerBasis) {
    let basis = match verdict {
        ExecVerdict::Crashed(_) => AnswerBasis::Crash,
        // Some programs exit with 77 in an outage, such as curl without its CA file.
        ExecVerdict::Filter(_) => AnswerBasis::BareStatus,
        _ => AnswerBasis::Application,
    };
    let answer = match verdict {
        ExecVerdict::Done(_) => Answer::Ack,
        ExecVerdict::Retry(reason) | ExecVerdict::InvalidDefer(reason) => {
            Answer::retry(REDELIVERY_DELAY, reason)
        }
        ExecVerdict::Defer { reason, .. } => Answer::retry(
            REDELIVERY_DELAY,
            format!(
                "{reason}; only workers can `defer`; use exit status 69 to retry without counting an attempt"
            ),
        ),
        ExecVerdict::Unavailable(reason) => Answer::unavailable(REDELIVERY_DELAY, reason),
        // The program was killed before it gave a result. Only a result from the receiver counts as an attempt.
        ExecVerdict::Killed(reason) | ExecVerdict::Crashed(reason) => {
            Answer::unavailable_sent(REDELIVERY_DELAY, reason)
        }
        ExecVerdict::Reject(reason) | ExecVerdict::Filter(reason) => Answer::reject(reason),
    };
    (answer, basis)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_programs_verdict_becomes_an_answer() {
        use AnswerBasis::{Application, BareStatus, Crash};
        let reason = || "why".to_owned();
        let sent = Answer::unavailable_sent(REDELIVERY_DELAY, "why");
        for (verdict, answer, basis) in [
            (ExecVerdict::Done("x".into()), Answer::Ack, Application),
            (
                ExecVerdict::Reject(reason()),
                Answer::reject("why"),
                Application,
            ),
            (
                ExecVerdict::Filter(reason()),
                Answer::reject("why"),
                BareStatus,
            ),
            (
                ExecVerdict::Unavailable(reason()),
                Answer::unavailable(REDELIVERY_DELAY, "why"),
                Application,
            ),
            (
                ExecVerdict::Retry(reason()),
                Answer::retry(REDELIVERY_DELAY, "why"),
                Application,
            ),
            (ExecVerdict::Killed(reason()), sent.clone(), Application),
            (ExecVerdict::Crashed(reason()), sent, Crash),
        ] {
            assert_eq!(answer_of(verdict), (answer, basis));
        }
    }
}
