//! Who asks for changes, and why: it travels with each call, and is kept in the audit trail.

use crate::bounded_reason;
use std::sync::Arc;
use tonic::metadata::{AsciiMetadataValue, BinaryMetadataValue};
use tonic::service::Interceptor;
use tonic::{Request, Status};

/// Adds to each call who makes it. Empty texts are left out.
#[derive(Clone, Debug, Default)]
pub(crate) struct Operator {
    actor: Arc<str>,
    why: Arc<str>,
    /// Asks for responses without contents.
    pub(crate) withholds: bool,
}

impl Operator {
    pub(crate) fn new(actor: &str, why: &str) -> Self {
        Self {
            actor: actor.into(),
            why: bounded_reason(why).into(),
            withholds: false,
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
        Ok(request)
    }
}
