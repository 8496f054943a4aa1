//! Downloads a snapshot of one member.

use proto::etcdserverpb::maintenance_client::MaintenanceClient;
use proto::etcdserverpb::{SnapshotRequest, SnapshotResponse};
use tonic::{Request, Response, Streaming};

use crate::{Client, Error};

/// The parts of a snapshot. Their blobs form a file for `snapshot restore`, whose last 32 bytes are
/// the SHA-256 of the others.
#[derive(Debug)]
pub struct SnapshotStream {
    first: Option<SnapshotResponse>,
    rest: Streaming<SnapshotResponse>,
}

impl Client {
    /// Starts a snapshot of the responding member's whole store, whatever the client's namespace.
    /// The request timeout applies to the first part only.
    pub async fn snapshot(&self) -> Result<SnapshotStream, Error> {
        let rpc = |channel, mut request: Request<SnapshotRequest>| async move {
            request.metadata_mut().remove("grpc-timeout");
            let mut rest = MaintenanceClient::new(channel).snapshot(request).await?.into_inner();
            Ok(Response::new(SnapshotStream { first: rest.message().await?, rest }))
        };
        self.endpoints.open(SnapshotRequest {}, rpc).await.map(|(_, stream)| stream)
    }
}

impl SnapshotStream {
    /// Waits for the next part; `None` after the last one.
    ///
    /// # Errors
    /// If the member or the connection fails. A snapshot cannot be resumed.
    pub async fn part(&mut self) -> Result<Option<SnapshotResponse>, Error> {
        match self.first.take() {
            Some(first) => Ok(Some(first)),
            None => self.rest.message().await.map_err(|status| Error::of_status(&status, true)),
        }
    }
}
