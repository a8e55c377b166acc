//! HTTP endpoints as receivers and as stages, called according to the Standard Webhooks specification.
//!
//! A [`WebhookEndpoint`] signs and posts requests. A [`WebhookReceiver`] turns responses into a consumer's answers, and
//! a [`WebhookStage`] into a worker's reports. Reasons and logs name an endpoint by `host:port` only: the path and
//! query of its URL may contain a secret, and a response's body may contain patient data.

mod body;
mod connection;
mod endpoint;
mod headers;
mod hl7;
mod receiver;
mod secrets;
mod stage;

pub(crate) use self::endpoint::{EndpointFiles, WebhookEndpoint};
pub(crate) use self::receiver::WebhookReceiver;
pub(crate) use self::secrets::WebhookSecrets;
pub(crate) use self::stage::WebhookStage;
