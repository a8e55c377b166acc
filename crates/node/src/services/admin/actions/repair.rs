//! `RepairMessages`: plans a resend, reprocessing or edit from the messages' histories, and proposes it.
//!
//! Apply reads no records or bodies, so the leader plans. No plan is kept: the state has the request and how far the
//! repair has come, and each call plans the rest again. That is also how a new leader continues.

mod families;
mod missing;
mod plan;
mod standing;

use self::families::{Families, Snapshot};
use self::plan::{OriginPlan, Plan};
use super::Operator;
use super::reprocess::{BYTES_AT_ONCE, MESSAGES_AT_ONCE, edit_of_original};
use crate::services::admin::arguments::{check_level, sequence_of};
use crate::services::admin::change::unexpected;
use ordo_core::access::Role;
use ordo_core::limits::{DESTINATIONS_MAX, REPAIR_ID_BYTES_MAX, REPAIR_SEQUENCES_MAX};
use ordo_core::{
    Command, DestinationNumber, Edit, FeatureLevel, Refusal, RepairChange, RepairMessages,
    RepairPart, RepairProgress, Reply, Sequence,
};
use ordo_wire::request::{check_bytes, edit_of};
use ordo_wire::status::Failure;
use ordo_wire::v1::{self, Reason, RepairKind, RepairSelection};
use prost::Message;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Time after its plan at which a call stops proposing, and lets the client call again.
const PROPOSES_FOR: Duration = Duration::from_secs(15);
/// Plans that one call makes.
const PLANS_MAX: usize = 8;
/// Time that deliveries in flight have to be answered before they are withdrawn, and the pause between two looks.
const ANSWERED_WITHIN: Duration = Duration::from_secs(2);
const ANSWERS_POLL: Duration = Duration::from_millis(20);

/// One call.
struct Repair<'a> {
    operator: &'a Operator,
    /// Without contents.
    request: v1::RepairMessagesRequest,
    edit: Option<Edit>,
    snapshot: Snapshot,
    progress: RepairProgress,
    /// The destination whose receiver is behind, and gets all that it lacks by the current plan.
    mends: Option<DestinationNumber>,
}

impl Operator {
    pub(crate) async fn repair_messages(
        &self,
        mut request: v1::RepairMessagesRequest,
    ) -> Result<v1::RepairMessagesResponse, Failure> {
        check(&request)?;
        let has_contents = request.kind() == RepairKind::Edit && !request.finish;
        if has_contents {
            self.caller.require(Role::Reader, &request.interface, "")?;
        }
        let read = self
            .reader
            .read_interface(&request.interface, false, |there, view| {
                (Snapshot::of(there, view), view.state.level())
            });
        let (snapshot, level) = read.await?;
        if !request.dry_run {
            check_level(level, FeatureLevel::V6, "a repair with an id")?;
        }
        let contents = v1::MessageEdit {
            payload: std::mem::take(&mut request.payload),
            headers: std::mem::take(&mut request.headers),
            from_original: false,
        };
        let edit = has_contents
            .then(|| edit_of(&snapshot.config, contents))
            .transpose()?;
        let unfinished = snapshot
            .repairs
            .unfinished
            .as_deref()
            .filter(|it| request.finish || it.progress.id == request.id);
        let was_known = unfinished.is_some() || snapshot.repairs.finished(&request.id).is_some();
        if let Some(unfinished) = unfinished {
            let stored =
                v1::RepairMessagesRequest::decode(&unfinished.request[..]).unwrap_or_default();
            request = v1::RepairMessagesRequest {
                id: unfinished.progress.id.clone(),
                dry_run: request.dry_run,
                // Nothing was sent since it began, and giving up would release what it is to replace.
                only_as_previewed: false,
                ..stored
            };
            if request.kind() == RepairKind::Edit
                && edit.is_none()
                && unfinished.progress.messages == 0
            {
                // Only the interrupted command has the contents.
                request.sequences.clear();
            }
        } else if request.finish {
            request.sequences.clear();
        }
        let mut repair = Repair {
            operator: self,
            request,
            edit,
            snapshot,
            progress: RepairProgress::default(),
            mends: None,
        };
        let response = repair.run().await?;
        Ok(v1::RepairMessagesResponse {
            was_known,
            ..repair.with_progress(response)
        })
    }
}

impl Repair<'_> {
    async fn run(&mut self) -> Result<v1::RepairMessagesResponse, Failure> {
        let mut response = v1::RepairMessagesResponse::default();
        let mut planned_after = None;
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
                Some(_) => return Err(Failure::from(&Refusal::RepairUnfinished)),
                None => false,
            };
            let mut plan = self.plan().await?;
            self.mends = match missing::mended(&self.snapshot, &self.request, &plan) {
                // The repair must be finished, but the destination stays held.
                Err(_) if has_begun => None,
                mended => mended?,
            };
            let is_stale = self.request.only_as_previewed
                && self.progress.messages == 0
                && plan.response.preview != self.request.preview;
            if *planned_after.get_or_insert(self.progress.messages) == self.progress.messages {
                response = std::mem::take(&mut plan.response);
            }
            if !has_begun {
                self.check_start(&plan)?;
            }
            if is_stale && !self.request.dry_run {
                if has_begun {
                    self.mends = None;
                    self.propose(
                        RepairPart::End {
                            moves_arrivals: false,
                        },
                        Vec::new(),
                    )
                    .await?;
                }
                let text = "the messages have changed since the dry run, so nothing was appended; repeat the dry run";
                return Err(Failure::new(Reason::Stale, text));
            }
            response.is_finished = plan.origins.is_empty() && !has_begun && self.mends.is_none();
            if self.request.dry_run || response.is_finished {
                break;
            }
            let deadline = Instant::now() + PROPOSES_FOR;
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
        Ok(response)
    }

    async fn plan(&self) -> Result<Plan, Failure> {
        let families = Families::read(&self.operator.reader, &self.snapshot, &self.request).await?;
        Ok(Plan::new(&self.snapshot, &self.request, &families).await)
    }

    async fn refresh(&mut self) -> Result<(), Failure> {
        let snapshot = self
            .operator
            .reader
            .read_interface(&self.snapshot.name, true, Snapshot::of)
            .await?;
        if snapshot.id != self.snapshot.id {
            return Err(Failure::from(&Refusal::UnknownInterface(self.snapshot.id)));
        }
        self.snapshot = snapshot;
        Ok(())
    }

    /// Refuses a repair that could not be finished, or would withdraw what a receiver is known to have.
    fn check_start(&self, plan: &Plan) -> Result<(), Failure> {
        if self.request.kind() == RepairKind::HandBack || plan.origins.is_empty() {
            return Ok(());
        }
        // Clients retry the refusal of apply, which is meant for producers.
        if self.snapshot.is_switched_back {
            let text = format!(
                "interface {:?} is switched back, and takes no copies",
                self.snapshot.name
            );
            return Err(Failure::field("interface", text));
        }
        let count = plan.origins.iter().map(|it| it.changes.len() as u64).sum();
        let backlog = self.snapshot.config.backlog;
        if self.snapshot.backlog + count > backlog && self.mends.is_none() {
            return Err(Failure::from(&Refusal::BlockTooLarge { count, backlog }));
        }
        let is_ahead = |it: &&families::Target| {
            it.state.ahead().is_some() || it.state.received_through().is_some()
        };
        match self
            .snapshot
            .targets
            .iter()
            .find(is_ahead)
            .filter(|_| plan.moves_arrivals)
        {
            None => Ok(()),
            Some(target) => {
                let text = format!(
                    "the receiver of {:?} has messages beyond its checkpoint; end its position hold, and let the stages finish them first",
                    target.name
                );
                Err(Failure::new(Reason::Held, text))
            }
        }
    }

    /// Does all in one command if nothing can interfere, or else stops the interface. Returns true if it is finished.
    async fn start(&mut self, plan: Plan, is_busy: bool) -> Result<bool, Failure> {
        let losing = plan.withdraws_from;
        let is_sending = |snapshot: &Snapshot| {
            snapshot.targets.iter().any(|it| {
                losing.contains(it.number)
                    && (it.has_deliveries_in_flight || it.state.operator_hold().is_none())
            })
        };
        if !is_busy
            && !is_sending(&self.snapshot)
            && block_length(&plan.origins) == plan.origins.len()
        {
            return self.propose(RepairPart::Whole, plan.origins).await;
        }
        self.propose(
            RepairPart::Begin(self.request.encode_to_vec().into()),
            Vec::new(),
        )
        .await?;
        let deadline = Instant::now() + ANSWERED_WITHIN;
        loop {
            self.refresh().await?;
            let is_in_flight = self
                .snapshot
                .targets
                .iter()
                .any(|it| it.has_deliveries_in_flight);
            if !plan.moves_arrivals || !is_in_flight || Instant::now() >= deadline {
                return Ok(false);
            }
            sleep(ANSWERS_POLL).await;
        }
    }

    /// Proposes the next parts of a repair that has begun. Returns true if it is finished.
    async fn proceed(&mut self, plan: Plan, deadline: Instant) -> Result<bool, Failure> {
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

    /// Returns false if the plan is out of date.
    async fn propose(&mut self, part: RepairPart, block: Vec<OriginPlan>) -> Result<bool, Failure> {
        let possibly_sent = block
            .iter()
            .flat_map(|it| &it.possibly_sent)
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
            mends: self.mends,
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
            // The refusal of another instance names a field.
            Err(failure) if failure.reason == Reason::Stale && failure.field.is_none() => Ok(false),
            Err(failure) => Err(failure),
        }
    }

    /// Gives the selected copies their new contents. Returns `None` if an original has expired since the plan.
    async fn with_contents(
        &self,
        block: Vec<OriginPlan>,
    ) -> Result<Option<Vec<(Sequence, RepairChange)>>, Failure> {
        let (id, kind, edit) = (self.snapshot.id, self.request.kind(), self.edit.clone());
        let mut changes = Vec::from_iter(block.into_iter().flat_map(|it| {
            it.changes
                .into_iter()
                .map(move |change| (it.origin, change))
        }));
        self.operator
            .reader
            .read_store(move |store| {
                for (origin, change) in &mut changes {
                    if let RepairChange::Append(copy) = change
                        && !copy.is_repeat
                        && kind != RepairKind::Resend
                    {
                        copy.edit = if kind == RepairKind::Edit {
                            edit.clone()
                        } else {
                            store.original(id, *origin)?.map(edit_of_original)
                        };
                        if copy.edit.is_none() {
                            return Ok(None);
                        }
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

/// Number of the first origins that fit one command; at least one, if there is any.
fn block_length(origins: &[OriginPlan]) -> usize {
    let mut changes = 0;
    let mut bytes = 0;
    let fitting = origins.iter().take_while(|it| {
        changes += it.changes.len();
        bytes += it.original_bytes;
        changes <= MESSAGES_AT_ONCE && bytes <= BYTES_AT_ONCE
    });
    fitting.count().max(origins.len().min(1))
}

fn check(request: &v1::RepairMessagesRequest) -> Result<(), Failure> {
    let invalid = |field, text: String| Err(Failure::field(field, format!("{field} {text}")));
    check_bytes("id", &request.id, REPAIR_ID_BYTES_MAX)?;
    check_bytes("preview", &request.preview, REPAIR_ID_BYTES_MAX)?;
    let kind = request.kind();
    let most = if kind == RepairKind::Edit {
        1
    } else {
        REPAIR_SEQUENCES_MAX
    };
    if request.finish {
        Ok(())
    } else if kind == RepairKind::Unspecified || kind == RepairKind::HandBack && !request.dry_run {
        invalid(
            "kind",
            format!(
                "is {}; allowed: resend, reprocess, edit, and in a dry run hand-back",
                request.kind
            ),
        )
    } else if RepairSelection::try_from(request.selection).is_err() {
        invalid(
            "selection",
            format!("is {}, which this node does not know", request.selection),
        )
    } else if request.selection() == RepairSelection::Missing
        && (kind != RepairKind::Resend || request.repeat_later || request.destinations.len() != 1)
    {
        invalid(
            "selection",
            "is missing, which needs a resend to one destination, without repeat_later".to_owned(),
        )
    } else if request.id.is_empty() && !request.dry_run {
        invalid(
            "id",
            format!("is empty; 1 to {REPAIR_ID_BYTES_MAX} bytes are allowed"),
        )
    } else if request.sequences.len() > most {
        invalid(
            "sequences",
            format!(
                "has {} values; at most {most} are allowed",
                request.sequences.len()
            ),
        )
    } else if request.destinations.len() > DESTINATIONS_MAX {
        invalid(
            "destinations",
            format!(
                "has {} names; at most {DESTINATIONS_MAX} are allowed",
                request.destinations.len()
            ),
        )
    } else if kind != RepairKind::Edit
        && !(request.payload.is_empty() && request.headers.is_empty())
    {
        invalid("payload", "and headers are only for an edit".to_owned())
    } else {
        request.destinations.iter().try_for_each(|it| {
            check_bytes("destinations", it, ordo_core::limits::NAME_BYTES_MAX)
        })?;
        request
            .sequences
            .iter()
            .try_for_each(|it| sequence_of("sequences", *it).map(drop))
    }
}
