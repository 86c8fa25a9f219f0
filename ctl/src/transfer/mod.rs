//! `rusdctl export` and `import`: a prefix as a file of JSON lines.

pub mod export;
mod file;
pub mod import;
