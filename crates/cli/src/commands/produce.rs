//! `ordo produce`: sends lines, files or HL7 messages to an interface.

mod encoding;
mod file_ids;
pub(super) mod hl7_file;
mod hl7_labels;
mod id_retention;
mod item;
mod lines;
mod progress;
mod report;
mod source;
mod used_ids;
mod verdicts;

use std::collections::VecDeque;
use std::io::{self, IsTerminal};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use bytes::Bytes;
use indicatif::{ProgressBar, ProgressStyle};
use ordo_client::{
    Accepted, Admin, Message, OnRefusal, Original, Producer, Receipt, SendError, Uuid, proto,
};
use tokio::sync::mpsc;
use tokio::time::timeout;

use self::item::InputItem;
use self::progress::ProduceProgress;
use self::report::Summary;
use self::source::InputSource;
use self::used_ids::UsedIds;
use self::verdicts::{StoredInput, Verdicts};
use super::EXPLAIN_WAIT_AFTER;
use super::shutdown::Signals;
use crate::args::{self, Global};
use crate::output::{self, Output};
use crate::values;

/// Maximum number of messages in flight, which must not exceed half of an interface's default `dedup_messages`.
const UNANSWERED_MAX: usize = 500;
/// If no input arrives for this long, the outstanding responses are awaited and reported.
const INPUT_PAUSE: Duration = Duration::from_millis(100);

/// UUID v5 namespace for message ids that are derived from the interface, the producer name and the message's number,
/// so that a rerun with the same input gets the same ids.
const NUMBERED_ID_NAMESPACE: Uuid = Uuid::from_u128(0x9d0c_27a1_5a52_4c0e_9f3e_6b1d_0f4a_77c2);

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Without --file, --whole or --hl7-dir, each line of standard input is sent as a message.\n\n\
                  Running a command with --file or --whole again stores nothing twice within the interface's \
                  --keep-ids, unless the file has changed. To send a file twice, `touch` it.\n\n\
                  Line input and HL7 files may start with a byte order mark and use LF, CRLF or CR line endings. \
                  UTF-16 with a byte order mark is converted to UTF-8, and blank lines are skipped. HL7 batch files \
                  are refused.\n\n\
                  The command stops at a message that the cluster refuses, so that nothing overtakes it while you repair \
                  it.\n\n\
                  If a stage has on_reject=final, the command waits for its verdicts, goes on after a rejection, \
                  and fails at the end. It does not wait for a stage that is down or stalls; `ordo status` then shows the rejections."
)]
pub struct Args {
    /// The interface's name.
    interface: String,
    /// Send each line of this file as a message.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["whole", "hl7_dir"])]
    file: Option<PathBuf>,
    /// Send each of these files as a message, byte for byte.
    #[arg(long, value_name = "FILE", num_args = 1.., conflicts_with = "hl7_dir")]
    whole: Vec<PathBuf>,
    /// Send the HL7 messages in this directory's .hl7 files, sorted by name (9 before 10). Segment endings are
    /// converted to CR. Message ids are derived from the MSH segment, so a rerun is deduplicated. Files older than the
    /// interface's --keep-ids need --producer, unless the interface is new.
    #[arg(long, value_name = "DIRECTORY")]
    hl7_dir: Option<PathBuf>,
    /// Send the input unmodified: a line is exactly the bytes between two line feeds, an HL7 file is one message, and
    /// --whole accepts a file that contains several HL7 messages.
    #[arg(long)]
    raw: bool,
    /// Add this header to every message.
    #[arg(long = "header", value_name = "NAME=VALUE", value_parser = args::header)]
    headers: Vec<proto::Header>,
    /// Key for every message, such as a patient or order id, given as text or as `hex:` followed by hexadecimal digits.
    /// With --hl7-dir, the default is each message's patient id (PID-3.1).
    #[arg(long, value_name = "KEY", value_parser = values::key)]
    key: Option<Bytes>,
    /// Give the messages of --hl7-dir no key.
    #[arg(long, requires = "hl7_dir", conflicts_with = "key")]
    no_key: bool,
    /// Number the messages under this producer name, so that a rerun with the same input stores nothing twice. Repeats
    /// that are older than --keep-ids are refused, with status 4. Give it from the first run on, and use a new name for
    /// each input: a run with other input stops before it stores anything.
    #[arg(long, value_name = "NAME", default_value = "")]
    producer: String,
    /// Fail instead of waiting if the interface cannot accept a message now, for example because it is paused or its
    /// window is full. Sends one message at a time.
    #[arg(long)]
    no_wait: bool,
    /// Also stop at a message that a stage rejects finally. Sends one message at a time.
    #[arg(long)]
    stop_on_refusal: bool,
    /// Go on after a refused message. If you send it later, it arrives after the others.
    #[arg(long, conflicts_with = "stop_on_refusal")]
    keep_going: bool,
}

impl Args {
    fn takes_patient_as_key(&self) -> bool {
        self.hl7_dir.is_some() && self.key.is_none() && !self.no_key
    }
}

pub async fn run(global: &Global, args: Args) -> Result<()> {
    let mut signals = Signals::new()?;
    let source = InputSource::open(&args)?;
    let total = source.count();
    let cluster = global.connect()?;
    let on_refusal = if args.no_wait {
        OnRefusal::GiveUp
    } else {
        OnRefusal::Retry
    };
    let has_random_ids = args.producer.is_empty() && !source.has_own_ids();
    let producer = cluster
        .producer()
        .random_ids(has_random_ids)
        .reusable_ids(args.hl7_dir.is_some())
        .name(&args.producer)
        .give_up_after(global.call_timeout())
        .on_refusal(on_refusal)
        .start()?;
    let mut run = ProduceRun {
        output: Output::new(global.output),
        bar: bar(total),
        admin: cluster.admin().timeout(EXPLAIN_WAIT_AFTER),
        interface: args.interface.clone(),
        // Send one message at a time, so that no later message can overtake a refused one.
        unanswered_max: if args.no_wait || args.stop_on_refusal {
            0
        } else {
            UNANSWERED_MAX
        },
        waiting: VecDeque::new(),
        ahead: VecDeque::new(),
        used_ids: (args.hl7_dir.is_some() && !args.keep_going)
            .then(|| UsedIds::new(cluster.admin().timeout(global.call_timeout()))),
        verdicts: Verdicts::new(cluster.clone(), &args.interface),
        progress: ProduceProgress::new(
            cluster.admin().timeout(global.call_timeout()),
            &args,
            has_random_ids,
        ),
        takes_patient_as_key: args.takes_patient_as_key(),
        summary: Summary::default(),
        worst: None,
    };
    let relies_on_ids = !has_random_ids && !run.progress.is_numbered;
    let sending = async {
        if relies_on_ids && args.hl7_dir.is_some() {
            let admin = cluster.admin().timeout(global.call_timeout());
            id_retention::check_ages(&admin, &args, source.files()).await?;
        }
        run.progress.load_producer_state(&args).await?;
        run.send_all(source.read(args.raw), &producer, &args).await
    };
    tokio::select! {
        sent = sending => sent?,
        () = signals.recv() => {
            // Ignore errors and the timeout: messages that remain unanswered are reported below.
            run.verdicts.stop_waiting();
            let _ = timeout(EXPLAIN_WAIT_AFTER, run.report_all()).await;
            run.bar.finish_and_clear();
            let stored = run.verdicts.stored.iter().map(|input| input.label.as_str());
            let labels: Vec<_> = stored.chain(run.waiting.iter().map(|input| input.label.as_str())).collect();
            let unanswered = labels.first().map(|first| (*first, labels.len()));
            bail!("interrupted: {}", run.progress.where_to_continue(unanswered));
        }
    }
    producer.close().await;
    if relies_on_ids {
        run.bar.finish_and_clear();
        let sent = run.summary.accepted + run.summary.duplicates;
        id_retention::warn_beyond_window(&run.admin, &args.interface, sent).await;
    }
    run.finish()
}

// The state of one run of `ordo produce`.
struct ProduceRun {
    output: Output,
    bar: ProgressBar,
    admin: Admin,
    interface: String,
    unanswered_max: usize,
    waiting: VecDeque<UnansweredInput>,
    /// Input that was read ahead to look up its ids, at most `UNANSWERED_MAX` items.
    ahead: VecDeque<Result<InputItem>>,
    /// `None` if no message needs to wait for a conflict of ids.
    used_ids: Option<UsedIds>,
    verdicts: Verdicts,
    progress: ProduceProgress,
    /// True if each key comes from the payload. A duplicate is then about the same patient, whatever key the first
    /// copy has.
    takes_patient_as_key: bool,
    summary: Summary,
    /// The failure that determines the exit status: the one with the highest status so far, and the earliest of those.
    worst: Option<anyhow::Error>,
}

// A message that was sent and awaits its response. `number` is its 1-based position among the input's messages.
struct UnansweredInput {
    number: u64,
    label: String,
    message_id: Uuid,
    receipt: Receipt,
    /// The response, while the verdicts of earlier messages are awaited. An interrupt can end that wait, and a receipt
    /// gives its response only once.
    refusal: Option<SendError>,
}

impl ProduceRun {
    /// Sends every input item, and waits for all responses.
    async fn send_all(
        &mut self,
        mut items: mpsc::Receiver<Result<InputItem>>,
        producer: &Producer,
        args: &Args,
    ) -> Result<()> {
        let mut number = 0;
        let is_numbered = self.progress.is_numbered;
        while self.progress.stop_reason.is_none()
            && let Some(item) = self.next(&mut items).await?
        {
            let InputItem { label, message } = match item {
                Ok(item) => item,
                Err(error) => {
                    self.await_responses(0).await?;
                    let accepted = self.summary.accepted;
                    return Err(error.context(format!(
                        "stopped reading after {accepted} accepted messages"
                    )));
                }
            };
            let (message_id, payload) = match message {
                Ok(message) => message,
                Err(text) => {
                    if self.progress.stops_at_refusal() {
                        self.await_responses(0).await?;
                    }
                    self.record_refusal(&label, None, &text)?;
                    self.worst.get_or_insert_with(|| anyhow!("{label}: {text}"));
                    self.progress.handle_refusal(&label);
                    continue;
                }
            };
            number += 1;
            let is_first_unused = self.progress.is_first_unused(number);
            let used_ids = self.used_ids.as_mut().zip(message_id);
            let follows_used_id = used_ids.is_some_and(|(used, id)| used.must_wait(id));
            if is_first_unused || follows_used_id {
                self.await_responses(0).await?;
            }
            self.progress
                .check_doubtful(&self.interface, is_first_unused)
                .await?;
            if self.progress.stop_reason.is_some() {
                break;
            }
            if number > 1 {
                self.progress.load_payload_limit(&self.interface).await?;
            }
            let new_id = || {
                let name = format!("{}/{}/{number}", self.interface, args.producer);
                if is_numbered {
                    Uuid::new_v5(&NUMBERED_ID_NAMESPACE, name.as_bytes())
                } else {
                    Uuid::new_v4()
                }
            };
            let mut message = Message {
                message_id: Some(message_id.unwrap_or_else(new_id)),
                payload,
                headers: args.headers.clone(),
                producer_sequence: is_numbered.then_some(number),
                producer: None,
                digest: None,
                key: args.key.clone().unwrap_or_default(),
                awaits_verdict: true,
                lenient_digest: None,
            };
            if args.hl7_dir.is_some() {
                hl7_labels::add(&mut message, args.takes_patient_as_key());
            }
            let compares_key = is_numbered && message_id.is_none() && !message.key.is_empty();
            if compares_key {
                message = self
                    .progress
                    .with_key_compared(producer, &self.interface, message)
                    .await;
            }
            self.send(producer, label, number, message).await?;
        }
        self.await_responses(0).await
    }

    /// Returns the next input item. If the input stalls, first awaits the messages in flight, so that their refusals
    /// and delays are reported promptly.
    async fn next(
        &mut self,
        items: &mut mpsc::Receiver<Result<InputItem>>,
    ) -> Result<Option<Result<InputItem>>> {
        if let Some(used_ids) = &mut self.used_ids {
            if self.ahead.is_empty() {
                while self.ahead.len() < UNANSWERED_MAX
                    && let Some(item) = items.recv().await
                {
                    self.ahead.push_back(item);
                }
                let ids: Vec<_> = self
                    .ahead
                    .iter()
                    .flatten()
                    .filter_map(InputItem::id)
                    .collect();
                if let Err(error) = used_ids.look_up(&self.interface, &ids).await {
                    return Ok(Some(Err(error)));
                }
            }
            return Ok(self.ahead.pop_front());
        }
        if let Ok(item) = timeout(INPUT_PAUSE, items.recv()).await {
            return Ok(item);
        }
        self.await_responses(0).await?;
        Ok(items.recv().await)
    }

    async fn send(
        &mut self,
        producer: &Producer,
        label: String,
        number: u64,
        mut message: Message,
    ) -> Result<()> {
        let message_id = message.message_id.expect("given by the caller");
        if self
            .progress
            .would_waste_number(number, message.payload.len())
        {
            // The payload is too large. Send the message without a producer sequence number, so that the cluster
            // reports the error and the number stays free for the corrected message.
            message.producer = Some(String::new());
            message.producer_sequence = None;
        }
        let unanswered_max = if self.progress.may_be_too_large(&message) {
            0
        } else {
            self.unanswered_max
        };
        let queued = producer.enqueue(&self.interface, message).await;
        self.progress.last_sent.clone_from(&label);
        match queued {
            Ok(receipt) => self.waiting.push_back(UnansweredInput {
                number,
                label,
                message_id,
                receipt,
                refusal: None,
            }),
            Err(error) => {
                self.await_responses(unanswered_max).await?;
                self.progress.handle_refusal(&label);
                self.record_send_error(&label, Some(message_id), error)?;
            }
        }
        self.await_responses(unanswered_max).await
    }

    /// Reports every message that was sent. The stored ones come first, because the others may wait indefinitely for
    /// room in the interface, and a rejection that is not fetched leaves no trace in the status.
    async fn report_all(&mut self) -> Result<()> {
        self.report_stored().await?;
        self.await_responses(0).await
    }

    /// Processes responses, oldest first, until at most `unanswered` messages remain in flight.
    async fn await_responses(&mut self, unanswered: usize) -> Result<()> {
        while self.waiting.len() > unanswered {
            // Keep the message in the queue until the outcome is known, so that an interrupt reports the message as
            // unanswered.
            let answer = self.first_answer().await;
            let first = &self.waiting[0];
            let UnansweredInput {
                number, message_id, ..
            } = *first;
            let label = first.label.clone();
            match answer {
                Ok((accepted, original)) => {
                    self.progress.handle_acceptance(&label, accepted);
                    let receipt = &first.receipt;
                    let input = StoredInput {
                        label,
                        message_id,
                        accepted,
                        original,
                        is_marked: receipt.awaits_verdict() && !original.is_rejected,
                    };
                    self.verdicts.stored.push(input);
                }
                Err(error) if !self.verdicts.stored.is_empty() => {
                    self.waiting[0].refusal = Some(error);
                    self.report_stored().await?;
                    continue;
                }
                Err(error) => {
                    self.progress
                        .handle_send_error(&label, number, message_id, &error);
                    self.record_send_error(&label, Some(message_id), error)?;
                }
            }
            self.waiting.pop_front();
            if self.verdicts.are_due() {
                self.report_stored().await?;
            }
        }
        if unanswered == 0 {
            self.report_stored().await?;
        }
        Ok(())
    }

    /// Waits for the response to the oldest message in flight, and explains a long wait.
    async fn first_answer(&mut self) -> Result<(Accepted, Original), SendError> {
        let first = &mut self.waiting[0];
        if let Some(error) = first.refusal.take() {
            return Err(error);
        }
        if let Ok(answer) = timeout(EXPLAIN_WAIT_AFTER, first.receipt.with_original()).await {
            return answer;
        }
        self.explain_wait(&self.waiting[0].label).await;
        self.waiting[0].receipt.with_original().await
    }

    /// Prints why the message with this `label` has not been accepted yet.
    async fn explain_wait(&self, label: &str) {
        let why = match self.admin.get_interface(&self.interface).await {
            Ok(interface) => describe_wait(&interface),
            Err(error) => error.to_string(),
        };
        let name = &self.interface;
        self.bar.suspend(|| {
            output::note(&format!(
                "{label} is waiting: {why} (see `ordo why {name}`)"
            ))
        });
    }
}

/// Describes why the interface currently accepts no messages.
fn describe_wait(interface: &proto::Interface) -> String {
    let config = interface.config.clone().unwrap_or_default();
    let last = interface.last_sequence;
    let watermark = interface.watermark;
    let checkpoints = interface
        .destinations
        .iter()
        .map(|destination| destination.checkpoint);
    let backlog = watermark.saturating_sub(checkpoints.min().unwrap_or(watermark));
    let unreleased = last.saturating_sub(watermark);
    if interface.forwarding {
        "the interface is switched back, and its messages belong to another system".to_owned()
    } else if config.paused {
        "the interface is paused".to_owned()
    } else if config.draining {
        "the interface is draining and accepts no new messages".to_owned()
    } else if backlog >= config.backlog {
        format!(
            "the backlog is full: {backlog} released messages are waiting for the slowest destination"
        )
    } else if unreleased >= u64::from(config.window) {
        format!("the window is full: {unreleased} messages before it are not released yet")
    } else {
        "the cluster is busy, or short of memory or disk space".to_owned()
    }
}

fn bar(total: Option<u64>) -> ProgressBar {
    if !io::stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    let (bar, template) = match total {
        Some(total) => (
            ProgressBar::new(total),
            "{wide_bar} {human_pos}/{human_len}  {per_sec}  {eta}",
        ),
        None => (
            ProgressBar::new_spinner(),
            "{spinner} {human_pos}  {per_sec}",
        ),
    };
    bar.with_style(ProgressStyle::with_template(template).expect("the template is well formed"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_message_waits_for_is_what_its_interface_lacks() {
        let wait = |paused, draining, backlog| {
            describe_wait(&proto::Interface {
                config: Some(proto::InterfaceConfig {
                    paused,
                    draining,
                    backlog,
                    ..Default::default()
                }),
                last_sequence: 9,
                watermark: 7,
                destinations: vec![proto::DestinationState {
                    checkpoint: 5,
                    ..Default::default()
                }],
                ..Default::default()
            })
        };
        assert_eq!(wait(true, false, 2), "the interface is paused");
        assert!(wait(false, true, 2).starts_with("the interface is draining"));
        assert!(wait(false, false, 2).starts_with("the backlog is full: 2 released"));
        assert!(wait(false, false, 3).starts_with("the window is full: 2 messages"));
    }
}
