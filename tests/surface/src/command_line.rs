//! Commands, flags and the values that flags enumerate, as the beginning of a command line: `cli dlq list --stage`.

use std::path::Path;
use std::process::{Command, Output};

use anyhow::{Context, Result, ensure};

use crate::Items;

const KIND: &str = "cli ";

/// Lists everything that the help pages show. Global flags are listed once.
pub fn list(ordo: &Path) -> Result<Items> {
    let mut items = Items::new();
    let mut global = Vec::new();
    for (command, text) in pages(ordo)? {
        let mut page = Page::parse(&text);
        page.flags.retain(|flag| !global.contains(flag));
        if command.is_empty() {
            global.clone_from(&page.flags);
        }
        let words = page.flags.iter().chain(&page.commands);
        items.extend(words.map(|words| format!("{KIND}{command}{words}")));
    }
    Ok(items)
}

/// Every command with its help page, each followed by its subcommands. The first is the program itself, without a name.
pub fn pages(ordo: &Path) -> Result<Vec<(String, String)>> {
    let mut pages = Vec::new();
    let mut commands = vec![String::new()];
    while let Some(command) = commands.pop() {
        let output = help(ordo, &command)?;
        ensure!(output.status.success(), "`ordo {command}--help` failed");
        let text = String::from_utf8(output.stdout)?;
        let below = Page::parse(&text).commands.into_iter().rev();
        commands.extend(below.map(|name| format!("{command}{name} ")));
        pages.push((command, text));
    }
    Ok(pages)
}

/// Returns true if the item is a command line that the program accepts, as it does hidden flags and aliases.
pub fn accepts_hidden(ordo: &Path, item: &str) -> Result<bool> {
    let Some(words) = item.strip_prefix(KIND) else {
        return Ok(false);
    };
    let output = help(ordo, words)?;
    let error = String::from_utf8_lossy(&output.stderr);
    Ok(output.status.success() || error.contains("a value is required"))
}

/// Asks twice, so that no command runs even if a flag takes the first `--help` as its value.
fn help(ordo: &Path, words: &str) -> Result<Output> {
    let mut command = Command::new(ordo);
    command.args(words.split_whitespace()).args(["--help"; 2]);
    // Help pages show the values of environment variables, and are wrapped at the terminal's width.
    command.env_clear().env("COLUMNS", "100");
    let output = command.output();
    output.with_context(|| format!("running {}", ordo.display()))
}

/// A help page, in clap's layout.
#[derive(Debug, Default)]
struct Page {
    commands: Vec<String>,
    /// Flags, alone and with each enumerated value.
    flags: Vec<String>,
}

impl Page {
    fn parse(text: &str) -> Self {
        let mut page = Self::default();
        let mut heading = "";
        // Each entry with its continuation lines, which are indented further.
        let mut entries: Vec<(&str, String)> = Vec::new();
        for line in text.lines().filter(|line| !line.trim().is_empty()) {
            let words = line.trim_start();
            match (line.len() - words.len(), entries.last_mut()) {
                (0, _) => heading = line,
                (2 | 6, _) => entries.push((heading, words.to_owned())),
                (_, Some((_, entry))) => *entry = format!("{entry}\n{words}"),
                (_, None) => {}
            }
        }
        for (heading, entry) in entries {
            let has_commands = heading.to_lowercase().ends_with("commands:");
            match (has_commands, entry.split_whitespace().next()) {
                (true, Some("help")) => {}
                (true, Some(name)) => page.commands.push(name.to_owned()),
                _ => page.add_flag(&entry),
            }
        }
        page
    }

    fn add_flag(&mut self, entry: &str) {
        let words = entry.split_whitespace();
        let names = words.take_while(|word| word.starts_with('-') && word.len() > 1);
        let names = names.filter_map(|name| name.split([',', '[', '.', '=']).next());
        let names: Vec<String> = names.map(str::to_owned).collect();
        if let Some(long) = names.last() {
            let with_value = values(entry).into_iter();
            self.flags
                .extend(with_value.map(|value| format!("{long} {value}")));
        }
        self.flags.extend(names);
    }
}

/// Enumerated values: in one bracket, or as a list with explanations.
fn values(entry: &str) -> Vec<String> {
    if let Some((_, list)) = entry.split_once("Possible values:") {
        let lines = list.lines().filter_map(|line| line.strip_prefix("- "));
        let names = lines.filter_map(|line| line.split(':').next());
        return names.map(str::to_owned).collect();
    }
    let unwrapped = entry.replace('\n', " ");
    let list = unwrapped.split_once("[possible values: ");
    let list = list.and_then(|(_, rest)| rest.split_once(']'));
    let names = list.into_iter().flat_map(|(list, _)| list.split(", "));
    names.map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_yields_its_commands_flags_and_values_but_none_that_text_mentions() {
        let page = Page::parse(
            "Usage: ordo dlq [OPTIONS] <COMMAND>

Commands:
  list  List them,
        oldest first
  help  Print this message

Options:
  -o, --output <FORMAT>
          Unlike
          --gone, it stays

          Possible values:
          - table: For people
          - json:  For programs

      --shell <SHELL>  Which one [possible
                       values: bash, zsh]
",
        );
        assert_eq!(page.commands, ["list"]);
        let flags = "--output table|--output json|-o|--output|--shell bash|--shell zsh|--shell";
        assert_eq!(page.flags.join("|"), flags);
    }
}
