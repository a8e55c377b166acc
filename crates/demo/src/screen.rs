//! Output of the demonstration while it runs.

use std::io::{IsTerminal, Write};
use std::time::Instant;

use indicatif::{ProgressBar, ProgressStyle};

/// Prints lines with the time since the start, in colour on a terminal.
pub struct Screen {
    start: Instant,
    colour: bool,
    /// Print only the final report.
    silent: bool,
    /// Show a bar in place of a line for each delivery.
    quiet: bool,
    /// Width of the column of control ids.
    control_id_width: usize,
    bar: ProgressBar,
}

/// Tone of a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tone {
    /// Success.
    Good,
    /// Waiting.
    Faint,
    /// Skipped on purpose.
    Notable,
    /// Failure.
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

    /// Prints an event between the deliveries.
    pub fn note(&self, text: &str) {
        if !self.silent {
            self.print(&format!("{}  ── {text}", self.clock()));
        }
    }

    /// Prints the result of a message.
    pub fn message(&self, line: &Line<'_>) {
        if self.silent || self.quiet {
            return;
        }
        let Line {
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

    /// Removes the bar.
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
            // If nobody reads the output any more, the demonstration still finishes, and reports by its exit status.
            let _ = writeln!(std::io::stdout().lock(), "{text}");
        });
    }
}

/// The line of one message.
pub struct Line<'a> {
    /// Name of the interface.
    pub interface: &'a str,
    /// Its sequence, if it has one.
    pub sequence: Option<u64>,
    /// MSH-9.
    pub message_type: &'a str,
    /// MSH-10.
    pub control_id: &'a str,
    /// Result in a word.
    pub word: &'a str,
    /// Tone of the result.
    pub tone: Tone,
    /// Details.
    pub text: &'a str,
}
