//! Metadata sent with each administrative call, such as who requests a change and why, which the audit trail records.

use crate::bounded_reason;
use ordo_wire::instance::{self, Instance};
use std::sync::Arc;
use tonic::metadata::{AsciiMetadataValue, BinaryMetadataValue};
use tonic::service::Interceptor;
use tonic::{Request, Status};

/// An interceptor that adds the actor, the reason and other options to the metadata of each administrative call. Empty
/// strings are omitted.
#[derive(Clone, Debug, Default)]
pub(crate) struct Operator {
    actor: Arc<str>,
    why: Arc<str>,
    /// True to request responses without message contents (payloads, keys and headers).
    pub(crate) withholds: bool,
    /// The interface name and the expected instance (`ID@INCARNATION`), as set by `Admin::for_instance`.
    pub(crate) instance: Option<Arc<(String, String)>>,
}

impl Operator {
    pub(crate) fn on_behalf_of(self, actor: &str, why: &str) -> Self {
        Self {
            actor: actor.into(),
            why: bounded_reason(why).into(),
            ..self
        }
    }
}

impl Interceptor for Operator {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let texts = [("ordo-actor-bin", &self.actor), ("ordo-why-bin", &self.why)];
        for (name, text) in texts.into_iter().filter(|(_, text)| !text.is_empty()) {
            let value = BinaryMetadataValue::from_bytes(text.as_bytes());
            request.metadata_mut().insert_bin(name, value);
        }
        if self.withholds {
            let value = AsciiMetadataValue::from_static("withhold");
            request.metadata_mut().insert("ordo-contents", value);
        }
        if let Some((_, expected)) = self.instance.as_deref() {
            let expected = Instance::parse(instance::FIELD, expected)?.to_string();
            let value = AsciiMetadataValue::try_from(expected).expect("an instance is ASCII");
            request.metadata_mut().insert(instance::METADATA, value);
        }
        Ok(request)
    }
}
