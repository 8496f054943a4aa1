//! Members that take their settings from a configuration file.

use crate::support::block_on;
use crate::support::cluster::{Member, wait_until_member_serves};
use crate::support::members::{succeeds, with_key};
use crate::support::pki::{Ca, fields, secured, start};

/// Moves a member's flags into a file, with a byte order mark and CRLF.
fn move_flags_into_file(member: &mut Member, more_keys: &str) {
    let line = |flag: String| flag[2..].replacen('=', ": ", 1) + "\r\n";
    let text = member.flags.drain(..).map(line).collect::<String>() + more_keys;
    let path = member.data_dir().with_extension("yml");
    std::fs::write(&path, format!("\u{feff}{text}")).unwrap();
    member.flags.push(format!("--config-file={}", path.display()));
}

#[test]
fn member_with_a_file_joins_by_a_flag_and_warns_of_overridden_ones() {
    block_on(async {
        let mut cluster = with_key(1).await;
        let member = cluster.add();
        let join = member.flags.extract_if(.., |flag| flag.starts_with("--join=")).last().unwrap();
        move_flags_into_file(member, "");
        member.flags.extend([join, "--name=overridden".to_owned()]);
        member.start();
        wait_until_member_serves(member).await;
        member.says("which are ignored: --name", 0).await;
        let list = succeeds(&cluster, "member list");
        assert_eq!(list.lines().count(), 2, "{list}");
        assert!(!list.contains("overridden"), "{list}");
    });
}

#[test]
fn client_port_admits_only_the_common_names_of_its_section() {
    block_on(async {
        let ca = Ca::new();
        let mut cluster = secured(&ca, 1, &[]);
        let section = "client-transport-security:\n  allowed-cn: [first, second]\n";
        move_flags_into_file(&mut cluster.members[0], section);
        start(&mut cluster).await;
        let member = &cluster.members[0];
        let client = |name| ca.sign(&fields(name, 2)).client(member, name);
        client("second").put("k", "v").await.unwrap();
        let stranger = client("third");
        tokio::select! {
            biased;
            () = member.says("is not among the allowed ones", 0) => {}
            Ok(_) = stranger.put("k", "v") => panic!("the put was accepted"),
        }
    });
}
