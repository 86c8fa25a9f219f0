//! The grammar of sizes, rates and durations, for `rusd`, `rusdctl` and `rusdutl`. Each flag checks its own range.

mod duration;
mod size;

pub use duration::duration;
pub use size::{count, size};

/// The amount of a rate, which may end with `/s`.
pub fn per_second(text: &str) -> &str {
    text.strip_suffix("/s").unwrap_or(text)
}
