//! Handles one `RepairMessages` call: plans the remainder of a repair, and proposes the changes in batches.

use crate::families::{self, Families, RepairSnapshot};
use crate::originals::{BATCH_BYTES_MAX, BATCH_MESSAGES_MAX, edit_of_original};
use crate::plan::{InterfaceRepairPlan, OriginPlan, PlannedRedrive};
use crate::{RepairProposer, RepairReader, missing, orders, request};
use ordo_core::{
    BodyId, Command, DestinationNumber, Edit, ManageRepair, MessageKey, Refusal, RepairChange,
    RepairMessages, RepairPart, RepairProgress, RepairStep, Reply, Sequence,
};
use ordo_wire::repair::check_order;
use ordo_wire::request::edit_of;
use ordo_wire::status::{Failure, unexpected};
use ordo_wire::v1::{self, Reason, RepairKind};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a call keeps proposing after it has made a plan. The call then returns, and the client calls again to
/// continue.
const PROPOSING_TIME_MAX: Duration = Duration::from_secs(15);
/// Maximum number of times that one call plans, since a plan can become stale before it is applied.
const PLANS_MAX: usize = 8;
/// How long to wait for in-flight deliveries to be answered before withdrawing them. `ANSWERS_POLL` is the polling
/// interval during that wait.
const ANSWERS_TIMEOUT: Duration = Duration::from_secs(2);
const ANSWERS_POLL: Duration = Duration::from_millis(20);
/// How long to wait for the reply to a message that a relay has written, before the repair is refused.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of times that [`run_to_end`] continues a repair.
const CONTINUATIONS_MAX: usize = 16;

/// The start of the id of a repair that a leader runs within one call, for a client that knows no id and so cannot
/// continue it.
pub const CALL_ID_PREFIX: &str = "call-";

/// The result of [`run_to_end`].
pub struct CompletedRepair {
    /// The plan that was executed, with the repair's progress.
    pub response: v1::RepairMessagesResponse,
    /// The dead letters that were redriven.
    pub redrives: Vec<PlannedRedrive>,
}

/// The state of one `RepairMessages` call.
struct RepairCall<'a, S, P> {
    reader: &'a S,
    operator: &'a P,
    /// The request, without the payload and headers, which are moved to `edit`.
    request: v1::RepairMessagesRequest,
    edit: Option<Edit>,
    snapshot: RepairSnapshot,
    progress: RepairProgress,
    /// The destination, if any, whose receiver has lost messages that the current plan resends in full.
    mends: Option<DestinationNumber>,
    /// True if the repair spans several interfaces, and so is stored in advance.
    is_stored_part: bool,
    /// The redrives of the last plan that was made before anything was appended.
    redrives: Vec<PlannedRedrive>,
}

/// Previews, starts or continues the repair that a request asks for. The request must have passed [`request::check`].
///
/// # Errors
/// If the repair is refused, or the node cannot read or propose. The progress made so far stays in the replicated
/// state.
pub async fn run(
    reader: &impl RepairReader,
    operator: &impl RepairProposer,
    mut request: v1::RepairMessagesRequest,
) -> Result<v1::RepairMessagesResponse, Failure> {
    let snapshot = reader.snapshot(&request.interface, false).await?;
    if snapshot.repairs.open.abandoned.as_ref() == Some(&request.id) {
        return Err(Failure::from(&Refusal::RepairAbandoned));
    }
    if request.store && !request.finish {
        operator.change(store(snapshot.id, &request)).await?;
        return Ok(v1::RepairMessagesResponse::default());
    }
    let edit = take_edit(&snapshot, &mut request)?;
    let unfinished = snapshot.repairs.unfinished.as_deref();
    let continued = snapshot
        .repairs
        .current()
        .filter(|(id, _)| request.finish || unfinished.is_some() && *id == request.id);
    let was_known = continued.is_some() || snapshot.repairs.finished(&request.id).is_some();
    if let Some((id, stored)) = continued {
        request = v1::RepairMessagesRequest {
            id: id.to_owned(),
            dry_run: request.dry_run,
            key: request.key,
            finish: request.finish,
            ..request::decode(id, stored)?
        };
        // The new contents are not stored, and only the operator's interrupted command had them. The client of an
        // interrupted call may have been told that nothing was changed. Select nothing, so that such a repair ends
        // without a change.
        let is_given_up =
            request::has_contents(&request) && edit.is_none() || id.starts_with(CALL_ID_PREFIX);
        if is_given_up && unfinished.is_some_and(|own| own.progress.messages == 0) {
            request.sequences.clear();
        }
    } else if request.finish {
        request.sequences.clear();
    }
    let mut repair = RepairCall::new(reader, operator, snapshot, request, edit);
    // Do not require a continued repair to match its preview: giving up now would release the messages that the repair
    // is meant to replace.
    let response = repair.run(!was_known).await?;
    Ok(v1::RepairMessagesResponse {
        was_known,
        ..repair.with_progress(response)
    })
}

/// Previews a new repair of one interface, or executes all of it. The request must have passed [`request::check`].
///
/// # Errors
/// As for [`run`]. After a part of the repair was appended, the reason is `REASON_OUTCOME_UNKNOWN`.
pub async fn run_to_end(
    reader: &impl RepairReader,
    operator: &impl RepairProposer,
    mut request: v1::RepairMessagesRequest,
) -> Result<CompletedRepair, Failure> {
    let snapshot = reader.snapshot(&request.interface, false).await?;
    let edit = take_edit(&snapshot, &mut request)?;
    let mut repair = RepairCall::new(reader, operator, snapshot, request, edit);
    match repair.run_to_end().await {
        Ok(response) => Ok(CompletedRepair {
            response: repair.with_progress(response),
            redrives: repair.redrives,
        }),
        Err(failure) if repair.progress.messages == 0 => Err(failure),
        Err(failure) => {
            let text = format!(
                "{} of the messages were sent, and the leader will send the rest: {}",
                repair.progress.messages, failure.text
            );
            Err(Failure::new(Reason::OutcomeUnknown, text))
        }
    }
}

/// Returns the id of the interface's unfinished repair, if a leader has begun it within one call.
#[must_use]
pub fn unfinished_call(interface: &ordo_core::Interface) -> Option<&str> {
    let id = &interface.repairs.unfinished.as_ref()?.progress.id;
    id.starts_with(CALL_ID_PREFIX).then_some(id)
}

/// Moves the operator's new contents out of the request, and checks them against the interface's limits.
fn take_edit(
    snapshot: &RepairSnapshot,
    request: &mut v1::RepairMessagesRequest,
) -> Result<Option<Edit>, Failure> {
    let contents = v1::MessageEdit {
        payload: std::mem::take(&mut request.payload),
        headers: std::mem::take(&mut request.headers),
        from_original: false,
    };
    (request::has_contents(request) && !request.finish)
        .then(|| edit_of(&snapshot.config, contents))
        .transpose()
}

/// Builds the `ManageRepair` command for a step of a repair that changes no message.
#[must_use]
pub fn manage(interface: ordo_core::InterfaceId, step: RepairStep) -> Command {
    Command::ManageRepair(Box::new(ManageRepair { interface, step }))
}

fn store(interface: ordo_core::InterfaceId, request: &v1::RepairMessagesRequest) -> Command {
    let step = RepairStep::Store {
        request: request::encode(request),
        id: request.id.clone(),
    };
    manage(interface, step)
}

impl<'a, S: RepairReader, P: RepairProposer> RepairCall<'a, S, P> {
    fn new(
        reader: &'a S,
        operator: &'a P,
        snapshot: RepairSnapshot,
        request: v1::RepairMessagesRequest,
        edit: Option<Edit>,
    ) -> Self {
        Self {
            reader,
            operator,
            is_stored_part: request.interfaces > 1,
            request,
            edit,
            snapshot,
            progress: RepairProgress::default(),
            mends: None,
            redrives: Vec::new(),
        }
    }

    /// Continues until the repair is finished. Returns the plan with which it began.
    async fn run_to_end(&mut self) -> Result<v1::RepairMessagesResponse, Failure> {
        let mut planned = v1::RepairMessagesResponse::default();
        for _ in 0..CONTINUATIONS_MAX {
            let is_first = self.progress.messages == 0;
            let response = self.run(true).await?;
            let is_over = response.is_finished || self.request.dry_run;
            if is_first {
                planned = response;
            }
            if is_over {
                return Ok(planned);
            }
            self.refresh().await?;
        }
        let text = "the messages keep changing; hold delivery, and try again";
        Err(Failure::new(Reason::Stale, text))
    }

    /// Plans and proposes until the repair is finished or the call's time is over. A repair that `is_new` must match
    /// the preview that its request confirms.
    async fn run(&mut self, is_new: bool) -> Result<v1::RepairMessagesResponse, Failure> {
        let mut response = v1::RepairMessagesResponse::default();
        let mut planned_after = None;
        let mut unmended = None;
        for round in 0..PLANS_MAX {
            if let Some(finished) = self.snapshot.repairs.finished(&self.request.id) {
                self.progress = finished.clone();
                return Ok(v1::RepairMessagesResponse {
                    is_finished: true,
                    ..response
                });
            }
            let has_begun = match self.snapshot.repairs.unfinished.as_deref() {
                Some(own) if own.progress.id == self.request.id => {
                    self.progress = own.progress.clone();
                    true
                }
                _ if self.request.sequences.is_empty() => {
                    return Ok(v1::RepairMessagesResponse {
                        is_finished: true,
                        ..response
                    });
                }
                _ if self
                    .snapshot
                    .repairs
                    .current()
                    .is_some_and(|(id, _)| id != self.request.id) =>
                {
                    return Err(Failure::from(&Refusal::RepairUnfinished));
                }
                _ => false,
            };
            let mut plan = self.plan().await?;
            if let Some(edit) = &self.edit {
                let restarts = request::restarts_stages(&self.request);
                orders::check_plan(self.reader, &self.snapshot, &plan, restarts, &edit.payload)
                    .await?;
            }
            self.mends = match missing::destination_to_mend(&self.snapshot, &self.request, &plan) {
                // A repair that has begun must be finished even if it cannot resend all that a receiver has lost. The
                // destination then stays held.
                Err(failure) if has_begun => {
                    unmended = Some(failure.reason);
                    None
                }
                mended => mended?,
            };
            let mut refusal = None;
            if self.progress.messages == 0 {
                refusal = self.check_consent(&plan.response, is_new).err();
                if has_begun && refusal.is_none() {
                    refusal = self.check_answered(&plan).err();
                }
                self.redrives = std::mem::take(&mut plan.redrives);
            }
            if *planned_after.get_or_insert(self.progress.messages) == self.progress.messages {
                response = std::mem::take(&mut plan.response);
            }
            if !has_begun {
                self.check_start(&plan)?;
            }
            if let Some(refusal) = refusal {
                return Err(self.back_out(refusal, has_begun).await?);
            }
            response.is_finished = plan.origins.is_empty()
                && self.snapshot.repairs.current().is_none()
                && self.mends.is_none();
            if self.request.dry_run || response.is_finished {
                break;
            }
            let deadline = Instant::now() + PROPOSING_TIME_MAX;
            response.is_finished = if has_begun {
                self.proceed(plan, deadline).await?
            } else {
                self.start(plan, round > 0).await?
            };
            if response.is_finished || Instant::now() >= deadline {
                break;
            }
            self.refresh().await?;
        }
        if unmended == Some(Reason::Trimmed) && response.is_finished {
            let text = "payloads expired during the repair (setting: keep_payload), so the receiver still lacks messages and stays held; see `ordo held`";
            return Err(Failure::new(Reason::Trimmed, text));
        }
        Ok(response)
    }

    /// Refuses a plan to which the operator has not agreed: it differs from the preview, or breaks the order of a key.
    /// A dry run shows either, and an operator who finishes another's repair has no options with which to answer.
    fn check_consent(
        &self,
        plan: &v1::RepairMessagesResponse,
        is_new: bool,
    ) -> Result<(), Failure> {
        let request = &self.request;
        if request.dry_run || request.finish {
            return Ok(());
        }
        if is_new && request.only_as_previewed && plan.preview != request.preview {
            let text = "the messages have changed since the dry run, so nothing was appended; repeat the dry run";
            return Err(Failure::new(Reason::Stale, text));
        }
        if request.accepts_disorder() {
            return Ok(());
        }
        check_order(plan.destinations.iter(), request.repeat_later)
    }

    /// Refuses to withdraw a message whose reply a relay awaits. The relay would send the copies on another connection,
    /// and a slow receiver would file the withdrawn message after them.
    fn check_answered(&self, plan: &InterfaceRepairPlan) -> Result<(), Failure> {
        let withdrawn = plan.origins.iter().flat_map(|origin| &origin.possibly_sent);
        for target in &self.snapshot.targets {
            let is_written = |at: &&ordo_core::DeadLetterKey| {
                at.destination == Some(target.number) && at.sequence <= target.sent_through
            };
            if target.is_being_written
                && !self.request.dry_run
                && let Some(at) = withdrawn.clone().find(is_written)
            {
                let text = format!(
                    "{} has not answered sequence {} yet, and could file it after the copies, so nothing was appended \
                     here; with its delivery held, repeat the command once it has answered, or the gateway has \
                     stopped waiting (setting: ack_ms_max)",
                    target.name, at.sequence
                );
                return Err(Failure::new(Reason::Held, text));
            }
        }
        Ok(())
    }

    /// Backs out of a refused repair that has appended nothing, so that the interface can resume. Returns the error
    /// that tells the operator what to do.
    async fn back_out(&mut self, refusal: Failure, has_begun: bool) -> Result<Failure, Failure> {
        if !self.is_stored_part {
            if has_begun {
                self.mends = None;
                let end = RepairPart::End {
                    moves_arrivals: false,
                };
                self.propose(end, Vec::new()).await?;
            }
            return Ok(refusal);
        }
        // Other interfaces may already be repaired, so keep the repair stored on this interface. The status then shows
        // the repair even if the caller is gone.
        let command = if has_begun {
            manage(
                self.snapshot.id,
                RepairStep::Postpone(self.request.id.clone()),
            )
        } else {
            store(self.snapshot.id, &self.request)
        };
        self.operator.change(command).await?;
        if refusal.reason == Reason::Held {
            return Ok(refusal);
        }
        let text = "the messages have changed since they were planned, so nothing was appended here and the repair stays \
                    unfinished; `ordo resend --finish --dry-run` shows what it would do now";
        Ok(Failure::new(Reason::Stale, text))
    }

    async fn plan(&self) -> Result<InterfaceRepairPlan, Failure> {
        let families = Families::read(self.reader, &self.snapshot, &self.request).await?;
        let mut plan = InterfaceRepairPlan::new(&self.snapshot, &self.request, &families).await;
        for (counts, target) in plan
            .response
            .destinations
            .iter_mut()
            .zip(&self.snapshot.targets)
        {
            counts.name.clone_from(&target.name);
        }
        Ok(plan)
    }

    async fn refresh(&mut self) -> Result<(), Failure> {
        let snapshot = self.reader.snapshot(&self.snapshot.name, true).await?;
        if snapshot.id != self.snapshot.id {
            return Err(Failure::from(&Refusal::UnknownInterface(self.snapshot.id)));
        }
        self.snapshot = snapshot;
        Ok(())
    }

    /// Refuses to start a repair that could not be finished, or that would withdraw messages that a receiver is known
    /// to have.
    fn check_start(&self, plan: &InterfaceRepairPlan) -> Result<(), Failure> {
        if self.request.kind() == RepairKind::HandBack || plan.origins.is_empty() {
            return Ok(());
        }
        // Refuse here, because the state machine's refusal is meant for producers, and clients would keep retrying
        // after it.
        if self.snapshot.is_switched_back {
            let text = format!(
                "interface {:?} is switched back, and takes no copies",
                self.snapshot.name
            );
            return Err(Failure::field("interface", text));
        }
        if self.request.from_original
            && plan.unparks_for_destination
            && !self.snapshot.config.hold_key
        {
            let text = "edit.from_original needs hold_key on the interface: if the original failed in a stage, the later \
                        messages of its key would overtake it";
            return Err(Failure::field("edit.from_original", text));
        }
        let count = plan
            .origins
            .iter()
            .map(|origin| origin.changes.len() as u64)
            .sum();
        let backlog = self.snapshot.config.backlog;
        let frees_destination = self.mends.is_some()
            || (self.redrives.iter()).any(|redrive| redrive.at.destination.is_some());
        if self.snapshot.backlog + count > backlog && !frees_destination {
            return Err(Failure::from(&Refusal::BlockTooLarge { count, backlog }));
        }
        let is_ahead = |target: &&families::DestinationSnapshot| {
            target.state.ahead().is_some() || target.state.received_through().is_some()
        };
        if let Some(target) = self.snapshot.targets.iter().find(is_ahead)
            && plan.moves_arrivals
        {
            let text = format!(
                "the receiver of {:?} has messages beyond its checkpoint; end its position hold, and let the stages finish them first",
                target.name
            );
            Err(Failure::new(Reason::Held, text))
        } else {
            Ok(())
        }
    }

    /// Starts a repair. If the plan fits one command and no delivery can interfere, proposes the whole repair at once.
    /// Otherwise proposes `Begin`, which stops the interface's releases and deliveries. `is_busy` forces the use of
    /// `Begin`, after an earlier plan turned out stale. Returns true if the repair is finished.
    async fn start(&mut self, plan: InterfaceRepairPlan, is_busy: bool) -> Result<bool, Failure> {
        let losing = plan.withdraws_from;
        let is_sending = |snapshot: &RepairSnapshot| {
            snapshot.targets.iter().any(|target| {
                losing.contains(target.number)
                    && (target.has_deliveries_in_flight
                        || target.is_being_written
                        || target.state.operator_hold().is_none())
            })
        };
        if !is_busy
            && !is_sending(&self.snapshot)
            && block_length(&plan.origins) == plan.origins.len()
        {
            return self.propose(RepairPart::Whole, plan.origins).await;
        }
        self.propose(
            RepairPart::Begin(request::encode(&self.request)),
            Vec::new(),
        )
        .await?;
        let began = Instant::now();
        loop {
            self.refresh().await?;
            let is_awaited = |target: &families::DestinationSnapshot| {
                if target.is_being_written && losing.contains(target.number) {
                    began.elapsed() < REPLY_TIMEOUT
                } else {
                    plan.moves_arrivals
                        && target.has_deliveries_in_flight
                        && began.elapsed() < ANSWERS_TIMEOUT
                }
            };
            if !self.snapshot.targets.iter().any(is_awaited) {
                return Ok(false);
            }
            sleep(ANSWERS_POLL).await;
        }
    }

    /// Proposes the next batches of a repair that has begun, until `deadline`. Returns true if the repair is finished.
    async fn proceed(
        &mut self,
        plan: InterfaceRepairPlan,
        deadline: Instant,
    ) -> Result<bool, Failure> {
        let mut left = plan.origins.into_iter();
        loop {
            let length = block_length(left.as_slice());
            let block = left.by_ref().take(length).collect();
            if left.as_slice().is_empty() {
                return self
                    .propose(
                        RepairPart::End {
                            moves_arrivals: plan.moves_arrivals,
                        },
                        block,
                    )
                    .await;
            }
            if !self.propose(RepairPart::Middle, block).await? || Instant::now() >= deadline {
                return Ok(false);
            }
        }
    }

    /// Proposes one part of the repair. Returns false if the plan is stale and must be made again.
    async fn propose(&mut self, part: RepairPart, block: Vec<OriginPlan>) -> Result<bool, Failure> {
        let possibly_sent = block
            .iter()
            .flat_map(|planned| &planned.possibly_sent)
            .copied()
            .collect();
        let Some(changes) = self.with_contents(block).await? else {
            return Ok(false);
        };
        let command = RepairMessages {
            interface: self.snapshot.id,
            id: self.request.id.clone(),
            preview: self.request.preview.clone(),
            basis: self.snapshot.basis,
            part,
            changes,
            possibly_sent,
            gap_destination: self.mends,
            key: MessageKey::new(&self.request.key),
        };
        match self
            .operator
            .change(Command::RepairMessages(Box::new(command)))
            .await
        {
            Ok(Reply::Repaired {
                progress,
                derived_ids,
            }) => {
                self.progress = *progress;
                self.snapshot.basis.derived_ids = derived_ids;
                Ok(true)
            }
            Ok(other) => Err(unexpected(&other)),
            // A `Stale` failure that names a field means that the request is for another instance of the interface.
            // Replanning cannot fix that.
            Err(failure) if failure.reason == Reason::Stale && failure.field.is_none() => Ok(false),
            Err(failure) => Err(failure),
        }
    }

    /// Fills in the contents of the planned copies and redrives: the operator's edit, or the original for a restart.
    /// Returns `None` if an original has expired since planning.
    async fn with_contents(
        &self,
        block: Vec<OriginPlan>,
    ) -> Result<Option<Vec<(Sequence, RepairChange)>>, Failure> {
        let id = self.snapshot.id;
        let restarts = request::restarts_stages(&self.request);
        let given = self.edit.clone().map(|edit| Edit {
            is_original: restarts,
            ..edit
        });
        let mut changes: Vec<_> = block
            .into_iter()
            .flat_map(|planned| {
                planned
                    .changes
                    .into_iter()
                    .map(move |change| (planned.origin, change))
            })
            .collect();
        self.reader
            .read_store(move |store| {
                for (origin, change) in &mut changes {
                    let (edit, number) = match change {
                        RepairChange::Append(copy) if !copy.is_repeat => {
                            let written = copy
                                .source
                                .lineage
                                .as_ref()
                                .and_then(|lineage| lineage.edit.as_ref());
                            (&mut copy.edit, written.map_or(0, |edit| edit.number))
                        }
                        RepairChange::Redrive(redrive) => (&mut redrive.edit, 0),
                        _ => continue,
                    };
                    edit.clone_from(&given);
                    if restarts && edit.is_none() {
                        let Some(original) =
                            store.body_before_stages(id, BodyId::of(*origin).edited(number))?
                        else {
                            return Ok(None);
                        };
                        *edit = Some(edit_of_original(original));
                    }
                }
                Ok(Some(changes))
            })
            .await
    }

    fn with_progress(
        &self,
        mut response: v1::RepairMessagesResponse,
    ) -> v1::RepairMessagesResponse {
        let mut planned = std::mem::take(&mut response.destinations).into_iter();
        for target in &self.snapshot.targets {
            let (first, appended) = self
                .progress
                .destinations
                .get(&target.number)
                .copied()
                .unwrap_or_default();
            response.destinations.push(v1::DestinationRepair {
                name: target.name.clone(),
                appended,
                first_sequence: first.0,
                ..planned.next().unwrap_or_default()
            });
        }
        if !self.progress.preview.is_empty() {
            response.preview.clone_from(&self.progress.preview);
        }
        response.appended = self.progress.messages;
        response.stages_set_keys = self.snapshot.stages_set_keys;
        response
    }
}

/// Returns how many of the leading origins fit into one command; at least one, unless `origins` is empty.
fn block_length(origins: &[OriginPlan]) -> usize {
    let mut changes = 0;
    let mut bytes = 0;
    let fitting = origins.iter().take_while(|planned| {
        changes += planned.changes.len();
        bytes += planned.original_bytes;
        changes <= BATCH_MESSAGES_MAX && bytes <= BATCH_BYTES_MAX
    });
    fitting.count().max(origins.len().min(1))
}
