//! `rusdctl export` and `import`: a prefix as a file of JSON lines.

pub mod export;
pub mod file;
pub mod import;
mod key_lines;
