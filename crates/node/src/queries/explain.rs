//! Explains in human-readable sentences what the head of an interface is waiting for.

mod destinations;
mod failures;

use super::StateReader;
use crate::calls::convert::interfaces::{interface_to_proto, silent_for_ms};
use crate::calls::convert::messages::slot_to_proto;
use crate::calls::reasons::redact_reason;
use crate::leader::LeaderView;
use ordo_core::{
    Blocker, ClusterTime, DeadLetterKey, EventKind, Interface, InterfaceId, OnFailure, Sequence,
    Slot, StageNumber, Status,
};
use ordo_storage::StateStore;
use ordo_wire::status::Failure;
use ordo_wire::units::{counted, span};
use ordo_wire::v1;

/// An explanation built from the in-memory state, before the reason for the head's last failure is read from the store.
struct DraftExplanation {
    id: InterfaceId,
    response: v1::ExplainInterfaceResponse,
    /// The index of the sentence about the head, and the head's sequence. Set only if the head has failed before, so
    /// that the last failure's reason must be appended to that sentence.
    retried_head: Option<(usize, Sequence)>,
    /// Failure reasons from workers and receivers that the sentences may quote, kept so that they can be redacted.
    quoted: Vec<String>,
}

impl StateReader {
    /// Explains what the interface `name` is waiting for. If `hides_reasons` is true, failure reasons from workers and
    /// receivers are redacted.
    pub(crate) async fn explain(
        &self,
        name: &str,
        hides_reasons: bool,
    ) -> Result<v1::ExplainInterfaceResponse, Failure> {
        let DraftExplanation {
            id,
            mut response,
            retried_head: tried,
            mut quoted,
        } = self.read_interface(name, false, draft_explanation).await?;
        if let Some((at, sequence)) = tried {
            let read = move |store: &StateStore| store.events(id, sequence);
            let events = self.read_store(read).await?;
            let is_try = |kind| {
                matches!(
                    kind,
                    EventKind::Retried | EventKind::Lost | EventKind::TimedOut
                )
            };
            let last = events.iter().rfind(|event| is_try(event.kind));
            if let (Some(last), Some(sentence)) = (last, response.sentences.get_mut(at))
                && !last.reason.is_empty()
            {
                sentence.push_str(&format!(" (last: {})", last.reason));
                quoted.push(last.reason.clone());
            }
        }
        // Redact the longest reasons first, since one reason may contain another.
        quoted.sort_by_key(|reason| std::cmp::Reverse(reason.len()));
        for reason in quoted
            .iter()
            .filter(|reason| hides_reasons && !reason.is_empty())
        {
            for sentence in &mut response.sentences {
                for (open, close) in [("(", ")"), (": ", ")"), (": ", ";")] {
                    let left = format!("{open}{}{close}", redact_reason(reason));
                    *sentence = sentence.replace(&format!("{open}{reason}{close}"), &left);
                }
            }
        }
        let dead_letters = response
            .interface
            .as_ref()
            .map_or(0, |interface| interface.dead_letters);
        if let Some(halted) = self
            .context
            .admission
            .dead_letter_cap
            .refusal(name, dead_letters)
        {
            response
                .sentences
                .push(format!("ingest is refused: {}", halted.text));
        }
        if let Some(why) = self.context.resources.refusal() {
            response.sentences.push(format!("ingest is refused: {why}"));
        }
        Ok(response)
    }
}

fn draft_explanation(interface: &Interface, view: &LeaderView<'_>) -> DraftExplanation {
    let mut response = v1::ExplainInterfaceResponse {
        interface: Some(interface_to_proto(interface, view)),
        ..Default::default()
    };
    response.sentences.extend(interface.quarantine_text());
    let head = interface.watermark.next();
    let now = view.cluster_time();
    let mut tried = None;
    match interface.slot(head) {
        None if !interface.has_had_messages() => {
            let mut sentence = "no message has been ingested yet".to_owned();
            if interface.last_sequence > Sequence::ZERO {
                sentence.push_str(&format!("; the first will be sequence {head}"));
            }
            response.sentences.push(sentence);
        }
        None => response.sentences.push(format!(
            "everything through sequence {} is released",
            interface.watermark
        )),
        Some(slot) => {
            // A copy inherits the timestamps of its source message, so only a message that is not a copy has a
            // meaningful waiting time.
            if slot.origin() == head {
                response.head_waiting_ms = view.age_ms(slot.last_progress());
            }
            response.behind = interface.window().saturating_sub(1);
            let behind = head.0.saturating_add(1)..=interface.last_sequence.0;
            let behind = behind.filter_map(|behind| interface.slot(Sequence(behind)));
            response.behind_ready = behind.filter(|slot| slot.status.is_final()).count() as u64;
            let stage = interface.stage_name(slot.stage);
            response.workers =
                u32::try_from(view.workers_for(stage, &interface.name)).unwrap_or(u32::MAX);
            let message = slot_to_proto(interface, head, slot, view);
            let is_tried = slot.status == Status::Pending && (slot.attempts > 0 || slot.losses > 0);
            tried = is_tried.then_some((response.sentences.len(), head));
            let waits = what_head_waits_for(interface, slot, &message, &response, view);
            response
                .sentences
                .push(head_sentence(&message, &response, &waits));
            response.head = Some(message);
        }
    }
    let head = response.head.as_ref();
    // The sentence about the head already mentions an outage of the head's stage, unless the head is assigned to a
    // worker.
    let head_stage = head.filter(|head| head.worker.is_empty());
    let head_stage = head_stage.map_or("", |head| head.stage.as_str());
    for stage in interface.suspended_stages() {
        let name = interface.stage_name(stage);
        if let Some(outage) = outage_text(interface, stage, now, view)
            && (name != head_stage || interface.is_work_stopped())
        {
            response.sentences.push(format!("stage {name} {outage}"));
        }
    }
    response
        .sentences
        .extend(held_keys_sentence(interface, view));
    response.sentences.extend(expired_orders(interface));
    response.sentences.extend(full_sentence(interface));
    response.sentences.extend(closed_sentence(interface));
    response.sentences.extend(silence_sentence(interface, view));
    response.sentences.extend(restore_holds(interface));
    for (number, destination) in interface.numbered_destinations() {
        response.sentences.extend(destinations::sentences(
            interface,
            number,
            destination,
            view,
        ));
    }
    response.sentences.extend(failures::look_aheads(interface));
    response.sentences.extend(failures::suspects(interface));
    response
        .sentences
        .extend(failures::without_key(interface, view));
    let failed = view.dead_letter(interface.id, DeadLetterKey::of(interface.watermark.next()));
    let outages = interface
        .stages
        .values()
        .filter_map(|stage| stage.outage.as_ref());
    let quoted = interface
        .destinations
        .iter()
        .map(|destination| destination.reason.clone());
    let quoted = quoted.chain(outages.map(|outage| outage.reason.clone()));
    let quoted = quoted.chain(failures::quoted_reasons(interface));
    DraftExplanation {
        quoted: quoted.chain(failed.map(|failed| failed.reason)).collect(),
        id: interface.id,
        response,
        retried_head: tried,
    }
}

/// Explains that ingest is refused, if the backlog or the window is full.
fn full_sentence(interface: &Interface) -> Option<String> {
    let window = interface.window();
    let backlog = interface.backlog();
    let config = &interface.config;
    if backlog >= config.backlog {
        Some(format!(
            "the backlog is full: {backlog} released messages wait for the slowest destination, {} are allowed; \
             ingest is refused",
            config.backlog
        ))
    } else if window >= u64::from(config.window) {
        Some(format!(
            "the window is full: {window} sequences are not released, {} are allowed; ingest is refused",
            config.window
        ))
    } else {
        None
    }
}

/// Explains that ingest is refused if the interface is switched back, waits for its first sequence, is paused or is
/// draining. For a draining interface, also says what remains.
fn closed_sentence(interface: &Interface) -> Option<String> {
    if interface.forwarding {
        let text = "the interface is switched back: its new messages belong to another system, and ingest is refused \
                    until `ordo interface switch-over`";
        return Some(text.to_owned());
    }
    if interface.first_sequence_pending {
        let text = "the interface waits for its first sequence: ingest is refused until `ordo interface update` sets \
                    --first-sequence";
        return Some(text.to_owned());
    }
    if interface.config.paused {
        let paused = "the interface is paused: ingest is refused and nothing is assigned";
        return Some(paused.to_owned());
    }
    if !interface.config.draining {
        return None;
    }
    let undelivered = interface.window() + interface.backlog();
    let dead_letters = interface.dead_letters.len();
    let orders = interface.orders.len();
    let left = [
        (undelivered, "undelivered message"),
        (dead_letters as u64, "dead letter"),
        (orders as u64, "open order"),
    ];
    let left = left.into_iter().filter(|(count, _)| *count > 0);
    let left: Vec<String> = left.map(|(count, noun)| counted(count, noun)).collect();
    Some(if left.is_empty() {
        "the interface is drained: ingest is refused, and nothing is left".to_owned()
    } else {
        format!(
            "the interface is draining: ingest is refused; remaining: {}",
            left.join(", ")
        )
    })
}

/// Explains that the silence alarm is raised, if so.
fn silence_sentence(interface: &Interface, view: &LeaderView<'_>) -> Option<String> {
    Some(format!(
        "the interface is silent: it has accepted no message for {}, and expects one every {}; check its senders",
        span(silent_for_ms(interface, view)?),
        span(interface.config.silence_ms)
    ))
}

/// Explains the restore holds on ingest and delivery, if any.
fn restore_holds(interface: &Interface) -> impl Iterator<Item = String> {
    let ingest = "ingest is held since a restore: new messages are refused";
    let delivery = "delivery is held since a restore: nothing is assigned or delivered";
    let ingest = interface.is_ingest_held().then_some(ingest);
    let delivery = interface.is_delivery_held().then_some(delivery);
    ingest.into_iter().chain(delivery).map(str::to_owned)
}

/// Describes the interface's key holds, if any. Example: "1 key is held until an operator decides with `ordo resolve`,
/// since sequence 17 failed 43.5 s ago; 4 messages are parked behind it".
fn held_keys_sentence(interface: &Interface, view: &LeaderView<'_>) -> Option<String> {
    let scope = interface.hold_scopes().next()?;
    let (key, held) = interface.holds(scope).first_key_value()?;
    let count = interface.held_key_count();
    if count > 1 {
        let text = "`ordo held` lists them, with what is parked behind each";
        return Some(format!(
            "{count} keys are held until an operator decides: {text}"
        ));
    }
    let parked = interface.parked_count(scope, key) as u64;
    let place = scope.map_or_else(String::new, |number| {
        format!(" for destination {}", interface.destination_name(number))
    });
    Some(format!(
        "1 key is held{place} until an operator decides with `ordo resolve`, since sequence {} failed {} ago; {} \
         parked behind it",
        held.failed,
        span(view.age_ms(held.since)),
        count_with_verb(parked, "message", "is", "are"),
    ))
}

/// Describes the expired multipart orders, if any. Example: "2 orders were left open for too long, for an operator to
/// finish or abandon: `ordo order list lab --expired`".
fn expired_orders(interface: &Interface) -> Option<String> {
    let count = interface.expired_orders as u64;
    let name = &interface.name;
    (count > 0).then(|| {
        format!(
            "{} left open for too long, for an operator to finish or abandon: `ordo order list {name} --expired`",
            count_with_verb(count, "order", "was", "were")
        )
    })
}

/// Describes the head, with `waits` as the cause of its wait. Example: "head is sequence 17, in stage enrich for 4.2 s:
/// worker lab-2 has it, attempt 2 of 3; 12 behind it, 9 of them done".
fn head_sentence(
    message: &v1::Message,
    response: &v1::ExplainInterfaceResponse,
    waits: &str,
) -> String {
    let place = match message.stage.as_str() {
        "" => "through its stages".to_owned(),
        stage => format!("in stage {stage}"),
    };
    let behind = match response.behind {
        0 => "nothing is behind it".to_owned(),
        behind => format!("{behind} behind it, {} of them done", response.behind_ready),
    };
    let since = if message.origin == message.sequence {
        format!(" for {}", span(response.head_waiting_ms))
    } else {
        String::new()
    };
    let sequence = message.sequence;
    format!("head is sequence {sequence}, {place}{since}: {waits}; {behind}")
}

fn what_head_waits_for(
    interface: &Interface,
    slot: &Slot,
    message: &v1::Message,
    response: &v1::ExplainInterfaceResponse,
    view: &LeaderView<'_>,
) -> String {
    match interface.blockers(view.cluster_time()).next() {
        Some(Blocker::FailureHold { ends_in_ms }) => {
            let failed = failed_text(interface, message, view);
            let remark = match ends_in_ms {
                Some(_) => "; then it is skipped".to_owned(),
                None => indefinite_hold_text(interface),
            };
            format!("{failed} and is held {}{remark}", end_of_hold(ends_in_ms))
        }
        Some(Blocker::DeadLetterLimit) if slot.status == Status::Ready => {
            "its key is held, and there is no capacity to park it: resolve keys with `ordo resolve`, or discard or \
             redrive some dead letters"
                .to_owned()
        }
        Some(Blocker::DeadLetterLimit) => {
            "it failed, and the interface's dead letters are at their cap: discard or redrive some"
                .to_owned()
        }
        Some(Blocker::Repair) => ordo_core::Refusal::RepairUnfinished.to_string(),
        _ if slot.status.is_final() => "nothing keeps it from being released".to_owned(),
        blocker => {
            let waits = if message.worker.is_empty() {
                let blocked = blocker.and_then(|blocker| blocked_in_stage(interface, slot, blocker, view));
                blocked.unwrap_or_else(|| waits_for_worker(message, response))
            } else {
                worker_text(message)
            };
            waits + &attempts_text(interface, slot, message) + chain_text(interface, slot, message)
        }
    }
}

/// Says how a failure hold ends, to follow "is held".
fn end_of_hold(ends_in_ms: Option<u64>) -> String {
    match ends_in_ms {
        Some(ms) => format!(
            "for {} more, unless an operator decides earlier with `ordo resolve`",
            span(ms)
        ),
        None => "until an operator decides with `ordo resolve`".to_owned(),
    }
}

fn worker_text(message: &v1::Message) -> String {
    let mut text = format!("worker {} has it", message.worker);
    if message.worked_on_ms >= 1_000 {
        text.push_str(&format!(" for {}", span(message.worked_on_ms)));
    }
    if message.lease_extensions > 0 {
        let times = counted(message.lease_extensions.into(), "time");
        text.push_str(&format!(" and extended its lease {times}"));
    }
    text
}

/// Explains what keeps the head from being assigned to a worker.
fn blocked_in_stage(
    interface: &Interface,
    slot: &Slot,
    blocker: Blocker,
    view: &LeaderView<'_>,
) -> Option<String> {
    Some(match blocker {
        Blocker::Quarantine => "it waits until the interface is repaired".to_owned(),
        Blocker::Pause => "it waits until the interface is no longer paused".to_owned(),
        Blocker::RestoreHold => "it waits until the interface's delivery is released".to_owned(),
        Blocker::Suspension => format!(
            "its stage {}",
            outage_text(interface, slot.stage, view.cluster_time(), view)?
        ),
        Blocker::Excused => {
            let (_, trouble) = interface.excused_in(slot.stage)?;
            format!(
                "it {}",
                failures::excused(trouble, slot.trial(), "stage", view)
            )
        }
        _ => return None,
    })
}

/// Explains why a head that nothing blocks is not assigned to a worker.
fn waits_for_worker(message: &v1::Message, response: &v1::ExplainInterfaceResponse) -> String {
    let wait = span(message.retry_in_ms);
    if message.retry_in_ms > 0 && message.deferrals > 0 && message.attempts == 0 {
        format!("it is deferred for {wait} more")
    } else if message.retry_in_ms > 0 {
        format!("it is retried in {wait}")
    } else if response.workers == 0 {
        format!("no worker is connected for stage {}", message.stage)
    } else {
        let workers = count_with_verb(response.workers.into(), "worker", "is", "are");
        format!("{workers} connected, and none has capacity for it yet")
    }
}

/// Describes a message's attempts, losses and deferrals as the end of a sentence. Example: ", attempt 2 of 3, 1 of 3
/// losses, deferred 4 times and for 29 d 23 h more at most".
fn attempts_text(interface: &Interface, slot: &Slot, message: &v1::Message) -> String {
    let limits = interface.config.stage(slot.stage);
    let (attempts_max, losses_max) =
        limits.map_or((0, 0), |stage| (stage.max_attempts, stage.max_losses));
    let mut text = format!(", attempt {} of {attempts_max}", message.attempts + 1);
    if message.losses > 0 {
        text.push_str(&format!(", {} of {losses_max} losses", message.losses));
    }
    if message.deferrals > 0 {
        let times = counted(message.deferrals.into(), "time");
        let left = span(message.deadline_in_ms);
        text.push_str(&format!(", deferred {times} and for {left} more at most"));
    }
    text
}

/// Returns a remark on chained stages for the sentence about the head, or an empty string. The head's recorded stage
/// advances only when the whole chain is reported, so the worker may be further along.
fn chain_text(interface: &Interface, slot: &Slot, message: &v1::Message) -> &'static str {
    // A worker reports the current stage of a chain only when extending the lease.
    let stage = interface
        .config
        .stage_number(&message.stage)
        .unwrap_or(slot.stage);
    let next = interface.stage_after(slot, stage);
    if slot.is_unchained() {
        ", one stage at a time since a chain of its stages was lost"
    } else if !message.worker.is_empty() && interface.chains_to(next) {
        ", and the worker may have gone on to a chained stage"
    } else {
        ""
    }
}

/// Describes when and why a message failed. Example: "it failed 43.5 s ago (no such patient)".
fn failed_text(interface: &Interface, message: &v1::Message, view: &LeaderView<'_>) -> String {
    let at = DeadLetterKey::of(Sequence(message.sequence));
    let Some(dead_letter) = view.dead_letter(interface.id, at) else {
        return "it failed".to_owned();
    };
    let ago = span(view.age_ms(dead_letter.failed_at));
    format!("it failed {ago} ago{}", in_brackets(&dead_letter.reason))
}

/// Returns a remark on a failure hold that only an operator can end: that too many messages have failed in a row, or
/// how soon a decision is expected. Empty if the failure policy alone explains the hold.
fn indefinite_hold_text(interface: &Interface) -> String {
    let failures = interface.failures_in_a_row + 1;
    let config = &interface.config;
    if config.halt_after_failures > 0 && failures >= config.halt_after_failures {
        return format!(", since it is failure {failures} in a row");
    }
    match config.on_failure {
        OnFailure::HoldThenHalt { ms } => {
            format!(", which is expected within {}", span(ms))
        }
        OnFailure::Skip | OnFailure::Hold { .. } | OnFailure::Halt | OnFailure::HoldKey => {
            String::new()
        }
    }
}

/// Describes a stage's outage, if it has one. Example: "has been suspended for 43.5 s (connection refused) and is
/// retried in 12 s".
fn outage_text(
    interface: &Interface,
    stage: StageNumber,
    cluster: ClusterTime,
    view: &LeaderView<'_>,
) -> Option<String> {
    let outage = interface.outage(stage)?;
    let since = span(view.age_ms(outage.since));
    let left_ms = outage.until.0.saturating_sub(cluster.0);
    let next = match (interface.probe(stage), left_ms) {
        (Some(probe), _) => format!("is tried with sequence {probe} now"),
        (None, 0) if interface.stage_waiter(stage).is_some() => {
            "waits for a probe of the stage to pass".to_owned()
        }
        (None, 0) => "is tried with the next message that is ready".to_owned(),
        (None, left_ms) => format!("is retried in {}", span(left_ms)),
    };
    let reason = in_brackets(&outage.reason);
    Some(format!("has been suspended for {since}{reason} and {next}"))
}

fn in_brackets(reason: &str) -> String {
    match reason {
        "" => String::new(),
        reason => format!(" ({reason})"),
    }
}

/// Formats a count with its noun and the matching verb: "1 worker is", "2 workers are".
fn count_with_verb(count: u64, noun: &str, one: &str, many: &str) -> String {
    let verb = if count == 1 { one } else { many };
    format!("{} {verb}", counted(count, noun))
}

#[cfg(test)]
mod tests;
