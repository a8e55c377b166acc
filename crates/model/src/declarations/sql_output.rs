//! Turns a table as sqlplus, sqlcmd or psql print it into CSV, line for line, so that errors name the right lines.
//!
//! The rule of dashes says which line is the header, and where the columns are. A row that does not fit it is an error,
//! because a value may then be in the wrong column.

use super::FileErrors;
use super::csv_file::SEPARATORS;

/// Beginnings of the lines that the programs print around a result. No name of an interface begins so.
const CHATTER: [&str; 6] = [
    "SQL>",
    "Changed database context to ",
    "Elapsed: ",
    "Time: ",
    "Completion time: ",
    "no rows selected",
];
/// Distance of the tab stops with which sqlplus replaces spaces.
const TAB_WIDTH: usize = 8;

/// A file without what the program has added to its rows.
pub(super) struct Table {
    pub(super) csv: String,
    /// True if a rule has marked the first row as the header.
    pub(super) has_header: bool,
    /// The number of rows that the program has reported.
    pub(super) count: Option<usize>,
}

/// Leaves a file that is CSV already as it is.
pub(super) fn read(text: &str, errors: &mut FileErrors) -> Table {
    let text = text
        .replace('─', "-")
        .replace('│', "|")
        .replace(['┼', '├', '┤', '┌', '┬', '┐', '└', '┴', '┘'], "+")
        .replace('\x0c', "");
    let mut lines: Vec<_> = text.lines().collect();
    let mut count = None;
    let mut is_statement = false;
    for line in &mut lines {
        let rows = row_count(line);
        if let Some(rows) = rows {
            count = Some(rows.saturating_add(count.unwrap_or(0)));
        }
        // sqlplus echoes the further lines of a statement with their numbers.
        let is_numbered = line.get(..5).is_some_and(|margin| {
            margin.starts_with(' ') && margin.ends_with(' ') && margin.trim().parse::<u8>().is_ok()
        });
        is_statement = line.starts_with("SQL>") || is_statement && is_numbered;
        if rows.is_some() || is_statement || CHATTER.iter().any(|prefix| line.starts_with(prefix)) {
            *line = "";
        }
    }
    let first = lines
        .iter()
        .position(|line| !line.trim().is_empty() && !is_rule(line));
    // A list may have a rule between two groups of names, but no column is called `lab/a`.
    let header = first.filter(|at| {
        lines.get(at + 1).is_some_and(|line| is_rule(line)) && !lines[*at].contains(['/', '-'])
    });
    let rows = match header {
        Some(at) => under_header(&lines, at, errors),
        None => without_header(&lines),
    };
    Table {
        csv: rows.join("\n"),
        has_header: header.is_some(),
        count,
    }
}

/// Reads `(2 rows)`, `(2 rows affected)` and `2 rows selected.`.
fn row_count(line: &str) -> Option<usize> {
    let (number, words) = line.trim().trim_start_matches('(').split_once(" row")?;
    let end = words.trim_start_matches("(s)").trim_start_matches('s');
    if [")", " affected)", " selected."].contains(&end) {
        number.parse().ok()
    } else {
        None
    }
}

fn is_rule(line: &str) -> bool {
    line.contains("--")
        && line
            .bytes()
            .all(|byte| b"-+ ".contains(&byte) || SEPARATORS.contains(&byte))
}

/// Spaces separate columns only if each row is a word and a number.
fn without_header(lines: &[&str]) -> Vec<String> {
    let lines = lines
        .iter()
        .map(|line| if is_rule(line) { "" } else { line });
    let pair = |line: &str| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [] => Some(String::new()),
        [name, number]
            if !name.bytes().any(|byte| SEPARATORS.contains(&byte))
                && number.parse::<u64>().is_ok() =>
        {
            Some(format!("{name},{number}"))
        }
        _ => None,
    };
    let pairs: Option<_> = lines.clone().map(pair).collect();
    pairs.unwrap_or_else(|| lines.map(str::to_owned).collect())
}

fn under_header(lines: &[&str], at: usize, errors: &mut FileErrors) -> Vec<String> {
    let header = lines[at];
    let rule = lines[at + 1].trim_end();
    let separator = rule
        .replace('+', "|")
        .chars()
        .find(|character| !"- ".contains(*character));
    let columns = rule
        .split(|character| character != '-')
        .filter(|dashes| !dashes.is_empty())
        .count();
    // `sqlcmd -W` pads nothing.
    let is_padded = lines
        .iter()
        .any(|line| line.contains("  ") || line.contains('\t'));
    let mut rows = vec![String::new(); lines.len()];
    for (number, line) in lines.iter().enumerate() {
        // sqlplus repeats the header on each page.
        if line.trim().is_empty() || is_rule(line) || number > at && *line == header {
            continue;
        }
        let has_frame = rule.starts_with('+');
        if number > at && !has_frame && lines.get(number + 1).is_some_and(|line| is_rule(line)) {
            errors.add(number + 1, "", "this is a second header; export one table with each row on one line (in sqlplus: SET LINESIZE 32767)");
            break;
        }
        let cells = match separator {
            Some(separator) => {
                let framed = line
                    .trim()
                    .strip_prefix('|')
                    .and_then(|rest| rest.strip_suffix('|'));
                let cells = if has_frame {
                    framed.unwrap_or(line)
                } else {
                    line
                };
                cells.split(separator).map(str::to_owned).collect()
            }
            None if is_padded || columns == 1 => cut_at_gaps(line, rule),
            None => line.split(' ').map(str::to_owned).collect(),
        };
        if cells.len() == columns {
            let quoted = cells
                .iter()
                .map(|cell| format!("\"{}\"", cell.trim().replace('"', "\"\"")));
            rows[number] = quoted.collect::<Vec<_>>().join(",");
        } else {
            errors.add(number + 1, "", "the row does not fit the columns of the header; select only the columns that are needed");
        }
    }
    rows
}

/// Cuts a line at those gaps of the rule at which it has a space too.
fn cut_at_gaps(line: &str, rule: &str) -> Vec<String> {
    let mut characters = Vec::new();
    for character in line.chars() {
        if character == '\t' {
            characters.resize((characters.len() + 1).next_multiple_of(TAB_WIDTH), ' ');
        } else {
            characters.push(character);
        }
    }
    characters.resize(characters.len().max(rule.len()), ' ');
    let gaps = rule.match_indices("- ").map(|(at, _)| at + 1);
    let ends = gaps
        .filter(|at| characters[*at] == ' ')
        .chain([characters.len()]);
    let mut start = 0;
    ends.map(|end| {
        characters[std::mem::replace(&mut start, end)..end]
            .iter()
            .collect::<String>()
    })
    .collect()
}
