//! The demo's simulated operator, who finds held orders and corrects them with the calls behind `ordo held` and
//! `ordo resolve`.

use std::time::Duration;

use anyhow::{Result, bail};
use ordo_client::proto::{Decision, Held, MessageEdit, ResolveKeyRequest, ResolveMessageRequest};
use ordo_client::{Admin, CallError};
use ordo_format::values::{key_text, shell_word};
use tokio::sync::watch;
use tokio::time::sleep;

use super::super::screen::Screen;
use super::messages::with_standard_code;

/// How long to wait for a hold to appear after the hospital has received its last reply.
const HOLD_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A simulated operator who corrects failed orders.
pub struct OnCallOperator<'a> {
    pub admin: &'a Admin,
    pub screen: &'a Screen,
    /// Number of messages that the gateway has replied to so far. Reaches `total` at the end of the run.
    pub answered: watch::Receiver<u64>,
    pub total: u64,
}

impl OnCallOperator<'_> {
    /// Waits until at least `behind` messages of the interface are held behind a failed order, and then corrects that
    /// order.
    pub async fn correct(&self, interface: &str, behind: u64) -> Result<()> {
        let too_late = async {
            // This wait fails only if the hospital stopped early, in which case the hospital reports its own error.
            let _ = self
                .answered
                .clone()
                .wait_for(|count| *count >= self.total)
                .await;
            sleep(HOLD_TIMEOUT).await;
        };
        tokio::select! {
            corrected = self.find_and_correct(interface, behind) => corrected,
            () = too_late => bail!("{interface} has a failed order, but no held message"),
        }
    }

    async fn find_and_correct(&self, interface: &str, behind: u64) -> Result<()> {
        let mut has_decided = false;
        loop {
            let held = self.admin.all_held(interface).await?;
            match held.into_iter().find(|held| held.behind >= behind) {
                Some(held) => match self.decide(&held).await {
                    // The leader was killed before it replied. Retrying is safe: a decision names the hold's turn or,
                    // for a key hold, its generation number, so it takes effect at most once.
                    Err(CallError::OutcomeUnknown(_)) => has_decided = true,
                    done => return Ok(done?),
                },
                None if has_decided => return Ok(()),
                None => {}
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn decide(&self, held: &Held) -> Result<(), CallError> {
        let Held {
            interface,
            sequence,
            reason,
            behind,
            ..
        } = held;
        self.screen.note("$ ordo held");
        let whose = if held.key.is_empty() {
            String::new()
        } else {
            format!(" of patient {}", key_text(&held.key))
        };
        self.screen.note(&format!(
            "{interface} #{sequence}: {reason}; {behind} messages{whose} are waiting behind it"
        ));
        let dead_letter = self.admin.get_dead_letter(interface, *sequence, "").await?;
        let edit = MessageEdit {
            payload: with_standard_code(&dead_letter.payload),
            headers: dead_letter.headers,
            from_original: false,
        };
        self.screen.note(&format!("$ {}", resolve_command(held)));
        let did = if held.key.is_empty() {
            self.edit_message(held, edit).await?
        } else {
            self.edit_key(held, edit).await?
        };
        self.screen.note(&did);
        Ok(())
    }

    async fn edit_message(&self, held: &Held, edit: MessageEdit) -> Result<String, CallError> {
        let request = ResolveMessageRequest {
            interface: held.interface.clone(),
            sequence: held.sequence,
            destination: String::new(),
            turn: held.turn,
            decision: Decision::Edit.into(),
            edit: Some(edit),
        };
        self.admin.resolve_message(request).await?;
        Ok(format!(
            "{} #{} is being retried in place with the new contents",
            held.interface, held.sequence
        ))
    }

    async fn edit_key(&self, held: &Held, edit: MessageEdit) -> Result<String, CallError> {
        let request = ResolveKeyRequest {
            interface: held.interface.clone(),
            key: held.key.clone(),
            generation: held.generation,
            decision: Decision::Edit.into(),
            edit: Some(edit),
            ..ResolveKeyRequest::default()
        };
        let answer = self.admin.resolve_key(request).await?;
        let first = answer.first_sequence;
        let entered = match answer.messages {
            0 => "no other messages were waiting".to_owned(),
            1 => format!("1 message was requeued at the tail as #{first}"),
            count => format!(
                "{count} messages were requeued at the tail in order, as #{first} to #{}",
                first + count - 1
            ),
        };
        Ok(format!(
            "{}: key {} is no longer held: #{} is being retried with the new contents; {entered}",
            held.interface,
            key_text(&held.key),
            held.sequence
        ))
    }
}

/// Formats the `ordo resolve` command that the demo shows for correcting a held message or key.
pub fn resolve_command(held: &Held) -> String {
    let decision = if held.key.is_empty() {
        format!("{} edit --turn {}", held.sequence, held.turn)
    } else {
        format!(
            "edit --key={} --generation {}",
            shell_word(&key_text(&held.key)),
            held.generation
        )
    };
    let interface = &held.interface;
    format!("ordo resolve {interface} {decision} --payload corrected.hl7")
}
