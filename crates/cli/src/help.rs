//! Lays out the help pages: groups the commands by task, shows the global options only at the top level, and adds
//! examples.

use std::fmt::Write;

use clap::{Arg, Command, CommandFactory};

use crate::cli::Cli;

/// The headings of `ordo --help`, each with a space-separated list of its commands.
const GROUPS: [(&str, &str); 8] = [
    ("Getting started", "demo dev"),
    ("Messaging", "interface apply produce order work consume"),
    ("Monitoring", "status why held message watch clients audit"),
    ("Repair", "resolve dlq resend repair cancel delivery"),
    ("Server", "serve gateway web config"),
    ("Cluster", "cluster backup restore bench"),
    ("Security", "cert token access"),
    ("Shell", "context completions manpages"),
];

/// The examples for the help pages, one command per line. The test `cli::help` runs them in this order.
const EXAMPLES: &str = include_str!("help/examples.txt");

const GLOBAL_OPTIONS: &str =
    "`ordo --help` has the global options, such as --cluster, --output and --why.";

/// Returns the examples for `command` and its subcommands. `command` must already be built, so that it has its full
/// name. Callers must not wrap the lines: an example pasted without its trailing `--dry-run` would make real changes.
pub fn examples(command: &Command) -> Vec<&'static str> {
    // Match the command names as a subsequence, because arguments may appear between a command and its subcommand.
    let is_example = |line: &&str| {
        let mut words = line.split(' ').skip_while(|word| *word != "ordo");
        let mut names = command.get_bin_name().unwrap_or_default().split(' ');
        words.nth(1) == names.nth(1) && names.all(|name| words.any(|word| word == name))
    };
    EXAMPLES.lines().filter(is_example).collect()
}

/// Builds the [`Cli`] command with customized help pages. The top-level page groups the commands by task, and lists the
/// global options only for `--help`, not `-h`.
pub fn for_terminal() -> Command {
    let mut ordo = change_globals(Cli::command(), |arg| arg.hide(true));
    // Building copies the global options into the subcommands, where they remain hidden.
    ordo.build();
    let header = ordo.get_styles().get_header();
    let literal = ordo.get_styles().get_literal();
    let mut template = "{about}\n\n{usage-heading} {usage}\n".to_owned();
    for (heading, names) in GROUPS {
        let _ = writeln!(template, "\n{header}{heading} commands:{header:#}");
        for command in names
            .split(' ')
            .filter_map(|name| ordo.find_subcommand(name))
        {
            let name = command.get_name();
            let about = command.get_about().unwrap_or_default();
            let _ = writeln!(template, "  {literal}{name:12}{literal:#} {about}");
        }
    }
    change_globals(ordo, |arg| arg.hide(false).hide_short_help(true))
        .help_template(template + "\n{all-args}{after-help}")
        .override_usage("ordo [OPTIONS] <COMMAND>")
        .after_help(GLOBAL_OPTIONS)
        .mut_subcommands(|command| with_footer(command).hide(true))
}

fn change_globals(command: Command, change: fn(Arg) -> Arg) -> Command {
    command.mut_args(|arg| {
        if arg.is_global_set() {
            change(arg)
        } else {
            arg
        }
    })
}

/// Appends examples and a pointer to the global options to the help pages of `command` and its subcommands.
fn with_footer(command: Command) -> Command {
    // Put the examples in the template, because clap does not wrap template text.
    let mut template =
        "{about-with-newline}\n{usage-heading} {usage}\n\n{all-args}{after-help}".to_owned();
    let examples = examples(&command).join("\n  ");
    if !examples.is_empty() {
        let _ = write!(template, "\n\nExamples:\n  {examples}");
    }
    command
        .mut_subcommands(with_footer)
        .help_template(format!("{template}\n\n{GLOBAL_OPTIONS}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(line: &str) -> String {
        let parsed = for_terminal().try_get_matches_from(line.split(' '));
        parsed.expect_err("a help page").to_string()
    }

    #[test]
    fn the_top_level_lists_every_command_once_and_fits_on_a_screen() {
        let page = page("ordo -h");
        for command in Cli::command().get_subcommands() {
            let entry = format!("\n  {} ", command.get_name());
            assert_eq!(page.matches(&entry).count(), 1, "{entry}");
        }
        assert!(
            page.lines().count() <= 60 && page.lines().all(|line| line.len() <= 80),
            "{page}"
        );
    }

    #[test]
    fn only_the_top_level_describes_the_global_options() {
        assert!(page("ordo --help").contains("--token-file"));
        for line in [
            "ordo why --help",
            "ordo help why",
            "ordo -o json dlq show -h",
            "ordo dlq",
        ] {
            let page = page(line);
            assert!(
                !page.contains("--token-file") && page.contains("`ordo --help`"),
                "{page}"
            );
        }
    }
}
