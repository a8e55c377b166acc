//! The Delivery service, which sends the releaser's deliveries to consumers and receives their answers. Each frame of
//! answers becomes one proposal.

mod answer;
mod audit;
mod heartbeats;
mod positions;
mod subscribe;

use super::bounds::{EVENTS_AHEAD, FRAME_ITEMS, ITEM_BYTES, RESULTS};
use super::outstanding::InFlightQueue;
use super::stream::session_row::SessionRow;
use super::stream::{
    ClientStreamState, ResponseStream, Responses, end, frame_or_end, spawn, while_permitted,
    yield_to_other_tasks,
};
use crate::access::Caller;
use crate::calls::ids::bytes_of;
use crate::calls::leadership::proposal_failure;
use crate::calls::response_size::{FrameWriteResult, ResponseSize};
use crate::calls::store::{body_bytes, prefetch_bodies, with_body};
use crate::context::Context;
use crate::leader::{DeliverPush, Delivery, DeliveryContent, DestinationKey, Event, LastSeen};
use crate::limits::STREAM_QUORUM_RECHECK;
use crate::proposer::ProposalResult;
use crate::resources::admission::SubscriptionPermits;
use crate::transport::service::service;
use answer::{PendingAnswers, SubscriptionGrant};
use heartbeats::Heartbeats;
use ordo_core::{Epoch, Header, InterfaceId, PayloadRow};
use ordo_storage::BodyLocation;
use ordo_wire::encoded::delivery::write_deliveries;
use ordo_wire::encoded::{self, EncodedMessage};
use ordo_wire::limits::REASON_BYTES_MAX;
use ordo_wire::request::{check_bytes, name_of};
use ordo_wire::servers::delivery_service_server::DeliveryService;
use ordo_wire::status::Failure;
use ordo_wire::v1::{self, subscription_state};
use prost::Message as _;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use subscribe::PrefixSubscriptions;
use tokio::sync::mpsc;
use tonic::{Request, Response, Status, Streaming};

/// Maximum number of answer frames per stream whose proposals are in flight.
const ANSWER_FRAMES: usize = 64;

/// Implements [`DeliveryService`].
pub(super) struct DeliveryHandler {
    context: Arc<Context>,
}

impl DeliveryHandler {
    pub(super) const fn new(context: Arc<Context>) -> Self {
        Self { context }
    }
}

service! {
    impl DeliveryService for DeliveryHandler {
        type DeliverStream = ResponseStream<EncodedMessage>;
        fn deliver(Streaming<v1::DeliverRequest>) -> ResponseStream<EncodedMessage>;
    }
}

impl DeliveryHandler {
    async fn deliver(
        &self,
        request: Request<Streaming<v1::DeliverRequest>>,
    ) -> Result<Response<ResponseStream<EncodedMessage>>, Status> {
        let stream = ClientStreamState::open(&self.context, Caller::of(&request)).await?;
        let (push, pushes) = mpsc::unbounded_channel();
        let pump = DeliveryStreamTask {
            permits: SubscriptionPermits::new(&self.context.admission),
            stream,
            row: SessionRow::default(),
            push,
            last_seen: LastSeen::now(),
            heartbeats: Heartbeats::default(),
            subscriptions: BTreeMap::new(),
            claims: PrefixSubscriptions::default(),
            open_queries: None,
            out: VecDeque::new(),
            delivering: BTreeSet::new(),
            pending: InFlightQueue::new(ANSWER_FRAMES),
            next: v1::DeliverResponse::default(),
        };
        Ok(spawn(|responses| {
            pump.run(request.into_inner(), pushes, responses)
        }))
    }
}

/// The task that serves one consumer's delivery stream.
struct DeliveryStreamTask {
    stream: ClientStreamState,
    row: SessionRow,
    permits: SubscriptionPermits,
    push: mpsc::UnboundedSender<DeliverPush>,
    last_seen: Arc<LastSeen>,
    heartbeats: Heartbeats,
    /// The grant and progress of each subscription, by subscription number. The value is `None` until the subscription
    /// is granted.
    subscriptions: BTreeMap<u32, Option<SubscriptionGrant>>,
    claims: PrefixSubscriptions,
    /// The number of unanswered queries for the receiver's stored positions, and when they were sent. `None` if no
    /// query is open.
    open_queries: Option<(usize, tokio::time::Instant)>,
    /// Deliveries and state changes from the releaser that have not been written to the stream yet.
    out: VecDeque<DeliverPush>,
    /// The subscriptions that may have deliveries queued in `out`. This is a superset, which is cleared when `out`
    /// becomes empty.
    delivering: BTreeSet<u32>,
    /// Frames of answers whose proposals are in flight, oldest first.
    pending: InFlightQueue<PendingAnswers>,
    /// The parts of the next response that have accumulated so far, except for deliveries.
    next: v1::DeliverResponse,
}

impl DeliveryStreamTask {
    async fn run(
        mut self,
        mut incoming: Streaming<v1::DeliverRequest>,
        mut pushes: mpsc::UnboundedReceiver<DeliverPush>,
        responses: Responses<EncodedMessage>,
    ) {
        let context = Arc::clone(&self.stream.context);
        let _open = context.metrics.stream("delivery");
        let caller = self.stream.caller.clone();
        let sessions = &context.overview.sessions;
        let _listed = sessions.open(self.stream.session, &caller, context.proposer.wall_ms());
        let ended =
            while_permitted(&caller, self.serve(&mut incoming, &mut pushes, &responses)).await;
        let ended = ended.unwrap_or_else(|failure| Err(self.stream.excuse(failure)));
        if self.stream.is_excused {
            self.last_seen.excuse();
        }
        // Notify the consumer before the machine thread, which may be busy, so that the consumer can start looking for
        // another leader.
        if let Err(failure) = ended {
            end(&responses, &failure).await;
        }
        let numbers: Vec<u32> = self.subscriptions.keys().copied().collect();
        // Send one event even without subscriptions, because position queries may still be open after the last
        // subscription ended.
        let none = numbers.is_empty().then_some(&[][..]);
        // There may be a subscription for every interface, so report the ended subscriptions in chunks and let the
        // machine thread do other work in between.
        for numbers in numbers.chunks(EVENTS_AHEAD).chain(none) {
            let left = Event::ConsumerLeft {
                session: self.stream.session,
                numbers: numbers.to_vec(),
            };
            // This fails only if the machine thread has stopped, which then needs no notification.
            let _ = self.stream.send_event(left, numbers.len()).await;
        }
    }

    /// Serves the stream until the consumer disconnects or a failure ends the stream.
    async fn serve(
        &mut self,
        incoming: &mut Streaming<v1::DeliverRequest>,
        pushes: &mut mpsc::UnboundedReceiver<DeliverPush>,
        responses: &Responses<EncodedMessage>,
    ) -> Result<(), Failure> {
        let context = Arc::clone(&self.stream.context);
        loop {
            // Backpressure: stop reading answers while too many results are unsent, or they would pile up without
            // limit.
            let waits = self.next.results.len() + self.next.states.len() + self.out.len();
            let reads = self.pending.has_capacity() && waits < RESULTS;
            let may_deliver = self.may_deliver();
            let delivers = self
                .out
                .front()
                .is_some_and(|push| may_deliver || !is_delivery(push));
            let held_back = !delivers && !self.out.is_empty();
            let writes = self.next != v1::DeliverResponse::default() || delivers;
            let read_by = self.stream.read_deadline(writes);
            tokio::select! {
                biased;
                failure = self.stream.wait_until_invalid() => return Err(failure),
                committed = self.row.committed(&context) => committed?,
                (answers, proposed) = self.pending.next() => self.handle_replies(answers, proposed)?,
                number = self.heartbeats.next(&context) => self.next.heartbeat = number,
                Some(push) = pushes.recv() => {
                    self.queue(push);
                    // Drain all pushes (items from the releaser) that are queued. With many interfaces each push has a
                    // single delivery, which costs less than an iteration of the outer loop.
                    while let Ok(push) = pushes.try_recv() {
                        self.queue(push);
                    }
                }
                permit = responses.reserve(), if writes => {
                    let Ok(permit) = permit else { return Ok(()) };
                    self.stream.reset_read_timeout();
                    self.prefetch_next_bodies().await;
                    let response = self.build_response(self.may_deliver())?;
                    permit.send(Ok(response));
                }
                frame = incoming.message(), if reads => {
                    let Some(frame) = frame_or_end(frame, responses).await else { return Ok(()) };
                    self.handle_frame(frame).await?;
                    yield_to_other_tasks().await;
                }
                () = tokio::time::sleep(STREAM_QUORUM_RECHECK), if held_back => {}
                () = tokio::time::sleep_until(read_by), if writes => return Err(self.stream.read_timeout_failure()),
            }
        }
    }

    fn may_deliver(&self) -> bool {
        !self.row.is_pending() && self.stream.context.may_deliver()
    }

    /// Queues a push from the releaser for sending. A new grant or the end of a subscription drops that subscription's
    /// unsent deliveries, whose epoch is over.
    fn queue(&mut self, push: DeliverPush) {
        match push {
            DeliverPush::Deliveries { number, .. } => {
                self.delivering.insert(number);
            }
            // Scan the queue only if the subscription may have queued deliveries, because thousands of grants arrive at
            // once after a leader change.
            DeliverPush::Granted { number, .. } | DeliverPush::Ended { number, .. }
                if self.delivering.remove(&number) =>
            {
                let void = |push: &DeliverPush| matches!(push, DeliverPush::Deliveries { number: of, .. } if *of == number);
                self.out.retain(|push| !void(push));
            }
            _ => {}
        }
        self.out.push_back(push);
    }

    /// Handles one request frame from the consumer.
    async fn handle_frame(&mut self, frame: v1::DeliverRequest) -> Result<(), Failure> {
        let bytes = frame.encoded_len();
        let context = Arc::clone(&self.stream.context);
        // Record the consumer as alive before handling the rest of the frame. A subscription counts as a heartbeat.
        if frame.heartbeat != 0 || !frame.subscribe.is_empty() {
            self.last_seen.touch();
        }
        // Propose the session's audit row before the subscriptions' grants, so that deliveries rarely have to wait for
        // the row.
        if self.row.is_due(&self.stream.caller) {
            self.row = audit::propose_row(&self.stream, &frame.subscribe);
        }
        if frame.heartbeat != 0 {
            self.follow_roles().await?;
        }
        self.take_positions(&frame).await?;
        for subscribe in frame.subscribe {
            self.subscribe(subscribe).await?;
        }
        if !frame.answers.is_empty() {
            let (answers, commands) = PendingAnswers::check(
                context.rules,
                context.proposer.level(),
                context.proposer.applied_index(),
                frame.answers,
                &mut self.subscriptions,
            );
            let proposed = (!commands.is_empty()).then(|| context.proposer.propose(commands));
            self.pending.push(answers, proposed, bytes);
        }
        for report in frame.reports {
            check_bytes("delay", &report.delay, REASON_BYTES_MAX)?;
            if let Some(Some(granted)) = self.subscriptions.get(&report.subscription)
                && granted.epoch.0 == report.epoch
            {
                let key = DestinationKey {
                    interface: granted.interface,
                    destination: granted.destination,
                };
                self.stream
                    .send_event(Event::RelayReport(key, report), 1)
                    .await?;
            }
        }
        for offer in frame.yields {
            let event = Event::Yield(
                self.key_of(offer.subscription),
                name_of("interface", offer.interface)?,
            );
            self.stream.send_event(event, 1).await?;
        }
        for number in frame.unsubscribe {
            let event = Event::Unsubscribe(self.key_of(number));
            self.stream.send_event(event, 1).await?;
        }
        if frame.heartbeat != 0 {
            self.heartbeats.record_arrival(frame.heartbeat);
        }
        Ok(())
    }

    /// Converts the state machine's replies for the oldest frame of answers to results, and queues them for the
    /// consumer.
    fn handle_replies(
        &mut self,
        answers: PendingAnswers,
        proposed: ProposalResult,
    ) -> Result<(), Failure> {
        let context = &self.stream.context;
        let replies = proposed.map_err(|error| proposal_failure(context, error))?;
        self.next
            .results
            .append(&mut answers.results(context, replies));
        Ok(())
    }

    /// Prefetches the message bodies for the next frame into memory.
    async fn prefetch_next_bodies(&self) {
        let deliveries = self.out.iter().filter_map(|push| match push {
            DeliverPush::Deliveries {
                number, deliveries, ..
            } => Some((self.subscriptions.get(number)?.as_ref()?, deliveries)),
            _ => None,
        });
        let bodies = deliveries.flat_map(|(granted, deliveries)| {
            deliveries
                .iter()
                .filter_map(|delivery| match delivery.content {
                    DeliveryContent::Message {
                        body,
                        header_rows,
                        body_bytes,
                        ..
                    } => {
                        let place = BodyLocation {
                            interface: granted.interface,
                            body,
                            header_rows,
                        };
                        Some((place, body_bytes))
                    }
                    DeliveryContent::Skip { .. } => None,
                })
        });
        let bodies: Vec<_> = bodies.take(FRAME_ITEMS).collect();
        prefetch_bodies(&self.stream.context, bodies).await;
    }

    /// Builds the next response frame from the queued items, up to the frame size limit. Message bodies are read from
    /// the store here.
    fn build_response(&mut self, may_deliver: bool) -> Result<EncodedMessage, Failure> {
        let pushes = self.out.len().min(FRAME_ITEMS);
        let mut frame = EncodedMessage(Vec::with_capacity(pushes * ITEM_BYTES));
        let mut size = ResponseSize::frame();
        let mut response = v1::DeliverResponse {
            states: size.take(&mut self.next.states),
            results: size.take(&mut self.next.results),
            heartbeat: std::mem::take(&mut self.next.heartbeat),
            deliveries: Vec::new(),
            updates: Vec::new(),
            offers: Vec::new(),
            position_queries: Vec::new(),
        };
        let mut items = 0;
        while !size.is_full() && items < FRAME_ITEMS {
            let Some(push) = self.out.front() else { break };
            // A client handles a frame's subscription state changes before its deliveries. To keep the order, a state
            // change that was queued after deliveries must wait for the next frame.
            let fits = if is_delivery(push) {
                may_deliver
            } else {
                items == 0
            };
            if !fits {
                break;
            }
            let Some(push) = self.out.pop_front() else {
                break;
            };
            match push {
                DeliverPush::Deliveries {
                    number,
                    epoch,
                    deliveries,
                } => {
                    let begin = frame.0.len();
                    let (sent, rest) = write_deliveries(&mut frame, number, epoch, |to| {
                        self.write(number, epoch, deliveries, &mut size, to)
                    })?;
                    if sent == 0 {
                        frame.0.truncate(begin);
                    }
                    items += sent;
                    if !rest.is_empty() {
                        self.out.push_front(DeliverPush::Deliveries {
                            number,
                            epoch,
                            deliveries: rest,
                        });
                        break;
                    }
                }
                DeliverPush::Update(update) => {
                    if let Some(Some(granted)) = self.subscriptions.get_mut(&update.subscription) {
                        // Allow an answer for the head even if that message was not sent under this epoch. The relay
                        // may have started the delivery under an earlier epoch, and a hold prevents sending the message
                        // again.
                        granted.sent = granted.sent.max(granted.checkpoint.next());
                    }
                    size.add(&update);
                    response.updates.push(update);
                }
                DeliverPush::Offer {
                    number,
                    interface,
                    name,
                } => {
                    let offer = v1::Offer {
                        subscription: number,
                        interface: name.to_string(),
                        interface_id: bytes_of(interface.0),
                    };
                    size.add(&offer);
                    response.offers.push(offer);
                }
                DeliverPush::PositionQueries(queries) => {
                    queries.iter().for_each(|query| size.add(query));
                    self.open_queries = Some((queries.len(), tokio::time::Instant::now()));
                    response.position_queries = queries;
                }
                state => {
                    let state = self.state_of(state);
                    size.add(&state);
                    response.states.push(state);
                }
            }
        }
        if self.out.is_empty() {
            self.delivering.clear();
        }
        self.stream.context.metrics.sent.inc_by(items as u64);
        frame.fields_of(&response);
        Ok(frame)
    }

    /// Encodes one subscription's deliveries until the frame is full. Returns the number written, and the deliveries
    /// left for the next frame.
    fn write(
        &mut self,
        number: u32,
        epoch: Epoch,
        deliveries: Vec<Delivery>,
        size: &mut ResponseSize,
        to: &mut EncodedMessage,
    ) -> Result<(usize, Vec<Delivery>), Failure> {
        let mut sent = 0;
        let mut left = deliveries.into_iter();
        let granted = self.subscriptions.get_mut(&number).and_then(Option::as_mut);
        let Some(granted) = granted.filter(|granted| granted.epoch == epoch && !granted.broken)
        else {
            return Ok((0, Vec::new()));
        };
        while !size.is_full() {
            let Some(next) = left.as_slice().first() else {
                break;
            };
            let sequence = next.sequence;
            let begin = to.0.len();
            match write_delivery(&self.stream.context, granted.interface, next, size, to)? {
                FrameWriteResult::Added => {}
                FrameWriteResult::NextFrame => break,
                FrameWriteResult::Gone => {
                    // The body is gone because the message was acknowledged under another epoch meanwhile. No later
                    // message may be sent under this epoch.
                    tracing::debug!(interface = %granted.interface, %sequence, %epoch, "a delivery was already acknowledged under another epoch");
                    granted.broken = true;
                    return Ok((sent, Vec::new()));
                }
            }
            left.next();
            if granted.began_index == 0 {
                granted.began_index = self.stream.context.proposer.applied_index();
            }
            granted.sent = sequence;
            sent += 1;
            size.add_bytes(to.0.len() - begin);
        }
        Ok((sent, left.collect()))
    }

    fn state_of(&mut self, push: DeliverPush) -> v1::SubscriptionState {
        use subscription_state::State;
        let (subscription, state) = match push {
            DeliverPush::Waiting { number, holder } => {
                (number, State::Waiting(v1::SubscriptionWaiting { holder }))
            }
            DeliverPush::Owned { number, habits } => {
                (number, State::Owned(v1::SubscriptionOwned { habits }))
            }
            DeliverPush::Granted {
                number,
                epoch,
                checkpoint,
                interface,
                destination,
                incarnation,
                has_breaker,
                expects_position,
                needs_evidence,
            } => {
                let granted = SubscriptionGrant {
                    interface,
                    destination,
                    epoch,
                    sent: checkpoint,
                    checkpoint,
                    broken: false,
                    began_index: 0,
                };
                self.subscriptions.insert(number, Some(granted));
                let granted = v1::SubscriptionGranted {
                    epoch: epoch.0,
                    checkpoint: checkpoint.0,
                    interface_id: bytes_of(interface.0),
                    incarnation: incarnation.0,
                    has_breaker,
                    expects_position,
                    needs_evidence,
                };
                (number, State::Granted(granted))
            }
            DeliverPush::Ended {
                number,
                reason,
                text,
            } => {
                if self.subscriptions.remove(&number).is_some() {
                    self.permits.give_back();
                    self.claims.requested.remove(&number);
                }
                (
                    number,
                    State::Ended(v1::SubscriptionEnded {
                        reason: reason.into(),
                        text,
                    }),
                )
            }
            DeliverPush::Deliveries { .. }
            | DeliverPush::Update(_)
            | DeliverPush::Offer { .. }
            | DeliverPush::PositionQueries(_) => {
                unreachable!("these are no states")
            }
        };
        v1::SubscriptionState {
            subscription,
            state: Some(state),
        }
    }
}

const fn is_delivery(push: &DeliverPush) -> bool {
    matches!(push, DeliverPush::Deliveries { .. })
}

/// Reads a delivery's body and encodes the delivery into `to`, unless the body is missing or too large for this frame.
fn write_delivery(
    context: &Context,
    interface: InterfaceId,
    delivery: &Delivery,
    size: &ResponseSize,
    to: &mut EncodedMessage,
) -> Result<FrameWriteResult, Failure> {
    let DeliveryContent::Message {
        body, header_rows, ..
    } = delivery.content
    else {
        encode(to, delivery, &[], &[]);
        return Ok(FrameWriteResult::Added);
    };
    let read = |payload: &PayloadRow, headers: Vec<Header>| {
        if !size.admits_body(body_bytes(&payload.payload, &headers)) {
            return FrameWriteResult::NextFrame;
        }
        encode(to, delivery, &payload.payload, &headers);
        FrameWriteResult::Added
    };
    let place = BodyLocation {
        interface,
        body,
        header_rows,
    };
    let written = with_body(context, delivery.sequence, place, read)?;
    Ok(written.unwrap_or(FrameWriteResult::Gone))
}

/// Appends one encoded `Delivery` to the protobuf message `Deliveries` in `to`.
fn encode(to: &mut EncodedMessage, delivery: &Delivery, payload: &[u8], headers: &[Header]) {
    let message_id = delivery.message_id.0;
    let content = match &delivery.content {
        DeliveryContent::Message {
            body,
            accepted_at,
            redrive_of,
            corrects,
            resend_of,
            key,
            ..
        } => encoded::delivery::BorrowedContent::Message {
            message_id,
            headers,
            payload,
            accepted_at_ms: accepted_at.0,
            redrive_of: redrive_of.0,
            corrects: corrects.0,
            origin: body.origin().0,
            resend_of: resend_of.0,
            edits: body.edits().into(),
            key: key.as_ref().map_or(&[], |key| key.bytes()),
        },
        DeliveryContent::Skip {
            reason,
            dead_letter,
        } => encoded::delivery::BorrowedContent::Skip {
            reason: *reason,
            message_id,
            dead_letter: *dead_letter,
        },
    };
    encoded::delivery::BorrowedDelivery {
        sequence: delivery.sequence.0,
        attempts: delivery.attempts,
        content,
        repeats: delivery.repeats,
        last_acknowledged: delivery.last_acknowledged.0,
        resent_from: delivery.resent.as_ref().map_or(0, |gap| gap.from.0),
        resent_through: delivery.resent.as_ref().map_or(0, |gap| gap.checkpoint.0),
    }
    .write(to);
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use ordo_core::{BodyId, MessageId, MessageKey, Sequence, WallTime};
    use uuid::Uuid;
    use v1::delivery;

    #[test]
    fn deliveries_are_sent_with_all_of_their_fields() {
        let content = DeliveryContent::Message {
            body: BodyId::of(Sequence(4)).edited(5),
            header_rows: 1,
            body_bytes: 7,
            accepted_at: WallTime(6),
            redrive_of: Sequence(7),
            corrects: Sequence(8),
            resend_of: Sequence(9),
            key: MessageKey::new(b"patient"),
        };
        let message = Delivery {
            sequence: Sequence(1),
            attempts: 2,
            repeats: 3,
            last_acknowledged: Sequence(4),
            resent: None,
            message_id: MessageId(Uuid::from_u128(10)),
            content,
        };
        let skip = Delivery {
            content: DeliveryContent::Skip {
                reason: v1::SkipReason::Filtered,
                dead_letter: true,
            },
            ..message.clone()
        };
        let header = Header {
            name: "source".to_owned(),
            value: "ward".to_owned(),
        };
        let mut frame = EncodedMessage::default();
        encode(&mut frame, &message, b"payload", &[header]);
        encode(&mut frame, &skip, &[], &[]);

        let message_id = Bytes::copy_from_slice(Uuid::from_u128(10).as_bytes());
        let message = v1::DeliveredMessage {
            message_id: message_id.clone(),
            headers: vec![v1::Header {
                name: "source".to_owned(),
                value: "ward".to_owned(),
            }],
            payload: "payload".into(),
            accepted_at_ms: 6,
            redrive_of: 7,
            corrects: 8,
            origin: 4,
            resend_of: 9,
            edits: 5,
            key: "patient".into(),
        };
        let skip = v1::SkipMarker {
            reason: v1::SkipReason::Filtered.into(),
            message_id,
            dead_letter: true,
        };
        let sent = |content| v1::Delivery {
            sequence: 1,
            attempts: 2,
            content: Some(content),
            repeats: 3,
            last_acknowledged: 4,
            resent_from: 0,
            resent_through: 0,
        };
        let sent = vec![
            sent(delivery::Content::Message(message)),
            sent(delivery::Content::Skip(skip)),
        ];
        let deliveries = v1::Deliveries::decode(&frame.0[..]);
        let deliveries = deliveries.map(|deliveries| deliveries.deliveries);
        assert_eq!(deliveries, Ok(sent));
    }
}
