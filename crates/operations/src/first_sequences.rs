//! Sets the first sequences of many interfaces for a migration, so that they continue from the last sequences of
//! another system.

use std::collections::BTreeMap;

use ordo_client::proto::Interface;
use ordo_core::Incarnation;
use ordo_core::limits::FIRST_SEQUENCE_MAX;

use crate::controls::{Control, ControlPlan, PlannedControl};
use crate::declarations::FileErrors;
use crate::declarations::listed::{self, InterfaceListFile, is_about_sequences};
use crate::instance;
use crate::names::{InterfaceNameSet, some_of};
use crate::resume::PlanError;
use crate::settings::identifier;

/// The first sequence of each interface listed in a file, by interface name.
#[derive(Debug)]
pub struct FirstSequences(BTreeMap<String, u64>);

impl FirstSequences {
    /// Parses a CSV file or SQL client output that has each interface's name and last used sequence. `heading` names
    /// the column of sequences; if it is `None`, that column must be unambiguous.
    ///
    /// # Errors
    /// All errors in the file, ordered by line.
    pub fn read(bytes: &[u8], heading: Option<&str>) -> Result<Self, FileErrors> {
        let mut errors = FileErrors::default();
        let file = listed::read(bytes, &mut errors);
        let column = match column_of_sequences(&file, heading) {
            Ok(column) => column,
            Err(_) if file.rows.is_empty() => return Err(errors),
            Err(text) => {
                errors.add(0, "", &text);
                return Err(errors);
            }
        };
        let width = file.headings.len().max(2);
        let mut firsts = BTreeMap::new();
        for row in &file.rows {
            let name = row.cell(file.names);
            let text = row.cell(column);
            let error = match text.parse::<u64>() {
                _ if row.width() > width => {
                    format!(
                        "the row has {} columns; allowed: {width}, or more with a header",
                        row.width()
                    )
                }
                Ok(last @ ..FIRST_SEQUENCE_MAX) => match firsts.insert(name.to_owned(), last + 1) {
                    Some(_) => format!("{name:?} is in an earlier row too"),
                    None => continue,
                },
                _ => format!(
                    "the last sequence of {name:?} is {text:?}; allowed: 0 to {}, in digits only",
                    FIRST_SEQUENCE_MAX - 1
                ),
            };
            errors.add(row.line, "", &error);
        }
        errors.is_empty().then_some(Self(firsts)).ok_or(errors)
    }

    /// Returns the names of the interfaces that the parsed file lists.
    pub fn names(&self) -> InterfaceNameSet {
        InterfaceNameSet(self.0.keys().cloned().collect())
    }

    /// Builds a plan that sets the first sequence of each of `interfaces`, all of which must be listed in the parsed
    /// file. Changes nothing.
    pub fn plan(&self, interfaces: &[Interface]) -> Result<ControlPlan, PlanError> {
        let names = interfaces.iter().map(|interface| &interface.name);
        let missing: Vec<_> = names.filter(|name| !self.0.contains_key(*name)).collect();
        if !missing.is_empty() {
            return Err(PlanError::NotFound(format!(
                "the file has no row for {}, so nothing was changed; the last sequence of an unused interface is 0",
                some_of(&missing)
            )));
        }
        let control = Control::SetFirstSequence;
        let plan = |interface: &Interface| {
            let first = self.0[&interface.name];
            let is_needed =
                interface.first_sequence_pending || first != interface.first_sequence.max(1);
            is_needed.then(|| PlannedControl {
                interface: interface.name.clone(),
                instance: instance::of(interface),
                destinations: Vec::new(),
                first_sequence: Some(first),
                refusal: first_sequence_refusal(interface, first).unwrap_or_default(),
                has_messages: false,
            })
        };
        let planned: Vec<_> = interfaces.iter().filter_map(plan).collect();
        let steps = planned.iter();
        let steps = steps.map(|step| {
            (
                step.instance.as_str(),
                instance::step(("first", step.first_sequence)),
            )
        });
        Ok(ControlPlan {
            busy: Default::default(),
            plan_id: instance::plan_id(steps),
            unchanged: (interfaces.len() - planned.len()) as u64,
            held_otherwise: 0,
            interfaces: planned,
            control,
            destination: String::new(),
            selected: Default::default(),
        })
    }
}

fn column_of_sequences(file: &InterfaceListFile, wanted: Option<&str>) -> Result<usize, String> {
    let mut others: Vec<_> = file.headings.iter().enumerate().collect();
    others.retain(|(at, _)| *at != file.names);
    let choices: Vec<_> = others.iter().map(|(_, heading)| *heading).collect();
    if let Some(wanted) = wanted {
        if file.headings.is_empty() {
            return Err(format!(
                "--column is {wanted:?}, but the file has no header"
            ));
        }
        others.retain(|(_, heading)| **heading == identifier(wanted));
        let [(at, _)] = others[..] else {
            return Err(format!(
                "--column is {wanted:?}; it must name one column of sequences among {choices:?}"
            ));
        };
        return Ok(at);
    }
    if others.len() <= 1 {
        others.retain(|(_, heading)| may_have_sequences(heading));
    } else {
        let is_decided = others.iter().any(|(_, heading)| is_conclusive(heading));
        let has_candidate = others
            .iter()
            .any(|(_, heading)| is_about_sequences(heading));
        others.retain(|(at, heading)| {
            is_about_sequences(heading)
                || has_candidate
                    && !is_decided
                    && !is_other_quantity(heading)
                    && may_have_numbers(file, *at)
        });
    }
    match others[..] {
        _ if file.headings.is_empty() => Ok(1),
        [(_, heading)] if heading.contains("first") || heading.contains("next") => Err(format!(
            "the column is headed {heading:?}; the file must have the last sequence that was used"
        )),
        [(at, _)] => Ok(at),
        _ => Err(format!(
            "the header must have exactly one column of sequences, such as `last_sequence`; name the right one of \
             {choices:?} with --column"
        )),
    }
}

/// Returns true if a column heading clearly denotes the last used sequence, like `last_seq` or `max(sequence)`. A
/// column such as `checkpoint_id` or `seq` might merely number the table's rows.
fn is_conclusive(heading: &str) -> bool {
    heading.contains("seq") && (heading.contains("last") || heading.contains("max"))
}

/// Returns true if a column heading denotes something other than a sequence, like `port`, `tcp_port_no` or
/// `updated_at`, but not `last_updated_id`.
fn is_other_quantity(heading: &str) -> bool {
    const SUBJECTS: &str = "port ip host address timeout interval ms seconds date time timestamp at year created \
                            updated modified enabled active status priority retries comment description";
    let subject = heading
        .rsplit('_')
        .find(|word| !["no", "nr", "num", "number"].contains(word));
    SUBJECTS.split(' ').any(|word| Some(word) == subject)
}

/// Returns true if any cell in the column is a number, even with separators or an exponent, or if all cells are empty
/// or null.
fn may_have_numbers(file: &InterfaceListFile, column: usize) -> bool {
    let cells = || file.rows.iter().map(|row| row.cell(column));
    cells().any(|cell| cell.replace([',', '.', ' '], "").parse::<f64>().is_ok())
        || cells().all(|cell| cell.is_empty() || cell.eq_ignore_ascii_case("null"))
}

/// Returns true if a file's only column besides the interface names could hold sequences, judging by its heading: true
/// for `max(id)` or `last_no`, false for `port` or `last_updated`.
fn may_have_sequences(heading: &str) -> bool {
    const WORDS: [&str; 14] = [
        "", "last", "max", "first", "next", "used", "id", "no", "nr", "num", "number", "position",
        "value", "message",
    ];
    is_about_sequences(heading)
        || heading != "id"
            && heading
                .split(['_', '(', ')'])
                .all(|word| WORDS.contains(&word))
}

/// Returns true if a destination's `epoch` shows that a consumer has held the grant since the interface was created or
/// restored.
pub fn has_had_consumer(interface: &Interface, epoch: u64) -> bool {
    epoch > Incarnation(interface.incarnation).first_epoch().0
}

/// Returns the reason why the cluster would refuse `first` as the interface's first sequence, or `None` if it is
/// acceptable.
fn first_sequence_refusal(interface: &Interface, first: u64) -> Option<String> {
    let current = interface.first_sequence.max(1);
    let mut epochs = interface
        .destinations
        .iter()
        .map(|destination| destination.epoch);
    let is_known =
        epochs.any(|epoch| has_had_consumer(interface, epoch)) || !interface.branches.is_empty();
    if interface.last_sequence >= current {
        Some(format!(
            "it has had messages from #{current} on, so it cannot start at {first}"
        ))
    } else {
        (first < current && is_known).then(|| {
            format!("after a consumer or a restore, its first sequence cannot go down from {current} to {first}")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(file: &str) -> String {
        match FirstSequences::read(file.as_bytes(), None) {
            Ok(read) => format!("{:?}", read.0),
            Err(errors) => errors.to_string(),
        }
    }

    #[test]
    fn a_checkpoint_table_is_read_however_it_was_exported() {
        for file in [
            "a,41\nb,0",
            "\u{feff}\"INTERFACE\";\"SEQUENCE\"\r\n\r\n\"a\";\"41\"\r\n\"b\";\"0\"\r\n;\r\n",
            "channel\tlast seq\na\t 41 \nb\t0\n",
            "sep=|\nupdated|checkpoint|interface_id\n2026-01-05|41|a\n|0|b\n",
            // psql: as it is, with a border, -A and -t.
            " interface | sequence \n-----------+----------\n a         |       41\n b         |        0\n(2 rows)\n\n",
            "┌──────┬─────┐\n│ name │ max │\n├──────┼─────┤\n│ a    │  41 │\n│ b    │   0 │\n└──────┴─────┘\n(2 rows)\n",
            "interface|sequence\na|41\nb|0\n(2 rows)\n",
            " a | 41\n b |  0\n\n",
            // sqlcmd: with a computed column, -W, -s and -h -1.
            "Changed database context to 'x'.\r\nname      \r\n----- ----\r\na       41\r\nb        0\r\n\r\n(2 rows affected)\r\n",
            "interface sequence\n--------- --------\na 41\nb 0\n\n(2 rows affected)\n",
            "seq,channel\n---,-------\n41,a\n0,b\n\n(2 row(s) affected)\n",
            "a       41\nb        0\n\n(2 rows affected)\n",
            // sqlplus: a spool file with tabs and pages, and one with an empty value.
            "SQL> select *\n  2  from c;\n\nNAME\t    SEQ\n---------- ----\na\t     41\n\nNAME\t    SEQ\n---------- ----\nb\t      0\n\n2 rows selected.\n\nSQL> spool off\n",
            "\nNAME WARD    SEQ\n---- ------ ----\na    Süd 7    41\nb              0\n",
        ] {
            assert_eq!(read(file), r#"{"a": 42, "b": 1}"#, "{file}");
        }
    }

    #[test]
    fn the_key_of_a_checkpoint_table_is_not_taken_for_its_sequence() {
        let file = "CHECKPOINT_ID,NAME,HIGH_WATER\n7,a,41\n";
        assert!(read(file).contains("--column"));
        let chosen = FirstSequences::read(file.as_bytes(), Some("HIGH_WATER")).unwrap();
        assert_eq!(chosen.0["a"], 42);
        assert!(FirstSequences::read(file.as_bytes(), Some("other")).is_err());
        let headless = FirstSequences::read(b"a,41", Some("seq"));
        assert!(headless.is_err_and(|error| error.to_string().contains("no header")));
        for plain in [
            "name,port,last_seq\na,2575,41",
            "name,port,seq\na,2575,41",
            "Name,IP,TCP Port No,Checkpoint,Enabled,Updated At\na,10.0.0.1,2575,41,1,",
            "name,checkpoint_id,updated\na,41,2026-01-05",
        ] {
            assert_eq!(read(plain), r#"{"a": 42}"#);
        }
    }

    #[test]
    fn no_doubtful_number_is_guessed() {
        for (file, error) in [
            (
                "a,NULL\nb,1\n",
                "line 1: the last sequence of \"a\" is \"NULL\"",
            ),
            ("a,1\nb\n", "line 2: the last sequence of \"b\" is \"\""),
            ("a;1.000\n", "is \"1.000\""),
            ("a;4.8E+11\n", "is \"4.8E+11\""),
            ("a,1,000\n", "3 columns"),
            ("a,100000000000000\n", "0 to 99999999999999"),
            ("a,1\na,2\n", "line 2: \"a\" is in an earlier row"),
            (
                "name,first_sequence\na,1\n",
                "the last sequence that was used",
            ),
            ("name,seq_in,seq_out\na,1,2\n", "exactly one column"),
            (
                "checkpoint_id,name,last_no\n7,a,NULL\n",
                r#"["checkpoint_id", "last_no"] with --column"#,
            ),
            ("seq,name,last_no\n7,a,500\n", "--column"),
            ("name,port,seq,last_updated_id\na,2575,7,500\n", "--column"),
            ("name,port\na,2575\n", "exactly one column"),
            ("interface_id,name,seq\n7,a,1\n", "exactly one must be"),
            ("site,channel,seq\nx,a,1\n", "exactly one must be"),
            ("name|seq\na|1\n(2 rows)\n", "says 2, but it has 1"),
            (
                "NAME\n----\n SEQ\n----\na\n   1\n",
                "line 3: this is a second",
            ),
            (
                "name ward seq\n---- ---- ---\na x 7 1\n",
                "line 3: the row does not fit",
            ),
            (
                "NAME MAXSEQ PORT\n---- ------ ----\na           2575\n",
                "is \"\"",
            ),
        ] {
            assert!(read(file).contains(error), "{file}: {}", read(file));
        }
    }
}
