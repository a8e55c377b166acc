//! A progress bar for the upload or download of a backup.

use std::pin::pin;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use ordo_backup::TransferProgress;

const REDRAW_EVERY: Duration = Duration::from_millis(100);

/// Awaits `work`, and draws a progress bar meanwhile if standard error is a terminal.
pub async fn show<T>(
    label: &'static str,
    progress: &TransferProgress,
    work: impl Future<Output = T>,
) -> T {
    let template = "{msg} {wide_bar} {bytes}/{total_bytes}  {bytes_per_sec}  {eta}";
    let bar = ProgressBar::no_length()
        .with_style(ProgressStyle::with_template(template).expect("the template is well formed"))
        .with_message(label)
        .with_finish(ProgressFinish::AndClear);
    let mut work = pin!(work);
    loop {
        if let Ok(result) = tokio::time::timeout(REDRAW_EVERY, &mut work).await {
            return result;
        }
        if progress.total() > 0 {
            bar.set_length(progress.total());
            bar.set_position(progress.done());
        }
    }
}
