//! Crates that users depend on can be packaged for a registry. Nothing is published.

use std::process::Command;

#[test]
fn the_client_library_can_be_packaged() {
    let target = concat!(env!("CARGO_TARGET_TMPDIR"), "/package");
    let output = Command::new(env!("CARGO"))
        .args(["package", "--package=raft-kv-proto", "--package=raft-kv-cert-path"])
        .arg("--package=raft-kv-client")
        // The sources may be under work. What is compiled is seen by the other tests.
        .args(["--allow-dirty", "--no-verify", "--offline", "--target-dir", target])
        .current_dir(xtask::root())
        .output()
        .expect("cargo runs");
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "cargo package: {said}");
    // Programs that were written against a release depend on `0.1`.
    for name in ["raft-kv-proto", "raft-kv-client"] {
        assert!(said.contains(&format!("{name} v0.1.")), "{said}");
    }
}
