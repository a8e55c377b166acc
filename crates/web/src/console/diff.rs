//! Computes the diff of two texts, by line and, within changed lines, by word.

use serde::Serialize;
use similar::{Algorithm, DiffTag, capture_diff_slices, group_diff_ops};

/// Number of unchanged lines shown before and after a change.
const CONTEXT_LINES: usize = 2;
/// Maximum number of changed lines in which the changed words are highlighted. Further lines are highlighted as a
/// whole.
const MARKED_LINES_MAX: usize = 100;
/// A changed line with more words than this is highlighted as a whole, not word by word.
const MARKED_WORDS_MAX: usize = 500;

/// A line of a diff.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Line {
    /// The kind of line: "same", "removed", "added", or "gap" for a placeholder that stands for omitted lines.
    kind: &'static str,
    /// The 1-based line number: in the old text for a removed line, and otherwise in the new text.
    number: usize,
    parts: Vec<Part>,
}

#[derive(Clone, Debug, Serialize)]
struct Part {
    text: String,
    changed: bool,
}

/// Returns the diff of two texts whose lines are separated by line feeds. The diff is empty if the texts are equal.
pub(super) fn lines(old: &str, new: &str) -> Vec<Line> {
    let old = split(old);
    let new = split(new);
    let changes = capture_diff_slices(Algorithm::Myers, &old, &new);
    let line = |kind, index: usize, parts| Line {
        kind,
        number: index + 1,
        parts,
    };
    let mut lines = Vec::new();
    let mut marked = 0;
    for group in group_diff_ops(changes, CONTEXT_LINES) {
        if !lines.is_empty() {
            lines.push(line("gap", 0, Vec::new()));
        }
        for change in group {
            let (tag, removed, added) = change.as_tag_tuple();
            if tag == DiffTag::Equal {
                lines.extend(added.map(|at| line("same", at, whole(new[at]))));
                continue;
            }
            let removed = removed.map(|at| line("removed", at, whole(old[at])));
            let added = added.map(|at| line("added", at, whole(new[at])));
            let mut removed: Vec<_> = removed.collect();
            let mut added: Vec<_> = added.collect();
            let pairs = removed.iter_mut().zip(&mut added);
            for (before, after) in pairs.take(MARKED_LINES_MAX - marked) {
                marked += 1;
                if let Some(parts) = by_word(old[before.number - 1], new[after.number - 1]) {
                    (before.parts, after.parts) = parts;
                }
            }
            lines.extend(removed.into_iter().chain(added));
        }
    }
    lines
}

fn split(text: &str) -> Vec<&str> {
    match text {
        "" => Vec::new(),
        _ => text.split('\n').collect(),
    }
}

fn whole(text: &str) -> Vec<Part> {
    vec![Part {
        text: text.to_owned(),
        changed: false,
    }]
}

/// Splits the old and the new line into changed and unchanged parts, by word. Returns `None` if a line has more than
/// `MARKED_WORDS_MAX` words.
fn by_word(old: &str, new: &str) -> Option<(Vec<Part>, Vec<Part>)> {
    let old = words(old);
    let new = words(new);
    if old.len().max(new.len()) > MARKED_WORDS_MAX {
        return None;
    }
    let mut before = Vec::new();
    let mut after = Vec::new();
    for change in capture_diff_slices(Algorithm::Myers, &old, &new) {
        let (tag, removed, added) = change.as_tag_tuple();
        for (parts, words) in [(&mut before, &old[removed]), (&mut after, &new[added])] {
            if !words.is_empty() {
                parts.push(Part {
                    text: words.concat(),
                    changed: tag != DiffTag::Equal,
                });
            }
        }
    }
    Some((before, after))
}

/// Splits a line into words. A word is a run of letters and digits, or any other single character.
fn words(mut line: &str) -> Vec<&str> {
    let mut words = Vec::new();
    while let Some(first) = line.chars().next() {
        let run = line.find(|character: char| !character.is_alphanumeric());
        let (word, rest) = line.split_at(run.unwrap_or(line.len()).max(first.len_utf8()));
        words.push(word);
        line = rest;
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(old: &str, new: &str) -> Vec<String> {
        let part = |part: &Part| {
            if part.changed {
                format!("[{}]", part.text)
            } else {
                part.text.clone()
            }
        };
        let line = |line: &Line| {
            let text: String = line.parts.iter().map(part).collect();
            format!("{} {} {text}", line.kind, line.number)
        };
        lines(old, new).iter().map(line).collect()
    }

    #[test]
    fn changed_words_are_marked_and_distant_lines_are_left_out() {
        let old = "PID|1||77|DOE\nb\nc\nd\ne\nf\ng";
        let new = "PID|1||78|DOE\nb\nc\nd\ne\nf\ng\nNTE";
        let expected = [
            "removed 1 PID|1||[77]|DOE",
            "added 1 PID|1||[78]|DOE",
            "same 2 b",
            "same 3 c",
            "gap 1 ",
            "same 6 f",
            "same 7 g",
            "added 8 NTE",
        ];
        assert_eq!(shown(old, new), expected);
        assert!(shown(old, old).is_empty());
        assert_eq!(shown("", "a=1"), ["added 1 a=1"]);
    }
}
