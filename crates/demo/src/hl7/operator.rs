//! The operator on duty: finds what waits for a decision, and corrects it, as `ordo held` and `ordo resolve` would do it.

use std::time::Duration;

use anyhow::{Result, bail};
use ordo_client::proto::{Decision, Held, MessageEdit, ResolveKeyRequest, ResolveMessageRequest};
use ordo_client::{Admin, CallError};
use ordo_format::values::{key_text, shell_word};
use tokio::sync::watch;
use tokio::time::sleep;

use super::super::screen::Screen;
use super::messages::completed;

/// Time after the last answer to the hospital by which everything is held that ever will be.
const PATIENCE: Duration = Duration::from_secs(60);
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// Decides about orders that failed.
pub struct Operator<'a> {
    pub admin: &'a Admin,
    pub screen: &'a Screen,
    /// Number of answered messages so far; `total` is the final number.
    pub answered: watch::Receiver<u64>,
    pub total: u64,
}

impl Operator<'_> {
    /// Waits until at least `behind` messages of an interface wait behind one that failed, and corrects that one.
    pub async fn correct(&self, interface: &str, behind: u64) -> Result<()> {
        let too_late = async {
            // The hospital ends early only with an error of its own.
            let _ = self
                .answered
                .clone()
                .wait_for(|count| *count >= self.total)
                .await;
            sleep(PATIENCE).await;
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
                    // The leader was killed before it answered. A decision names what it is about, so it counts once,
                    // however often it is made.
                    Err(CallError::OutcomeUnknown(_)) => has_decided = true,
                    done => return Ok(done?),
                },
                None if has_decided => return Ok(()),
                None => {}
            }
            sleep(LOOK_EVERY).await;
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
            payload: completed(&dead_letter.payload),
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
            destination: String::new(),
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

/// The `ordo resolve` command that the demo shows for correcting a held message or key.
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
