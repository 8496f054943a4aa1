//! Reads the keys of a past moment from the cluster's history, or else from the backup archive.

use std::ffi::OsString;
use std::path::PathBuf;

use bytes::Bytes;
use proto::backup::StatusResponse;
use raft_kv_client::{Client, Get, KeyValue, Pages};

use crate::backup_status::leader_status;
use crate::bulk;
use crate::failure::Failure;
use crate::moment::Moment;
use crate::past::{Resolved, resolve};
use crate::retry::RETRY_TIMEOUT;
use crate::session::Session;
use crate::stdio::print_error;

/// The flags that choose an archive.
#[derive(Debug, clap::Args)]
pub(crate) struct ArchiveFlags {
    /// Archive to read if the history is compacted [default: $ETCD_BACKUP_URL, $RAFTKV_BACKUP_URL or the leader's]
    #[arg(long, value_name = "URL", env = "ETCD_BACKUP_URL", hide_env = true)]
    backup_url: Option<String>,
    /// File with the key of an encrypted archive [default: $ETCD_BACKUP_KEY_FILE or $RAFTKV_BACKUP_KEY_FILE]
    #[arg(long, value_name = "FILE", env = "ETCD_BACKUP_KEY_FILE", hide_env = true)]
    backup_key_file: Option<OsString>,
    /// Read this history of the archive, and not the cluster's own history (see `backup list`)
    #[arg(long, value_name = "NAME", requires = "at")]
    history: Option<String>,
}

/// The keys that a command needs from an archive.
pub struct ArchiveQuery {
    /// The archive.
    pub url: String,
    /// The file with the archive's key, if it is encrypted.
    pub key_file: Option<PathBuf>,
    /// The name of the archive history.
    pub history: String,
    /// The point in that history.
    pub at: Moment,
    /// The first key and the end of the range, as in a range request.
    pub range: (Bytes, Bytes),
}

/// The result of an [`ArchiveQuery`].
pub struct ArchivedKeys {
    /// The revision that was read.
    pub revision: i64,
    /// The Unix time of that state.
    pub second: u64,
    /// The keys, in ascending order. Each value is read when its key is taken.
    pub kvs: Box<dyn ExactSizeIterator<Item = Result<KeyValue, String>>>,
}

/// The keys of a range at one revision, in ascending order.
pub(crate) struct PastKeys {
    pub(crate) revision: i64,
    /// The Unix time of that state, if the user or the archive has named it.
    pub(crate) second: Option<u64>,
    source: Source,
    /// Whether a read has failed because the revision is compacted.
    pub(crate) is_compacted: bool,
}

enum Source {
    Cluster(Box<Pages>),
    Archive(Box<dyn ExactSizeIterator<Item = Result<KeyValue, String>>>),
}

impl PastKeys {
    pub(crate) fn of_cluster(client: &Client, (start, end): (Bytes, Bytes), revision: i64) -> Self {
        let pages =
            client.pages(Get::range(start, end).revision(revision)).retry_for(RETRY_TIMEOUT);
        let source = Source::Cluster(Box::new(pages));
        PastKeys { revision, second: None, source, is_compacted: false }
    }

    pub(crate) fn is_from_archive(&self) -> bool {
        matches!(self.source, Source::Archive(_))
    }

    pub(crate) async fn next(&mut self) -> Result<Option<KeyValue>, Failure> {
        match &mut self.source {
            Source::Cluster(pages) => {
                let next = pages.next().await;
                Ok(next.inspect_err(|error| self.is_compacted = error.is_compacted())?)
            }
            Source::Archive(kvs) => kvs
                .next()
                .transpose()
                .map_err(|error| Failure::error(format!("{error}. Nothing was changed"))),
        }
    }

    pub(crate) fn remaining(&self) -> usize {
        match &self.source {
            Source::Cluster(pages) => pages.remaining(),
            Source::Archive(kvs) => kvs.len(),
        }
    }
}

impl ArchiveFlags {
    /// Passes the keys of a range at a moment to `consume`. If it fails on compacted history, it gets
    /// those of the archive.
    pub(crate) async fn read<T>(
        &self,
        (session, client): (&Session, &Client),
        (range, moment): ((Bytes, Bytes), Moment),
        read_archive: impl AsyncFnOnce(ArchiveQuery) -> Result<ArchivedKeys, String>,
        mut consume: impl AsyncFnMut(&mut PastKeys) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let at = if self.history.is_some() {
            // The cluster's own history may have other contents at the same revision.
            moment
        } else {
            let resolved = resolve(client, moment).await?;
            match resolved {
                Resolved::Earlier(_) if self.archive(session, client).await.is_ok() => moment,
                Resolved::Revision(revision) | Resolved::Earlier(revision) => {
                    let mut past = PastKeys::of_cluster(client, range.clone(), revision);
                    if let (Moment::Time(second), Resolved::Revision(_)) = (moment, resolved) {
                        past.second = Some(second);
                    }
                    let result = consume(&mut past).await;
                    if !past.is_compacted {
                        return result;
                    }
                    print_error(format_args!(
                        "Revision {revision} has been compacted; looking for it in the archive."
                    ));
                    Moment::Revision(revision)
                }
                Resolved::Unknown(reason) => {
                    print_error(format_args!("Looking in the archive: {reason}."));
                    moment
                }
            }
        };
        let (url, history) = self.archive(session, client).await?;
        let key_file = crate::or_variable(self.backup_key_file.as_ref(), crate::BACKUP_KEY_FILE)
            .map(PathBuf::from);
        let query = ArchiveQuery { url, key_file, history, at, range };
        let ArchivedKeys { revision, second, kvs } =
            read_archive(query).await.map_err(Failure::error)?;
        let (second, source) = (Some(second), Source::Archive(kvs));
        consume(&mut PastKeys { revision, second, source, is_compacted: false }).await
    }

    /// Returns the archive's URL and the archive history. The leader supplies those that no flag names.
    async fn archive(
        &self,
        session: &Session,
        client: &Client,
    ) -> Result<(String, String), Failure> {
        let given = crate::or_variable(self.backup_url.as_ref(), crate::BACKUP_URL)
            .map(|it| it.to_string_lossy().into_owned());
        if let (Some(url), Some(history)) = (&given, &self.history) {
            return Ok((url.clone(), history.clone()));
        }
        let (url, own, cause) = match leader_status(session).await {
            Ok(status) if status.url.is_empty() => {
                (given, None, "the leader has no --backup-url".to_owned())
            }
            Ok(status) => (
                given.or(Some(status.url)),
                Some(status.history),
                "the leader has not opened its archive yet".to_owned(),
            ),
            Err(failure) => {
                let history = backup_in_overview(session, client).await.map(|it| it.history);
                (given, history, failure.message().to_owned())
            }
        };
        match (url, self.history.clone().or(own.filter(|name| !name.is_empty()))) {
            (Some(url), Some(history)) => Ok((url, history)),
            // The cluster id cannot choose the history: clusters with equal flags have equal ids.
            (Some(_), None) => Err(Failure::error(format!(
                "no history of the archive is known to be this cluster's ({cause}); choose one \
                 from `raft-kv backup list` with --history. Nothing was changed"
            ))),
            (None, _) => Err(Failure::error(format!(
                "no archive is known ({cause}); name one with --backup-url, or choose a later \
                 --at. Nothing was changed"
            ))),
        }
    }
}

/// Returns the leader's backup status from its overview, which needs no role `root`.
pub(crate) async fn backup_in_overview(
    session: &Session,
    client: &Client,
) -> Option<StatusResponse> {
    let leader = client.overview().await.ok()?.leader;
    let all = bulk::call_each(session, client, |it| async move { it.overview().await }).await;
    let mut statuses = all.into_iter().filter_map(|overview| overview.backup);
    statuses.find(|status| status.member_id == leader)
}
