//! The real etcd that Raft-KV is compared with, and its client library, built from `tests`.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use super::print_note;

/// The program that is etcd and etcdctl 3.7, built when it does not exist yet. `None` where there
/// is no Go to build it: the caller skips the test, and says so. In CI that is a failure.
pub fn program() -> Option<&'static Path> {
    static BUILT: OnceLock<Option<PathBuf>> = OnceLock::new();
    BUILT.get_or_init(|| build("peer", ".", "peer", "go.mod")).as_deref()
}

/// The program `tests/clients/go/calls` with etcd's client library of this release, one of those that
/// there are modules for. `None` where there is no Go to build it.
pub fn client(release: &str) -> Option<PathBuf> {
    let module = if release == "3.5.0" { "old.mod" } else { "go.mod" };
    build("clients/go", "./calls", &format!("client-{release}"), module)
}

/// Reports that `test` is skipped, and why; fails instead in CI.
pub fn skip(test: &str, why: &str) {
    assert!(std::env::var("CI").as_deref() != Ok("true"), "{test}: {why}, and CI never skips");
    print_note(format!("SKIP {test}: {why}"));
}

fn build(source: &str, package: &str, name: &str, module: &str) -> Option<PathBuf> {
    Command::new("go").arg("version").output().ok().filter(|go| go.status.success())?;
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests").join(source);
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("peer");
    std::fs::create_dir_all(&folder).unwrap();
    // Test programs may run side by side: one builds, the others wait. Go's own
    // cache makes a build without changes a matter of a second.
    let lock = File::create(folder.join("lock")).unwrap();
    lock.lock().unwrap();
    let program = folder.join(name);
    if !program.exists() {
        print_note(format!(
            "building {name} from {}, once; takes about a minute",
            source.display()
        ));
    }
    let go = Command::new("go")
        .args(["build", "-buildvcs=false", "-modfile", module, "-o"])
        .arg(&program)
        .arg(package)
        .current_dir(source)
        .output()
        .unwrap();
    assert!(go.status.success(), "go build: {}", String::from_utf8_lossy(&go.stderr));
    Some(program)
}
