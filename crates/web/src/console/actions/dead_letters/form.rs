//! Parses the form that the list of dead letters posts: one field `action`, and one field `letter` for each selected
//! dead letter.

use std::collections::BTreeSet;

use super::{DeadLetterAction, ROWS_MAX};

/// The value of the form field `action` that redrives the messages with their original contents.
pub(super) const FROM_ORIGINAL: &str = "redrive-original";

/// Identifies a selected dead letter as (interface, sequence, destination, instance). The instance is the one that the
/// list showed, and may be empty.
pub(super) type DeadLetterRef = (String, u64, String, String);

pub(super) fn parse(
    form: &[(String, String)],
) -> Result<(DeadLetterAction, BTreeSet<DeadLetterRef>), String> {
    let mut action = None;
    let mut names = BTreeSet::new();
    for (field, value) in form {
        match (field.as_str(), value.as_str()) {
            ("action", "redrive" | FROM_ORIGINAL) => action = Some(DeadLetterAction::Redrive),
            ("action", "discard") => action = Some(DeadLetterAction::Discard),
            ("letter", value) => {
                let wrong = "The field letter is not of the form INTERFACE:SEQUENCE:DESTINATION.";
                names.insert(name(value).ok_or(wrong)?);
            }
            _ => {}
        }
    }
    let action = action.ok_or("The field action is neither redrive nor discard.")?;
    match names.len() {
        0 => Err("No dead letter is selected. Go back and tick at least one.".to_owned()),
        1..=ROWS_MAX => Ok((action, names)),
        count => Err(format!(
            "{count} dead letters are selected; at most {ROWS_MAX} are allowed. Use a filter for more."
        )),
    }
}

fn name(value: &str) -> Option<DeadLetterRef> {
    let (interface, rest) = value.split_once(':')?;
    let (sequence, rest) = rest.split_once(':')?;
    let (destination, instance) = rest.split_once(':').unwrap_or((rest, ""));
    Some((
        interface.to_owned(),
        sequence.parse().ok()?,
        destination.to_owned(),
        instance.to_owned(),
    ))
}

#[cfg(test)]
mod tests {

    use super::*;

    fn parsed(form: &str) -> Result<(DeadLetterAction, BTreeSet<DeadLetterRef>), String> {
        parse(&serde_urlencoded::from_str::<Vec<_>>(form).unwrap())
    }

    #[test]
    fn a_selection_is_neither_empty_nor_unbounded_and_has_each_dead_letter_once() {
        let (action, names) =
            parsed("letter=a/b:7:&letter=a/b:7:lab&letter=a/b:7:&action=discard").unwrap();
        let name = |destination: &str| ("a/b".to_owned(), 7, destination.to_owned(), String::new());
        assert_eq!(
            (action, names),
            (DeadLetterAction::Discard, [name(""), name("lab")].into())
        );
        assert!(
            parsed("action=discard")
                .unwrap_err()
                .contains("No dead letter")
        );
        assert!(parsed("letter=a:1:").unwrap_err().contains("action"));
        assert!(
            parsed("letter=a:x:&action=redrive")
                .unwrap_err()
                .contains("letter")
        );
        let many: Vec<_> = (0..=ROWS_MAX).map(|at| format!("letter=a:{at}:")).collect();
        let error = parsed(&format!("action=redrive&{}", many.join("&"))).unwrap_err();
        assert!(error.contains("101 dead letters are selected; at most 100"));
    }
}
