//! Sets `RAFT_KV_COMMIT` for `--version` when the source is a git checkout and `git` is installed,
//! `RAFT_KV_SLOW_PROFILE` unless the build is fully optimised, and `RAFT_KV_BUILD`, the kind of build.

use std::path::Path;
use std::process::Command;

/// The workspace root, relative to this crate.
const ROOT: &str = "../..";

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let is_guided =
        std::env::var("CARGO_ENCODED_RUSTFLAGS").is_ok_and(|flags| flags.contains("profile-use"));
    let build = match slow_profile() {
        Some(profile) => {
            println!("cargo::rustc-env=RAFT_KV_SLOW_PROFILE={profile}");
            format!("{profile}, not fully optimised")
        }
        None if is_guided => "profile-guided".to_owned(),
        None => String::new(),
    };
    println!("cargo::rustc-env=RAFT_KV_BUILD={build}");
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

/// Returns the name of the profile's folder, unless it is `release` with all optimisations. Cargo's
/// `PROFILE` cannot tell, because it is `release` for every profile that inherits from that one.
fn slow_profile() -> Option<String> {
    let out = std::env::var("OUT_DIR").ok()?;
    let profile = out.rsplit_once("/build/")?.0.rsplit('/').next()?;
    let is_optimised = std::env::var("OPT_LEVEL").is_ok_and(|level| level == "2" || level == "3");
    (profile != "release" || !is_optimised).then(|| profile.to_owned())
}

fn rev_parse(args: &[&str]) -> Option<String> {
    let output = Command::new("git").current_dir(ROOT).arg("rev-parse").args(args).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}
