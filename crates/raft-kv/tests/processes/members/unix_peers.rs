//! Members whose peer URLs are Unix sockets.

use crate::support::block_on;
use crate::support::cluster::{Cluster, Kind, Member, START_LIMIT};
use crate::support::kv::Connection;
use crate::support::store::put;

/// Replaces every peer URL in the flags with a socket in the folder of its member.
fn use_sockets(cluster: &mut Cluster, scheme: &str) {
    let socket = |it: &Member| format!("{scheme}://{}/peer.sock", it.folder.display());
    let urls: Vec<_> = cluster.members.iter().map(|it| (it.peer_url(), socket(it))).collect();
    for flag in cluster.members.iter_mut().flat_map(|member| &mut member.flags) {
        *flag = urls.iter().fold(flag.clone(), |flag, (old, new)| flag.replace(old, new));
    }
}

#[test]
fn members_on_unix_sockets_replicate_join_and_restart_after_a_kill() {
    for (scheme, flags) in [("unix", &[][..]), ("unixs", &["--peer-auto-tls"])] {
        block_on(async {
            let mut cluster = Cluster::new(Kind::RaftKv, 2, flags);
            cluster.add().flags.extend(flags.iter().map(|flag| (*flag).to_owned()));
            use_sockets(&mut cluster, scheme);
            let join =
                format!("--join={scheme}://{}/peer.sock", cluster.members[0].folder.display());
            cluster.members[2].flags.push(join);
            cluster.members.iter_mut().for_each(Member::start);
            cluster.wait_until_serving().await;
            // The killed process leaves its socket behind.
            cluster.members[0].kill();
            cluster.members[0].start();
            cluster.wait_until_serving().await;
            for endpoint in cluster.endpoints() {
                put(&Connection::new(&endpoint, START_LIMIT), "key", 1).await.unwrap();
            }
            let socket = cluster.members[1].folder.join("peer.sock");
            assert!(socket.exists());
            assert!(cluster.members[1].terminate().success() && !socket.exists());
        });
    }
}
