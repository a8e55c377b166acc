//! What clients and nodes must agree on across a restore: the gRPC metadata that keeps clients away from nodes of an
//! older incarnation, and the derivation of idempotency keys.

use crate::status::Failure;
use crate::v1::Reason;
use sha1::{Digest, Sha1};
use tonic::codegen::http::HeaderMap;
use uuid::Uuid;

/// The gRPC metadata key for an incarnation. A response carries the node's incarnation, and a request the highest that
/// the client has seen.
pub const METADATA: &str = "ordo-incarnation";
/// The incarnation of a cluster that was never restored.
pub const FIRST: u32 = 1;

/// Reads the incarnation from the headers of a request or response; [`FIRST`] if the header is absent.
///
/// # Errors
/// If the header's value is not a number.
pub fn of_headers(headers: &HeaderMap) -> Result<u32, Failure> {
    let Some(value) = headers.get(METADATA) else {
        return Ok(FIRST);
    };
    let text = String::from_utf8_lossy(value.as_bytes());
    text.parse().map_err(|_| {
        let text = crate::request::quoted(&text);
        let max = u32::MAX;
        let text = format!("{METADATA} is {text}; allowed: a number up to {max}");
        Failure::field(METADATA, text)
    })
}

/// Returns true if the call with this HTTP/2 path is exempt from the incarnation check. Operators need these calls to
/// identify a node of any incarnation.
#[must_use]
pub fn is_exempt(path: &str) -> bool {
    path.starts_with("/grpc.health.")
        || matches!(
            path,
            "/ordo.v1.AdminService/GetClusterStatus" | "/ordo.v1.AdminService/InitCluster"
        )
}

/// Builds the failure for a call to `node`, whose incarnation is lower than the client requires.
#[must_use]
pub fn too_old(node: &str, incarnation: u32, required: u32) -> Failure {
    let text = format!(
        "{node} has incarnation {incarnation}, and the client requires at least {required}: the node is from before a \
         restore, or has not caught up yet; use a node of the restored cluster"
    );
    Failure::new(Reason::OldIncarnation, text)
}

/// The inputs from which an assignment's idempotency key is derived. The derivation must never change, because other
/// systems store the keys.
#[allow(missing_docs, reason = "the fields are documented in proto/")]
pub struct KeyParts<'a> {
    pub interface_id: Uuid,
    pub incarnation: u32,
    pub origin: u64,
    pub stage: &'a str,
    pub edits: u32,
}

impl KeyParts<'_> {
    /// Derives the idempotency key: a version 5 UUID, with the interface's id as the namespace.
    #[must_use]
    pub fn key(&self) -> Uuid {
        let Self {
            interface_id,
            incarnation,
            origin,
            stage,
            edits,
        } = self;
        let mut sha1 = Sha1::new_with_prefix(interface_id);
        let mut digits = itoa::Buffer::new();
        // The stage name is the only free-form part and has numbers on both sides, so the hashed text is unambiguous
        // whatever the name contains.
        for number in [u64::from(*incarnation), *origin] {
            sha1.update(digits.format(number));
            sha1.update("/");
        }
        sha1.update(stage);
        sha1.update("/");
        sha1.update(digits.format(*edits));
        let [first @ .., _, _, _, _]: [u8; 20] = sha1.finalize().into();
        uuid::Builder::from_sha1_bytes(first).into_uuid()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tonic::codegen::http::HeaderValue;

    #[test]
    fn missing_metadata_is_the_first_incarnation_and_other_text_is_refused() {
        let read = |value| {
            let mut headers = HeaderMap::new();
            headers.insert(METADATA, HeaderValue::from_static(value));
            of_headers(&headers).map_err(|failure| failure.reason)
        };
        assert_eq!(of_headers(&HeaderMap::new()).ok(), Some(1));
        assert_eq!(read("62000000"), Ok(62_000_000));
        for wrong in ["", "x", "-1", "4294967296"] {
            assert_eq!(read(wrong), Err(Reason::InvalidField), "{wrong}");
        }
    }

    #[test]
    fn a_key_is_the_one_that_clients_of_version_0_1_derive() {
        let parts = KeyParts {
            interface_id: Uuid::from_u128(7),
            incarnation: 1,
            origin: 57,
            stage: "book",
            edits: 2,
        };
        let key = parts.key();
        assert_eq!(key.to_string(), "1bc12359-b9c6-553d-b036-0d37a16d0fa5");
    }
}
