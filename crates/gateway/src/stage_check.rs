//! Finds the interfaces for which a listener's `reply_after` has no effect, for `ordo gateway check`.

use std::collections::BTreeSet;

use ordo_client::proto::{Interface, OnReject};
use ordo_client::{Admin, CallError, Reason};

use crate::config::{GatewayConfig, ListenConfig, OnUnknownInterface};
use crate::refused_frames::interface_of;
use crate::template::Template;

/// Maximum number of interfaces that one warning lists by name.
const NAMED_MAX: usize = 3;

/// Checks in the cluster that the interfaces of each listener with `reply_after` have that stage and allow final
/// rejections. Returns a warning for each listener whose senders would not learn of rejections, or that could not be
/// checked.
pub async fn warnings(config: &GatewayConfig, admin: &Admin) -> Vec<String> {
    let mut warnings = Vec::new();
    for (index, listen) in config.listen.iter().enumerate() {
        let Some(stage) = &listen.reply_after else {
            continue;
        };
        let setting = format!("listen[{index}].reply_after is {stage:?}");
        let mut interfaces = match interfaces_of(listen, admin).await {
            Ok(interfaces) => interfaces,
            Err(error) => {
                warnings.push(format!("{setting}, which could not be checked: {error}"));
                continue;
            }
        };
        let refused_interface = interface_of(&config.inbound);
        interfaces.retain(|interface| interface.name != refused_interface);
        for (fault, found) in [
            ("there is no such stage", None),
            ("that stage lacks on_reject = \"final\"", Some(false)),
        ] {
            let faulty = interfaces
                .iter()
                .filter(|it| rejects_finally(it, stage) == found);
            let names: BTreeSet<_> = faulty.map(|interface| interface.name.as_str()).collect();
            if !names.is_empty() {
                let names = listed(&names);
                warnings.push(format!(
                    "{setting}, but {fault} on {names}; senders are not told of rejections there"
                ));
            }
        }
    }
    warnings
}

/// Returns the existing interfaces to which a listener may send, and the template interface from which the listener
/// creates new ones.
async fn interfaces_of(listen: &ListenConfig, admin: &Admin) -> Result<Vec<Interface>, CallError> {
    let Ok(template) = Template::parse(&listen.interface) else {
        return Ok(vec![admin.get_interface(&listen.interface).await?]);
    };
    let mut interfaces = admin.all_interfaces(template.prefix()).await?;
    let mut others: BTreeSet<_> = listen.names.values().collect();
    if let OnUnknownInterface::Create { template, .. } = &listen.unknown {
        others.insert(template);
    }
    others.retain(|name| !name.starts_with(template.prefix()));
    for name in others {
        match admin.get_interface(name).await {
            Ok(interface) => interfaces.push(interface),
            Err(error) if error.refusal().reason == Reason::UnknownInterface => {}
            Err(error) => return Err(error),
        }
    }
    Ok(interfaces)
}

/// Returns whether the stage `name` or an earlier stage has `on_reject = final`. Returns `None` if the interface has no
/// stage of that name.
fn rejects_finally(interface: &Interface, name: &str) -> Option<bool> {
    let stages = &interface.config.as_ref()?.stages;
    let last = stages.iter().position(|stage| stage.name == name)?;
    let mut stages = stages[..=last].iter();
    Some(stages.any(|stage| stage.on_reject() == OnReject::Final))
}

fn listed(names: &BTreeSet<&str>) -> String {
    let first: Vec<_> = names.iter().copied().take(NAMED_MAX).collect();
    match names.len() - first.len() {
        0 => first.join(", "),
        more => format!("{} and {more} more", first.join(", ")),
    }
}
