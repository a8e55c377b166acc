//! Selects many interfaces, applies a configuration change to them, and prints the outcome.

use anyhow::{Result, bail};
use clap::ArgGroup;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use ordo_client::proto::{Interface, InterfaceConfig};
use ordo_client::{Admin, Reason};
use ordo_operations::changes::{ChangePlan, ChangePlanOptions, Report};
use ordo_operations::controls::{Control, ControlSelection};
use ordo_operations::refused;
use ordo_wire::status::Failure;
use ordo_wire::units::counted;

use crate::args;
use crate::commands::controls::ControlCommand;
use crate::commands::expected::{ExpectedInstance, ExpectedPlan};
use crate::commands::names::NamesFrom;
use crate::exit::ConflictError;
use crate::output::{self, Output};
use crate::views;

// Command-line options that select the interfaces to change, and that preview or confirm the change.
#[derive(Debug, clap::Args)]
#[command(group(ArgGroup::new("interfaces").required(true).args(["name", "prefix", "names_from", "all"])))]
pub struct InterfaceSelectionArgs {
    /// The interface's name.
    name: Option<String>,
    /// Change the interfaces whose names start with this prefix.
    #[arg(long, value_parser = args::not_blank)]
    prefix: Option<String>,
    #[command(flatten)]
    names: NamesFrom,
    /// Change all interfaces.
    #[arg(long)]
    all: bool,
    /// Show what would change and what the cluster would refuse, without changing anything.
    #[arg(long)]
    pub(super) dry_run: bool,
    #[command(flatten)]
    pub(super) expected: ExpectedInstance,
    #[command(flatten)]
    pub(super) plan: ExpectedPlan,
}

impl InterfaceSelectionArgs {
    /// Returns the interface's name if the command changes one named interface directly, without `--dry-run` or
    /// `--plan-id`.
    pub fn single(&self) -> Option<&str> {
        if !self.dry_run && !self.plan.is_given() {
            self.name.as_deref()
        } else {
            None
        }
    }

    pub fn is_many(&self) -> bool {
        self.name.is_none()
    }

    /// Fetches the selected interfaces.
    pub async fn read(&self, admin: &Admin) -> Result<Vec<Interface>> {
        let Some(name) = &self.name else {
            self.expected.forbid()?;
            return self
                .names
                .fetch_interfaces(admin, self.prefix.as_deref())
                .await;
        };
        Ok(vec![
            self.expected
                .pin_if_given(admin, name)
                .get_interface(name)
                .await?,
        ])
    }

    /// Switches each selected interface back to the other system if `is_back`, and otherwise over to Ordo. A dry run
    /// only previews the change.
    pub async fn switch(&self, admin: &Admin, output: Output, is_back: bool) -> Result<()> {
        if let Some(name) = self.single() {
            let answer = self
                .expected
                .pin_if_given(admin, name)
                .set_forwarding(name, is_back)
                .await?;
            if !answer.changed {
                let state = if is_back { "already" } else { "not" };
                output::note(&format!(
                    "nothing changed: the interface is {state} switched back"
                ));
            }
            return output.card(&views::Interface::from(
                answer.interface.unwrap_or_default(),
            ));
        }
        let request = ControlCommand {
            control: if is_back {
                Control::SwitchBack
            } else {
                Control::SwitchOver
            },
            selection: ControlSelection {
                interface: self.name.clone(),
                prefix: self.prefix.clone().unwrap_or_default(),
                names: self.names.names_from.clone(),
                ..ControlSelection::default()
            },
            dry_run: self.dry_run,
            expected: &self.expected,
            plan: &self.plan,
        };
        request.run(admin, output).await
    }

    /// Applies `edit` to the configuration of each selected interface. A dry run only previews the changes.
    pub async fn edit(
        &self,
        admin: &Admin,
        output: Output,
        options: &ChangePlanOptions,
        edit: impl Fn(&mut InterfaceConfig) -> Result<(), String>,
    ) -> Result<()> {
        let current = self.read(admin).await?;
        let plan = ChangePlan::from_edit(current, options, &edit);
        self.plan.check(&plan.id())?;
        let mut report = carry_out(admin, &plan, self.dry_run).await?;
        if (self.all || self.prefix.is_some()) && !self.plan.is_given() {
            let options = ChangePlanOptions {
                prefix: self.prefix.clone().unwrap_or_default(),
                ..options.clone()
            };
            plan.edit_newcomers(admin, &options, edit, &mut report)
                .await;
        }
        show(output, &report)
    }
}

/// Executes a plan, and draws a progress bar meanwhile if standard error is a terminal.
pub async fn carry_out(admin: &Admin, plan: &ChangePlan, dry_run: bool) -> Result<Report> {
    let style = ProgressStyle::with_template("changing interfaces {wide_bar} {pos}/{len}  {eta}");
    let bar = ProgressBar::new(plan.changes() as u64)
        .with_style(style.expect("the template is well formed"))
        .with_finish(ProgressFinish::AndClear);
    if !dry_run {
        bar.tick();
    }
    Ok(plan
        .carry_out(admin, dry_run, &|done| bar.inc(done as u64))
        .await?)
}

/// Prints a report, and fails if any change in it failed. If nothing was changed, the first failure determines the exit
/// status.
pub fn show(output: Output, report: &Report) -> Result<()> {
    let printed = output.done(&report.text(), report);
    for line in report.warning_lines() {
        output::note(&line);
    }
    let Some(first) = report.failures.first() else {
        if report.dry_run && !report.groups.is_empty() {
            ExpectedPlan::offer(output, &report.plan_id);
        }
        return printed;
    };
    let hints = [
        (
            Reason::NotDrained,
            "; `ordo interface drain` empties an interface, and --discard drops what a deleted interface or a removed destination has",
        ),
        (
            Reason::Held,
            "; resolve the held messages (`ordo held`), or add --release-held",
        ),
    ];
    let hints: String = hints
        .into_iter()
        .filter(|(reason, _)| report.has_failure(*reason))
        .map(|(_, hint)| hint)
        .collect();
    let failed = counted(report.failed, "change");
    if report.may_have_changed() {
        bail!("{failed} did not succeed, and any others were made{hints}");
    }
    if report.has_omitted_setting() {
        bail!(ConflictError(format!(
            "nothing was changed: {failed} cannot be made; give the omitted settings in the file, or add \
             --reset-omitted to delete that data{hints}"
        )));
    }
    let reason = Reason::from_str_name(&first.reason).unwrap_or(Reason::Unspecified);
    let text = format!("nothing was changed: {failed} cannot be made{hints}");
    // Report a conflict and not a usage error, because the same change is valid for other interfaces.
    if reason == Reason::InvalidField && (!report.groups.is_empty() || report.unchanged > 0) {
        bail!(ConflictError(text));
    }
    Err(refused(Failure::new(reason, text)).into())
}
