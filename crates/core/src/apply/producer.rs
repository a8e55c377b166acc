//! `SetProducerSequence`: sets where a producer's own numbering stands, for one that began elsewhere or starts again.
//!
//! The command names the number that the caller read, so of two concurrent requests only the first takes effect.

use super::CommandContext;
use crate::command::SetProducerSequence;
use crate::ids::MessageId;
use crate::interface::Producer;
use crate::mutation::Key;
use crate::reply::{Refusal, Reply};
use uuid::Uuid;

impl CommandContext<'_> {
    pub(super) fn set_producer_sequence(
        &mut self,
        command: SetProducerSequence,
    ) -> Result<Reply, Refusal> {
        let SetProducerSequence {
            interface,
            producer: name,
            from,
            to,
        } = command;
        let mut context = self.interface(interface)?;
        let known = context.interface.producers.get(&name);
        let current = known.map_or(0, |producer| producer.last);
        if from != current {
            let given = from;
            return Err(Refusal::StaleProducerSequence { given, current });
        }
        if to == current {
            return Ok(Reply::Done);
        }
        if to == 0 {
            context.interface.rare.producers.remove(&name);
            context.delete(Key::Producer(interface, name));
            return Ok(Reply::Done);
        }
        context.check_producers(&name)?;
        // The nil id stands for no message: whatever comes under this number again is another.
        context.set_producer(
            name,
            Producer {
                last: to,
                message_id: MessageId(Uuid::nil()),
                sequence: None,
                digest: None,
            },
        );
        Ok(Reply::Done)
    }
}
