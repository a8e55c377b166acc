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
pub(crate) use fence::Fence;

use crate::context::Context;
use ordo_wire::limits::{ANSWERS_BYTES_MAX, FRAME_BYTES_MAX};
use ordo_wire::servers::delivery_service_server::DeliveryServiceServer;
use ordo_wire::servers::work_service_server::WorkServiceServer;
use ordo_wire::v1::backup_service_server::BackupServiceServer;
use ordo_wire::v1::ingest_service_server::IngestServiceServer;
use ordo_wire::v1::watch_service_server::WatchServiceServer;
use std::sync::Arc;
use tonic::service::Routes;
use unary::{Limits, Methods};

/// Builds the router with all public gRPC services.
#[must_use]
pub fn router(context: Arc<Context>) -> Routes {
    let ingest = IngestServiceServer::new(ingest::Ingest::new(Arc::clone(&context)));
    let work = WorkServiceServer::new(work::Work::new(Arc::clone(&context)));
    let delivery = DeliveryServiceServer::new(delivery::Deliver::new(Arc::clone(&context)));
    let watch = WatchServiceServer::new(watch::Watch::new(Arc::clone(&context)));
    let backups = BackupServiceServer::new(admin::Backups::new(Arc::clone(&context)));
    let ingest = ingest.max_decoding_message_size(FRAME_BYTES_MAX);
    let work = work.max_decoding_message_size(FRAME_BYTES_MAX);
    let delivery = delivery.max_decoding_message_size(ANSWERS_BYTES_MAX);
    let streams = Routes::new(ingest.max_encoding_message_size(FRAME_BYTES_MAX))
        .add_service(work.max_encoding_message_size(FRAME_BYTES_MAX))
        .add_service(delivery.max_encoding_message_size(FRAME_BYTES_MAX))
        .add_service(watch.max_encoding_message_size(FRAME_BYTES_MAX))
        .add_service(backups);

    let search = admin::Searches::new(Arc::clone(&context));
    let status = admin::Statuses::new(Arc::clone(&context));
    let orders = admin::Producer::new(Arc::clone(&context));
    let access = access::AccessControl::new(Arc::clone(&context));
    let outcomes = ingest::Outcomes::new(Arc::clone(&context));
    let admin = admin::Admin::new(context);
    let large_responses = Limits {
        request: None,
        response: Some(FRAME_BYTES_MAX),
    };
    // The Order and Admin services accept large requests. `RequestLimiter` decides which of their methods may actually
    // be that large.
    let large = Limits {
        request: Some(FRAME_BYTES_MAX),
        ..large_responses
    };
    let services: [(Arc<dyn Methods>, Limits); 6] = [
        (Arc::new(outcomes), Limits::default()),
        (Arc::new(search), large_responses),
        (Arc::new(status), Limits::default()),
        (Arc::new(orders), large),
        (Arc::new(access), Limits::default()),
        (Arc::new(admin), large),
    ];
    let add = |routes, (service, limits)| unary::add(routes, service, limits);
    services.into_iter().fold(streams, add)
}
