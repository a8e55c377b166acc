//! Terminal output of a running demo.

use std::io::{IsTerminal, Write};
use std::time::Instant;

use indicatif::{ProgressBar, ProgressStyle};

/// Prints the demo's progress lines, each with the time since the start. Uses color if stdout is a terminal.
pub struct Screen {
    start: Instant,
    colour: bool,
    /// True to suppress all progress output, so that only the final report is printed.
    silent: bool,
    /// True to show a progress bar instead of a line for each message.
    quiet: bool,
    /// Width of the control id column, in characters.
    control_id_width: usize,
    bar: ProgressBar,
}

/// The kind of result that a line reports, which selects its color.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tone {
    /// A success, in green.
    Good,
    /// Routine progress or waiting, dimmed.
    Faint,
    /// A deliberate skip or refusal, in yellow.
    Notable,
    /// A failure, in bold red.
    Bad,
}

impl Tone {
    fn code(self) -> &'static str {
        match self {
            Self::Good => "32",
            Self::Faint => "2",
            Self::Notable => "33",
            Self::Bad => "1;31",
        }
    }
}

impl Screen {
    /// Creates a screen whose clock starts now.
    pub fn new(silent: bool, quiet: bool, control_id_width: usize) -> Self {
        let colour = std::io::stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none();
        let shows_bar = quiet && !silent && std::io::stderr().is_terminal();
        let bar = if shows_bar {
            ProgressBar::no_length()
        } else {
            ProgressBar::hidden()
        };
        let style =
            ProgressStyle::with_template("{wide_bar} {human_pos}/{human_len} delivered or skipped")
                .expect("the template is well formed");
        Self {
            start: Instant::now(),
            colour,
            silent,
            quiet,
            control_id_width,
            bar: bar.with_style(style),
        }
    }

    /// Prints a line of commentary, such as an injected fault, between the message lines.
    pub fn note(&self, text: &str) {
        if !self.silent {
            self.print(&format!("{}  ── {text}", self.clock()));
        }
    }

    /// Prints the status line of a message, unless the screen is silent or quiet.
    pub fn message(&self, line: &MessageLine<'_>) {
        if self.silent || self.quiet {
            return;
        }
        let MessageLine {
            interface,
            sequence,
            message_type,
            control_id,
            word,
            tone,
            text,
        } = line;
        let word = self.paint(*tone, &format!("{word:<9}"));
        let sequence = sequence
            .map(|sequence| format!("#{sequence}"))
            .unwrap_or_default();
        let clock = self.clock();
        let width = self.control_id_width;
        self.print(&format!("{clock}  {interface:<10} {sequence:>5}  {message_type:<8} {control_id:<width$} {word}  {text}"));
    }

    /// Updates the progress bar, if there is one.
    pub fn progress(&self, done: u64, of: u64) {
        self.bar.set_length(of);
        self.bar.set_position(done);
    }

    /// Removes the progress bar.
    pub fn finish(&self) {
        self.bar.finish_and_clear();
    }

    fn paint(&self, tone: Tone, text: &str) -> String {
        if self.colour {
            format!("\x1b[{}m{text}\x1b[0m", tone.code())
        } else {
            text.to_owned()
        }
    }

    fn clock(&self) -> String {
        format!("{:7.3}", self.start.elapsed().as_secs_f64())
    }

    fn print(&self, text: &str) {
        self.bar.suspend(|| {
            // Ignore write errors: if stdout is closed, the demo still finishes and reports its result in the exit
            // status.
            let _ = writeln!(std::io::stdout().lock(), "{text}");
        });
    }
}

/// The columns of the status line that the demo prints for one message.
pub struct MessageLine<'a> {
    /// Name of the interface.
    pub interface: &'a str,
    /// The message's sequence; `None` if it has none, as when it was refused.
    pub sequence: Option<u64>,
    /// The HL7 message type (MSH-9).
    pub message_type: &'a str,
    /// The HL7 control id (MSH-10). The shipping demo shows the customer's name here.
    pub control_id: &'a str,
    /// The message's status in one word, such as `DELIVERED`.
    pub word: &'a str,
    /// Selects the color of `word`.
    pub tone: Tone,
    /// Details that follow the status word.
    pub text: &'a str,
}
