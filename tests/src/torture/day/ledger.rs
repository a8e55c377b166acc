//! The test's own record of what the wards sent and what the laboratories filed.

use super::LABORATORIES;
use crate::mllp::field;
use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use ordo_client::proto::MessageEventKind;
use ordo_client::{Admin, MessageSelector};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The segment that the stage `enrich` adds.
pub const ENRICHMENT: &str = "NTE|1||enriched\r";
/// The code of a valid test, of one that the stage `validate` rejects, and of one that laboratories reject.
pub const VALID: &str = "GLU";
pub const MALFORMED: &str = "MALFORMED";
pub const UNKNOWN: &str = "UNKNOWN";

#[derive(Clone, Copy, Debug)]
pub struct Order {
    pub ward: u32,
    pub patient: u64,
    pub laboratory: &'static str,
    /// ORC-1.
    pub action: &'static str,
    pub test: &'static str,
}

impl Order {
    fn is_valid(&self) -> bool {
        self.test == VALID
    }

    fn text(&self, id: usize) -> String {
        let Self {
            ward,
            patient,
            laboratory,
            action,
            test,
        } = self;
        format!(
            "MSH|^~\\&|HIS|{ward}|LIS|{laboratory}|20260105080000||ORM^O01|{id}|P|2.5\r\
             PID|1||{patient}||SYNTHETIC^PATIENT\rORC|{action}|{patient}\rOBR|1|{patient}||{test}\r"
        )
    }
}

#[derive(Clone, Default)]
struct Entries {
    /// An order's index is its control id.
    sent: Vec<Order>,
    /// With the laboratory, in the order of filing.
    filed: Vec<(&'static str, Bytes)>,
    /// The numbers of malformed orders whose senders were told so, and were not.
    told: usize,
    untold: usize,
}

#[derive(Clone, Default)]
pub struct Ledger(Arc<Mutex<Entries>>);

impl Ledger {
    /// Records an order, and returns its message.
    pub fn send(&self, order: Order) -> Bytes {
        let sent = &mut self.0.lock().sent;
        sent.push(order);
        order.text(sent.len() - 1).into()
    }

    /// Records the reply to an order. Only a malformed one may be refused, and only with the worker's reason.
    pub fn answer(&self, order: &Order, refusal: Option<&str>) -> Result<()> {
        let mut entries = self.0.lock();
        match (order.test, refusal) {
            (MALFORMED, Some("rejected: the test code is malformed")) => entries.told += 1,
            (MALFORMED, None) => entries.untold += 1,
            (_, None) => {}
            (_, Some(text)) => bail!("{order:?} was refused: {text}"),
        }
        Ok(())
    }

    /// Checks that every malformed order so far was refused to its sender, and returns their number.
    pub fn check_told(&self) -> Result<usize> {
        let Entries { told, untold, .. } = *self.0.lock();
        ensure!(untold == 0, "{untold} malformed orders were accepted");
        Ok(told)
    }

    /// Returns the number of malformed orders whose senders got an acceptance.
    pub fn untold(&self) -> usize {
        self.0.lock().untold
    }

    pub fn file(&self, laboratory: &'static str, message: Bytes) {
        self.0.lock().filed.push((laboratory, message));
    }

    pub fn sent(&self) -> usize {
        self.0.lock().sent.len()
    }

    /// Checks that the valid ones among the first `count` orders are filed.
    pub fn check_filed(&self, count: usize) -> Result<()> {
        let entries = self.0.lock();
        let filed: BTreeSet<usize> = entries
            .filed
            .iter()
            .filter_map(|(_, message)| id_of(message))
            .collect();
        let missing: Vec<(usize, &Order)> = entries.sent[..count]
            .iter()
            .enumerate()
            .filter(|(id, order)| order.is_valid() && !filed.contains(id))
            .collect();
        ensure!(
            missing.is_empty(),
            "{} orders are not filed, such as {:?}",
            missing.len(),
            &missing[..missing.len().min(5)]
        );
        Ok(())
    }

    /// Checks that each laboratory filed only its valid orders, enriched, in order for each patient, and once unless the
    /// cluster has marked a repeat.
    pub async fn check(&self, admin: &Admin) -> Result<()> {
        let Entries {
            sent,
            filed,
            told,
            untold,
        } = self.0.lock().clone();
        let mut latest: BTreeMap<u64, usize> = BTreeMap::new();
        let mut repeats: usize = 0;
        for (laboratory, message) in &filed {
            let id = id_of(message).filter(|id| *id < sent.len());
            let id = id.with_context(|| format!("nobody has sent {message:?}"))?;
            let order = &sent[id];
            ensure!(
                order.is_valid()
                    && order.laboratory == *laboratory
                    && *message == order.text(id) + ENRICHMENT,
                "{laboratory} filed {message:?} for {order:?}"
            );
            let before = latest.insert(order.patient, id);
            ensure!(
                before <= Some(id),
                "{order:?} was filed after a later order of its patient"
            );
            if before == Some(id) {
                ensure!(
                    is_marked(admin, order, id).await?,
                    "{order:?} was filed twice without a mark"
                );
                repeats += 1;
            }
        }
        for laboratory in LABORATORIES {
            let count = filed.iter().filter(|entry| entry.0 == laboratory).count();
            ensure!(count > 0, "{laboratory} filed nothing");
            println!("{laboratory} filed {count} orders");
        }
        let kept_back = sent.iter().filter(|order| !order.is_valid()).count();
        println!("{repeats} were marked repeats; {kept_back} invalid orders were kept back");
        println!("{told} malformed orders were refused to their senders, and {untold} accepted");
        Ok(())
    }
}

fn id_of(message: &[u8]) -> Option<usize> {
    field(message, "MSH", 10).parse().ok()
}

/// Returns true if the order's history says that it may have arrived twice.
async fn is_marked(admin: &Admin, order: &Order, id: usize) -> Result<bool> {
    let interface = format!("in/{}", order.ward);
    for sequence in 1..=admin.get_interface(&interface).await?.last_sequence {
        let message = admin
            .get_message(&interface, MessageSelector::Sequence(sequence))
            .await?;
        if message
            .headers
            .iter()
            .any(|header| header.name == "MSH-10" && header.value == id.to_string())
            && message
                .events
                .iter()
                .any(|event| event.kind() == MessageEventKind::DeliveryRepeated)
        {
            return Ok(true);
        }
    }
    Ok(false)
}
