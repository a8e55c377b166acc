//! Applies commands to the state. One match selects the handler, and each kind of command has its own file.
//!
//! Every command passes through that match, so the step budget (`steps.rs`) and the invariant check are set up in one
//! place and no handler can omit them. Handlers return a refusal as a value: the entry is already committed, and every
//! replica must get past it in the same way.

mod access;
mod answer;
mod audit;
mod awaited;
mod behind;
mod bodies;
mod breaker;
mod cancel;
mod chain;
mod checkpoint;
mod consumer_loss;
mod context;
mod correct;
mod dead_letter;
mod delivery;
mod destination_keys;
mod discard;
mod entry;
mod final_rejection;
mod forget;
mod give_up;
mod grant;
mod ingest;
mod interface;
mod kept_headers;
mod keys;
mod level;
mod listed_rejections;
mod look_ahead;
mod migration;
mod operator_hold;
mod orders;
mod producer;
mod quarantine;
mod received;
mod redrive;
mod release;
mod remember;
mod remove_destination;
mod repair;
mod repair_check;
mod repair_copies;
mod repair_repeats;
mod report;
mod resolve;
mod restore;
mod settle;
mod stage;
mod steps;
mod terms;
mod verdict;
mod watch;

pub use delivery::{note_text, split_note};
pub use give_up::{GIVEN_UP, GIVEN_UP_AFTER_SENDING};

use crate::command::Command;
use crate::reply::Reply;
use context::{CommandContext, InterfaceContext};

impl CommandContext<'_> {
    /// Dispatches a command to its handler, and then checks the invariants of the command's interface.
    ///
    /// Frequent or large commands are passed by mutable reference, so that their handlers can move data out instead of
    /// cloning it.
    fn run(&mut self, command: &mut Command) -> Reply {
        let id = command.interface();
        self.steps.begin_command(self.level, self.rules);
        let reply = match command {
            Command::Ingest(command) => self.ingest(command),
            Command::RefuseIngest(command) => self.refuse_ingest(command.clone()),
            Command::ForgoVerdicts(command) => self.forgo_verdicts(command),
            Command::Report(command) => self.report(command),
            Command::Loss(command) => self.loss(command.clone()),
            Command::Grant(command) => self.grant(command.clone()),
            Command::GrantEnd(command) => self.grant_end(command),
            Command::PresentPosition(command) => self.present_position(*command),
            Command::GrantPrefix(command) => self.grant_prefix(command.clone()),
            Command::Answer(command) => self.answer(command),
            Command::CreateInterface(command) => self.create_interface((**command).clone()),
            Command::UpdateInterface(command) => self.update_interface((**command).clone()),
            Command::DiscardDeadLetter(command) => self.discard_dead_letter(command),
            Command::RedriveDeadLetter(command) => self.redrive_dead_letter(command.clone()),
            Command::ForgetFinished(command) => self.forget_finished(command),
            Command::ForgetIds(command) => self.forget_ids(command),
            Command::QuarantineInterface(command) => self.quarantine_interface(command.clone()),
            Command::LiftQuarantine(command) => self.lift_quarantine(command),
            Command::SkipDelivery(command) => self.skip_delivery(command),
            Command::ResumeDelivery(command) => self.resume_delivery(command),
            Command::NoteDelivery(command) => self.note_delivery(command.clone()),
            Command::CountUnmatched(command) => self.count_unmatched(command),
            Command::DismissUnmatched(command) => self.dismiss_unmatched(command),
            Command::TrackReplies(command) => self.track_replies(command),
            Command::DismissOverdue(command) => self.dismiss_overdue(command),
            Command::DismissFinalRejections(command) => self.dismiss_final_rejections(command),
            Command::Restore(command) => self.restore(command),
            Command::ReleaseInterfaces(command) => self.release_interfaces(command),
            Command::MarkReceived(command) => self.mark_received(*command),
            Command::HoldDelivery(command) => self.hold_delivery(command),
            Command::EndDeliveryHold(command) => self.end_delivery_hold(command.clone()),
            Command::SetFirstSequence(command) => self.set_first_sequence(*command),
            Command::SetForwarding(command) => self.set_forwarding(*command),
            Command::SetProducerSequence(command) => self.set_producer_sequence(command.clone()),
            Command::ProbeStage(command) => self.probe_stage(command),
            Command::ExpireDeadline(command) => self.expire_deadline(command),
            Command::Resolve(command) => self.resolve(command.clone()),
            Command::Cancel(command) => self.cancel(command),
            Command::DeleteInterface(command) => self.delete_interface(command),
            Command::ResolveKey(command) => self.resolve_key(command.clone()),
            Command::RedriveDeadLetters(command) => self.redrive_dead_letters(command),
            Command::Resend(command) => self.resend(command),
            Command::Reprocess(command) => self.reprocess(command),
            Command::RepairMessages(command) => self.repair_messages(command),
            Command::ManageRepair(command) => self.manage_repair(command),
            Command::DismissRejections(command) => self.dismiss_rejections(command),
            Command::BeginOrder(command) => self.begin_order(command.clone()),
            Command::AddItems(command) => self.add_items(command),
            Command::FinishOrder(command) => self.finish_order(command.clone()),
            Command::AbandonOrder(command) => self.abandon_order(command),
            Command::ExpireOrder(command) => self.expire_order(command),
            Command::DiscardDeadLetters(command) => self.discard_dead_letters(command),
            Command::Continue(command) => self.continue_work(*command),
            Command::ChangeAccess(command) => self.change_access(command.clone()),
            Command::Operate(command) => return self.operate(command),
            Command::RecordAction(command) => return self.record_action(command.clone()),
            Command::HashState(_) => return Reply::Done,
            Command::RaiseLevel(command) => return self.raise_level(*command),
        };
        match self.check_after_command(id) {
            Ok(()) => reply.unwrap_or_else(Reply::Refused),
            Err(quarantined) => Reply::Refused(quarantined),
        }
    }
}
