//! The command line of the check. Its scenarios need root, and run in `.ci/nightly power`.

use std::process::Command;

#[test]
fn wrong_arguments_do_not_look_like_a_failed_cut() {
    let arguments = ["raft-kv", "ext4", "--only", "nothing"];
    let output = Command::new(env!("CARGO_BIN_EXE_power")).args(arguments).output().unwrap();
    assert_eq!(output.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&output.stderr).contains("first-start"), "{output:?}");
}
