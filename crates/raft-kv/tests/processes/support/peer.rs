//! The real etcd that Raft-KV is compared with, and its client library, built from `tests`.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use super::print_note;

/// Returns the program that is both etcd and etcdctl 3.7. The first call builds it with Go.
pub fn program() -> &'static Path {
    static BUILT: OnceLock<PathBuf> = OnceLock::new();
    BUILT.get_or_init(|| build("peer", ".", "peer", "go.mod"))
}

/// Builds `tests/clients/go/calls` with this release of etcd's client library: 3.5.0 or 3.7.
pub fn client(release: &str) -> PathBuf {
    let module = if release == "3.5.0" { "old.mod" } else { "go.mod" };
    build("clients/go", "./calls", &format!("client-{release}"), module)
}

fn build(source: &str, package: &str, name: &str, module: &str) -> PathBuf {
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
        // The compiler then spends less time on its own garbage.
        .env("GOGC", "400")
        .output()
        .expect("this test needs `go` on the PATH");
    assert!(go.status.success(), "go build: {}", String::from_utf8_lossy(&go.stderr));
    program
}
