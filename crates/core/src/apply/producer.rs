//! `SetProducerSequence`: sets the last number of a producer that numbers its messages, for example one that began
//! numbering on another system or restarts from 1.
//!
//! The command is a compare-and-set on the number that the caller read, so only the first of two concurrent requests
//! takes effect.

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
            context.interface.extras.producers.remove(&name);
            context.delete(Key::Producer(interface, name));
            return Ok(Reply::Done);
        }
        context.check_producers(&name)?;
        // The nil id matches no message, so a message sent under the producer sequence that is set here is refused
        // instead of being treated as a replay.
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
