//! The repair test's simulated operator, who repairs each incident and then interferes with the repair at random. An
//! order is exempted from the test's final comparison only if Ordo reported a difference or warning for it, or a call's
//! outcome is unknown.

use super::ledger::{DESTINATIONS, InjectedStageFault, Order, PATIENTS};
use super::ward::{KEPT_HOURS, POLL, Ward, retry_until_ok};
use super::{ACCEPTED, EXPIRED, REPAIRED_AGAIN, RepairJournal};
use ordo_client::proto::end_repair_request::Decision;
use ordo_client::proto::{
    CancelMessageRequest, DeadLetter, EndRepairRequest, Interface, InterfaceRepair,
    ListProblemsRequest, ListRepairsRequest, Message, RedriveDeadLetterRequest, RepairKind,
    RepairMessagesRequest, RepairMessagesResponse, RepairReason, RepairSelection,
    ResendMessagesRequest, ResolveKeyRequest,
};
use ordo_client::{CallError, MessageSelector, proto};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use std::time::Duration;
use tokio::time::sleep;

const FAULTS_OF_COPIES: [InjectedStageFault; 5] = [
    InjectedStageFault::Fails,
    InjectedStageFault::Fails,
    InjectedStageFault::Filters,
    InjectedStageFault::Reroutes,
    InjectedStageFault::Rekeys,
];

pub(super) struct Analyst<'a> {
    ward: &'a Ward,
    rng: StdRng,
    hour: Duration,
    journal: &'a dyn RepairJournal,
    /// The number of repairs confirmed so far, from which repair ids and edit numbers are derived.
    actions: u32,
}

impl<'a> Analyst<'a> {
    pub(super) fn new(
        ward: &'a Ward,
        seed: u64,
        hour: Duration,
        journal: &'a dyn RepairJournal,
    ) -> Self {
        Self {
            ward,
            rng: StdRng::seed_from_u64(seed),
            hour,
            journal,
            actions: 0,
        }
    }

    /// Injects one incident, repairs it, and returns once the status has no problem and no message is waiting.
    pub(super) async fn handle_incident(&mut self) -> Result<(), String> {
        let Ward { admin, name, .. } = self.ward;
        let first = self.ward.ledger().orders.len();
        let suspects = first..first + self.rng.random_range(3..9);
        let held_from = self.rng.random_range(first..suspects.end + 2);
        let mut origins = Vec::new();
        for number in suspects.clone() {
            if number == held_from {
                retry_until_ok(async || admin.hold_delivery(name, "", "incident").await).await;
                self.journal.line("held".to_owned());
            }
            let fault = if self.rng.random_bool(0.7) {
                InjectedStageFault::Maps
            } else {
                self.pick(&FAULTS_OF_COPIES)
            };
            self.ward.ledger().faults.insert(number, (fault, false));
            origins.push(self.send().await?);
        }
        self.ward.ledger().suspects = suspects;
        if self.rng.random_bool(0.8) {
            self.until_released().await;
        }
        self.deploy_bad_fix();
        for _ in 0..self.rng.random_range(0..4) {
            self.send().await?;
        }
        self.perhaps_wait_for_expiry().await;
        while !self
            .repair(self.request(RepairKind::Reprocess, origins.clone()))
            .await
        {
            sleep(POLL).await;
        }
        for _ in 0..self.rng.random_range(0..8) {
            if self.rng.random_bool(0.8) {
                self.until_released().await;
            }
            self.meddle().await?;
        }
        self.ward.ledger().faults.clear();
        retry_until_ok(async || {
            admin
                .end_delivery_hold_for(name, "", None, "incident")
                .await
        })
        .await;
        self.journal.line("fixed and resumed".to_owned());
        self.perhaps_wait_for_expiry().await;
        while !self.is_all_well().await {
            self.decide_about_differences().await;
            self.redrive().await;
            sleep(POLL).await;
        }
        Ok(())
    }

    /// Replaces the stage's faults with new ones that affect only copies, as a flawed fix would. An order never gets
    /// the same fault again, unless that fault is `Fails`, because Ordo would see no difference to report.
    fn deploy_bad_fix(&mut self) {
        let earlier = std::mem::take(&mut self.ward.ledger().faults);
        for (number, (fault, _)) in &earlier {
            if self.rng.random_bool(0.3) {
                let next = if *fault == InjectedStageFault::Maps {
                    self.pick(&FAULTS_OF_COPIES)
                } else {
                    InjectedStageFault::Fails
                };
                self.ward.ledger().faults.insert(*number, (next, true));
            }
        }
        self.journal.line(format!(
            "faults {earlier:?}, then {:?}",
            self.ward.ledger().faults
        ));
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.rng.random_range(0..choices.len())]
    }

    async fn send(&mut self) -> Result<u64, String> {
        let order = Order {
            number: self.ward.ledger().orders.len(),
            patient: self.rng.random_range(0..PATIENTS),
            ..Order::default()
        };
        let origin = self.ward.send(order).await?;
        self.journal.line(format!("#{origin} is {order:?}"));
        Ok(origin)
    }

    async fn perhaps_wait_for_expiry(&mut self) {
        if self.rng.random_bool(0.12) {
            self.journal.line("a day passes".to_owned());
            sleep(self.hour * self.rng.random_range(KEPT_HOURS - 2..KEPT_HOURS + 5)).await;
        }
    }

    async fn interface(&self) -> Interface {
        retry_until_ok(async || self.ward.admin.get_interface(&self.ward.name).await).await
    }

    async fn until_released(&self) {
        let last = self.interface().await.last_sequence;
        while self.interface().await.watermark < last {
            sleep(POLL).await;
        }
    }

    async fn is_all_well(&self) -> bool {
        let interface = self.interface().await;
        let request = ListProblemsRequest {
            prefix: self.ward.name.clone(),
            ..Default::default()
        };
        interface.dead_letters == 0
            && interface
                .destinations
                .iter()
                .all(|state| state.checkpoint == interface.last_sequence)
            && retry_until_ok(async || self.ward.admin.list_problems(request.clone()).await)
                .await
                .total
                == 0
    }

    async fn message(&self, sequence: u64) -> Option<Message> {
        self.ward
            .admin
            .get_message(&self.ward.name, MessageSelector::Sequence(sequence))
            .await
            .ok()
    }

    async fn meddle(&mut self) -> Result<(), String> {
        let last = self.interface().await.last_sequence;
        let sequence = self.rng.random_range(last.saturating_sub(12).max(1)..=last);
        let destination = self.pick(&DESTINATIONS);
        let Some(message) = self.message(sequence).await else {
            return Ok(());
        };
        let Some(order) = self.ward.ledger().order_at(message.origin) else {
            return Ok(());
        };
        let resend = RepairMessagesRequest {
            destinations: vec![destination.to_owned()],
            selection: RepairSelection::Named.into(),
            ..self.request(RepairKind::Resend, vec![sequence])
        };
        match self.rng.random_range(0..12) {
            0 => drop(self.send().await?),
            1..4 if message.resend_of > 0 => {
                self.ward
                    .ledger()
                    .edits
                    .retain(|(number, _), _| *number != order.number);
                let destination = self.pick(&["", destination, destination]).to_owned();
                let request = CancelMessageRequest {
                    interface: self.ward.name.clone(),
                    sequence,
                    destination: destination.clone(),
                    ..Default::default()
                };
                let result = self.ward.admin.cancel_message(request).await;
                self.journal.line(format!(
                    "cancel #{sequence} {destination}: {}",
                    result.is_ok()
                ));
            }
            4 | 5 if order.route().contains(&destination) => {
                self.edit(
                    order,
                    RepairMessagesRequest {
                        kind: RepairKind::Edit.into(),
                        ..resend
                    },
                )
                .await
            }
            6 => drop(self.repair(resend).await),
            7 => {
                if self.accept_plain_form(resend).await {
                    let request = ResendMessagesRequest {
                        interface: self.ward.name.clone(),
                        destination: destination.to_owned(),
                        from_sequence: sequence,
                        through_sequence: sequence,
                        out_of_order: true,
                        ..Default::default()
                    };
                    let result = self.ward.admin.resend_messages(request).await;
                    self.after_plain_form(
                        message.origin,
                        result.map(|response| response.is_order_unknown),
                    );
                }
            }
            8 | 9 => self.redrive().await,
            10 => self.decide_about_differences().await,
            _ => drop(self.ward.ledger().faults.remove(&order.number)),
        }
        Ok(())
    }

    async fn edit(&mut self, order: Order, request: RepairMessagesRequest) {
        let edit = self.actions + 1;
        let request = RepairMessagesRequest {
            payload: Order { edit, ..order }.payload().into(),
            key: order.key().into(),
            ..request
        };
        let Some(preview) = self
            .preview(&request)
            .await
            .filter(|preview| preview.messages > 0)
        else {
            return;
        };
        if self.confirm(request, &preview).await {
            for counts in preview
                .destinations
                .into_iter()
                .filter(|counts| counts.messages > 0)
            {
                self.ward
                    .ledger()
                    .edits
                    .insert((order.number, counts.name), edit);
            }
        }
    }

    async fn redrive(&mut self) {
        let Ward { admin, name, .. } = self.ward;
        let mut dead_letters = retry_until_ok(async || admin.list_dead_letters(name, 0, 0).await)
            .await
            .dead_letters;
        dead_letters.retain(|dead_letter| dead_letter.redriven_as == 0 && !dead_letter.parked);
        let Some(&DeadLetter {
            sequence, origin, ..
        }) = dead_letters.choose(&mut self.rng)
        else {
            // No dead letter is left, but a key hold can outlive its failed message if that was cancelled or replaced.
            // End such holds.
            for held in admin.all_held(name).await.unwrap_or_default() {
                let request = ResolveKeyRequest {
                    interface: name.clone(),
                    generation: held.generation,
                    decision: proto::Decision::Skip.into(),
                    ..Default::default()
                };
                self.journal.line(format!(
                    "end the hold of #{}: {:?}",
                    held.sequence,
                    admin.resolve_key(request).await
                ));
            }
            return;
        };
        let request = RepairMessagesRequest {
            dead_letter_places: vec![0],
            selection: RepairSelection::Named.into(),
            ..self.request(RepairKind::Redrive, vec![sequence])
        };
        let order = self.ward.ledger().order_at(origin);
        match (self.rng.random_range(0..6), order) {
            (0, Some(order)) => {
                self.edit(
                    order,
                    RepairMessagesRequest {
                        has_contents: true,
                        ..request
                    },
                )
                .await
            }
            (1, _) => drop(
                self.repair(RepairMessagesRequest {
                    from_original: true,
                    ..request
                })
                .await,
            ),
            (2, _) => {
                if self.accept_plain_form(request).await {
                    let request = RedriveDeadLetterRequest {
                        interface: name.clone(),
                        sequence,
                        out_of_order: true,
                        ..Default::default()
                    };
                    let result = admin.redrive_dead_letter_with(request).await;
                    self.after_plain_form(origin, result.map(|response| response.is_order_unknown));
                }
            }
            _ => drop(self.repair(request).await),
        }
    }

    async fn decide_about_differences(&mut self) {
        let Ward { admin, name, .. } = self.ward;
        let listed = admin
            .list_repairs(ListRepairsRequest {
                prefix: name.clone(),
                ..Default::default()
            })
            .await;
        let InterfaceRepair {
            differences,
            revision,
            ..
        } = listed
            .unwrap_or_default()
            .interfaces
            .pop()
            .unwrap_or_default();
        if differences.is_empty() {
            return;
        }
        self.journal.line(format!("{differences:?}"));
        if self.rng.random_bool(0.7) {
            let copies = differences
                .iter()
                .filter(|difference| difference.origin > 0)
                .map(|difference| difference.sequence);
            if self
                .repair(RepairMessagesRequest {
                    selection: RepairSelection::Differing.into(),
                    ..self.request(RepairKind::Reprocess, copies.collect())
                })
                .await
            {
                self.journal.count(REPAIRED_AGAIN);
            }
            return;
        }
        let request = EndRepairRequest {
            interface: name.clone(),
            decision: Some(Decision::AcceptRevision(revision)),
        };
        if !matches!(admin.end_repair(request).await, Err(CallError::Refused(_))) {
            self.journal.line("accepted".to_owned());
            self.journal.count(ACCEPTED);
            for difference in differences {
                match difference.origin {
                    0 => self.ward.ledger().accept_all(&difference.destination),
                    origin => self.ward.ledger().accept(origin, &difference.destination),
                }
            }
        }
    }

    fn request(&self, kind: RepairKind, sequences: Vec<u64>) -> RepairMessagesRequest {
        RepairMessagesRequest {
            interface: self.ward.name.clone(),
            kind: kind.into(),
            sequences,
            repeat_later: true,
            ..Default::default()
        }
    }

    async fn preview(&self, request: &RepairMessagesRequest) -> Option<RepairMessagesResponse> {
        let preview = self
            .ward
            .admin
            .repair_messages(RepairMessagesRequest {
                dry_run: true,
                ..request.clone()
            })
            .await;
        self.journal.line(format!(
            "{:?} {:?} {:?}, original {}: {preview:?}",
            request.kind(),
            request.sequences,
            request.destinations,
            request.from_original
        ));
        preview.ok()
    }

    /// Previews and then confirms a repair. Returns false if the preview fails or the repair is refused.
    async fn repair(&mut self, request: RepairMessagesRequest) -> bool {
        match self.preview(&request).await {
            Some(preview) => self.confirm(request, &preview).await,
            None => false,
        }
    }

    async fn confirm(
        &mut self,
        request: RepairMessagesRequest,
        preview: &RepairMessagesResponse,
    ) -> bool {
        self.actions += 1;
        let request = RepairMessagesRequest {
            id: self.actions.to_string(),
            preview: preview.preview.clone(),
            only_as_previewed: true,
            ..request
        };
        loop {
            match self.ward.admin.repair_messages(request.clone()).await {
                Err(CallError::Refused(refusal)) => {
                    self.journal.line(format!("refused: {refusal}"));
                    return false;
                }
                Ok(response) if response.is_finished => {
                    self.accept_warnings(&request, preview);
                    self.accept_warnings(&request, &response);
                    return true;
                }
                _ => sleep(POLL).await,
            }
        }
    }

    /// Prepares for a resend or redrive that takes no repair id, and accepts any order. Previews the
    /// equivalent repair, and exempts the orders that the preview warns about from the test's final comparison. Returns
    /// false if there is nothing to send.
    async fn accept_plain_form(&self, request: RepairMessagesRequest) -> bool {
        let request = RepairMessagesRequest {
            repeat_later: false,
            out_of_order: true,
            ..request
        };
        let Some(mut preview) = self
            .preview(&request)
            .await
            .filter(|preview| preview.messages > 0)
        else {
            return false;
        };
        for counts in &mut preview.destinations {
            // A waiting message may be delivered before the call, which takes no preview.
            counts.out_of_order += counts.moved + preview.without_key;
        }
        self.accept_warnings(&request, &preview);
        true
    }

    /// Handles the result of a plain resend or redrive. Exempts the order from the test's final comparison if Ordo
    /// can't tell whether it is out of order, or if the call's outcome is unknown: such a call has no repair id, and
    /// may take effect at any later time.
    fn after_plain_form(&self, origin: u64, is_order_unknown: Result<bool, CallError>) {
        self.journal
            .line(format!("in the plain form: {is_order_unknown:?}"));
        if matches!(
            is_order_unknown,
            Ok(true) | Err(CallError::OutcomeUnknown(_))
        ) {
            for destination in DESTINATIONS {
                self.ward.ledger().accept(origin, destination);
            }
        }
    }

    fn accept_warnings(&self, request: &RepairMessagesRequest, preview: &RepairMessagesResponse) {
        use RepairReason::{Edited, HistoryExpired, NotKept, Replaced};
        let mut ledger = self.ward.ledger();
        let goes_back = request.payload.is_empty()
            && preview
                .outdated
                .iter()
                .any(|finding| matches!(finding.reason(), Edited | Replaced | HistoryExpired));
        for counts in &preview.destinations {
            let mut origins = Vec::new();
            if counts.unknown_order > 0 {
                self.journal.count(EXPIRED);
            }
            if counts.out_of_order + counts.unknown_order > 0 {
                origins.extend(counts.origins.iter().chain(&counts.repeated_origins));
            } else if goes_back {
                origins.extend(&counts.origins);
            }
            if request.kind() == RepairKind::Reprocess {
                origins.extend(
                    preview
                        .left_out
                        .iter()
                        .filter(|finding| finding.reason() == NotKept)
                        .flat_map(|finding| &finding.sequences),
                );
            }
            for origin in origins {
                ledger.accept(origin, &counts.name);
            }
        }
    }
}
