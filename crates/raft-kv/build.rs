//! Sets `RAFT_KV_COMMIT` for `--version` when the source is a git checkout and `git` is installed.

use std::path::Path;
use std::process::Command;

/// The workspace root, relative to this crate.
const ROOT: &str = "../..";

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    // An unpacked archive may lie inside an unrelated repository, which git would find.
    if !Path::new(ROOT).join(".git").exists() {
        return;
    }
    let Some(commit) = rev_parse(&["--verify", "HEAD"]) else { return };
    println!("cargo::rustc-env=RAFT_KV_COMMIT={commit}");
    // A commit changes the branch's file or, if the branch was packed, at least the reflog.
    let branch = rev_parse(&["--symbolic-full-name", "HEAD"]).unwrap_or_default();
    for name in ["HEAD", "logs/HEAD", &branch] {
        let path = rev_parse(&["--git-path", name]).map(|path| Path::new(ROOT).join(path));
        // Cargo would rerun this script at every build for a missing file.
        if let Some(path) = path.filter(|path| path.is_file()) {
            println!("cargo::rerun-if-changed={}", path.display());
        }
    }
}

fn rev_parse(args: &[&str]) -> Option<String> {
    let output = Command::new("git").current_dir(ROOT).arg("rev-parse").args(args).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}
