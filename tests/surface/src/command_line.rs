//! What the `ordo` program prints about itself.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

/// Every command with its help page, each followed by its subcommands. The first is the program itself, without a name.
pub fn pages(ordo: &Path) -> Result<Vec<(String, String)>> {
    let mut pages = Vec::new();
    let mut commands = vec![String::new()];
    while let Some(command) = commands.pop() {
        let text = output(ordo, &format!("{command}--help"))?;
        let below = subcommands(&text).into_iter().rev();
        commands.extend(below.map(|name| format!("{command}{name} ")));
        pages.push((command, text));
    }
    Ok(pages)
}

/// The standard output of `ordo` with these arguments.
pub fn output(ordo: &Path, words: &str) -> Result<String> {
    let mut command = Command::new(ordo);
    command.args(words.split_whitespace());
    // Help pages show the values of environment variables, and are wrapped at the terminal's width.
    command.env_clear().env("COLUMNS", "100");
    let output = command.output();
    let output = output.with_context(|| format!("running {}", ordo.display()))?;
    ensure!(output.status.success(), "`ordo {words}` failed");
    Ok(String::from_utf8(output.stdout)?)
}

/// The commands that a help page in clap's layout lists.
fn subcommands(page: &str) -> Vec<&str> {
    let mut names = Vec::new();
    let mut has_commands = false;
    for line in page.lines().filter(|line| !line.trim().is_empty()) {
        match line.len() - line.trim_start().len() {
            0 => has_commands = line.to_lowercase().ends_with("commands:"),
            // An entry's continuation lines are indented further.
            2 if has_commands => names.extend(line.split_whitespace().next()),
            _ => {}
        }
    }
    names.retain(|name| *name != "help");
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_yields_its_commands_but_no_continuation_lines_or_flags() {
        let page = "Usage: ordo dlq [OPTIONS] <COMMAND>

Commands:
  list  List them,
        oldest first
  help  Print this message

Options:
  -o, --output <FORMAT>
          The format
";
        assert_eq!(subcommands(page), ["list"]);
    }
}
