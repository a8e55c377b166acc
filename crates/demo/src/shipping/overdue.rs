//! The shop's staff: it looks after orders that have failed.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result};
use axum::http::Method;
use ordo_client::Admin;
use ordo_client::proto::{DeadLetter, DeadLetterCause};
use tokio::time::sleep;

use super::super::screen::Screen;
use super::ORDERS;
use super::carrier::Shipment;
use super::json_client::JsonClient;
use super::stages::SHIPMENT;

/// Finds dead letters, has the carrier search for the parcels of those whose deadline has passed, and redrives them.
pub struct Staff<'a> {
    admin: Admin,
    carrier: &'a JsonClient,
    day: Duration,
    screen: &'a Screen,
    /// What it has found so far.
    letters: Mutex<Vec<DeadLetter>>,
}

impl<'a> Staff<'a> {
    /// Creates staff that has found nothing yet.
    pub fn new(admin: Admin, carrier: &'a JsonClient, day: Duration, screen: &'a Screen) -> Self {
        Self {
            admin,
            carrier,
            day,
            screen,
            letters: Mutex::default(),
        }
    }

    /// The dead letters that were found, each once.
    pub fn letters(&self) -> MutexGuard<'_, Vec<DeadLetter>> {
        self.letters.lock().unwrap_or_else(PoisonError::into_inner)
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
            for letter in idle.filter(|letter| letter.redriven_as == 0) {
                if let Err(error) = self.look_after(letter).await {
                    tracing::info!(%error, "a dead letter could not be redriven; retrying at the next poll");
                }
            }
        }
    }

    async fn look_after(&self, letter: DeadLetter) -> Result<()> {
        let (sequence, origin, reason) = (letter.sequence, letter.origin, letter.reason.clone());
        let is_late = letter.cause() == DeadLetterCause::Deadline;
        {
            let mut letters = self.letters();
            if letters.iter().all(|known| known.sequence != sequence) {
                letters.push(letter);
            }
        }
        let mut found = String::new();
        if is_late {
            let letter = self.admin.get_dead_letter(ORDERS, sequence, "").await?;
            let mut headers = letter.headers.into_iter();
            let number = headers.find(|header| header.name == SHIPMENT);
            let number = number.context("it has no shipment")?.value;
            let path = format!("/shipments/{number}/search");
            let search = self.carrier.insist::<Shipment>(Method::POST, &path, None);
            search.await?;
            found = format!("Bob's Post has found its parcel {number}, and ");
        }
        let redriven = self.admin.redrive_dead_letter(ORDERS, sequence, "", false);
        let redriven = redriven.await?.sequence;
        self.screen.note(&format!(
            "order #{origin}: {reason}; {found}it is redriven as #{redriven}"
        ));
        Ok(())
    }
}
