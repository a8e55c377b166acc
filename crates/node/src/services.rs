//! The public gRPC services. They validate requests, propose commands and wait for the replies, which come from the
//! state machine.

mod access;
mod admin;
mod authorize;
mod bounds;
mod delivery;
mod fence;
mod ingest;
mod outstanding;
mod stream;
#[cfg(test)]
pub(crate) mod tests;
mod unary;
mod views;
mod watch;
mod work;

pub(crate) use authorize::{Authorize, first_admins};
pub(crate) use fence::IncarnationFence;

use crate::context::Context;
use ordo_wire::limits::{ANSWERS_BYTES_MAX, FRAME_BYTES_MAX};
use ordo_wire::servers::delivery_service_server::DeliveryServiceServer;
use ordo_wire::servers::work_service_server::WorkServiceServer;
use ordo_wire::v1::backup_service_server::BackupServiceServer;
use ordo_wire::v1::ingest_service_server::IngestServiceServer;
use ordo_wire::v1::watch_service_server::WatchServiceServer;
use std::sync::Arc;
use tonic::service::Routes;
use unary::{Methods, UnarySizeLimits};

/// Builds the router with all public gRPC services.
#[must_use]
pub fn router(context: Arc<Context>) -> Routes {
    let ingest = IngestServiceServer::new(ingest::IngestHandler::new(Arc::clone(&context)));
    let work = WorkServiceServer::new(work::WorkHandler::new(Arc::clone(&context)));
    let delivery = DeliveryServiceServer::new(delivery::DeliveryHandler::new(Arc::clone(&context)));
    let watch = WatchServiceServer::new(watch::WatchHandler::new(Arc::clone(&context)));
    let backups = BackupServiceServer::new(admin::BackupHandler::new(Arc::clone(&context)));
    let ingest = ingest.max_decoding_message_size(FRAME_BYTES_MAX);
    let work = work.max_decoding_message_size(FRAME_BYTES_MAX);
    let delivery = delivery.max_decoding_message_size(ANSWERS_BYTES_MAX);
    let streams = Routes::new(ingest.max_encoding_message_size(FRAME_BYTES_MAX))
        .add_service(work.max_encoding_message_size(FRAME_BYTES_MAX))
        .add_service(delivery.max_encoding_message_size(FRAME_BYTES_MAX))
        .add_service(watch.max_encoding_message_size(FRAME_BYTES_MAX))
        .add_service(backups);

    let search = admin::SearchHandler::new(Arc::clone(&context));
    let status = admin::StatusHandler::new(Arc::clone(&context));
    let orders = admin::ProducerActions::new(Arc::clone(&context));
    let access = access::AccessControl::new(Arc::clone(&context));
    let outcomes = ingest::OutcomeHandler::new(Arc::clone(&context));
    let admin = admin::AdminHandler::new(context);
    let large_responses = UnarySizeLimits {
        request: None,
        response: Some(FRAME_BYTES_MAX),
    };
    // The Order and Admin services accept large requests. `RequestLimiter` decides which of their methods may actually
    // be that large.
    let large = UnarySizeLimits {
        request: Some(FRAME_BYTES_MAX),
        ..large_responses
    };
    let services: [(Arc<dyn Methods>, UnarySizeLimits); 6] = [
        (Arc::new(outcomes), UnarySizeLimits::default()),
        (Arc::new(search), large_responses),
        (Arc::new(status), UnarySizeLimits::default()),
        (Arc::new(orders), large),
        (Arc::new(access), UnarySizeLimits::default()),
        (Arc::new(admin), large),
    ];
    let add = |routes, (service, limits)| unary::add(routes, service, limits);
    services.into_iter().fold(streams, add)
}
