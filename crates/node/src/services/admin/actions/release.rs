//! Ends the restore holds of interfaces.

use super::OperatorActions;
use crate::calls::arguments::unknown_interface;
use crate::calls::scope::InterfaceScope;
use crate::leader::LeaderView;
use crate::queries::restore_holds::ReleaseBatch;
use ordo_core::Command;
use ordo_wire::status::Failure;
use ordo_wire::v1;

impl OperatorActions {
    pub(crate) async fn release(
        &self,
        request: v1::ReleaseInterfacesRequest,
    ) -> Result<v1::ReleaseInterfacesResponse, Failure> {
        check_release(&request)?;
        let scope = InterfaceScope::seen_by(&self.caller, &request.prefix);
        let dry_run = request.dry_run;
        let look = move |view: LeaderView<'_>| {
            let mut batch = ReleaseBatch::new(request.ingest, request.delivery);
            match request.name.as_str() {
                "" => batch.add_after(view.state, &scope, &request.after),
                name => {
                    let interface = view.state.interface_named(name);
                    batch.add(interface.ok_or_else(|| unknown_interface(name))?);
                }
            }
            Ok::<_, Failure>(batch)
        };
        let ReleaseBatch { command, counts } = self.reader.read(false, look).await??;
        if !dry_run && !command.interfaces.is_empty() {
            self.change(Command::ReleaseInterfaces(command)).await?;
        }
        Ok(counts)
    }
}

fn check_release(request: &v1::ReleaseInterfacesRequest) -> Result<(), Failure> {
    let ways = [
        !request.name.is_empty(),
        !request.prefix.is_empty(),
        request.all,
    ];
    let ways = ways.into_iter().filter(|is_set| *is_set).count();
    if ways != 1 {
        let text = format!("{ways} of name, prefix and all are set; set exactly one");
        return Err(Failure::field("name", text));
    }
    if !request.ingest && !request.delivery {
        let text = "neither ingest nor delivery is set; set at least one";
        return Err(Failure::field("ingest", text));
    }
    Ok(())
}
