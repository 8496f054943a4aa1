//! The cluster on which a scenario runs.

use tokio::task::LocalSet;

use crate::cluster::{Cluster, Layout, Testbed};
use crate::error::{Context, Result};
use crate::findings::LoadReport;
use crate::generator::{self, End};
use crate::load::Load;
use crate::sample::Sample;
use crate::settings::ScenarioSizes;
use crate::system::System;

/// A fresh cluster, and what a scenario needs to know.
pub struct Site<'a> {
    pub testbed: &'a Testbed,
    pub sizes: &'a ScenarioSizes,
    pub cluster: Cluster,
    /// Client addresses of all members, the leader's first.
    pub endpoints: Vec<String>,
    /// Process id of the leader.
    leader: u32,
}

impl Site<'_> {
    pub fn start<'a>(
        testbed: &'a Testbed,
        sizes: &'a ScenarioSizes,
        system: System,
        layout: &Layout<'_>,
    ) -> Result<Site<'a>> {
        let mut cluster = testbed.start_with(system, layout)?;
        let endpoints = cluster.endpoints()?;
        let leader = cluster.pids()[cluster.leader()?];
        Ok(Site { testbed, sizes, cluster, endpoints, leader })
    }

    pub fn sample(&self) -> Result<Sample> {
        Sample::take(
            &self.cluster.pids(),
            &self.cluster.disk_pids(),
            self.testbed.device.as_deref(),
        )
    }

    /// Returns the leader's resident memory.
    pub fn leader_bytes(&self) -> Result<f64> {
        Ok(Sample::take(&[self.leader], &[], None)?.resident_bytes())
    }

    /// Runs the load generator, while the tasks of this thread go on.
    pub async fn drive(&self, load: Load, end: End) -> Result<LoadReport> {
        let (raft_kv, endpoints) = (self.testbed.programs.raft_kv.clone(), self.endpoints.clone());
        let run = move || generator::run(&load, &raft_kv, &endpoints, end);
        tokio::task::spawn_blocking(run).await.context("the load generator's thread")?
    }
}

/// Runs work and its tasks on this thread.
pub fn block_on<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    LocalSet::new().block_on(&runtime.context("no runtime")?, work)
}
