//! Order-preserving redrives, which run as repairs and move later messages behind the redriven message. Also prints the
//! ordering warnings for plain redrives and discards.

use anyhow::{Result, bail};
use bytes::Bytes;
use ordo_client::Admin;
use ordo_client::proto::{MessageEdit, RepairKind};
use ordo_operations::dead_letters::from_original;
use ordo_operations::instance;
use ordo_operations::resend::{RepairOptions, RepairPlan, SelectedSequences};

use super::Redrive;
use super::filter::{DeadLetterIdArgs, DeadLetterSelectionArgs};
use crate::commands::expected::ExpectedPlan;
use crate::commands::planned;
use crate::exit::UsageError;
use crate::output::{self, Output};

/// The options that make the redrive of one dead letter run as an order-preserving repair.
pub struct OrderedRedriveOptions<'a> {
    pub repeat_later: bool,
    pub dry_run: bool,
    pub plan: &'a ExpectedPlan,
    pub key: Option<Bytes>,
}

impl OrderedRedriveOptions<'_> {
    /// Returns true if any option is given that requires the redrive to run as a repair.
    pub fn is_repair(&self) -> bool {
        self.repeat_later || self.dry_run || self.plan.is_given() || self.key.is_some()
    }

    pub async fn run(
        self,
        admin: &Admin,
        output: Output,
        dead_letter: SelectedSequences,
        edit: Option<MessageEdit>,
    ) -> Result<()> {
        let repair = RepairOptions {
            repeat_later: self.repeat_later,
            edit,
            key: self.key.unwrap_or_default().into(),
            plan_id: self.plan.id(),
            ..RepairKind::Redrive.into()
        };
        let plan = RepairPlan::named(admin, vec![dead_letter], repair).await?;
        planned::run(admin, output, plan, self.dry_run).await
    }
}

/// Builds the repair target for one dead letter, tied to the interface's current instance.
pub async fn select_dead_letter(
    admin: &Admin,
    interface: &str,
    sequence: u64,
    destination: &str,
) -> Result<SelectedSequences> {
    let instance = instance::of(&admin.get_interface(interface).await?);
    Ok(SelectedSequences::dead_letter(
        interface,
        &instance,
        sequence,
        destination,
    ))
}

impl Redrive {
    /// Returns true if the redrive runs as a repair: with `--repeat-later`, or with `--plan-id` on a single interface.
    /// Across many interfaces, `--plan-id` alone only confirms a plain redrive.
    pub(super) fn is_repair(&self) -> bool {
        self.repeat_later || self.selection.interface.is_some() && self.selection.plan.is_given()
    }

    pub(super) async fn repair(&self, admin: &Admin, output: Output) -> Result<()> {
        if self.in_place_only || self.limit.is_some() || self.selection.turn.is_some() {
            bail!(UsageError("--in-place-only, --limit and --turn cannot be used with --repeat-later or --plan-id".to_owned()));
        }
        if let Some(interface) = &self.selection.interface {
            self.selection.expected.check(admin, interface).await?;
        } else {
            self.selection.expected.forbid()?;
        }
        planned::run(admin, output, self.plan(admin).await?, self.dry_run).await
    }

    /// Prints how a plain redrive (not a repair) would put messages out of order, before the redrive runs.
    pub(super) async fn warn_about_order(&self, admin: &Admin) {
        let is_single = self.selection.interface.is_some();
        let is_watched = planned::is_interactive()
            && !self.dry_run
            && !self.yes
            && !self.selection.plan.is_given();
        // The advance check may be skipped, because the result of a plain redrive also reports the effect on order.
        if self.in_place_only || !(is_single || is_watched || self.from_original) {
            return;
        }
        let risks = match resolve_selection(admin, &self.selection).await {
            Ok(selected) => RepairPlan::of_plain_redrive(admin, selected, self.from_original)
                .await
                .risks_without_moves(),
            Err(error) => vec![format!("The effect on order was not checked: {error}")],
        };
        planned::warn(&risks);
        if self.dry_run
            && is_single
            && self.limit.is_none()
            && let Ok(plan) = self.plan(admin).await
            && plan.messages() > 0
        {
            output::note(&format!(
                "to keep the later messages that still wait behind these, replace --dry-run with --plan-id {}",
                plan.id
            ));
        }
    }

    async fn plan(&self, admin: &Admin) -> Result<RepairPlan> {
        let repair = RepairOptions {
            repeat_later: self.repeat_later,
            edit: self.from_original.then(from_original),
            plan_id: self.selection.plan.id(),
            ..RepairKind::Redrive.into()
        };
        Ok(match self.selection.sequence {
            Some(_) => {
                RepairPlan::named(
                    admin,
                    resolve_selection(admin, &self.selection).await?,
                    repair,
                )
                .await?
            }
            None => {
                RepairPlan::of_dead_letters(admin, self.selection.to_bulk_selection(), repair)
                    .await?
            }
        })
    }
}

/// Before a discard, warns about later messages that would be out of order with a correction that the sender submits
/// afterward. Errors are ignored, because the discard itself reports them.
pub async fn warn_of_corrections(admin: &Admin, selection: &DeadLetterSelectionArgs) {
    if let Ok(selected) = resolve_selection(admin, selection).await {
        let plan = RepairPlan::of_plain_redrive(admin, selected, false).await;
        planned::warn(&plan.risks_of_corrections());
    }
}

async fn resolve_selection(
    admin: &Admin,
    selection: &DeadLetterSelectionArgs,
) -> Result<Vec<SelectedSequences>> {
    let across = selection.to_bulk_selection();
    let Some(sequence) = selection.sequence else {
        return Ok(SelectedSequences::dead_letters(admin, &across).await?);
    };
    let name = DeadLetterIdArgs {
        interface: across.interface,
        sequence,
        destination: selection.filter.destination.clone(),
    };
    let destination = name.destination(&admin.clone().without_contents()).await?;
    Ok(vec![
        select_dead_letter(admin, &name.interface, sequence, &destination).await?,
    ])
}
