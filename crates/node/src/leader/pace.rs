//! Counts the answers of a stage or receiver, and estimates how long it usually takes for a message.

/// A shorter duration lowers the estimate by the difference divided by this number.
const FALL_DIVISOR: u64 = 16;

/// How often a stage or receiver has answered, and how long that usually takes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Pace {
    pub(crate) answers: u64,
    usual_ms: u64,
}

impl Pace {
    /// Counts an answer that took `took_ms`. The estimate rises quickly and falls slowly, so that it stays near the
    /// slow messages of a mix: from 1 s, one answer after 61 s raises it to 31 s, and eleven prompt ones halve that.
    pub(crate) const fn note_answer(&mut self, took_ms: u64) {
        self.usual_ms = if self.answers == 0 {
            took_ms
        } else if took_ms > self.usual_ms {
            self.usual_ms.midpoint(took_ms)
        } else {
            self.usual_ms - (self.usual_ms - took_ms).div_ceil(FALL_DIVISOR)
        };
        self.answers += 1;
    }

    /// Returns the usual time for an answer in milliseconds, or `None` before the first answer.
    pub(crate) fn usual_ms(self) -> Option<u64> {
        (self.answers > 0).then_some(self.usual_ms)
    }
}
