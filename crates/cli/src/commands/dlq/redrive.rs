//! `ordo dlq redrive` and `ordo dlq edit`. They run as repairs, unless the operator demands a retry in place.

use anyhow::{Result, bail};
use ordo_client::proto::{RedriveDeadLetterRequest, RepairKind};
use ordo_client::{Admin, Reason};
use ordo_operations::dead_letters::from_original;
use ordo_operations::resend::{RepairOptions, RepairPlan, SelectedSequences};
use ordo_operations::{DeadLetterRow, instance};
use serde_json::json;

use super::{EditArgs, Redrive, name_of};
use crate::commands::planned;
use crate::exit::UsageError;
use crate::output::Output;

pub async fn run(admin: &Admin, output: Output, redrive: Redrive) -> Result<()> {
    let selection = redrive.selection;
    selection.check()?;
    selection.check_confirmed(redrive.yes || redrive.dry_run)?;
    match &selection.interface {
        Some(interface) => selection.expected.check(admin, interface).await?,
        None if redrive.limit.is_some() => {
            bail!(UsageError("--limit needs an interface's name".to_owned()))
        }
        None => selection.expected.forbid()?,
    }
    let repair = RepairOptions {
        edit: redrive.from_original.then(from_original),
        ..redrive.order.repair(RepairKind::Redrive, &selection.plan)
    };
    let Some(sequence) = selection.sequence else {
        let matching = selection.to_bulk_selection();
        let plan = RepairPlan::of_dead_letters(admin, matching, redrive.limit, repair).await?;
        return planned::run(admin, output, plan, redrive.dry_run).await;
    };
    let turn = selection.turn;
    let expected = selection.expected.clone();
    let name = name_of(selection, sequence);
    let admin = &expected.pin_if_given(admin, &name.interface);
    let dead_letter = NamedDeadLetter {
        destination: name.destination(&admin.clone().without_contents()).await?,
        interface: name.interface,
        sequence,
    };
    if redrive.in_place_only || turn.is_some() {
        return dead_letter
            .retry_in_place(admin, output, repair, turn)
            .await;
    }
    dead_letter
        .redrive(admin, output, repair, redrive.dry_run)
        .await
}

pub async fn edit(admin: &Admin, output: Output, args: EditArgs) -> Result<()> {
    let name = args.name;
    args.expected.check(admin, &name.interface).await?;
    let admin = &args.expected.pin(admin, &name.interface, false).await?;
    let destination = name.destination(admin).await?;
    let key = args.edit.set_key.clone().unwrap_or_default().into();
    let edit = args
        .edit
        .apply_to_dead_letter(admin, &name.interface, name.sequence, &destination);
    let repair = RepairOptions {
        edit: Some(edit.await?),
        key,
        ..args.order.repair(RepairKind::Redrive, &args.plan)
    };
    let dead_letter = NamedDeadLetter {
        interface: name.interface,
        sequence: name.sequence,
        destination,
    };
    if args.turn.is_some() {
        return dead_letter
            .retry_in_place(admin, output, repair, args.turn)
            .await;
    }
    dead_letter
        .redrive(admin, output, repair, args.dry_run)
        .await
}

/// One dead letter that the operator has named.
pub struct NamedDeadLetter {
    pub interface: String,
    pub sequence: u64,
    /// Empty for a failure in a stage.
    pub destination: String,
}

impl NamedDeadLetter {
    /// Previews or runs the repair that redrives the dead letter.
    pub async fn redrive(
        &self,
        admin: &Admin,
        output: Output,
        repair: RepairOptions,
        dry_run: bool,
    ) -> Result<()> {
        let plan = RepairPlan::named(admin, vec![self.select(admin).await?], repair).await?;
        planned::run(admin, output, plan, dry_run).await
    }

    /// Selects the dead letter on the interface's current instance. It may be gone, in which case the plan says so, or
    /// recognizes an earlier run.
    pub async fn select(&self, admin: &Admin) -> Result<SelectedSequences> {
        let reader = admin.clone().without_contents();
        let found = reader.get_dead_letter(&self.interface, self.sequence, &self.destination);
        match found.await {
            Ok(found) => {
                let row = DeadLetterRow::new(found.dead_letter.unwrap_or_default(), true);
                Ok(SelectedSequences::of_row(&row))
            }
            Err(error) if error.refusal().reason == Reason::UnknownDeadLetter => {
                let instance = instance::of(&admin.get_interface(&self.interface).await?);
                let Self {
                    interface,
                    sequence,
                    destination,
                } = self;
                Ok(SelectedSequences::dead_letter(
                    interface,
                    &instance,
                    *sequence,
                    destination,
                ))
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Retries the message under its own sequence. Fails if it is released, or no longer at `turn`.
    async fn retry_in_place(
        self,
        admin: &Admin,
        output: Output,
        repair: RepairOptions,
        turn: Option<u32>,
    ) -> Result<()> {
        if repair.plan_id.is_some() {
            bail!(UsageError(
                "--turn cannot be used with --plan-id".to_owned()
            ));
        }
        let contents = match &repair.edit {
            Some(edit) if edit.from_original => ", from its original",
            Some(_) => ", with the new contents",
            None => "",
        };
        let sentence = format!(
            "{} #{} was redriven in place{contents}",
            self.interface, self.sequence
        );
        let request = RedriveDeadLetterRequest {
            interface: self.interface,
            sequence: self.sequence,
            destination: self.destination,
            in_place_only: true,
            edit: repair.edit,
            turn: turn.unwrap_or(0),
            ..RedriveDeadLetterRequest::default()
        };
        let answer = admin.redrive_dead_letter_with(request).await?;
        let object = json!({ "in_place": answer.in_place, "sequence": answer.sequence });
        output.done(&sentence, &object)
    }
}
