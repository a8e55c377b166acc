//! The public gRPC services: they check, propose and wait. The answers come from the state machine.

mod access;
mod admin;
mod authorize;
mod cursors;
mod delivery;
mod fence;
mod ingest;
mod outstanding;
mod response_size;
mod stream;
#[cfg(test)]
mod tests;
mod watch;
mod work;

pub(crate) use authorize::{Authorize, first_admins};
pub(crate) use fence::Fence;

use crate::context::Context;
use crate::leader::{Event, LeaderView};
use crate::limits::FRAME_BYTES;
use crate::proposer::{LeadershipStatus, ProposeError, RunId, headers_bytes};
use crate::resources::admission::InterfaceView;
use openraft::async_runtime::WatchReceiver;
use ordo_core::{Header, Interface, InterfaceId, PayloadRow, Sequence, State, Status};
use ordo_storage::BodyLocation;
use ordo_wire::limits::{ANSWERS_BYTES_MAX, FRAME_BYTES_MAX};
use ordo_wire::servers::delivery_service_server::DeliveryServiceServer;
use ordo_wire::servers::work_service_server::WorkServiceServer;
use ordo_wire::status::Failure;
use ordo_wire::v1::Reason;
use ordo_wire::v1::access_service_server::AccessServiceServer;
use ordo_wire::v1::admin_service_server::AdminServiceServer;
use ordo_wire::v1::backup_service_server::BackupServiceServer;
use ordo_wire::v1::ingest_service_server::IngestServiceServer;
use ordo_wire::v1::order_service_server::OrderServiceServer;
use ordo_wire::v1::search_service_server::SearchServiceServer;
use ordo_wire::v1::status_service_server::StatusServiceServer;
use ordo_wire::v1::watch_service_server::WatchServiceServer;
use std::sync::Arc;
use std::time::Duration;
use tonic::service::Routes;
use uuid::Uuid;

/// Items after which a frame to a client is sent.
const FRAME_ITEMS: usize = 1_024;
/// Bytes for which room is made in a frame for each item; those with a large body take more.
const ITEM_BYTES: usize = 512;
/// Most frames to a client that may wait for the network.
const FRAMES_WAITING: usize = 2;
/// Most results in one response; while as many wait for the client, no frame is read from it.
const RESULTS: usize = 8_192;
/// Time that a client has to read what is sent to it. Then its stream ends, and the messages it held go to others.
const READ_WITHIN: Duration = Duration::from_secs(30);
/// Events of one stream after which it waits for the machine to handle them.
const EVENTS_AHEAD: usize = 256;
/// Extended leases that count as one event.
const HOLDS_PER_EVENT: usize = 64;
/// Time that a call waits for a newly elected leader to open.
const OPENS_WITHIN: Duration = Duration::from_secs(1);
/// Time that a stream waits, before it ends, for the results of its proposals.
const ENDS_WITHIN: Duration = Duration::from_secs(1);

/// The public services.
#[must_use]
pub fn router(context: Arc<Context>) -> Routes {
    let ingest = IngestServiceServer::new(ingest::Ingest::new(Arc::clone(&context)));
    let work = WorkServiceServer::new(work::Work::new(Arc::clone(&context)));
    let delivery = DeliveryServiceServer::new(delivery::Deliver::new(Arc::clone(&context)));
    let watch = WatchServiceServer::new(watch::Watch::new(Arc::clone(&context)));
    let search = SearchServiceServer::new(admin::Searches::new(Arc::clone(&context)));
    let status = StatusServiceServer::new(admin::Statuses::new(Arc::clone(&context)));
    let orders = OrderServiceServer::new(admin::Producer::new(Arc::clone(&context)));
    let access = AccessServiceServer::new(access::AccessControl::new(Arc::clone(&context)));
    let backups = BackupServiceServer::new(admin::Backups::new(Arc::clone(&context)));
    let admin = AdminServiceServer::new(admin::Admin::new(context));
    let ingest = ingest.max_decoding_message_size(FRAME_BYTES_MAX);
    let work = work.max_decoding_message_size(FRAME_BYTES_MAX);
    let delivery = delivery.max_decoding_message_size(ANSWERS_BYTES_MAX);
    // The request limiter knows which calls may be larger than others.
    let orders = orders.max_decoding_message_size(FRAME_BYTES_MAX);
    let admin = admin.max_decoding_message_size(FRAME_BYTES_MAX);
    Routes::new(ingest.max_encoding_message_size(FRAME_BYTES_MAX))
        .add_service(work.max_encoding_message_size(FRAME_BYTES_MAX))
        .add_service(delivery.max_encoding_message_size(FRAME_BYTES_MAX))
        .add_service(watch.max_encoding_message_size(FRAME_BYTES_MAX))
        .add_service(search.max_encoding_message_size(FRAME_BYTES_MAX))
        .add_service(status)
        .add_service(orders.max_encoding_message_size(FRAME_BYTES_MAX))
        .add_service(access)
        .add_service(backups)
        .add_service(admin.max_encoding_message_size(FRAME_BYTES_MAX))
}

/// Loads into memory the bodies that a stream is about to send. An async thread must not wait for a disk: all other
/// tasks on it would wait, too.
async fn read_ahead(context: &Context, bodies: &[BodyLocation]) {
    if let Some(took) = context.store.warm(bodies, FRAME_BYTES).await {
        context
            .metrics
            .body_read_seconds
            .observe(took.as_secs_f64());
    }
}

/// Lets `read` see the body of a message that a stream is about to send; `None` if it is gone.
///
/// A body goes when its message is finished, which may have happened since the stream was told of it. Only the machine
/// thread can tell that from damage, by which the message would be assigned in vain, or waited for, without end.
fn with_body<T>(
    context: &Context,
    sequence: Sequence,
    place: BodyLocation,
    read: impl FnOnce(&PayloadRow, Vec<Header>) -> T,
) -> Result<Option<T>, Failure> {
    let store = &context.store;
    let found = store.with_body(place.interface, place.body, place.header_rows, read);
    let found = found.map_err(|error| Failure::new(Reason::Unspecified, error.to_string()))?;
    if found.is_none() {
        let store = store.clone();
        let look = move |view: LeaderView<'_>| {
            let interface = view.state.interface(place.interface);
            let slot = interface.and_then(|interface| interface.slot(sequence));
            if slot.is_some_and(|slot| matches!(slot.status, Status::Pending | Status::Ready)) {
                store.require_body(place);
            }
        };
        context.machine.send(Event::Ask(Box::new(look)));
    }
    Ok(found)
}

/// Size of a body in a frame, in bytes.
fn body_bytes(payload: &[u8], headers: &[Header]) -> usize {
    payload.len() + headers_bytes(headers)
}

/// The failure of a call to a node that does not lead, with a hint at the leader.
fn not_leader(context: &Context) -> Failure {
    let metrics = context.raft.metrics();
    let metrics = metrics.borrow_watched();
    if metrics.membership_config.nodes().next().is_none() {
        let text =
            "this node is not a member of a cluster yet: run `ordo cluster init` once, on any node";
        return Failure::new(Reason::NotInitialized, text);
    }
    let other = metrics
        .current_leader
        .filter(|leader| *leader != metrics.id);
    let member = other.and_then(|leader| metrics.membership_config.get_node(&leader));
    Failure::not_leader(member.map(|member| member.public.clone()))
}

/// Waits until this node leads, if it is about to. Returns the run, and the first one of this lead.
async fn lead(context: &Context) -> Result<(RunId, RunId), Failure> {
    let mut leadership = context.proposer.leadership();
    let settled = leadership.wait_for(|leadership| *leadership != LeadershipStatus::Opening);
    let settled = tokio::time::timeout(OPENS_WITHIN, settled).await;
    match settled {
        Ok(Ok(leadership)) => {
            let runs = leadership.run().zip(leadership.first_run());
            runs.ok_or_else(|| not_leader(context))
        }
        _ => Err(not_leader(context)),
    }
}

/// Converts a proposal's error to the failure of a call.
fn failed(context: &Context, error: ProposeError) -> Failure {
    match error {
        ProposeError::NotLeader {
            leader: Some(leader),
        } => Failure::not_leader(Some(leader)),
        ProposeError::NotLeader { leader: None } | ProposeError::ShuttingDown => {
            not_leader(context)
        }
        ProposeError::RunEnded => run_ended(),
        ProposeError::Full { .. } => Failure::new(Reason::NodeFull, error.to_string())
            .retry_after(Duration::from_millis(200)),
        ProposeError::OutcomeUnknown => Failure::new(Reason::OutcomeUnknown, error.to_string()),
    }
}

/// The failure of an ingest stream whose order can no longer be guaranteed.
fn run_ended() -> Failure {
    let text =
        "an earlier proposal was lost: reconnect and resend from the first unacknowledged message";
    Failure::new(Reason::Superseded, text)
}

fn stopped(context: &Context) -> Failure {
    let hint = not_leader(context);
    Failure {
        text: "this node is shutting down".to_owned(),
        ..hint
    }
}

/// The view of an interface by its name; `None` when there is no such interface.
async fn view_named(context: &Context, name: &str) -> Result<Option<Arc<InterfaceView>>, Failure> {
    if let Some(view) = context.admission.named(name) {
        return Ok(Some(view));
    }
    let name = name.to_owned();
    learn(context, move |state| state.interface_named(&name)).await
}

/// The view of an interface by its id; `None` when there is no such interface.
async fn view_of(
    context: &Context,
    id: InterfaceId,
) -> Result<Option<Arc<InterfaceView>>, Failure> {
    if let Some(view) = context.admission.of(id) {
        return Ok(Some(view));
    }
    learn(context, move |state| state.interface(id)).await
}

/// Asks the machine thread for an interface without a view. Only the state knows that there is none: views are gone as
/// soon as another node leads.
async fn learn(
    context: &Context,
    find: impl for<'a> FnOnce(&'a State) -> Option<&'a Interface> + Send + 'static,
) -> Result<Option<Arc<InterfaceView>>, Failure> {
    let admission = Arc::clone(&context.admission);
    let learn = move |view: ordo_storage::View<'_>| {
        find(view.state).map(|interface| admission.learn(interface))
    };
    let view = context.machine.query(learn).await;
    view.map_err(|_| stopped(context))
}

/// Encodes a UUID as the protocol does.
fn bytes_of(id: Uuid) -> bytes::Bytes {
    bytes::Bytes::copy_from_slice(id.as_bytes())
}
