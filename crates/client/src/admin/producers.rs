//! Calls for the sequence numbers of named producers.

use super::Admin;
use super::call::Kind;
use crate::error::CallError;
use ordo_wire::v1::{GetProducerSequenceRequest, SetProducerSequenceRequest};

impl Admin {
    /// The last number of a producer that numbers its messages itself; 0: it has none on this interface.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn producer_sequence(
        &self,
        interface: &str,
        producer: &str,
    ) -> Result<u64, CallError> {
        let request = GetProducerSequenceRequest {
            interface: interface.to_owned(),
            producer: producer.to_owned(),
        };
        let response = self.call(Kind::Read, request).await?;
        Ok(response.producer_sequence)
    }

    /// Changes that number, so that the producer's next message is expected under `to` + 1: for one that does not begin
    /// at 1, or starts over. Where it is no longer `from` the call is refused
    /// ([`Reason::Stale`](ordo_wire::v1::Reason::Stale)) and nothing changes.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn set_producer_sequence(
        &self,
        interface: &str,
        producer: &str,
        from: u64,
        to: u64,
    ) -> Result<(), CallError> {
        let request = SetProducerSequenceRequest {
            interface: interface.to_owned(),
            producer: producer.to_owned(),
            from,
            to,
        };
        self.call(Kind::Change, request).await?;
        Ok(())
    }
}
