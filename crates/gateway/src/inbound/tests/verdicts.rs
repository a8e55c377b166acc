//! Replies that wait for a stage, and the refusal of messages that a stage has finally rejected.

use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::future::BoxFuture;
use ordo_client::CallError;
use ordo_client::proto::{StageOutcome, StageOutcomeKind as Kind};

use super::super::route::InterfaceLookup;
use super::super::stage_wait::StageOutcomeSource;
use super::super::stall::PAUSE;
use super::super::verdicts::StageVerdict;
use super::many::many_into;
use super::*;
use crate::config::BatchPolicy;

const WAIT: Duration = Duration::from_secs(3);
const LATENCY: Duration = Duration::from_millis(20);
const REASON: &str = "no|test^in\r\nOBR~4\\&\x1cé";

/// Takes the place of the cluster. A message's control id says what becomes of it.
#[derive(Clone, Default)]
struct ScriptedCluster {
    sequences: Arc<AtomicU64>,
    stored: Arc<Mutex<Vec<(Uuid, String)>>>,
    /// True for a cluster at feature level 10 whose interfaces have verdicts.
    has_marks: bool,
    /// The sequences that are marked as awaiting their verdicts.
    marked: Arc<Mutex<Vec<u64>>>,
}

impl IngestSink for ScriptedCluster {
    type Receipt = std::future::Ready<IngestResult>;

    async fn enqueue(&self, message: ordo_client::Message) -> Result<Self::Receipt, SendError> {
        let msh = Msh::scan(&message.payload).unwrap();
        let control_id = String::from_utf8(msh.field(10).to_vec()).unwrap();
        let verdict = match control_id.as_str() {
            "repeat" => StageVerdict::Rejected(REASON.to_owned()),
            "unreadable" => StageVerdict::Unreadable,
            _ if self.has_marks && message.awaits_verdict => StageVerdict::Awaited,
            _ => StageVerdict::NotRejected,
        };
        let sequence = self.sequences.fetch_add(1, Ordering::Relaxed) + 1;
        if verdict == StageVerdict::Awaited {
            self.marked.lock().push(sequence);
        }
        let stored = (message.message_id.unwrap(), control_id);
        self.stored.lock().push(stored);
        Ok(std::future::ready(Ok(IngestConfirmation {
            sequence,
            duplicate: !matches!(verdict, StageVerdict::NotRejected | StageVerdict::Awaited),
            verdict,
        })))
    }
}

impl StageOutcomeSource for ScriptedCluster {
    fn wait<'a>(
        &'a self,
        _: &'a str,
        _: &'a str,
        messages: &'a [(Uuid, u64)],
        limit: Duration,
        are_marked: bool,
    ) -> BoxFuture<'a, Result<Vec<StageOutcome>, CallError>> {
        let outcomes = messages.iter().map(|(id, sequence)| {
            let (stored_id, control_id) = &self.stored.lock()[*sequence as usize - 1];
            assert_eq!(id, stored_id);
            let kind = match control_id.as_str() {
                "invalid" => Kind::Rejected,
                "hangs" => Kind::TimedOut,
                "delayed" => Kind::Delayed,
                "unknown" => Kind::Unknown,
                _ => Kind::Done,
            };
            StageOutcome {
                kind: kind.into(),
                reason: REASON.to_owned(),
            }
        });
        let outcomes: Vec<_> = outcomes.collect();
        let hangs = outcomes.iter().any(|it| it.kind() == Kind::TimedOut);
        Box::pin(async move {
            sleep(if hangs { limit } else { LATENCY }).await;
            let is_cleared = |marked: &u64| are_marked && messages.iter().any(|it| it.1 == *marked);
            self.marked.lock().retain(|marked| !is_cleared(marked));
            Ok(outcomes)
        })
    }
}

fn listener(reply_after: Option<&str>) -> InboundListener<ScriptedCluster> {
    listener_of(ScriptedCluster::default(), reply_after)
}

fn listener_of(
    cluster: ScriptedCluster,
    reply_after: Option<&str>,
) -> InboundListener<ScriptedCluster> {
    let sink = cluster.clone();
    let mut inbound = many_into(&[], |_| InterfaceLookup::Exists, move || sink.clone()).inbound;
    inbound.messages.batch = BatchPolicy::Split;
    inbound.stage_wait = Some(StageWait::new(
        (reply_after.map(str::to_owned), WAIT),
        Box::new(cluster),
        Arc::new(Semaphore::new(WAITING_CALLS_MAX)),
        inbound.metrics.clone(),
        (inbound.stop.clone(), Duration::from_secs(2)),
    ));
    inbound
}

impl InboundListener<ScriptedCluster> {
    /// Sends a frame. Returns MSA-1 of each reply, and the time that the replies took.
    async fn codes(&self, frame: Bytes) -> (String, Duration) {
        let begin = Instant::now();
        let replies = self.answer(&frame, &FrameArrival::now(PEER)).await;
        let code = |reply: &Bytes| ReceivedAck::read(reply).unwrap().code.as_str();
        let codes: Vec<_> = replies.frames.iter().map(code).collect();
        (codes.join(" "), begin.elapsed())
    }

    async fn expect(&self, control_ids: &str, codes: &str, took: Duration) {
        let frame: Vec<_> = control_ids.split(' ').flat_map(message).collect();
        let found = self.codes(frame.into()).await;
        assert_eq!(found, (codes.to_owned(), took), "{control_ids}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_final_rejection_is_answered_with_its_escaped_reason_and_counted_apart() {
    for (reply_after, control_id) in [(Some("validate"), "invalid"), (None, "repeat")] {
        let inbound = listener(reply_after);
        let replies = inbound
            .answer(&message(control_id), &FrameArrival::now(PEER))
            .await
            .frames;
        let text = r"rejected: no\F\test\S\in  OBR\R\4\E\\T\ ?";
        let expected = format!(
            "\rMSA|AR|{control_id}|{text}\rERR|||199^Other HL7 Error^HL70357|E||||{text}\r"
        );
        assert!(replies[0].ends_with(expected.as_bytes()), "{replies:?}");
        let metrics = inbound.metrics.text();
        assert!(metrics.contains("stage_rejections_total{interface=\"in/WARD.LAB\"} 1"));
        assert!(metrics.contains("all_refusals_total 0"), "{metrics}");
    }
    listener(None)
        .expect("unreadable", "AE", Duration::ZERO)
        .await;
}

#[tokio::test(start_paused = true)]
async fn the_messages_of_a_frame_share_one_wait_and_are_answered_in_order() {
    let inbound = listener(Some("validate"));
    inbound
        .expect("1 invalid delayed repeat 2", "AA AR AA AR AA", LATENCY)
        .await;
    inbound
        .expect("hangs invalid hangs", "AA AR AA", WAIT)
        .await;
}

#[tokio::test(start_paused = true)]
async fn only_a_sender_that_requests_no_reply_at_all_is_not_waited_for() {
    let inbound = listener(Some("validate"));
    for (mode, code, took) in [
        ("AL|NE", "CR", LATENCY),
        ("ER|NE", "CR", LATENCY),
        ("NE|ER", "AR", LATENCY),
        ("SU|NE", "", LATENCY),
        ("NE|NE", "", Duration::ZERO),
    ] {
        let found = inbound.codes(message_in_mode("invalid", mode)).await;
        assert_eq!(found, (code.to_owned(), took), "{mode}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_stage_that_hangs_costs_a_busy_sender_one_time_limit() {
    let inbound = listener(Some("validate"));
    inbound.expect("hangs", "AA", WAIT).await;
    for _ in 0..100 {
        inbound.expect("hangs", "AA", Duration::ZERO).await;
        sleep(Duration::from_secs(1)).await;
    }
    inbound.expect("repeat", "AR", Duration::ZERO).await;
    sleep(WAIT + PAUSE).await;
    inbound.expect("invalid", "AR", LATENCY).await;
}

#[tokio::test(start_paused = true)]
async fn a_message_that_passes_in_time_ends_the_pause_unless_timeouts_recur() {
    let inbound = listener(Some("validate"));
    for (code, took) in [("AR", LATENCY), ("AA", Duration::ZERO)] {
        inbound.expect("hangs", "AA", WAIT).await;
        inbound.expect("1", "AA", Duration::ZERO).await;
        sleep(2 * LATENCY).await;
        inbound.expect("invalid", code, took).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_gateway_that_stops_waits_for_half_of_its_time_and_then_accepts() {
    let inbound = listener(Some("validate"));
    inbound.stop.cancel();
    inbound.expect("invalid", "AR", LATENCY).await;
    inbound
        .expect("hangs", "AA", Duration::from_secs(1) - LATENCY)
        .await;
}

#[tokio::test(start_paused = true)]
async fn a_marked_message_is_accepted_only_after_its_mark_is_cleared() {
    let cluster = ScriptedCluster {
        has_marks: true,
        ..ScriptedCluster::default()
    };
    let inbound = listener_of(cluster.clone(), None);
    let expect = async |control_ids, codes, took| {
        inbound.expect(control_ids, codes, took).await;
        assert!(cluster.marked.lock().is_empty(), "{control_ids}");
    };
    expect("1 invalid delayed unknown", "AA AR AA AE", LATENCY).await;
    // A sender that takes silence for an acceptance is not marked, so its rejection reaches the status.
    let silent = inbound.codes(message_in_mode("invalid", "ER|NE")).await;
    assert_eq!(silent, (String::new(), Duration::ZERO));
    expect("hangs", "AA", WAIT).await;
    expect("hangs invalid", "AA AR", Duration::ZERO).await;
    sleep(WAIT + PAUSE).await;
    inbound.stop.cancel();
    expect("hangs", "AA", Duration::from_secs(1)).await;
}

#[tokio::test(start_paused = true)]
async fn without_a_mark_or_reply_after_no_reply_waits() {
    listener(None).expect("invalid", "AA", Duration::ZERO).await;
}
