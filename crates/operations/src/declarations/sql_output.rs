//! Converts a table printed by sqlplus, sqlcmd or psql to CSV. Line numbers are preserved, so that errors refer to the
//! original lines.
//!
//! The *rule*, the line of dashes under the header, identifies the header and the column positions. A row that does not
//! fit the rule is an error, because a value could end up in the wrong column.

use super::FileErrors;
use super::csv_file::SEPARATORS;

/// Prefixes of the status lines that SQL clients print around a result. No interface name can begin with one of them.
const STATUS_LINE_PREFIXES: [&str; 6] = [
    "SQL>",
    "Changed database context to ",
    "Elapsed: ",
    "Time: ",
    "Completion time: ",
    "no rows selected",
];
/// The tab width that sqlplus assumes when it replaces spaces with tabs.
const TAB_WIDTH: usize = 8;

/// The output of an SQL client as CSV, without the client's decorations and status lines.
pub(super) struct SqlTable {
    pub(super) csv: String,
    /// True if a line of dashes marked the first row as the header.
    pub(super) has_header: bool,
    /// The row count that the SQL client printed, if any.
    pub(super) count: Option<usize>,
}

/// Converts an SQL client's output to CSV. Text that is already CSV passes through unchanged.
pub(super) fn read(text: &str, errors: &mut FileErrors) -> SqlTable {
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
        // sqlplus echoes the continuation lines of a statement with line numbers.
        let is_numbered = line.get(..5).is_some_and(|margin| {
            margin.starts_with(' ') && margin.ends_with(' ') && margin.trim().parse::<u8>().is_ok()
        });
        is_statement = line.starts_with("SQL>") || is_statement && is_numbered;
        if rows.is_some()
            || is_statement
            || STATUS_LINE_PREFIXES
                .iter()
                .any(|prefix| line.starts_with(prefix))
        {
            *line = "";
        }
    }
    let first = lines
        .iter()
        .position(|line| !line.trim().is_empty() && !is_rule(line));
    // A line above dashes is the header unless it looks like an interface name, such as `lab/a`: a plain list may use
    // dashes to separate groups.
    let header = first.filter(|at| {
        lines.get(at + 1).is_some_and(|line| is_rule(line)) && !lines[*at].contains(['/', '-'])
    });
    let rows = match header {
        Some(at) => under_header(&lines, at, errors),
        None => without_header(&lines),
    };
    SqlTable {
        csv: rows.join("\n"),
        has_header: header.is_some(),
        count,
    }
}

/// Parses the row count from `(2 rows)`, `(2 rows affected)` or `2 rows selected.`.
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

/// Converts headerless output to CSV lines. Spaces are treated as column separators only if every row consists of a
/// word and a number.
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
    // Columns are not always padded to fixed widths: `sqlcmd -W` separates them with a single space.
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

/// Splits a line into cells at the gaps in `rule`, the line of dashes under the header. A gap counts only if the line
/// also has a space there.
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
