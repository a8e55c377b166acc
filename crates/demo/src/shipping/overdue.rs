//! The shop's simulated staff, who act as the operator for failed orders.

use std::time::Duration;

use anyhow::{Context, Result};
use axum::http::Method;
use ordo_client::Admin;
use ordo_client::proto::{DeadLetter, DeadLetterCause, Decision, ResolveKeyRequest};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::sleep;

use super::super::screen::Screen;
use super::ORDERS;
use super::carrier::Shipment;
use super::json_client::JsonClient;
use super::stages::SHIPMENT;

/// Polls for failed orders and retries their held keys. For an order that missed its deadline, first asks the carrier
/// to search for the parcel.
pub struct Staff<'a> {
    admin: Admin,
    carrier: &'a JsonClient,
    day: Duration,
    screen: &'a Screen,
    /// The dead letters found so far, for the final report.
    dead_letters: Mutex<Vec<DeadLetter>>,
}

impl<'a> Staff<'a> {
    /// Creates the staff. Nothing happens until `work` is called.
    pub fn new(admin: Admin, carrier: &'a JsonClient, day: Duration, screen: &'a Screen) -> Self {
        Self {
            admin,
            carrier,
            day,
            screen,
            dead_letters: Mutex::default(),
        }
    }

    /// Returns the dead letters found so far, without duplicates.
    pub fn dead_letters(&self) -> MutexGuard<'_, Vec<DeadLetter>> {
        self.dead_letters.lock()
    }

    /// Polls for dead letters and resolves them, until the future is dropped.
    pub async fn work(&self) -> Result<()> {
        loop {
            sleep(self.day / 2).await;
            // The call fails while there is no leader, so try again at the next poll. That poll also shows whether a
            // redrive that got no response took effect.
            let Ok(page) = self.admin.list_dead_letters(ORDERS, 0, 0).await else {
                continue;
            };
            let idle = page.dead_letters.into_iter();
            for dead_letter in idle.filter(|dead_letter| dead_letter.redriven_as == 0) {
                if let Err(error) = self.resolve_dead_letter(dead_letter).await {
                    tracing::info!(%error, "a dead letter could not be redriven; retrying at the next poll");
                }
            }
        }
    }

    async fn resolve_dead_letter(&self, dead_letter: DeadLetter) -> Result<()> {
        let sequence = dead_letter.sequence;
        let mut holds = self.admin.all_held(ORDERS).await?.into_iter();
        // The dead letter's key is held only once all earlier orders are released. Until then, wait for a later poll.
        let Some(held) = holds.find(|held| held.sequence == sequence) else {
            return Ok(());
        };
        let origin = dead_letter.origin;
        let reason = dead_letter.reason.clone();
        let is_late = dead_letter.cause() == DeadLetterCause::Deadline;
        {
            let mut dead_letters = self.dead_letters();
            if dead_letters.iter().all(|known| known.sequence != sequence) {
                dead_letters.push(dead_letter);
            }
        }
        let mut found = String::new();
        if is_late {
            let dead_letter = self.admin.get_dead_letter(ORDERS, sequence, "").await?;
            let mut headers = dead_letter.headers.into_iter();
            let number = headers.find(|header| header.name == SHIPMENT);
            let number = number.context("it has no shipment")?.value;
            let path = format!("/shipments/{number}/search");
            let search = self
                .carrier
                .call_with_retries::<Shipment>(Method::POST, &path, None);
            search.await?;
            found = format!("Bob's Post has found its parcel {number}, and ");
        }
        let request = ResolveKeyRequest {
            interface: held.interface,
            key: held.key,
            generation: held.generation,
            decision: Decision::Retry.into(),
            ..ResolveKeyRequest::default()
        };
        let redriven = self.admin.resolve_key(request).await?.first_sequence;
        self.screen.note(&format!(
            "order #{origin}: {reason}; {found}it is redriven as #{redriven}"
        ));
        Ok(())
    }
}
