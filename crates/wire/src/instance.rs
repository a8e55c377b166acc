//! Ties a change to the instance of an interface that the caller has seen. Names, sequences, turns and versions can all
//! repeat when an interface is deleted and created again, or restored. The pair of interface id and cluster incarnation
//! cannot.

use crate::request::quoted;
use crate::status::Failure;
use crate::v1::{self, Reason};
use std::fmt;
use uuid::Uuid;

/// The gRPC metadata key with which a request names the interface instance that it means to change.
pub const METADATA: &str = "ordo-instance";
/// The field named by a `Stale` failure when the instance does not match, which distinguishes that case from a stale
/// turn.
pub const FIELD: &str = "instance";
/// Number of hexadecimal digits of the interface id in an instance's short form.
const SHORT_DIGITS: usize = 8;

/// One interface in one incarnation of the cluster, written `ID@INCARNATION`. `ID` is the interface's UUID, or the
/// first eight digits of the UUID.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Instance {
    id: String,
    incarnation: u32,
}

impl Instance {
    /// Creates the instance for an interface id in the given incarnation.
    #[must_use]
    pub fn new(id: Uuid, incarnation: u32) -> Self {
        let id = id.to_string();
        Self { id, incarnation }
    }

    /// Returns the instance of an interface as described by a node's response.
    #[must_use]
    pub fn of(interface: &v1::Interface) -> Self {
        let id = Uuid::from_slice(&interface.interface_id).unwrap_or_default();
        Self::new(id, interface.incarnation)
    }

    /// Parses `text` as `ID@INCARNATION`.
    ///
    /// # Errors
    /// If the text has another form. The error names `field`.
    pub fn parse(field: &str, text: &str) -> Result<Self, Failure> {
        let parsed = text.split_once('@').and_then(|(id, incarnation)| {
            let is_short =
                id.len() == SHORT_DIGITS && id.bytes().all(|byte| byte.is_ascii_hexdigit());
            let id = if is_short {
                id.to_ascii_lowercase()
            } else {
                Uuid::try_parse(id).ok()?.to_string()
            };
            let incarnation = incarnation.parse().ok()?;
            Some(Self { id, incarnation })
        });
        parsed.ok_or_else(|| {
            let text = format!(
                "{field} is {}; allowed: ID@INCARNATION, as `ordo interface show` prints it",
                quoted(text)
            );
            Failure::field(field, text)
        })
    }

    /// Returns the short form, with eight digits of the id, for commands that operators copy.
    #[must_use]
    pub fn short(&self) -> String {
        format!("{}@{}", &self.id[..SHORT_DIGITS], self.incarnation)
    }

    /// Checks that this instance matches `current`, the interface's present instance.
    ///
    /// # Errors
    /// With [`Reason::Stale`] if the instances differ.
    pub fn check(&self, current: &Self) -> Result<(), Failure> {
        let cause = if self.incarnation != current.incarnation {
            "the cluster was restored from a backup"
        } else if !current.id.starts_with(&self.id) {
            "the interface was deleted and created again"
        } else {
            return Ok(());
        };
        let text = format!(
            "{cause} since it was read (instance {} then, {} now), so nothing was changed; look at it again",
            self.short(),
            current.short()
        );
        Err(Failure {
            field: Some(FIELD.to_owned()),
            ..Failure::new(Reason::Stale, text)
        })
    }
}

impl fmt::Display for Instance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.id, self.incarnation)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_match_only_the_same_interface_in_the_same_incarnation() {
        let id = Uuid::from_u128(0xab << 120);
        let seen = Instance::new(id, 1);
        for text in [seen.to_string(), seen.short(), seen.short().to_uppercase()] {
            let read = Instance::parse("instance", &text).expect("it is an instance");
            let refusal = |current: Instance| read.check(&current).err().map(|it| it.text);
            assert_eq!(refusal(seen.clone()), None);
            let created = refusal(Instance::new(Uuid::from_u128(7), 1));
            assert!(created.is_some_and(|it| it.contains("deleted and created again")));
            assert!(refusal(Instance::new(id, 9)).is_some_and(|it| it.contains("restored")));
        }
        for wrong in [
            "",
            "@1",
            "ab@1",
            "ab000000",
            "ab000000@",
            "ab00000g@1",
            "éééé@1",
        ] {
            assert!(Instance::parse("instance", wrong).is_err(), "{wrong}");
        }
    }
}
