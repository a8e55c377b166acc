//! Detects delivered messages that mix the results of different runs of a stage, which chained stages must never cause.
//!
//! Each completion sets a header, its *mark*, that lists the sequence, the ids of the earlier runs whose results the
//! stage saw, and the id of its own run: `run-enrich: 17/a1/b2/`. In a delivered message, each mark must be a prefix of
//! every longer mark.

const PREFIX: &str = "run-";

/// Returns the run marks (the values of the `run-` headers) for this sequence, shortest first. Ignores marks that a
/// copy inherited from an earlier sequence.
pub(super) fn marks<'a>(
    sequence: u64,
    headers: impl Iterator<Item = (&'a str, &'a str)>,
) -> Vec<&'a str> {
    let own = format!("{sequence}/");
    let marks = headers.filter(|(name, value)| name.starts_with(PREFIX) && value.starts_with(&own));
    let mut marks: Vec<_> = marks.map(|(_, value)| value).collect();
    marks.sort_by_key(|mark| mark.len());
    marks
}

/// Builds the `run-` header, as (name, value), that identifies execution `run` of `stage`. The value appends `run` to
/// the longest of the earlier stages' values in `seen`.
pub(super) fn header(sequence: u64, stage: &str, seen: &[&str], run: u64) -> (String, String) {
    let value = match seen.last() {
        Some(before) => format!("{before}{run:x}/"),
        None => format!("{sequence}/{run:x}/"),
    };
    (format!("{PREFIX}{stage}"), value)
}

/// Returns true if each mark (the value of a stage's `run-` header) is a prefix of the next, which means that every
/// stage ran on the committed results of the earlier stages.
pub(super) fn are_of_one_run(marks: &[&str]) -> bool {
    marks.windows(2).all(|pair| pair[1].starts_with(pair[0]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_result_on_top_of_another_run_is_found() {
        let first = header(7, "check", &[], 1);
        let again = header(7, "check", &[], 2);
        let second = header(7, "enrich", &[&first.1], 3);
        let is_consistent = |sequence, headers: [&(String, String); 2]| {
            let headers = headers.into_iter().map(|(name, value)| (&**name, &**value));
            are_of_one_run(&marks(sequence, headers))
        };
        assert!(is_consistent(7, [&second, &first]));
        assert!(!is_consistent(7, [&second, &again]));
        assert!(is_consistent(8, [&second, &again]));
    }
}
