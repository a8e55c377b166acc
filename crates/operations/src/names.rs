//! A set of interface names read from a file, which selects the interfaces for a bulk operation.

use std::collections::BTreeSet;

use ordo_client::proto::Interface;
use ordo_client::{Admin, CallError, Reason};
use ordo_wire::status::Failure;
use ordo_wire::units::counted;

use crate::calls::refused;
use crate::declarations::{FileErrors, listed};

/// Maximum number of names to list in an error message.
const SHOWN_MAX: usize = 10;

/// A sorted set of interface names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InterfaceNameSet(pub BTreeSet<String>);

impl InterfaceNameSet {
    /// Reads one interface name from each row of a file.
    ///
    /// # Errors
    /// All errors in the file, ordered by line.
    pub fn read(bytes: &[u8]) -> Result<Self, FileErrors> {
        let mut errors = FileErrors::default();
        let file = listed::read(bytes, &mut errors);
        let is_name = |cell: &str| cell.contains(char::is_alphabetic);
        if file.headings.is_empty() {
            for row in &file.rows {
                if (1..row.width()).any(|at| is_name(row.cell(at))) {
                    let text = "the row has several texts; write one name in each row, or head their column `interface`";
                    errors.add(row.line, "", text);
                }
            }
        }
        let names = file.rows.iter().map(|row| row.cell(file.names).to_owned());
        errors
            .is_empty()
            .then(|| Self(names.collect()))
            .ok_or(errors)
    }

    /// Returns the longest common prefix of the names.
    pub fn prefix(&self) -> String {
        let first = self.0.first().into_iter().flat_map(|name| name.chars());
        let last = self.0.last().into_iter().flat_map(|name| name.chars());
        let shared = first.zip(last).take_while(|(a, b)| a == b);
        shared.map(|(letter, _)| letter).collect()
    }

    /// Fetches the named interfaces, ordered by name. Fails if any of them does not exist.
    pub async fn interfaces(&self, admin: &Admin) -> Result<Vec<Interface>, CallError> {
        let mut found = admin.all_interfaces(&self.prefix()).await?;
        found.retain(|interface| self.0.contains(&interface.name));
        let known: BTreeSet<&String> = found.iter().map(|interface| &interface.name).collect();
        let unknown: Vec<_> = self.0.iter().filter(|name| !known.contains(name)).collect();
        if unknown.is_empty() {
            return Ok(found);
        }
        let text = format!(
            "the file names {}, so nothing was changed: {}",
            counted(unknown.len() as u64, "unknown interface"),
            some_of(&unknown)
        );
        Err(refused(Failure::new(Reason::UnknownInterface, text)))
    }
}

/// Joins the first few names for an error message, and says how many more there are.
pub(crate) fn some_of(names: &[&String]) -> String {
    let shown = names
        .iter()
        .take(SHOWN_MAX)
        .map(|name| name.as_str())
        .collect::<Vec<_>>()
        .join(", ");
    match names.len().saturating_sub(SHOWN_MAX) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_has_one_name_in_each_row() {
        for (file, expected) in [
            ("lab/b\r\n\r\n lab/a \r\nlab/b", "lab/a lab/b"),
            ("\u{feff}Ward;Interface\nx;\"lab/a\"\n", "lab/a"),
            ("interface-7,12\n4711,3\n", "4711 interface-7"),
            (" channel \n---------\n lab/a\n(1 row)\n", "lab/a"),
            ("lab/a\n-----\nlab/b\n", "lab/a lab/b"),
            (
                "SITE CHANNEL\n---- -------\nx    lab/a\n",
                "the columns are",
            ),
            ("\nno rows selected\n", "the file names no interface"),
            ("lab/a,lab/b\n", "line 1: the row has several texts"),
            ("lab/a\n\nSite 2\n", "line 3: "),
            ("name\n", "the file names no interface"),
            ("\n", "the file is empty"),
        ] {
            match InterfaceNameSet::read(file.as_bytes()) {
                Ok(names) => {
                    assert_eq!(names.0.into_iter().collect::<Vec<_>>().join(" "), expected)
                }
                Err(errors) => assert!(errors.to_string().starts_with(expected), "{errors}"),
            }
        }
    }
}
