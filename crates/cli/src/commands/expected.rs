//! The `--instance` and `--plan-id` options, which make a change conditional on the state that the operator inspected
//! earlier.

use anyhow::{Result, bail};
use ordo_client::Admin;
use ordo_operations::instance;
use ordo_wire::instance::Instance;

use crate::args;
use crate::exit::UsageError;
use crate::output::{self, Output};

// The `--instance` option, for commands that change one interface.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct ExpectedInstance {
    /// Act only on this instance of the interface, as `ordo interface show` prints it. If the interface has since been
    /// deleted and created again, or restored, the command fails with status 4 and changes nothing.
    #[arg(long, global = true, value_name = "ID@INCARNATION", value_parser = parse)]
    instance: Option<String>,
}

// The `--plan-id` option, for commands that change many interfaces.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct ExpectedPlan {
    /// Act only if that does what the dry run with this id has shown, on the same instances of the interfaces.
    /// Otherwise the command fails with status 4 and changes nothing.
    #[arg(long, global = true, value_name = "ID", value_parser = args::not_blank)]
    plan_id: Option<String>,
}

fn parse(text: &str) -> Result<String, String> {
    let parsed = Instance::parse("the instance", text);
    parsed
        .map(|instance| instance.to_string())
        .map_err(|failure| failure.text)
}

impl ExpectedInstance {
    /// Returns an admin client whose calls on `interface` are pinned to `--instance`, if that option was given.
    pub fn pin_if_given(&self, admin: &Admin, interface: &str) -> Admin {
        match &self.instance {
            Some(instance) => admin.clone().for_instance(interface, instance),
            None => admin.clone(),
        }
    }

    /// Returns an admin client pinned to `--instance`, or else to the interface's current instance, so that a command
    /// that reads and then writes acts on one instance throughout. A dry run without `--instance` prints the option
    /// that confirms the current instance.
    pub async fn pin(&self, admin: &Admin, interface: &str, dry_run: bool) -> Result<Admin> {
        if self.instance.is_some() {
            return Ok(self.pin_if_given(admin, interface));
        }
        let current = instance::of(&admin.get_interface(interface).await?);
        if dry_run {
            let option = instance::option(&current);
            output::note(&format!(
                "to confirm this for the same interface only, replace --dry-run with{option}"
            ));
        }
        Ok(admin.clone().for_instance(interface, &current))
    }

    /// Fails if `--instance` was given and differs from the interface's current instance. This suffices for commands
    /// that build a plan, because a plan is pinned to the instance that it reads.
    pub async fn check(&self, admin: &Admin, interface: &str) -> Result<()> {
        if let Some(expected) = &self.instance {
            instance::check(expected, &admin.get_interface(interface).await?)?;
        }
        Ok(())
    }

    /// Fails if `--instance` was given. Called by commands that act on many interfaces.
    pub fn forbid(&self) -> Result<()> {
        if self.instance.is_some() {
            bail!(UsageError(
                "--instance is for a change of one interface, given by its name".to_owned()
            ));
        }
        Ok(())
    }
}

impl ExpectedPlan {
    /// Fails if `--plan-id` was given and differs from `plan_id`.
    pub fn check(&self, plan_id: &str) -> Result<()> {
        Ok(instance::check_plan(self.plan_id.as_deref(), plan_id)?)
    }

    /// Returns the value of `--plan-id`, if given.
    pub fn id(&self) -> Option<String> {
        self.plan_id.clone()
    }

    /// Returns true if `--plan-id` was given.
    pub const fn is_given(&self) -> bool {
        self.plan_id.is_some()
    }

    /// Fails if `--plan-id` was given. Called by commands that build no plan.
    pub fn forbid(&self) -> Result<()> {
        if self.is_given() {
            bail!(UsageError(
                "--plan-id is for a change of many interfaces; for one, use --instance".to_owned()
            ));
        }
        Ok(())
    }

    /// Prints the `--plan-id` option that confirms a dry run. Prints nothing in JSON mode, whose output already
    /// contains the id.
    pub fn offer(output: Output, plan_id: &str) {
        if !output.is_json() {
            output::note(&format!(
                "to confirm exactly this, replace --dry-run with --plan-id {plan_id}"
            ));
        }
    }
}
