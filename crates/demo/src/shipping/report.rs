//! The shipping demo's final check: compares the carrier's records and the sent emails with the cluster's records.

use std::fmt::Write;

use anyhow::Result;
use ordo_cli_support::output::{self, Output};
use ordo_client::Uuid;
use ordo_client::proto::{DeadLetter, DeadLetterCause, Message, MessageEventKind, MessageStatus};
use ordo_format::Row;
use serde::Serialize;

use super::board::ShopOrder;
use super::carrier::{Books, Shipment};

/// The records collected at the end of the run, which are the input to the final check.
pub struct ShippingEvidence {
    /// The shop's orders, as the web page shows them.
    pub orders: Vec<ShopOrder>,
    /// The carrier's records of shipments and failed requests.
    pub books: Books,
    /// The (sequence, message id) of each notice whose email the SMTP server accepted, in sending order.
    pub mails: Vec<(u64, Uuid)>,
    /// The dead letters that the staff found during the run.
    pub dead_letters: Vec<DeadLetter>,
    /// The cluster's records of all messages of the interface `orders`.
    pub messages: Vec<Message>,
}

/// Final report of the shipping demo.
#[derive(Debug, Serialize)]
pub struct Report {
    clean: bool,
    orders: Vec<OrderRow>,
    /// Number of requests that the carrier failed with HTTP 500. Requests refused while it was closed are counted in
    /// `carrier_turned_away`.
    carrier_errors: u64,
    carrier_turned_away: u64,
    problems: Vec<String>,
}

#[derive(Debug, Serialize)]
struct OrderRow {
    order: u64,
    customer: String,
    /// Number of times that a worker disappeared, or let its lease expire, while processing the order.
    workers_lost: usize,
    /// Number of failed attempts in the order's history.
    retries: usize,
    /// Number of booking requests that the carrier received for the order.
    bookings: u64,
    /// The numbers of the shipments booked for the order. There must be exactly one.
    shipments: Vec<u64>,
    /// True if the order became a dead letter, as happens when it misses its deadline.
    overdue: bool,
    /// The positions of this order's emails among all sent emails, starting at 1. There must be exactly one.
    mails: Vec<usize>,
    /// Id of the order's shipping notice, which is also the part of the email's Message-ID before the `@`.
    notice: Option<Uuid>,
}

impl Row for OrderRow {
    const HEADINGS: &'static [&'static str] = &[
        ">order",
        "customer",
        ">packers lost",
        ">retries",
        ">booking requests",
        ">shipment",
        "overdue",
        ">mail",
    ];

    fn cells(&self) -> Vec<String> {
        vec![
            self.order.to_string(),
            self.customer.clone(),
            self.workers_lost.to_string(),
            self.retries.to_string(),
            self.bookings.to_string(),
            list(&self.shipments),
            if self.overdue { "yes" } else { "" }.to_owned(),
            list(&self.mails),
        ]
    }
}

fn list<T: ToString>(numbers: &[T]) -> String {
    let numbers: Vec<_> = numbers.iter().map(T::to_string).collect();
    numbers.join(", ")
}

impl ShippingEvidence {
    fn shipments(&self, order: Uuid) -> impl Iterator<Item = &Shipment> {
        let shipments = self.books.shipments.iter();
        shipments.filter(move |shipment| shipment.order == order)
    }

    /// Counts the events of these kinds in the histories of all messages whose origin is `order`, including redriven
    /// copies.
    fn events(&self, order: u64, kinds: &[MessageEventKind]) -> usize {
        let messages = self.messages.iter();
        let events = messages
            .filter(|message| message.origin == order)
            .flat_map(|message| &message.events);
        events.filter(|event| kinds.contains(&event.kind())).count()
    }

    fn row(&self, order: &ShopOrder) -> OrderRow {
        let lost = [MessageEventKind::Lost, MessageEventKind::TimedOut];
        let mails = (1..).zip(&self.mails);
        let mails = mails.filter(|(_, (_, id))| order.notice == Some(*id));
        let mut dead_letters = self.dead_letters.iter();
        OrderRow {
            order: order.sequence,
            customer: order.customer.name.clone(),
            workers_lost: self.events(order.sequence, &lost),
            retries: self.events(order.sequence, &[MessageEventKind::Retried]),
            bookings: self
                .shipments(order.id)
                .map(|shipment| shipment.requests)
                .sum(),
            shipments: self
                .shipments(order.id)
                .map(|shipment| shipment.number)
                .collect(),
            overdue: dead_letters.any(|dead_letter| dead_letter.origin == order.sequence),
            mails: mails.map(|(place, _)| place).collect(),
            notice: order.notice,
        }
    }

    /// Returns a description of each check that the order fails.
    fn problems(&self, order: &ShopOrder, row: &OrderRow) -> Vec<&'static str> {
        let has_left = self.shipments(order.id).all(|shipment| shipment.shipped);
        let was_lost = self.shipments(order.id).any(|shipment| shipment.lost);
        let mut messages = self.messages.iter();
        let is_delivered = messages.any(|message| {
            message.origin == order.sequence && message.status() == MessageStatus::Delivered
        });
        let wrong = [
            (row.shipments.len() != 1, "was not shipped exactly once"),
            (!has_left, "has a shipment that has not left"),
            (row.mails.len() != 1, "did not get exactly one email"),
            (
                was_lost && !row.overdue,
                "was lost but never became overdue",
            ),
            (!is_delivered, "is not completed"),
        ];
        let wrong = wrong.into_iter().filter(|(is_wrong, _)| *is_wrong);
        wrong.map(|(_, text)| text).collect()
    }
}

impl Report {
    /// Checks the collected records and builds the report.
    pub fn new(findings: ShippingEvidence) -> Self {
        let mut rows = Vec::new();
        let mut problems = Vec::new();
        for order in &findings.orders {
            let row = findings.row(order);
            let wrong = findings.problems(order, &row).into_iter();
            problems.extend(wrong.map(|text| format!("order #{} {text}", row.order)));
            rows.push(row);
        }
        let ShippingEvidence {
            books,
            mails,
            dead_letters,
            ..
        } = findings;
        if !mails.is_sorted_by(|one, next| one.0 < next.0) {
            problems.push("customers were not notified in shipment order".to_owned());
        }
        let retries: usize = rows.iter().map(|row| row.retries).sum();
        if retries as u64 > books.errors {
            problems.push(format!(
                "{retries} attempts were spent on {} errors of the carrier",
                books.errors
            ));
        }
        let others = dead_letters
            .iter()
            .filter(|dead_letter| dead_letter.cause() != DeadLetterCause::Deadline);
        problems.extend(
            others.map(|dead_letter| {
                format!("order #{}: {}", dead_letter.origin, dead_letter.reason)
            }),
        );
        rows.sort_unstable_by_key(|row| row.order);
        Self {
            clean: problems.is_empty(),
            orders: rows,
            carrier_errors: books.errors,
            carrier_turned_away: books.turned_away,
            problems,
        }
    }

    /// Returns true if every check passed.
    pub fn is_clean(&self) -> bool {
        self.clean
    }

    /// Prints the report.
    pub fn show(&self, output: Output) -> Result<()> {
        if output.is_json() {
            return output.json_line(self);
        }
        let mut text = format!(
            "\n{}\n\nBob's Post failed {} times, and refused {} requests while closed.\n",
            ordo_format::table(&self.orders),
            self.carrier_errors,
            self.carrier_turned_away
        );
        if self.clean {
            text.push_str(
                "Every order was shipped once and every customer notified once, in shipment order. The carrier's \
                 outage used up no attempts, and every overdue order was found and completed.",
            );
        } else {
            text.push_str("The check FAILED:");
            for problem in &self.problems {
                write!(text, "\n  {problem}")?;
            }
        }
        output::line(&text)
    }
}

#[cfg(test)]
mod tests {
    use super::super::board::{Customer, Progress};
    use super::*;

    /// What there is to find after a story with one order, which went well.
    fn findings() -> ShippingEvidence {
        let order = Uuid::from_u128(1);
        let notice = Uuid::from_u128(2);
        let customer = Customer {
            name: "Ada Byron".to_owned(),
            email: "ada@example.com".to_owned(),
        };
        let mut message = Message {
            sequence: 1,
            origin: 1,
            ..Default::default()
        };
        message.set_status(MessageStatus::Delivered);
        ShippingEvidence {
            orders: vec![ShopOrder {
                id: order,
                customer,
                sequence: 1,
                progress: Progress::Told,
                overdue: false,
                notice: Some(notice),
            }],
            books: Books {
                shipments: vec![Shipment {
                    number: 1,
                    order,
                    requests: 1,
                    labelled: true,
                    shipped: true,
                    lost: false,
                }],
                errors: 0,
                turned_away: 1,
            },
            mails: vec![(1, notice)],
            dead_letters: Vec::new(),
            messages: vec![message],
        }
    }

    #[test]
    fn what_went_wrong_is_found() {
        assert!(Report::new(findings()).is_clean());
        let spoil: [fn(&mut ShippingEvidence); 7] = [
            |found| found.mails.clear(),
            |found| found.mails.push((2, Uuid::from_u128(2))),
            |found| found.mails.insert(0, (2, Uuid::from_u128(3))),
            |found| found.books.shipments.clear(),
            |found| found.books.shipments[0].shipped = false,
            |found| found.books.shipments[0].lost = true,
            |found| found.messages.clear(),
        ];
        for (at, spoil) in spoil.into_iter().enumerate() {
            let mut found = findings();
            spoil(&mut found);
            assert!(!Report::new(found).is_clean(), "{at}");
        }
    }
}
