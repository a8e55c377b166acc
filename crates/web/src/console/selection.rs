//! Parses the selection that the message browser posts: one form field `message` for each selected message.

use std::collections::{BTreeMap, BTreeSet};

use ordo_client::proto::{Interface, Role};

use super::actions::require_instance;
use super::require_role;
use crate::console::PageFailure;
use crate::session::Visitor;

const MESSAGES_MAX: usize = 100;

/// The messages selected in the message browser, keyed by interface name.
#[derive(Debug, PartialEq)]
pub(super) struct BrowserSelection(BTreeMap<String, SelectedOnInterface>);

#[derive(Debug, Default, PartialEq)]
struct SelectedOnInterface {
    /// The instances of the interface that the page showed for the selected messages. An empty string matches any
    /// instance.
    instances: BTreeSet<String>,
    sequences: BTreeSet<u64>,
}

impl BrowserSelection {
    pub(super) fn parse(form: &[(String, String)]) -> Result<Self, String> {
        let values = form.iter().filter(|(field, _)| field == "message");
        match values.clone().count() {
            0 => return Err("No message is selected. Go back and tick at least one.".to_owned()),
            1..=MESSAGES_MAX => {}
            count => {
                return Err(format!(
                    "{count} messages are selected; at most {MESSAGES_MAX} are allowed."
                ));
            }
        }
        let mut selection = BTreeMap::<String, SelectedOnInterface>::new();
        for (_, value) in values {
            let wrong = "The field message is not of the form INTERFACE:SEQUENCE:INSTANCE.";
            let (interface, rest) = value.split_once(':').ok_or(wrong)?;
            let (sequence, instance) = rest.split_once(':').ok_or(wrong)?;
            let ticked = selection.entry(interface.to_owned()).or_default();
            ticked.instances.insert(instance.to_owned());
            let sequence = sequence.parse().map_err(|_| wrong)?;
            ticked.sequences.insert(sequence);
        }
        Ok(Self(selection))
    }

    /// Reads each selected interface, and returns it with the selected sequences in ascending order. Fails if the user
    /// lacks `role` on an interface, or if an interface's instance has changed, so that the sequences may now belong to
    /// other messages.
    pub(super) async fn read(
        self,
        visitor: &Visitor,
        role: Role,
    ) -> Result<Vec<(Interface, Vec<u64>)>, PageFailure> {
        let mut read = Vec::new();
        for (name, ticked) in self.0 {
            require_role(visitor, role, &name)?;
            let interface = visitor.admin().get_interface(&name).await?;
            for instance in &ticked.instances {
                require_instance(instance, &interface)?;
            }
            read.push((interface, ticked.sequences.into_iter().collect::<Vec<_>>()));
        }
        Ok(read)
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    fn parsed(form: &str) -> Result<BrowserSelection, String> {
        BrowserSelection::parse(&serde_urlencoded::from_str::<Vec<_>>(form).unwrap())
    }

    #[test]
    fn a_selection_is_bounded_and_has_each_message_once_in_order() {
        let BrowserSelection(ticked) =
            parsed("message=a:10:i&message=a:9:i&message=a:10:i").unwrap();
        assert_eq!(ticked["a"].sequences.iter().collect::<Vec<_>>(), [&9, &10]);
        assert!(parsed("other=1").unwrap_err().contains("No message"));
        assert!(parsed("message=a:x:").unwrap_err().contains("SEQUENCE"));
        let many = parsed(&"message=a:1:&".repeat(101)).unwrap_err();
        assert!(many.contains("101 messages are selected; at most 100"));
    }
}
