//! The procedure by which a drill's operator returns a restored cluster to service.

use ordo_client::proto::{ReceiverAhead, ReleaseInterfacesRequest};

use super::event::InterfaceEvent;
use super::{Drill, DrillError, Loss, retry, within};
use crate::name::Name;

impl Drill {
    /// Returns a restored cluster to service. Stops the senders, waits for the receivers to present their positions,
    /// and ends the ingest hold. Then resends the lost messages, resolves the position holds, ends the delivery hold,
    /// and restarts the senders.
    ///
    /// # Errors
    /// A step times out, or the loss report contradicts what was sent.
    pub async fn release(&mut self, loss: &Loss) -> Result<(), DrillError> {
        let mut senders = self.stop_senders().await?;
        let mut decisions = Vec::new();
        for sender in &mut senders {
            // Try to send while ingest is held. If the cluster accepts the message, the check reports a violation.
            within(&self.plan, "sending while held", sender.send_next()).await?;
            sender.rewind(loss)?;
            if let Some(ahead) = self.inspect(&sender.interface).await? {
                // The lost messages that the producer sends again regain their old sequences, so the receiver's whole
                // position is valid. If new messages overtake them, the position is valid only up to
                // `through_sequence`, as far as the cluster can confirm it.
                let through = if sender.is_overtaken {
                    ahead.through_sequence
                } else {
                    ahead.sequence
                };
                decisions.push((sender.interface.clone(), through));
            }
        }
        self.release_all(InterfaceEvent::ReleasingIngest).await?;
        let senders = self.catch_up(senders).await?;
        // Now that the sequences of the messages lost in the restore are in use again, let the workers send the reports
        // that they have withheld for those messages. The cluster must refuse the reports.
        self.resume_work();
        for (name, sequence) in decisions {
            let mark = || self.admin.mark_received(&name, "", sequence);
            retry(&self.plan, "marking messages as received", mark).await?;
            let marked = InterfaceEvent::MarkedReceived { sequence };
            self.journal.record(&name, marked);
        }
        // Make receivers present their old positions again, which must not cause a second position hold.
        self.restart_receivers();
        self.release_all(InterfaceEvent::ReleasingDelivery).await?;
        self.start_senders(senders);
        Ok(())
    }

    /// Waits until the receiver has a grant, and thus has presented its position. Records the interface's state, and
    /// returns the position hold, if there is one.
    async fn inspect(&self, name: &Name) -> Result<Option<ReceiverAhead>, DrillError> {
        let interface = retry(&self.plan, "waiting for a receiver", || async {
            let interface = self.interface(name).await?;
            if interface
                .destinations
                .iter()
                .any(|it| !it.holder.is_empty())
            {
                Ok(interface)
            } else {
                Err(format!("{interface:?}"))
            }
        })
        .await?;
        let ahead = interface.destinations.iter().find_map(|it| it.ahead);
        let inspected = InterfaceEvent::Inspected {
            last_sequence: interface.last_sequence,
            held: interface.ingest_held && interface.delivery_held,
            ahead: ahead.map(|ahead| ahead.sequence),
        };
        self.journal.record(name, inspected);
        Ok(ahead)
    }

    async fn release_all(&self, event: InterfaceEvent) -> Result<(), DrillError> {
        for name in &self.interfaces {
            self.journal.record(name, event.clone());
        }
        let request = ReleaseInterfacesRequest {
            prefix: "drill/".to_owned(),
            ingest: event == InterfaceEvent::ReleasingIngest,
            delivery: event == InterfaceEvent::ReleasingDelivery,
            ..Default::default()
        };
        let release = || self.admin.release_interfaces(request.clone());
        retry(&self.plan, "releasing the interfaces", release).await?;
        Ok(())
    }
}
