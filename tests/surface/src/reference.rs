//! The pages of `docs/reference` that are generated from the code: commands, metrics, errors and the OpenAPI document.

use std::fmt::Write;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use ordo_wire::status::code_of;
use ordo_wire::v1::Reason;

use crate::source::Crate;
use crate::{command_line, services};

const NOTICE: &str = "<!-- Generated from the code by `tests/run generate-docs`. Do not edit. -->";

/// Writes the pages into `directory`.
pub fn write(directory: &Path, source: &Path, ordo: &Path) -> Result<()> {
    for (name, text) in pages(source, ordo)? {
        let path = directory.join(name);
        fs::write(&path, text).with_context(|| format!("writing {}", path.display()))?;
    }
    Ok(())
}

/// Fails unless the pages in `directory` are current.
pub fn check(directory: &Path, source: &Path, ordo: &Path) -> Result<()> {
    for (name, text) in pages(source, ordo)? {
        let path = directory.join(name);
        ensure!(
            fs::read_to_string(&path).is_ok_and(|found| found == text),
            "{} is not current: run `tests/run generate-docs`",
            path.display()
        );
    }
    println!("the generated references are current");
    Ok(())
}

fn pages(source: &Path, ordo: &Path) -> Result<[(&'static str, String); 4]> {
    Ok([
        ("cli.md", commands(ordo)?),
        ("metrics.md", metrics(source)?),
        ("errors.md", errors(source)?),
        ("openapi.json", command_line::output(ordo, "web --openapi")?),
    ])
}

fn commands(ordo: &Path) -> Result<String> {
    let mut page = format!("{NOTICE}\n\n{}", include_str!("reference/cli.md"));
    let helps = command_line::pages(ordo)?;
    for (command, help) in &helps {
        let level = if command.trim().contains(' ') { 3 } else { 2 };
        let name = format!("ordo {command}");
        writeln!(page, "\n{} {}\n", "#".repeat(level), name.trim())?;
        let repeated = if command.is_empty() {
            &[][..]
        } else {
            &["-h,", "-V,", "`ordo --help`"]
        };
        writeln!(page, "```text\n{}```", without(help, repeated))?;
    }
    Ok(page)
}

/// Splits a help page before each line that begins a heading, a sentence or an option.
fn paragraphs(help: &str) -> impl Iterator<Item = &str> {
    let mut rest = help;
    std::iter::from_fn(move || {
        let mut lines = rest.split_inclusive('\n');
        let first = lines.next()?.len();
        let goes_on = |line: &&str| line.trim().is_empty() || line.starts_with("       ");
        let (paragraph, after) =
            rest.split_at(first + lines.take_while(goes_on).map(str::len).sum::<usize>());
        rest = after;
        Some(paragraph)
    })
}

fn is_option(paragraph: &str) -> bool {
    paragraph.starts_with(' ') && paragraph.trim_start().starts_with('-')
}

/// A help page without the paragraphs that begin with one of `repeated`, the headings that this empties, and the blank
/// lines between options.
fn without(help: &str, repeated: &[&str]) -> String {
    let is_repeated = |it: &str| {
        repeated
            .iter()
            .any(|start| it.trim_start().starts_with(start))
    };
    let kept: Vec<&str> = paragraphs(help).filter(|it| !is_repeated(it)).collect();
    let mut text = String::new();
    for (n, paragraph) in kept.iter().enumerate() {
        let has_entries = kept.get(n + 1).is_some_and(|next| next.starts_with(' '));
        if paragraph.trim_end().to_lowercase().ends_with("options:") && !has_entries {
            continue;
        }
        let is_option = is_option(paragraph);
        for line in paragraph.lines().map(str::trim_end) {
            if !(line.is_empty() && is_option) {
                text.extend([line, "\n"]);
            }
        }
        if is_option && !has_entries {
            text.push('\n');
        }
    }
    format!("{}\n", text.trim_end())
}

fn metrics(source: &Path) -> Result<String> {
    let mut page = format!("{NOTICE}\n\n{}", include_str!("reference/metrics.md"));
    for (heading, name) in [("Node", "node"), ("Gateway", "gateway")] {
        writeln!(page, "\n## {heading}\n")?;
        writeln!(page, "| metric | type | meaning |\n| --- | --- | --- |")?;
        for metric in services::metrics(&Crate::read(source, name)?) {
            ensure!(!metric.help.is_empty(), "{} has no help", metric.name);
            let name = metric.name;
            let kind = metric.kind;
            let help = cell(&metric.help);
            writeln!(page, "| `{name}` | {kind} | {help} |")?;
        }
    }
    Ok(page)
}

fn errors(source: &Path) -> Result<String> {
    let mut page = format!("{NOTICE}\n\n{}", include_str!("reference/errors.md"));
    let proto = fs::read_to_string(source.join("proto/ordo/v1/common.proto"))?;
    let (_, values) = proto.split_once("enum Reason {").context("no Reason")?;
    writeln!(
        page,
        "\n| reason | gRPC code | meaning |\n| --- | --- | --- |"
    )?;
    let mut comment = Vec::new();
    for line in values.lines().map(str::trim).take_while(|it| *it != "}") {
        if let Some(text) = line.strip_prefix("//") {
            comment.push(text.trim());
        } else if let Some((name, _)) = line.split_once(" = ") {
            let reason = Reason::from_str_name(name).with_context(|| format!("no {name}"))?;
            ensure!(!comment.is_empty(), "{name} has no comment");
            let code = upper_snake_case(&format!("{:?}", code_of(reason)));
            let meaning = cell(&std::mem::take(&mut comment).join(" "));
            writeln!(page, "| `{name}` | `{code}` | {meaning} |")?;
        }
    }
    Ok(page)
}

fn upper_snake_case(name: &str) -> String {
    let words = name.chars().enumerate().flat_map(|(n, letter)| {
        let gap = (n > 0 && letter.is_uppercase()).then_some('_');
        gap.into_iter().chain([letter.to_ascii_uppercase()])
    });
    words.collect()
}

fn cell(text: &str) -> String {
    text.replace('|', "\\|")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_commands_page_leaves_out_the_global_options() {
        let global = ["-o,"];
        let help = "List them

Options:
      --all
          All of them

          [default: no]

      --stage <NAME>
          One stage

Global options:
  -o, --output <FORMAT>
          Format

Exits with 3.
";
        let expected = "List them

Options:
      --all
          All of them
          [default: no]
      --stage <NAME>
          One stage

Exits with 3.
";
        assert_eq!(without(help, &global), expected);
    }
}
