//! The server's side of the console. `tests/console` drives the pages in a browser.

use crate::support::block_on;
use crate::support::cluster::{Cluster, Kind};
use crate::support::http1::Http;
use crate::support::store::until;

#[test]
fn console_may_call_every_member_unless_it_is_disabled() {
    block_on(async {
        let mut cluster = Cluster::new(Kind::RaftKv, 3, &[]);
        cluster.members[2].flags.push("--enable-ui=false".to_owned());
        cluster.members.iter_mut().for_each(|member| member.start());
        cluster.wait_until_serving().await;
        let [own, other, disabled] = &cluster.endpoints()[..] else { unreachable!() };
        let overview = "/v3/raftkv/monitor/overview";
        let is_complete = async || {
            let members = Http::new(own).ok(overview, "")["members"].take();
            members.as_array().unwrap().iter().all(|member| {
                let version = member["version"].as_str().unwrap_or_default();
                version.starts_with(env!("CARGO_PKG_VERSION")) && member["client_urls"].is_array()
            })
        };
        until("all members are known", is_complete).await;

        let mut http = Http::new(own);
        assert_eq!(http.get("/ui").0, 302);
        assert_eq!(http.get("/").0, 302);
        assert_eq!(Http::new(disabled).get("/").0, 404);
        cluster.members[0].says(&format!("http://{own}/ui/"), 0).await;
        assert_eq!(http.get("/ui/").0, 200);
        let policy =
            http.head.lines().find(|it| it.starts_with("content-security-policy")).unwrap();
        assert!(
            policy.contains("default-src 'none'") && policy.contains(&format!(" http://{other}"))
        );
        assert_eq!(http.get("/ui/../Cargo.toml").0, 404);
        assert_eq!(Http::new(disabled).get("/ui/").0, 404);

        let from_own = |to: &str| Http::new(to).with(&format!("Origin: http://{own}"));
        until("the origin is known", async || from_own(other).post(overview, "").0 == 200).await;
        assert_eq!(from_own(disabled).post(overview, "").0, 403);
    });
}
