//! Lists the files of `assets/` for `include_bytes!`, so that a new file needs no change in Rust.

use std::path::{Path, PathBuf};
use std::{env, fs, io};

#[path = "src/media.rs"]
mod media;

fn list(folder: &Path, prefix: &str, paths: &mut Vec<String>) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let path = format!("{prefix}{}", entry.file_name().to_string_lossy());
        if entry.file_type()?.is_dir() {
            list(&entry.path(), &format!("{path}/"), paths)?;
        } else if media::type_of(&path).is_some() {
            paths.push(path);
        }
    }
    Ok(())
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=assets");
    let mut paths = Vec::new();
    list(Path::new("assets"), "", &mut paths)?;
    paths.sort();
    let row = |path: &String| {
        let file = format!(r#"concat!(env!("CARGO_MANIFEST_DIR"), "/assets/", {path:?})"#);
        format!("({path:?}, include_bytes!({file})),\n")
    };
    let rows: String = paths.iter().map(row).collect();
    let table = PathBuf::from(env::var("OUT_DIR")?).join("assets.rs");
    Ok(fs::write(table, format!("&[\n{rows}]"))?)
}
