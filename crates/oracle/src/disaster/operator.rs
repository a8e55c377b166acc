//! The operator's procedure after a restore.

use ordo_client::proto::{ReceiverAhead, ReleaseInterfacesRequest};

use super::event::InterfaceEvent;
use super::{Drill, DrillError, Loss, retry, within};
use crate::name::Name;

impl Drill {
    /// Puts a restored cluster into service: stops the senders, waits for the receivers' positions, releases ingest,
    /// resends, decides for the receivers that are ahead, and releases delivery. Then the load goes on.
    ///
    /// # Errors
    /// A step takes too long, or the report does not fit what was sent.
    pub async fn release(&mut self, loss: &Loss) -> Result<(), DrillError> {
        let mut senders = self.stop_senders().await?;
        let mut decisions = Vec::new();
        for sender in &mut senders {
            // The check sees it if this is accepted.
            within(&self.plan, "sending while held", sender.send_next()).await?;
            sender.rewind(loss)?;
            if let Some(ahead) = self.inspect(&sender.interface).await? {
                // Resent messages get their old sequences unless others overtake them.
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
        // Reports on lost messages arrive now that their sequences belong to others.
        self.resume_work();
        for (name, sequence) in decisions {
            let mark = || self.admin.mark_received(&name, "", sequence);
            retry(&self.plan, "marking messages as received", mark).await?;
            let marked = InterfaceEvent::MarkedReceived { sequence };
            self.journal.record(&name, marked);
        }
        // Their old positions must not hold the destinations again.
        self.restart_receivers();
        self.release_all(InterfaceEvent::ReleasingDelivery).await?;
        self.start_senders(senders);
        Ok(())
    }

    /// Waits until the receiver has a grant, and so has presented its position.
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
