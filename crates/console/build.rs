//! Lists the files below `web/` for `include!`, so that a new file needs no change in Rust.

use std::path::{Path, PathBuf};
use std::{env, fs, io};

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=web");
    let root = fs::canonicalize("web")?;
    let mut paths = files_below(&root)?;
    paths.sort();
    let row = |path: &PathBuf| {
        let name = path.strip_prefix(&root).expect("it is below the root");
        format!("({name:?}, include_bytes!({path:?})),\n")
    };
    let out = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets it"));
    fs::write(out.join("files.rs"), format!("&[{}]", paths.iter().map(row).collect::<String>()))
}

fn files_below(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        files.extend(if path.is_dir() { files_below(&path)? } else { vec![path] });
    }
    Ok(files)
}
