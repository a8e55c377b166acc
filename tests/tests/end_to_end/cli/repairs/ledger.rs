//! What the receivers may get, from what was sent, decided and announced. It knows nothing of copies or sequences.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub const DESTINATIONS: [&str; 2] = ["lis", "archive"];

/// A payload.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Order {
    pub number: usize,
    pub patient: u8,
    pub is_cancellation: bool,
    /// When an operator edited it and when the stage mapped it, by the ledger's clock; 0 for never.
    pub edited_at: u64,
    pub mapped_at: u64,
    pub is_wrong: bool,
    /// The digits of the other stages that it has passed, in order.
    pub marks: u32,
}

/// What a receiver is to get next of an order.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Due {
    /// The original, mapped at this time or later.
    Original(u64),
    /// The edit of this time.
    Edit(u64),
    /// What it has received before.
    Repeat(Order),
}

/// An order at a destination.
#[derive(Debug, Default)]
pub struct Account {
    pub due: Option<Due>,
    pub is_withdrawn: bool,
    edited_before_repair: u64,
    /// The time of the edit that is in force; 0 for none.
    pub edited_at: u64,
    /// The sequence that its receiver has rejected after the delivery.
    pub rejected: Option<u64>,
    /// What a preview has let it pass: so many of the first receipts, or of the first orders.
    pub passes_receipts: usize,
    pub passes_orders: usize,
}

#[derive(Clone, Copy, Debug)]
pub struct Receipt {
    pub order: Order,
    pub destination: &'static str,
    pub sequence: u64,
    pub epoch: u64,
}

#[derive(Default)]
pub struct Ledger {
    pub orders: Vec<Order>,
    pub accounts: BTreeMap<(usize, &'static str), Account>,
    pub receipts: Vec<Receipt>,
    pub is_mapping_wrong: bool,
    /// The times of the edits that were made in a stage.
    pub staged_edits: Vec<u64>,
    clock: u64,
}

impl Ledger {
    pub fn tick(&mut self) -> u64 {
        self.clock += 1;
        self.clock
    }

    pub fn account(&mut self, order: usize, destination: &'static str) -> &mut Account {
        self.accounts.entry((order, destination)).or_default()
    }

    /// The version of an order that a receiver got last.
    pub fn newest(&self, order: usize, destination: &str) -> Option<Order> {
        let all = self
            .receipts
            .iter()
            .filter(|it| (it.order.number, it.destination) == (order, destination));
        all.map(|it| it.order).next_back()
    }

    /// The orders that a receiver has, and that come after one of these about the same patient.
    pub fn later(&self, orders: &[usize], destination: &str) -> Vec<usize> {
        let follows = |it: &&Order| {
            orders
                .iter()
                .any(|first| *first < it.number && self.orders[*first].patient == it.patient)
        };
        let later = self.orders.iter().filter(follows).map(|it| it.number);
        later
            .filter(|it| self.newest(*it, destination).is_some())
            .collect()
    }

    /// Notes what a preview has announced. Unless the operator has named it, that must undo no decision.
    pub fn announce(&mut self, order: usize, destination: &'static str, due: Due, is_named: bool) {
        let receipts = self.receipts.len();
        let is_original = matches!(due, Due::Original(_));
        let edited_at = self.account(order, destination).edited_at;
        let keeps_edit = is_original && self.staged_edits.contains(&edited_at);
        let account = self.account(order, destination);
        assert!(
            is_named || !account.is_withdrawn,
            "order {order} is revived for {destination}"
        );
        assert!(
            is_named || !is_original || edited_at == 0 || keeps_edit,
            "the edit of order {order} is undone for {destination}"
        );
        assert!(
            is_original || account.due.is_none(),
            "order {order} is doubled for {destination}"
        );
        account.change(if keeps_edit {
            Due::Edit(edited_at)
        } else {
            due
        });
        account.edited_before_repair = edited_at;
        account.passes_receipts = receipts;
        account.passes_orders = 0;
    }

    /// Giving up a copy leaves the order as it was before that. A discard also gives up an order that never arrived.
    pub fn withdraw(
        &mut self,
        order: usize,
        destination: &'static str,
        is_copy: bool,
        is_discard: bool,
    ) {
        let delivered = self.newest(order, destination);
        let account = self.account(order, destination);
        if account.due.take().is_none() {
            return;
        }
        if !is_copy || is_discard && delivered.is_none() {
            account.is_withdrawn = true;
        } else {
            account.edited_at =
                delivered.map_or(account.edited_before_repair, |order| order.edited_at);
        }
    }

    pub fn receive(&mut self, receipt: Receipt) {
        let Receipt {
            order, destination, ..
        } = receipt;
        let account = self
            .accounts
            .entry((order.number, destination))
            .or_default();
        let is_due = match account.due {
            None => false,
            Some(Due::Original(at)) => order.edited_at == 0 && order.mapped_at >= at,
            Some(Due::Edit(at)) => order.edited_at == at,
            Some(Due::Repeat(same)) => order == same,
        };
        assert!(is_due, "not announced: {receipt:?}, with {account:?}");
        let passed = self.receipts[account.passes_receipts..].iter().find(|it| {
            (it.destination, it.order.patient) == (destination, order.patient)
                && it.order.number > order.number
                && it.order.number >= account.passes_orders
        });
        assert!(
            passed.is_none(),
            "no preview counted that {receipt:?} comes after {passed:?}"
        );
        account.due = None;
        account.edited_at = order.edited_at;
        account.rejected = None;
        self.receipts.push(receipt);
    }
}

impl Account {
    pub fn change(&mut self, due: Due) {
        self.due = Some(due);
        self.is_withdrawn = false;
        self.edited_at = match due {
            Due::Original(_) => 0,
            Due::Edit(at) => at,
            Due::Repeat(order) => order.edited_at,
        };
    }
}
