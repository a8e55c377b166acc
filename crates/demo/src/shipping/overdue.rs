//! The shop's staff: it looks after orders that have failed.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result};
use axum::http::Method;
use ordo_client::Admin;
use ordo_client::proto::{DeadLetter, DeadLetterCause, Decision, ResolveKeyRequest};
use tokio::time::sleep;

use super::super::screen::Screen;
use super::ORDERS;
use super::carrier::Shipment;
use super::json_client::JsonClient;
use super::stages::SHIPMENT;

/// Finds dead letters, has the carrier search for the parcels of those whose deadline has passed, and retries their keys.
pub struct Staff<'a> {
    admin: Admin,
    carrier: &'a JsonClient,
    day: Duration,
    screen: &'a Screen,
    /// What it has found so far.
    dead_letters: Mutex<Vec<DeadLetter>>,
}

impl<'a> Staff<'a> {
    /// Creates staff that has found nothing yet.
    pub fn new(admin: Admin, carrier: &'a JsonClient, day: Duration, screen: &'a Screen) -> Self {
        Self {
            admin,
            carrier,
            day,
            screen,
            dead_letters: Mutex::default(),
        }
    }

    /// The dead letters that were found, each once.
    pub fn dead_letters(&self) -> MutexGuard<'_, Vec<DeadLetter>> {
        self.dead_letters
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Works for as long as it is polled.
    pub async fn work(&self) -> Result<()> {
        loop {
            sleep(self.day / 2).await;
            // Without a leader there is no answer; the next look will have one. It also shows what became of a redrive
            // that was not answered.
            let Ok(page) = self.admin.list_dead_letters(ORDERS, 0, 0).await else {
                continue;
            };
            let idle = page.dead_letters.into_iter();
            for dead_letter in idle.filter(|dead_letter| dead_letter.redriven_as == 0) {
                if let Err(error) = self.look_after(dead_letter).await {
                    tracing::info!(%error, "a dead letter could not be redriven; retrying at the next poll");
                }
            }
        }
    }

    async fn look_after(&self, dead_letter: DeadLetter) -> Result<()> {
        let sequence = dead_letter.sequence;
        let mut holds = self.admin.all_held(ORDERS).await?.into_iter();
        // Its key is held once the orders before it are released.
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
            let search = self.carrier.insist::<Shipment>(Method::POST, &path, None);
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
