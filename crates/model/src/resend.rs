//! Resends or reprocesses many messages: first a plan that can be shown and kept, then its execution.

use std::collections::{BTreeMap, BTreeSet};

use ordo_client::proto::{OutcomeFilter, ReprocessMessagesRequest, ResendMessagesRequest};
use ordo_client::{Admin, CallError};
use ordo_wire::status::Failure;
use ordo_wire::units::counted;
use serde::Serialize;

use crate::browse::{Filter, ListedMessage, Page, Paging};
use crate::calls::is_futile;
use crate::{instance, refused};

/// Most messages that one plan selects.
pub const MESSAGES_MAX: u32 = 10_000;

const HAS_LATER_COPY: &str = "a later copy of them is selected too";

/// The sequences of one interface, in order.
#[derive(Debug, Default)]
pub struct Selected {
    /// Name of the interface.
    pub interface: String,
    /// The instance in which they were found; empty for the current one.
    pub instance: String,
    /// The sequences.
    pub sequences: Vec<u64>,
}

/// What will be sent again.
#[derive(Debug, Default, Serialize)]
pub struct Plan {
    /// True if the originals pass the stages again.
    pub reprocess: bool,
    /// Number of selected messages.
    pub selected: u64,
    /// One for each call.
    pub steps: Vec<Step>,
    /// Numbers of selected messages that are left out, by the reason.
    pub left_out: BTreeMap<&'static str, u64>,
    /// What the search could not examine.
    pub notes: Vec<String>,
}

/// One call: for a resend about one interface and destination, and otherwise about one interface.
#[derive(Debug, Default, Serialize)]
pub struct Step {
    /// Name of the interface.
    pub interface: String,
    /// The call is refused on any other instance of it.
    pub instance: String,
    /// Where the messages go.
    pub destinations: Vec<String>,
    /// Their number.
    pub messages: u64,
    /// For each destination, how many of them it has already.
    pub already_delivered: Vec<u64>,
    /// The first new sequence; 0 until the call has succeeded.
    pub first_sequence: u64,
    /// Later messages of the same keys that the destination gets before a resend.
    pub overtaken_by_key: u64,
    /// Why the call failed or was not made; empty otherwise.
    pub error: String,
    /// True if the call that failed may have been executed.
    pub unknown: bool,
    #[serde(skip)]
    sequences: Vec<u64>,
}

impl Plan {
    /// Plans for all messages that a filter matches, and fails if those are more than [`MESSAGES_MAX`]. A resend without
    /// `destinations` goes to all that have accepted the message. With one destination, the filter's outcome refers to it.
    pub async fn matching(
        admin: &Admin,
        mut filter: Filter,
        destinations: &[String],
        reprocess: bool,
        calls_max: usize,
    ) -> Result<Self, CallError> {
        // A wrong stage may have routed a message elsewhere, so that alone does not keep it from being reprocessed.
        if let [only] = destinations
            && filter.destination.is_empty()
            && (!reprocess || filter.outcome != OutcomeFilter::Unspecified)
        {
            filter.destination.clone_from(only);
        }
        let paging = Paging {
            limit: MESSAGES_MAX + 1,
            ..Paging::default()
        };
        // Each list of keys would leave an audit row.
        let reader = match filter.has_contents() {
            true => admin.clone(),
            false => admin.clone().without_contents(),
        };
        let mut page = Page::fetch(&reader, &filter, &paging, calls_max).await?;
        if page.messages.len() > MESSAGES_MAX as usize {
            let text = format!(
                "more than {MESSAGES_MAX} messages match, and at most {MESSAGES_MAX} are allowed at once; narrow the \
                 time range, and begin with the oldest part"
            );
            return Err(refused(Failure::field("filter", text)));
        }
        if !page.continue_cursor.is_empty() {
            let text = "The search stopped before the end of the time range, so older messages may match as well. \
                        Narrow the time range.";
            page.notes.push(text.to_owned());
        }
        page.messages
            .sort_by(|a, b| (&a.interface, a.sequence).cmp(&(&b.interface, b.sequence)));
        let by_interface = page.messages.chunk_by(|a, b| a.interface == b.interface);
        let mut plan = Self::default();
        if reprocess {
            let selected = by_interface.map(|rows| Selected {
                interface: rows[0].interface.clone(),
                instance: rows[0].instance.clone(),
                sequences: rows.iter().map(|it| it.sequence).collect(),
            });
            let selected = selected.collect();
            plan = Self::reprocessing(admin, selected, destinations).await?;
        } else if page
            .messages
            .iter()
            .any(|it| it.results.is_empty() && !it.outcome.destinations.is_empty())
        {
            let text =
                "resending by a filter needs nodes of version 0.4; upgrade the cluster first";
            return Err(refused(Failure::field("filter", text)));
        } else {
            by_interface.for_each(|rows| plan.add_resends(rows, destinations));
        }
        plan.notes = page.notes;
        Ok(plan)
    }

    /// Plans to reprocess messages for those of the `destinations` that their interface has.
    pub async fn reprocessing(
        admin: &Admin,
        selected: Vec<Selected>,
        destinations: &[String],
    ) -> Result<Self, CallError> {
        let mut plan = Self {
            reprocess: true,
            ..Self::default()
        };
        let mut unknown = BTreeSet::from_iter(destinations);
        for Selected {
            interface,
            instance,
            mut sequences,
        } in selected
        {
            let there = admin.get_interface(&interface).await?;
            if !instance.is_empty() {
                instance::check(&instance, &there)?;
            }
            let named = there
                .destinations
                .iter()
                .filter(|it| destinations.contains(&it.name));
            let count = sequences.len() as u64;
            plan.selected += count;
            let Some(done_through) = named.clone().map(|it| it.checkpoint).min() else {
                plan.leave_out("their interface has none of these destinations", count);
                continue;
            };
            sequences.retain(|it| *it <= done_through);
            let finished = sequences.len() as u64;
            plan.leave_out("a destination is not done with them", count - finished);
            let mut step = Step {
                interface,
                instance: instance::of(&there),
                destinations: named.map(|it| it.name.clone()).collect(),
                sequences,
                ..Step::default()
            };
            unknown.retain(|name| !step.destinations.contains(name));
            if finished == 0 {
                continue;
            }
            let tried = admin.reprocess_messages(step.reprocess_request(true)).await;
            let tried = tried.map_err(|error| match error {
                CallError::Refused(mut refusal) => {
                    refusal.text = format!("{}: {}", step.interface, refusal.text);
                    CallError::Refused(refusal)
                }
                error => error,
            })?;
            plan.leave_out("they were canceled or corrected", tried.cancelled);
            plan.leave_out(
                "they have a dead letter; redrive that from its original",
                tried.dead_letters,
            );
            let others = tried.messages + tried.cancelled + tried.dead_letters;
            plan.leave_out(HAS_LATER_COPY, finished.saturating_sub(others));
            (step.messages, step.already_delivered) = (tried.messages, tried.already_delivered);
            plan.steps.extend((step.messages > 0).then_some(step));
        }
        if let Some(name) = unknown.first().filter(|_| plan.selected > 0) {
            let text =
                format!("no interface of the selected messages has the destination {name:?}");
            return Err(refused(Failure::field("destination", text)));
        }
        Ok(plan)
    }

    /// Adds the messages of one interface, which are in order. A destination gets each origin once.
    fn add_resends(&mut self, rows: &[ListedMessage], destinations: &[String]) {
        let (mut by_destination, mut origins) =
            (BTreeMap::<&str, Vec<u64>>::new(), BTreeSet::new());
        for row in rows.iter().rev() {
            let delivered = row.results.iter().filter(|it| it.state == "delivered");
            let names = delivered.map(|it| &it.destination);
            let (mut why, mut is_sent) = ("they were not delivered", false);
            for name in names.filter(|it| destinations.is_empty() || destinations.contains(it)) {
                if !origins.insert((row.origin, name)) {
                    why = HAS_LATER_COPY;
                } else if row.edited_for.contains(name) {
                    why = "they were edited for their destination, and that version is not kept";
                } else {
                    by_destination.entry(name).or_default().push(row.sequence);
                    is_sent = true;
                }
            }
            self.leave_out(why, u64::from(!is_sent));
        }
        self.selected += rows.len() as u64;
        for (name, mut sequences) in by_destination {
            sequences.reverse();
            self.steps.push(Step {
                interface: rows[0].interface.clone(),
                instance: rows[0].instance.clone(),
                destinations: vec![name.to_owned()],
                messages: sequences.len() as u64,
                already_delivered: vec![sequences.len() as u64],
                sequences,
                ..Step::default()
            });
        }
    }

    fn leave_out(&mut self, why: &'static str, count: u64) {
        if count > 0 {
            *self.left_out.entry(why).or_default() += count;
        }
    }

    /// Number of selected messages that it sends.
    pub fn messages(&self) -> u64 {
        self.selected - self.left_out.values().sum::<u64>()
    }

    /// Identifies the instances, destinations and sequences.
    pub fn id(&self) -> String {
        instance::plan_id(self.steps.iter().map(|it| {
            let what = (self.reprocess, &it.destinations, &it.sequences, it.messages);
            (it.instance.as_str(), format!("{what:?}"))
        }))
    }

    /// Says what is left out, and what the search could not examine.
    pub fn omissions(&self) -> Vec<String> {
        let left_out = self.left_out.iter();
        let left_out = left_out.map(|(why, count)| {
            format!("Left out, because {why}: {}.", counted(*count, "message"))
        });
        left_out.chain(self.notes.iter().cloned()).collect()
    }

    /// What an operator has to know before it is executed.
    pub fn warnings(&self) -> Vec<String> {
        let mut has = BTreeMap::<&str, u64>::new();
        for step in &self.steps {
            for (name, count) in step.destinations.iter().zip(&step.already_delivered) {
                *has.entry(name).or_default() += count;
            }
        }
        let has = has.into_iter().filter(|(_, count)| *count > 0);
        let mut warnings = Vec::from_iter(has.map(|(name, count)| {
            format!(
                "{name} already has {count} of these messages. It gets them a second time, possibly after later \
                 messages about the same patient or order."
            )
        }));
        if self.reprocess {
            warnings.push("The stages run again, so their side effects happen again.".to_owned());
        }
        warnings.extend(self.omissions());
        warnings
    }

    /// Makes the calls, and notes each result in its step. Returns the first error. A refusal does not stop the others.
    pub async fn execute(&mut self, admin: &Admin) -> Result<(), CallError> {
        let (mut first, mut is_stopped) = (None, false);
        for step in &mut self.steps {
            if is_stopped {
                "not attempted after an earlier call had failed".clone_into(&mut step.error);
            } else if let Err(error) = step.run(admin, self.reprocess).await {
                is_stopped = is_futile(&error);
                step.unknown = matches!(error, CallError::OutcomeUnknown(_));
                step.error = error.to_string();
                first.get_or_insert(error);
            }
        }
        first.map_or(Ok(()), Err)
    }
}

impl Step {
    fn reprocess_request(&self, dry_run: bool) -> ReprocessMessagesRequest {
        ReprocessMessagesRequest {
            interface: self.interface.clone(),
            destinations: self.destinations.clone(),
            sequences: self.sequences.clone(),
            dry_run,
        }
    }

    async fn run(&mut self, admin: &Admin, reprocess: bool) -> Result<(), CallError> {
        let admin = admin.clone().for_instance(&self.interface, &self.instance);
        if reprocess {
            let answer = admin
                .reprocess_messages(self.reprocess_request(false))
                .await?;
            (self.messages, self.first_sequence) = (answer.messages, answer.first_sequence);
            return Ok(());
        }
        let request = ResendMessagesRequest {
            interface: self.interface.clone(),
            destination: self.destinations[0].clone(),
            sequences: self.sequences.clone(),
            ..ResendMessagesRequest::default()
        };
        let answer = admin.resend_messages(request).await?;
        (self.messages, self.first_sequence) = (answer.messages, answer.first_sequence);
        self.overtaken_by_key = answer.overtaken_by_key;
        Ok(())
    }

    /// Formats as `3 messages of LAB for lis`, followed by the first new sequence once there is one.
    pub fn sentence(&self) -> String {
        let (messages, names) = (
            counted(self.messages, "message"),
            self.destinations.join(", "),
        );
        let text = format!("{messages} of {} for {names}", self.interface);
        match self.first_sequence {
            0 => text,
            first => format!("{text}, from #{first} on"),
        }
    }
}
