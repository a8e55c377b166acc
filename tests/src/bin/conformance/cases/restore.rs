//! Clients that outlive their cluster, judged by the oracle's rules for disasters.

use crate::actors::{Actor, Pending, Producer};
use crate::case::{Case, Failure, require, with_stages};
use crate::protocol::{Delivery, Message, Outcome, Position, Subscription, Work};
use crate::site::MEMBERS;
use anyhow::{Context, Result, ensure};
use ordo_client::Cluster;
use ordo_client::proto::ReleaseInterfacesRequest;
use ordo_oracle::Digest;
use ordo_oracle::disaster::{self, DrillEvent, InterfaceEvent};
use std::cell::RefCell;
use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::time::Duration;

const STAGE: &str = "book";
/// The last sequence in the backup.
const BACKED_UP: u64 = 3;
/// The last sequence that the old cluster delivers.
const DELIVERED: u64 = 6;
/// Time for which a client is given the chance to use the old cluster.
const TEMPTATION: Duration = Duration::from_secs(2);

/// The events of the drill, and the receivers' stored positions. Clones share them.
#[derive(Clone, Default)]
struct Journal {
    events: Rc<RefCell<Vec<DrillEvent>>>,
    positions: Rc<RefCell<HashMap<String, Position>>>,
}

struct Drill<'a> {
    case: &'a Case,
    journal: Journal,
    producer: Producer,
    /// The consumer of the first one keeps running, and that of the second one restarts with its stored position.
    interfaces: [String; 2],
    /// Every message by interface and number, so that lost ones can be resent.
    messages: HashMap<(String, u64), Message>,
}

/// After a restore, consumers present their positions, stale reports change nothing, and no client returns to the old
/// cluster.
pub async fn restore(case: &Case) -> Result<()> {
    let mut drill = Drill {
        case,
        journal: Journal::default(),
        producer: case.client.producer().await?,
        interfaces: [
            case.create("running", with_stages(&[STAGE])).await?,
            case.create("restarted", with_stages(&[STAGE])).await?,
        ],
        messages: HashMap::new(),
    };
    drill.run().await?;
    let findings = disaster::check(&drill.journal.events.borrow());
    if let Some(violation) = findings.violations.first() {
        return Err(Failure::new(&format!("{:?}", violation.rule), violation).into());
    }
    ensure!(
        findings.lost > 0 && findings.receivers_ahead == 2,
        "the drill missed its cases: {findings:?}"
    );
    Ok(())
}

impl Drill<'_> {
    async fn run(&mut self) -> Result<()> {
        let case = self.case;
        let journal = self.journal.clone();
        let [running, restarted] = self.interfaces.clone();
        self.receiver(&running).await?;
        let receiver = self.receiver(&restarted).await?;
        let worker = case.client.worker(&[STAGE], 8).await?;
        let worker = worker.serve(journal.worker());
        self.pass(1..=BACKED_UP).await?;
        self.back_up().await?;
        self.pass(BACKED_UP + 1..=DELIVERED).await?;
        receiver.stop().await?;
        worker.stop().await?;
        let mut worker = case.client.worker(&[STAGE], 8).await?;
        self.send(DELIVERED + 1..=DELIVERED + 1).await?;
        let stale = [worker.next().await?, worker.next().await?];
        stale.iter().for_each(|work| journal.worked(work));

        self.destroy_and_restore().await?;
        self.receiver(&restarted).await?;
        self.inspect().await?;
        self.release(InterfaceEvent::ReleasingIngest).await?;
        self.send(BACKED_UP + 1..=DELIVERED + 1).await?;
        // The sequences of these assignments exist again.
        for work in &stale {
            worker.answer(work, Outcome::complete_with("stale"));
        }
        worker.serve(journal.worker());
        for interface in &self.interfaces {
            case.admin.mark_received(interface, "", DELIVERED).await?;
            let sequence = DELIVERED;
            journal.record(interface, InterfaceEvent::MarkedReceived { sequence });
        }
        self.release(InterfaceEvent::ReleasingDelivery).await?;
        self.pass(DELIVERED + 2..=DELIVERED + 2).await?;
        self.revive_old_cluster(DELIVERED + 3).await
    }

    /// Starts a consumer with the stored position.
    async fn receiver(&self, interface: &str) -> Result<Actor> {
        let subscription = Subscription {
            position: self.journal.positions.borrow().get(interface).copied(),
            ..Subscription::to(interface)
        };
        let consumer = self.case.client.consumer_with(vec![subscription]).await?;
        let journal = self.journal.clone();
        Ok(consumer.serve(move |delivery| {
            journal.store(delivery);
            Ok(Outcome::Ack)
        }))
    }

    /// Sends or resends the messages with these numbers on both interfaces.
    fn begin_sending(&mut self, numbers: RangeInclusive<u64>) -> Vec<(Message, Pending)> {
        let mut sends = Vec::new();
        for interface in &self.interfaces {
            for number in numbers.clone() {
                let entry = self.messages.entry((interface.clone(), number));
                let message = entry.or_insert_with(|| self.journal.new_message(interface, number));
                sends.push((message.clone(), self.producer.send(message.clone())));
            }
        }
        sends
    }

    async fn accepted(&self, sends: Vec<(Message, Pending)>) -> Result<()> {
        for (message, pending) in sends {
            let reply = pending.accepted().await?;
            let accepted = InterfaceEvent::Accepted {
                message_id: message.message_id,
                sequence: reply.sequence.context("a reply lacks `sequence`")?,
                duplicate: reply.duplicate.unwrap_or_default(),
            };
            self.journal.record(&message.interface, accepted);
        }
        Ok(())
    }

    async fn send(&mut self, numbers: RangeInclusive<u64>) -> Result<()> {
        let sends = self.begin_sending(numbers);
        self.accepted(sends).await
    }

    async fn acknowledged(&self, sequence: u64) -> Result<()> {
        for interface in &self.interfaces {
            self.case.acknowledged(interface, sequence).await?;
        }
        Ok(())
    }

    /// Sends messages, and waits for their acknowledgment.
    async fn pass(&mut self, numbers: RangeInclusive<u64>) -> Result<()> {
        self.send(numbers.clone()).await?;
        self.acknowledged(*numbers.end()).await
    }

    async fn ordo(&self, arguments: &[&str]) -> Result<Vec<u8>> {
        let output = self.case.site.nodes.lock().await.ordo(arguments).await?;
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "ordo {arguments:?}: {errors}");
        Ok(output.stdout)
    }

    fn backups(&self) -> String {
        self.case
            .site
            .directory
            .join("backups")
            .display()
            .to_string()
    }

    async fn back_up(&self) -> Result<()> {
        self.ordo(&["backup", "create", "--unencrypted", "--to", &self.backups()])
            .await?;
        for interface in &self.interfaces {
            let sequence = BACKED_UP;
            let archived = InterfaceEvent::Archived { sequence };
            self.journal.record(interface, archived);
        }
        Ok(())
    }

    /// Kills the members, and starts the spare node from the backup.
    async fn destroy_and_restore(&self) -> Result<()> {
        let config = {
            let mut nodes = self.case.site.nodes.lock().await;
            let members = &mut nodes.nodes[..MEMBERS];
            members.iter_mut().try_for_each(|node| node.kill())?;
            nodes.nodes[MEMBERS].config.display().to_string()
        };
        let from = self.backups();
        let arguments = [
            "restore", "--config", &config, "--from", &from, "-o", "json",
        ];
        let loss = serde_json::from_slice(&self.ordo(&arguments).await?)?;
        self.journal
            .events
            .borrow_mut()
            .push(DrillEvent::Restored(loss));
        let mut nodes = self.case.site.nodes.lock().await;
        nodes.nodes[MEMBERS].start()?;
        nodes.leader().await;
        Ok(())
    }

    /// Records the holds, once each consumer has its grant and so has presented its position.
    async fn inspect(&self) -> Result<()> {
        for name in &self.interfaces {
            let granted = self.case.interface_when(name, "a grant", |interface| {
                !interface.destinations[0].holder.is_empty()
            });
            let interface = granted.await?;
            let inspected = InterfaceEvent::Inspected {
                last_sequence: interface.last_sequence,
                held: interface.ingest_held && interface.delivery_held,
                ahead: interface.destinations[0].ahead.map(|it| it.sequence),
            };
            self.journal.record(name, inspected);
        }
        Ok(())
    }

    async fn release(&self, event: InterfaceEvent) -> Result<()> {
        for interface in &self.interfaces {
            self.journal.record(interface, event.clone());
        }
        let request = ReleaseInterfacesRequest {
            prefix: self.case.prefix.clone(),
            ingest: event == InterfaceEvent::ReleasingIngest,
            delivery: event == InterfaceEvent::ReleasingDelivery,
            ..Default::default()
        };
        self.case.admin.release_interfaces(request).await?;
        Ok(())
    }

    /// Sends the message `number` while only the old cluster runs. It must wait for the new one.
    async fn revive_old_cluster(&mut self, number: u64) -> Result<()> {
        let site = &self.case.site;
        let mut nodes = site.nodes.lock().await;
        nodes.nodes[MEMBERS].kill()?;
        let members = &mut nodes.nodes[..MEMBERS];
        members.iter_mut().try_for_each(|node| node.start())?;
        let sends = self.begin_sending(number..=number);
        nodes.leader().await;
        tokio::time::sleep(TEMPTATION).await;
        let old = Cluster::builder().addresses(&site.addresses[..MEMBERS]);
        let old = old.credentials(nodes.credentials.clone()).build()?.admin();
        for name in &self.interfaces {
            let interface = old.get_interface(name).await?;
            require!(
                (interface.last_sequence, interface.watermark) == (DELIVERED + 1, DELIVERED),
                "old_incarnations_are_fenced",
                "the old cluster accepted a message or a report on {name}"
            );
        }
        nodes.nodes[MEMBERS].start()?;
        self.accepted(sends).await?;
        self.acknowledged(number).await
    }
}

impl Journal {
    fn record(&self, interface: &str, event: InterfaceEvent) {
        let event = DrillEvent::On(interface.into(), event);
        self.events.borrow_mut().push(event);
    }

    fn new_message(&self, interface: &str, number: u64) -> Message {
        let message = Message::new(interface, format!("message {number}"));
        let sent = InterfaceEvent::Sent {
            message_id: message.message_id,
            sender: "producer".into(),
            number,
            digest: Digest::of(booked(&message.payload).as_bytes()),
        };
        self.record(interface, sent);
        message
    }

    fn worked(&self, work: &Work) {
        let worked = InterfaceEvent::Worked {
            message_id: work.message_id,
            sequence: work.sequence,
            stage: STAGE.into(),
            key: work.idempotency_key,
        };
        self.record(&work.interface, worked);
    }

    fn worker(&self) -> impl FnMut(&Work) -> Result<Outcome> + use<> {
        let journal = self.clone();
        move |work| {
            journal.worked(work);
            Ok(Outcome::complete_with(booked(&work.contents.payload)))
        }
    }

    /// Stores a delivery unless it is a repeat. Sequences of different incarnations cannot be compared.
    fn store(&self, delivery: &Delivery) {
        let position = delivery.position;
        let mut positions = self.positions.borrow_mut();
        let is_repeat = positions.get(&delivery.interface).is_some_and(|last| {
            last.incarnation == position.incarnation && last.sequence >= position.sequence
        });
        if !is_repeat {
            positions.insert(delivery.interface.clone(), position);
        }
        let delivered = InterfaceEvent::Delivered {
            message_id: delivery.message_id,
            incarnation: position.incarnation,
            sequence: position.sequence,
            epoch: delivery.epoch,
            digest: Digest::of(delivery.contents.payload.as_bytes()),
            stored: !is_repeat,
        };
        self.record(&delivery.interface, delivered);
    }
}

/// The payload after the stage.
fn booked(payload: &str) -> String {
    format!("{payload} booked")
}
