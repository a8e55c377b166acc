//! Calls for the sequence numbers of named producers.

use super::Admin;
use super::call::AdminCallKind;
use crate::error::CallError;
use ordo_wire::v1::{GetProducerSequenceRequest, SetProducerSequenceRequest};

impl Admin {
    /// Returns the last producer sequence that `interface` has recorded for a producer that numbers its own messages,
    /// or 0 if there is none.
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
        let response = self.call(AdminCallKind::Read, request).await?;
        Ok(response.producer_sequence)
    }

    /// Sets a producer's last recorded sequence to `to`, so that its next message must be numbered `to` + 1. Use this
    /// for a producer whose numbering does not start at 1, or starts over. If the recorded sequence is no longer
    /// `from`, the call is refused ([`Reason::Stale`](ordo_wire::v1::Reason::Stale)) and nothing changes.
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
        self.call(AdminCallKind::Change, request).await?;
        Ok(())
    }
}
