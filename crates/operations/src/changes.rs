//! Bulk changes to interfaces: plans them from a declaration file or an edit, checks them against the cluster, and
//! applies them.

mod call;
mod losses;
mod newcomers;
mod report;

pub use losses::{SettingLoss, losses};
pub use report::{Action, ChangeFailure, ChangeGroup, ChangeWarning, OMITTED_SETTING, Report};

use std::collections::{BTreeMap, BTreeSet};

use ordo_client::proto::interface_change::Change;
use ordo_client::proto::{
    CreateInterfaceRequest, DeleteInterfaceRequest, DestinationConfig, FailureAction, Interface,
    InterfaceChange, InterfaceConfig, UpdateInterfaceRequest,
};
use ordo_client::{Admin, CallError, Reason, Uuid};
use ordo_wire::instance::Instance;
use ordo_wire::limits::INTERFACE_CHANGES_MAX;
use ordo_wire::mask;
use ordo_wire::units::counted;

use crate::declarations::{Declaration, Declarations};
use crate::{settings, stages};

/// The warning for a change that tries to open an interface which is switched back.
pub const STAYS_SWITCHED_BACK: &str =
    "it stays switched back, and accepts no messages until `ordo interface switch-over`";

/// The warning for a setting that is turned off while the cluster cannot yet record that.
pub const ZERO_NOT_RECORDED: &str = "below feature level 10, a 0 for breaker_failures or a destination's max_losses is not \
     recorded, and the raise turns the setting on; set it again after the raise";

/// The warning for a declaration with `hold_key`, which covers fewer failures than the command-line option
/// `--hold-key`.
const KEYS_HELD_IN_STAGES_ONLY: &str = "hold_key in a file covers only failures in stages, so later messages of a key overtake one \
     that the receiver rejects; for what --hold-key does, also set on_failure = \"hold key\" for each destination \
     (destination.NAME.on_failure)";

/// The warning for an interface that is exempt from pruning because a program manages it.
const MANAGED: &str = "a program needs it (managed_by, or a name under jms-bridge/), so it is not pruned; `ordo interface \
                       delete` removes it";

/// Whether an interface accepts and processes messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InterfaceRunState {
    /// The interface accepts and processes messages.
    Open,
    /// The interface neither accepts nor processes messages.
    Paused,
    /// The interface accepts no new messages, but finishes processing the existing ones.
    Draining,
}

impl InterfaceRunState {
    /// Sets the `paused` and `draining` flags of `config` to match this state.
    pub fn set(self, config: &mut InterfaceConfig) {
        config.paused = self == Self::Paused;
        config.draining = self == Self::Draining;
    }
}

/// The scope of a change plan, and the destructive actions that the plan is allowed to take.
#[derive(Clone, Debug, Default)]
pub struct ChangePlanOptions {
    /// Only interfaces whose names start with this are changed.
    pub prefix: String,
    /// Whether to delete the interfaces that the file does not declare and that no program manages.
    pub prune: bool,
    /// Whether to delete interfaces and remove destinations even if they have messages or dead letters.
    pub discard: bool,
    /// Whether to allow updates that release messages which are held for an operator.
    pub release_held: bool,
    /// Whether to allow changing the stages of an interface that has messages or dead letters. Those keep their old
    /// stages.
    pub live: bool,
    /// Whether to reset the settings that a file omits to their defaults, even if that deletes stored data.
    pub reset_omitted: bool,
}

/// Planned changes to interfaces. Each update carries the configuration version that it is based on, and fails if
/// someone else has changed the interface in the meantime.
#[derive(Debug, Default)]
pub struct ChangePlan {
    steps: Vec<ChangeStep>,
    /// The names of all interfaces for which a settings edit was planned, including those that need no change.
    edited: BTreeSet<String>,
    /// The part of the final report on the changes that is known at planning time: unchanged interfaces, and changes
    /// that are certain to fail.
    settled: Report,
    /// True if a dry run must succeed for every change before any change is made. This applies to a declaration file,
    /// which describes one desired state, but not to edits of single interfaces, which are independent.
    is_checked_first: bool,
    /// The instance (`ID@INCARNATION`) of each interface to update or delete, by interface name.
    instances: BTreeMap<String, String>,
    /// For each interface whose stages change, by name: the stages that will need workers.
    needed_stages: BTreeMap<String, Vec<String>>,
    /// Warnings about requests that have no effect, each mapped to the names of the affected interfaces.
    ignored: BTreeMap<&'static str, Vec<String>>,
}

/// The error for pruning with a file that declares no interfaces, which is more likely a mistake than a wish to delete
/// everything.
#[derive(Debug, thiserror::Error)]
#[error("the file declares no interfaces, so pruning would delete all; nothing was changed")]
pub struct EmptyPruneError;

/// The planned change to one interface.
#[derive(Debug)]
struct ChangeStep {
    name: String,
    /// The line of the file that declares the interface.
    line: Option<usize>,
    change: Change,
    /// Human-readable descriptions of the settings that change.
    differences: Vec<String>,
    /// Human-readable warnings about data or features that the interface loses.
    warnings: Vec<String>,
}

impl ChangePlan {
    /// Plans the changes that make the `current` interfaces match the declarations in `file`.
    ///
    /// # Errors
    /// If `options` say to prune, and the file declares nothing.
    pub fn from_declarations(
        file: Declarations,
        current: Vec<Interface>,
        options: &ChangePlanOptions,
    ) -> Result<Self, EmptyPruneError> {
        if options.prune && file.interfaces.is_empty() {
            return Err(EmptyPruneError);
        }
        let mut plan = Self {
            is_checked_first: true,
            ..Self::default()
        };
        plan.settled.notes = file.notes;
        let mut left: BTreeMap<_, _> = current
            .into_iter()
            .map(|interface| (interface.name.clone(), interface))
            .collect();
        for declared in file.interfaces {
            if !declared.is_safe() && lets_keys_overtake(&declared.config) {
                let names = plan.ignored.entry(KEYS_HELD_IN_STAGES_ONLY).or_default();
                names.push(declared.name.clone());
            }
            match left.remove(&declared.name) {
                Some(interface) => plan.redeclare(interface, declared, options),
                None => plan.create(declared),
            }
        }
        left.retain(|name, _| name.starts_with(&options.prefix));
        for interface in left.into_values() {
            match (options.prune, is_managed(&interface)) {
                (true, true) => plan.ignore(&interface, MANAGED),
                (true, false) => plan.delete(interface, options.discard),
                (false, true) => {}
                (false, false) => plan.settled.undeclared += 1,
            }
        }
        Ok(plan)
    }

    /// Plans the same edit for each of the `current` interfaces under the prefix. An error from `edit` is recorded as a
    /// failure of that interface.
    pub fn from_edit(
        current: Vec<Interface>,
        options: &ChangePlanOptions,
        edit: impl Fn(&mut InterfaceConfig) -> Result<(), String>,
    ) -> Self {
        let mut plan = Self::default();
        for interface in current
            .into_iter()
            .filter(|interface| interface.name.starts_with(&options.prefix))
        {
            plan.edited.insert(interface.name.clone());
            let mut config = interface.config.clone().unwrap_or_default();
            let edited = edit(&mut config)
                .and_then(|()| settings::completed(config).map_err(|error| error.to_string()));
            match edited {
                Ok(config) => plan.update(interface, None, config, options),
                Err(text) => plan.settled.fail(
                    &interface.name,
                    None,
                    Action::Update,
                    Reason::InvalidField.as_str_name(),
                    text,
                ),
            }
        }
        plan
    }

    /// Returns a fingerprint of the planned changes and of the instances that they apply to.
    pub fn id(&self) -> String {
        crate::instance::plan_id(self.steps.iter().map(|step| {
            let mut encoded = Vec::new();
            step.change.encode(&mut encoded);
            (
                self.instance_of(step),
                format!("{} {}", step.name, Uuid::new_v5(&Uuid::nil(), &encoded)),
            )
        }))
    }

    fn instance_of(&self, step: &ChangeStep) -> &str {
        self.instances.get(&step.name).map_or("", String::as_str)
    }

    /// Returns the number of changes that the plan will send to the cluster.
    pub fn changes(&self) -> usize {
        self.steps.len()
    }

    /// Applies the changes, or with `dry_run` only asks the leader which ones would be refused. A plan from a file is
    /// applied only if no change would be refused. In other plans, a failed change does not stop the rest. After each
    /// call that is not a dry run, `progress` receives the number of changes in that call.
    ///
    /// # Errors
    /// If a call fails before any change was made, including for lack of a role. If a later call fails, the report
    /// lists that call's changes and all remaining changes as failures.
    pub async fn carry_out(
        &self,
        admin: &Admin,
        dry_run: bool,
        progress: &(dyn Fn(usize) + Sync),
    ) -> Result<Report, CallError> {
        let needed = self
            .needed_stages
            .iter()
            .map(|(name, stages)| (name.as_str(), &stages[..]))
            .collect();
        let unserved = stages::unserved_of_many(admin, needed).await;
        let mut report = self
            .run(admin, dry_run || self.is_checked_first, progress)
            .await?;
        if report.dry_run && !dry_run && report.failed == 0 {
            report = self.run(admin, false, progress).await?;
        }
        report.warnings.splice(
            ..0,
            unserved
                .into_iter()
                .map(|(text, interfaces)| ChangeWarning { text, interfaces }),
        );
        Ok(report)
    }

    async fn run(
        &self,
        admin: &Admin,
        dry_run: bool,
        progress: &(dyn Fn(usize) + Sync),
    ) -> Result<Report, CallError> {
        let mut outcomes = Vec::with_capacity(self.steps.len());
        for steps in self.steps.chunks(INTERFACE_CHANGES_MAX) {
            let changes: Vec<_> = steps.iter().map(ChangeStep::to_proto).collect();
            let instances = steps
                .iter()
                .map(|step| self.instance_of(step).to_owned())
                .collect();
            match call::change(admin, changes, instances, dry_run).await {
                Ok(results) => {
                    let refusals = results.into_iter().map(Result::err);
                    outcomes.extend(
                        refusals
                            .map(|refusal| refusal.map(|refusal| (refusal.reason, refusal.text))),
                    );
                }
                Err(error) if dry_run || outcomes.is_empty() => return Err(error),
                Err(error) => {
                    let reason = error.refusal().reason;
                    outcomes.extend(steps.iter().map(|_| Some((reason, error.to_string()))));
                    let text = "not attempted, because an earlier call failed";
                    outcomes.resize(self.steps.len(), Some((reason, text.to_owned())));
                    break;
                }
            }
            if !dry_run {
                progress(steps.len());
            }
        }
        Ok(Report {
            plan_id: self.id(),
            ..self.report(dry_run, outcomes)
        })
    }

    /// Builds the report from one outcome per step: `None` for success, or the reason and text of the failure.
    fn report(&self, dry_run: bool, outcomes: Vec<Option<(Reason, String)>>) -> Report {
        let mut report = Report {
            dry_run,
            ..self.settled.clone()
        };
        let mut groups: BTreeMap<_, Vec<String>> = BTreeMap::new();
        let mut warnings: BTreeMap<_, Vec<String>> = BTreeMap::new();
        for (step, outcome) in self.steps.iter().zip(outcomes) {
            let action = match step.change {
                Change::Create(_) => Action::Create,
                Change::Update(_) | Change::Hold(_) | Change::EndHold(_) | Change::Resume(_) => {
                    Action::Update
                }
                Change::Delete(_) => Action::Delete,
            };
            match outcome {
                None => {
                    let group = groups.entry((action, &step.differences));
                    group.or_default().push(step.name.clone());
                    for text in &step.warnings {
                        warnings.entry(text).or_default().push(step.name.clone());
                    }
                }
                Some((reason, text)) => {
                    report.fail(&step.name, step.line, action, reason.as_str_name(), text)
                }
            }
        }
        let ignored = self.ignored.iter().map(|(text, names)| ChangeWarning {
            text: (*text).to_owned(),
            interfaces: names.clone(),
        });
        report.warnings.extend(ignored);
        report.warnings.extend(
            warnings
                .into_iter()
                .map(|(text, interfaces)| ChangeWarning {
                    text: text.clone(),
                    interfaces,
                }),
        );
        report
            .warnings
            .sort_by_key(|warning| std::cmp::Reverse(warning.interfaces.len()));
        for ((action, changes), interfaces) in groups {
            report.add(ChangeGroup {
                action,
                changes: changes.clone(),
                interfaces,
            });
        }
        report
            .groups
            .sort_by_key(|group| (group.action, std::cmp::Reverse(group.interfaces.len())));
        report
    }

    fn ignore(&mut self, interface: &Interface, text: &'static str) {
        let names = self.ignored.entry(text).or_default();
        names.push(interface.name.clone());
    }

    fn create(&mut self, declared: Declaration) {
        let name = declared.name;
        let line = declared.line;
        let mut config = declared.config;
        // The declaration is complete, so the client library must add no default.
        config.keep_original.get_or_insert(false);
        let start = declared.start;
        let settings = settings::non_defaults(&config)
            .into_iter()
            .chain(start.non_defaults());
        self.steps.push(ChangeStep {
            name: name.clone(),
            line: Some(line),
            differences: settings
                .map(|(key, text)| format!("{key}: {text}"))
                .collect(),
            warnings: Vec::new(),
            change: Change::Create(CreateInterfaceRequest {
                name,
                config: Some(config),
                held: start.held,
                first_sequence: start.first_sequence,
                first_sequence_pending: start.is_pending,
                ..Default::default()
            }),
        });
    }

    /// Plans an update of an existing interface to match its declaration. Records a failure instead if the update would
    /// delete data only because the file omits a setting, unless `options.reset_omitted` allows that.
    fn redeclare(
        &mut self,
        interface: Interface,
        mut declared: Declaration,
        options: &ChangePlanOptions,
    ) {
        if let Some(before) = &interface.config {
            declared.expand_over(before);
            declared.config.paused |= before.paused && !declared.sets_field("paused");
            declared.config.draining |= before.draining && !declared.sets_field("draining");
            if !declared.sets_field("managed_by") {
                declared.config.managed_by.clone_from(&before.managed_by);
            }
        }
        for text in declared.start.ignored_by(&interface) {
            self.ignore(&interface, text);
        }
        // If records were retained exactly as long as payloads, a file that shortens `keep_payload` is taken to shorten
        // the retention of records too.
        let records_follow = interface.config.as_ref().is_some_and(|before| {
            declared.sets_field("keep_payload_hours")
                && declared.config.keep_payload_hours < before.keep_payload_hours
                && before.keep_record_hours == before.keep_payload_hours
        });
        let all = losses(&interface, &declared.config).into_iter();
        let unasked: Vec<String> = all
            .chain(losses::of_destinations(&interface, &declared.config))
            .filter(|loss| loss.deletes && !declared.sets_field(loss.field))
            .filter(|loss| !(records_follow && loss.field == "keep_record_hours"))
            .map(|loss| loss.text)
            .collect();
        let line = Some(declared.line);
        if unasked.is_empty() || options.reset_omitted {
            return self.update(interface, line, declared.config, options);
        }
        let text = format!(
            "the file omits {}, and the default would delete data: {}",
            counted(unasked.len() as u64, "setting"),
            unasked.join("; ")
        );
        self.settled
            .fail(&interface.name, line, Action::Update, OMITTED_SETTING, text);
    }

    fn update(
        &mut self,
        interface: Interface,
        line: Option<usize>,
        mut config: InterfaceConfig,
        options: &ChangePlanOptions,
    ) {
        if lacks_zero(&interface, &config) {
            self.ignore(&interface, ZERO_NOT_RECORDED);
        }
        if let Some(before) = &interface.config {
            settings::align_failure_defaults(&mut config, before);
        }
        let warnings = losses(&interface, &config)
            .into_iter()
            .map(|loss| loss.text)
            .collect();
        if interface.forwarding && !config.paused && !config.draining {
            self.ignore(&interface, STAYS_SWITCHED_BACK);
            config.draining = interface
                .config
                .as_ref()
                .is_some_and(|config| config.draining);
        }
        let needed = stages::needed_after(&interface, &config);
        if !needed.is_empty() {
            self.needed_stages.insert(interface.name.clone(), needed);
        }
        let before = interface.config.unwrap_or_default();
        if config == before {
            self.settled.unchanged += 1;
            return;
        }
        let mut differences = settings::differences(&before, &config);
        let is_kept = |name: &String| {
            config
                .destinations
                .iter()
                .any(|destination| destination.name == *name)
        };
        if options.discard
            && !before
                .destinations
                .iter()
                .all(|destination| is_kept(&destination.name))
        {
            differences
                .push("discards the backlog and dead letters of removed destinations".to_owned());
        }
        let id = Uuid::from_slice(&interface.interface_id).unwrap_or_default();
        let instance = Instance::new(id, interface.incarnation).to_string();
        self.instances.insert(interface.name.clone(), instance);
        let update_mask = mask::between(&before, &config);
        self.steps.push(ChangeStep {
            name: interface.name.clone(),
            line,
            differences,
            warnings,
            change: Change::Update(UpdateInterfaceRequest {
                name: interface.name,
                config_version: interface.config_version,
                config: Some(config),
                release_held: options.release_held,
                discard: options.discard,
                live: options.live,
                update_mask,
                ..Default::default()
            }),
        });
    }

    fn delete(&mut self, interface: Interface, discard: bool) {
        if !discard && is_in_use(&interface) {
            let text = "it has had messages and still accepts them; drain it first".to_owned();
            return self.settled.fail(
                &interface.name,
                None,
                Action::Delete,
                Reason::NotDrained.as_str_name(),
                text,
            );
        }
        self.instances
            .insert(interface.name.clone(), crate::instance::of(&interface));
        let is_lossy = discard && undelivered(&interface) + interface.dead_letters > 0;
        let loss = is_lossy.then(|| "discards undelivered messages or dead letters".to_owned());
        self.steps.push(ChangeStep {
            name: interface.name.clone(),
            line: None,
            differences: loss.into_iter().collect(),
            warnings: losses::of_deletion(&interface).into_iter().collect(),
            change: Change::Delete(DeleteInterfaceRequest {
                name: interface.name,
                discard,
            }),
        });
    }
}

impl ChangeStep {
    fn to_proto(&self) -> InterfaceChange {
        InterfaceChange {
            change: Some(self.change.clone()),
        }
    }
}

/// Returns true if a program manages the interface. A JMS bridge's lock that was created below feature level 5 is
/// recognizable only by name.
fn is_managed(interface: &Interface) -> bool {
    let is_marked = interface
        .config
        .as_ref()
        .is_some_and(|config| !config.managed_by().is_empty());
    is_marked || interface.name.starts_with("jms-bridge/")
}

/// Returns true if `asked` turns off `breaker_failures` or a destination's `max_losses`, and the node reports that setting
/// of `interface` as not set, which means that the cluster is below feature level 10. Managed interfaces are exempt,
/// because a JMS bridge's lock gets no defaults at any level.
pub fn lacks_zero(interface: &Interface, asked: &InterfaceConfig) -> bool {
    if is_managed(interface) {
        return false;
    }
    let Some(reported) = &interface.config else {
        return false;
    };
    let lacks_at = |asked: &DestinationConfig| {
        mask::same_name(&reported.destinations, asked)
            .is_some_and(|reported| (asked.max_losses, reported.max_losses) == (Some(0), None))
    };
    (asked.breaker_failures, reported.breaker_failures) == (Some(0), None)
        || asked.destinations.iter().any(lacks_at)
}

fn lets_keys_overtake(config: &InterfaceConfig) -> bool {
    let mut policies = config
        .destinations
        .iter()
        .map(|destination| destination.on_failure.unwrap_or_default());
    config.hold_key
        && policies.any(|policy| {
            matches!(
                policy.action(),
                FailureAction::Unspecified | FailureAction::Skip | FailureAction::Hold
            )
        })
}

/// Returns true if the interface has had messages and still accepts them. Even if the interface is empty at the moment,
/// deleting it would discard the history while clients are still using it.
pub fn is_in_use(interface: &Interface) -> bool {
    let is_closed = interface
        .config
        .as_ref()
        .is_some_and(|config| config.paused || config.draining);
    !is_closed && !interface.forwarding && messages(interface) > 0
}

/// Returns the number of sequences that the interface has assigned.
fn messages(interface: &Interface) -> u64 {
    let before_first = interface.first_sequence.saturating_sub(1);
    interface.last_sequence.saturating_sub(before_first)
}

/// Returns the number of sequences that the slowest destination has not acknowledged.
pub fn undelivered(interface: &Interface) -> u64 {
    let checkpoints = interface
        .destinations
        .iter()
        .map(|destination| destination.checkpoint);
    interface
        .last_sequence
        .saturating_sub(checkpoints.min().unwrap_or(0))
}

#[cfg(test)]
mod tests;
