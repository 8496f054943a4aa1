//! Measures the CPU time of puts with mutual TLS and a password, relative to plain text.

use raft_kv_client::{Client, Error, Permission, PermissionType};

use super::{cpu_per_put, request};
use crate::cluster::{Layout, Transport};
use crate::error::Result;
use crate::findings::Figure;
use crate::site::Site;

/// The permissions of the role that many users share.
const PERMISSIONS: u64 = 100;

pub fn measure(site: &Site<'_>) -> Result<Vec<Figure>> {
    let plain = cpu_per_put(site, &site.cluster, &[])?;
    let relative = |name, users, permissions| {
        let layout = Layout { transport: Transport::MutualTls, ..Layout::USUAL };
        let cluster = site.testbed.start_with(site.cluster.system, &layout)?;
        request(&cluster, "adding users", async |client| enable(client, users, permissions).await)?;
        let secured = cpu_per_put(site, &cluster, &["--user=user0:secret"])?;
        Ok(Figure::relative(name, secured / plain))
    };
    Ok(vec![
        relative("relative CPU per put, one user", 1, 1)?,
        relative("relative CPU per put, many users", site.sizes.tenants, PERMISSIONS)?.detail(),
    ])
}

/// Adds users that share one role, and enables authentication. Only `user0` has a password.
async fn enable(client: &Client, users: u64, permissions: u64) -> Result<(), Error> {
    client.role_add("app").await?;
    for n in 0..users {
        let name = format!("user{n}");
        client.user_add(&name, (n == 0).then_some("secret")).await?;
        client.user_grant_role(&name, "app").await?;
    }
    // After the users, because etcd rebuilds the permissions of all users at each change.
    let others = (1..permissions).map(|n| (format!("app{n}/"), format!("app{n}0")));
    // The load's keys begin with digits.
    for (key, range_end) in others.chain([("0".to_owned(), ":".to_owned())]) {
        let perm_type = PermissionType::Readwrite.into();
        let permission = Permission { perm_type, key: key.into(), range_end: range_end.into() };
        client.role_grant_permission("app", permission).await?;
    }
    client.user_add("root", None).await?;
    client.role_add("root").await?;
    client.user_grant_role("root", "root").await?;
    client.auth_enable().await.map(drop)
}
