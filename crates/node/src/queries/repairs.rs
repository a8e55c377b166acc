//! Serves `ListRepairs`, which lists the interfaces whose repair is in progress or still being checked.

mod last;

use super::StateReader;
use crate::calls::leadership::stopped;
use crate::calls::response_size::ResponseSize;
use crate::calls::scope::InterfaceScope;
use ordo_core::Interface;
use ordo_core::limits::NAME_BYTES_MAX;
use ordo_wire::instance::Instance;
use ordo_wire::request::check_bytes;
use ordo_wire::status::Failure;
use ordo_wire::v1::{self, RepairPhase};
use prost::Message;

/// Maximum number of interfaces on one page.
const PAGE_MAX: usize = 250;

impl StateReader {
    pub(crate) async fn repairs(
        &self,
        scope: InterfaceScope,
        request: v1::ListRepairsRequest,
    ) -> Result<v1::ListRepairsResponse, Failure> {
        check_bytes("prefix", &request.prefix, NAME_BYTES_MAX)?;
        check_bytes("after", &request.after, NAME_BYTES_MAX)?;
        self.confirm_leadership().await?;
        let last = if request.with_last {
            let only = request.is_last_of_one.then_some(request.prefix);
            self.last_repair(scope.clone(), only).await?
        } else {
            None
        };
        let mut after = request.after;
        let found = self
            .context
            .in_slices(Vec::new(), move |found, view, slice| {
                for interface in scope.interfaces_after(view.state, &after.clone()) {
                    found.extend(repair_of(interface));
                    if found.len() == PAGE_MAX {
                        break;
                    }
                    if slice.is_over() {
                        after = interface.name.to_string();
                        return false;
                    }
                }
                true
            });
        let mut interfaces = found.await.ok_or_else(|| stopped(&self.context))?;
        let count = interfaces.len();
        ResponseSize::page().truncate(&mut interfaces);
        let next_after = match interfaces.last() {
            Some(last) if count == PAGE_MAX || interfaces.len() < count => last.interface.clone(),
            _ => String::new(),
        };
        Ok(v1::ListRepairsResponse {
            interfaces,
            next_after,
            last,
        })
    }
}

fn repair_of(interface: &Interface) -> Option<v1::InterfaceRepair> {
    let repairs = &interface.repairs;
    let mut repair = v1::InterfaceRepair::default();
    if let Some((id, request)) = repairs.current() {
        repair.set_phase(RepairPhase::Stored);
        id.clone_into(&mut repair.id);
        if let Ok(mut request) = v1::RepairMessagesRequest::decode(request) {
            repair.selected = std::mem::take(&mut request.sequences).len() as u64;
            request.dead_letter_places = Vec::new();
            repair.request = Some(request);
        }
        if let Some(unfinished) = &repairs.unfinished {
            repair.set_phase(RepairPhase::Appending);
            repair.appended = unfinished.progress.messages;
        }
    } else {
        let check = repairs.open.check.as_ref()?;
        repair.set_phase(RepairPhase::Checking);
        if check.is_current {
            repair.set_phase(RepairPhase::Differs);
            repair.difference_count = check.verdict.counts.values().sum();
            repair.revision = check.revision;
            // If the stored list of differences from the repair's preview cannot be decoded, the response has only the
            // number of differences.
            if let Ok(listed) = v1::InterfaceRepair::decode(&check.verdict.differences[..]) {
                repair.differences = listed.differences;
            }
        }
    }
    let destinations = interface
        .config
        .destinations
        .iter()
        .zip(&interface.destinations);
    let held = destinations.filter(|(_, state)| interface.repair_hold(state).is_some());
    Some(v1::InterfaceRepair {
        interface: interface.name.to_string(),
        instance: Instance::new(interface.id.0, interface.incarnation.0).to_string(),
        held: held.map(|(config, _)| config.name.clone()).collect(),
        ..repair
    })
}
