//! Checks on what is packaged. Nothing is published.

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

/// Every operator has edited this file. If ours changes too, dpkg asks which one to keep: that fails an
/// unattended upgrade, and one answer discards the settings.
#[test]
fn the_settings_file_of_the_debian_package_is_unchanged() {
    let read = |path| std::fs::read_to_string(xtask::root().join(path)).expect("the file exists");
    assert_eq!(read("packaging/systemd/raft-kv.env"), read("tests/released/53932d2a/raft-kv.env"));
}
