//! `ordo interface`: creates, shows, changes and deletes interfaces.

pub mod bulk;
mod export;
mod first_sequences;
mod hand_back;
mod list;
mod parts;
mod release;
mod settings;
mod update;

use anyhow::{Result, bail};
use clap::builder::RangedU64ValueParser;
use ordo_client::Admin;
use ordo_client::proto::{self, CreateInterfaceRequest, InterfaceConfig};
use ordo_operations::changes::{self, ChangePlanOptions, InterfaceRunState};
use ordo_wire::limits::FIRST_SEQUENCE_MAX;
use serde_json::json;

use self::bulk::InterfaceSelectionArgs;
use self::export::Export;
use self::first_sequences::SetFirstSequences;
use self::hand_back::HandBack;
use self::list::List;
use self::release::Release;
use self::settings::Settings;
use self::update::Update;
use crate::args::Global;
use crate::commands::expected::ExpectedInstance;
use crate::exit::ConflictError;
use crate::output::{self, Output};
use crate::views::{Interface, InterfaceReconciliation};

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Create an interface.
    Create(Box<Create>),
    /// List interfaces, optionally filtered and sorted.
    List(Box<List>),
    /// Show an interface's configuration and state.
    Show(Name),
    /// Print the settings of interfaces as a file for `ordo apply`.
    Export(Export),
    /// Change an interface's settings. Settings that are not given keep their values.
    Update(Box<Update>),
    /// Continue another system's numbers: set the first sequence of many interfaces to its last one + 1.
    ///
    /// Nothing is changed if the file has an error or an unknown name, or if an interface can no longer start there. A
    /// second run changes nothing.
    SetFirstSequences(SetFirstSequences),
    /// Stop accepting messages and assigning work. Released messages are still delivered.
    Pause(InterfaceSelectionArgs),
    /// Resume a paused or draining interface.
    Resume(InterfaceSelectionArgs),
    /// End the restore hold, which a restore puts on the ingest and the delivery of every interface.
    ///
    /// End it for delivery once the consumers have reconnected and `ordo delivery received` has been run for receivers
    /// without a position, and for ingest once the senders are ready to resend. A pause or a drain stays as it is.
    Release(Release),
    /// Stop accepting messages, and finish processing and delivering those already accepted.
    Drain(InterfaceSelectionArgs),
    /// Move undelivered messages, as they were ingested and in order, to an interface that feeds the system that had them
    /// before. Use it to switch back while the workers are broken.
    ///
    /// The interfaces must be draining and have an operator hold. Their waiting messages and the dead letters of their
    /// stages are copied, and then cancelled. If the command fails, run it again. It needs the roles operator and reader,
    /// and the role producer for --to; a payload that a stage has replaced needs --keep-original.
    HandBack(HandBack),
    /// Give an interface back to the system that had it before: a JMS bridge with `forward_queue` sends its new messages
    /// there.
    ///
    /// The interface must be draining, drained and without dead letters. It then refuses new messages until
    /// `ordo interface switch-over`.
    SwitchBack(InterfaceSelectionArgs),
    /// Take over an interface that was switched back: it accepts messages again, and every destination gets an operator
    /// hold.
    ///
    /// The hold's reason is that of --why. Run `ordo delivery resume --reason` once the other system has delivered its last
    /// message.
    SwitchOver(InterfaceSelectionArgs),
    /// Delete an interface that is drained and has no dead letters. Its name can then be reused.
    Delete(Delete),
    /// Count the retained sequences by outcome for each destination, and verify that none is missing.
    AuditTrail(Name),
    /// Rebuild a quarantined interface's derived state, and lift the quarantine if no invariant is broken.
    Repair(Name),
}

#[derive(Debug, clap::Args)]
pub struct Create {
    /// The interface's name: 1 to 255 characters from `A-Za-z0-9._/-`.
    name: String,
    #[command(flatten)]
    settings: Settings,
    /// Create the interface paused: it accepts no messages until it is resumed.
    #[arg(long)]
    paused: bool,
    /// Put an operator hold on every destination: nothing is sent until `ordo delivery resume`. Its reason is that of
    /// --why.
    #[arg(long)]
    held: bool,
    /// The sequence of the first message, from 1 (the default) to 10^14.
    #[arg(long, value_name = "SEQUENCE", value_parser = first_sequence())]
    first_sequence: Option<u64>,
    /// Accept no message until the first sequence is set, with `ordo interface set-first-sequences` or `update
    /// --first-sequence`.
    #[arg(long, conflicts_with = "first_sequence")]
    first_sequence_pending: bool,
}

#[derive(Debug, clap::Args)]
pub struct Name {
    /// The interface's name.
    name: String,
}

#[derive(Debug, clap::Args)]
pub struct Delete {
    /// The interface's name.
    name: String,
    /// Delete the interface even if it has undelivered messages or dead letters. They are lost.
    #[arg(long)]
    discard: bool,
    #[command(flatten)]
    expected: ExpectedInstance,
}

pub async fn run(global: &Global, command: Command) -> Result<()> {
    let admin = global.admin()?;
    let output = Output::new(global.output);
    match command {
        Command::Create(args) => output.card(&create(&admin, *args).await?),
        Command::List(list) => list.run(&admin, output).await,
        Command::Show(show) => {
            let interface = admin.get_interface(&show.name).await?;
            output.card(&Interface::from(interface))
        }
        Command::AuditTrail(Name { name }) => super::audit::print_accounts(
            output,
            &[InterfaceReconciliation::fetch(&admin, &name).await?],
        ),
        Command::Repair(repair) => {
            let interface = admin.repair_interface(&repair.name).await?;
            output.card(&Interface::from(interface))
        }
        Command::Update(update) => update.run(&admin, output).await,
        Command::SetFirstSequences(set) => set.run(&admin, output).await,
        Command::HandBack(hand_back) => hand_back.run(global, &admin, output).await,
        Command::Release(release) => release.run(&admin, output).await,
        Command::Export(export) => export.run(&admin).await,
        Command::Pause(selection) => {
            set_state(&admin, output, &selection, InterfaceRunState::Paused).await
        }
        Command::Resume(selection) => {
            set_state(&admin, output, &selection, InterfaceRunState::Open).await
        }
        Command::Drain(selection) => {
            set_state(&admin, output, &selection, InterfaceRunState::Draining).await
        }
        Command::SwitchBack(selection) => selection.switch(&admin, output, true).await,
        Command::SwitchOver(selection) => selection.switch(&admin, output, false).await,
        Command::Delete(Delete {
            name,
            discard,
            expected,
        }) => {
            let admin = expected.pin(&admin, &name, false).await?;
            let interface = admin.get_interface(&name).await?;
            if !discard && changes::is_in_use(&interface) {
                let text = format!(
                    "{name:?} still accepts messages; run `ordo interface drain {name}` first, or add --discard"
                );
                bail!(ConflictError(text));
            }
            admin.delete_interface(&name, discard).await?;
            let undelivered = changes::undelivered(&interface);
            if discard && undelivered + interface.dead_letters > 0 {
                output.remark(&format!(
                    "discarded {undelivered} undelivered messages and {} dead letters",
                    interface.dead_letters
                ))?;
            }
            let object = json!({ "interface": name, "deleted": true });
            output.done(&format!("deleted interface {name}"), &object)
        }
    }
}

fn first_sequence() -> RangedU64ValueParser<u64> {
    clap::value_parser!(u64).range(1..=FIRST_SEQUENCE_MAX)
}

/// Fails if the interface is switched back, because it would still refuse messages after being resumed.
fn check_resumable(interface: &proto::Interface) -> Result<()> {
    if interface.forwarding {
        let name = &interface.name;
        let why = changes::STAYS_SWITCHED_BACK;
        bail!(ConflictError(format!("cannot resume {name:?}: {why}")));
    }
    Ok(())
}

async fn set_state(
    admin: &Admin,
    output: Output,
    selection: &InterfaceSelectionArgs,
    state: InterfaceRunState,
) -> Result<()> {
    if let Some(name) = selection.single() {
        let admin = selection.expected.pin(admin, name, false).await?;
        return output.card(&with_state(&admin, name, state).await?);
    }
    let edit = |config: &mut InterfaceConfig| {
        state.set(config);
        Ok(())
    };
    selection
        .edit(admin, output, &ChangePlanOptions::default(), edit)
        .await
}

async fn with_state(admin: &Admin, name: &str, state: InterfaceRunState) -> Result<Interface> {
    let current = admin.get_interface(name).await?;
    if state == InterfaceRunState::Open {
        check_resumable(&current)?;
    }
    let before = current.config.clone().unwrap_or_default();
    let mut config = before.clone();
    state.set(&mut config);
    if config == before {
        return Ok(current.into());
    }
    let request = ordo_client::proto::UpdateInterfaceRequest {
        name: name.to_owned(),
        config_version: current.config_version,
        config: Some(config),
        ..Default::default()
    };
    let updated = admin.update_interface_from(&before, request).await?;
    match state {
        InterfaceRunState::Paused if before.draining => {
            output::note("note: the interface is now paused and no longer draining")
        }
        InterfaceRunState::Draining if before.paused => {
            output::note("note: the interface is now draining and no longer paused")
        }
        _ => {}
    }
    Ok(updated.into())
}

async fn create(admin: &Admin, create: Create) -> Result<Interface> {
    let mut given = InterfaceConfig {
        paused: create.paused,
        ..Default::default()
    };
    create.settings.apply_to_new(&mut given)?;
    let mut preferred = given.clone();
    if given.hold_key {
        preferred.hold_keys_at_destinations();
    }
    let request = CreateInterfaceRequest {
        name: create.name.clone(),
        config: Some(preferred),
        held: create.held,
        first_sequence: create.first_sequence.unwrap_or(0),
        first_sequence_pending: create.first_sequence_pending,
        ..Default::default()
    };
    let created = admin.create_interface_with(request).await?;
    create.settings.note_ineffective_options(&given);
    settings::note_unrecorded_zero(&given, &created);
    Ok(created.into())
}
