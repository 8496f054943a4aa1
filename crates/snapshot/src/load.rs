//! Builds a store and its users from a snapshot.

use crate::bolt::Visitor;
use crate::error::Error;
use crate::file::{self, HashCheck, Source};
use crate::schema::{self, Bucket};
use prost::Message;
use replica::{Auth, EtcdAuth};
use std::sync::Arc;
use store::{Cache, Import, Imported, LeaseId, Store};

/// The newest storage version whose schema is known, as major and minor number.
const STORAGE_VERSION_MAX: (u64, u64) = (3, 7);

/// The state that a restore takes from a snapshot. Members and alarms are dropped.
#[derive(Debug)]
pub struct Contents {
    /// The keys, their history and the leases.
    pub store: Store,
    /// The users and roles, without a token key.
    pub auth: Auth,
    /// See [`Imported::missing_leases`].
    pub missing_leases: Vec<LeaseId>,
}

#[derive(Default)]
struct Loader {
    bucket: Bucket,
    has_keys_bucket: bool,
    import: Import,
    cache: Arc<Cache>,
    auth: EtcdAuth,
    /// The revision of the last record, which may be the mark of a bump.
    revision: i64,
    /// The greater of the finished and the scheduled compaction.
    compacted: Option<i64>,
}

/// Reads and verifies a whole snapshot. Calls `progress` with the bytes read and the total. Long
/// values go to the cache's scratch space.
///
/// # Errors
/// When the file cannot be read, or any part of it is invalid.
pub fn load(
    source: &dyn Source,
    check: HashCheck,
    cache: &Arc<Cache>,
    progress: &mut dyn FnMut(u64, u64),
) -> Result<Contents, Error> {
    let mut loader =
        Loader { import: Import::new(cache), cache: Arc::clone(cache), ..Loader::default() };
    file::read(source, check, &mut loader, progress)?;
    if !loader.has_keys_bucket {
        return Err(Error::NotASnapshot);
    }
    let auth = Auth::from_etcd(loader.auth).map_err(Error::corrupt)?;
    let imported = loader.import.finish(loader.revision, loader.compacted.unwrap_or(-1));
    let Imported { store, missing_leases } = imported.map_err(Error::corrupt)?;
    Ok(Contents { store, auth, missing_leases })
}

impl Visitor for Loader {
    fn bucket(&mut self, name: &[u8]) {
        self.bucket = Bucket::named(name);
        self.has_keys_bucket |= self.bucket == Bucket::Keys;
    }

    fn record(&mut self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        let malformed = || Error::corrupt("the state of authentication is malformed");
        match (self.bucket, key) {
            (Bucket::Keys, _) => {
                let version = schema::decode_version(key, value)?;
                self.revision = version.mod_revision;
                if !version.key.is_empty() {
                    self.import.add_version(&version).map_err(Error::corrupt)?;
                    self.cache.spill()?;
                }
            }
            (Bucket::Leases, _) => {
                let schema::Lease { id, ttl } = decode(value, "lease")?;
                self.import.add_lease(LeaseId(id), ttl).map_err(Error::corrupt)?;
            }
            (Bucket::Users, _) => self.auth.users.push(decode(value, "user")?),
            (Bucket::Roles, _) => self.auth.roles.push(decode(value, "role")?),
            (Bucket::Auth, schema::AUTH_ENABLED) => match value {
                [flag @ (0 | 1)] => self.auth.is_enabled = *flag == 1,
                _ => return Err(malformed()),
            },
            (Bucket::Auth, schema::AUTH_REVISION) => {
                self.auth.revision = u64::from_be_bytes(value.try_into().map_err(|_| malformed())?);
            }
            (Bucket::Meta, schema::FINISHED_COMPACTION | schema::SCHEDULED_COMPACTION) => {
                self.compacted = self.compacted.max(Some(schema::decode_revision(value)?.0));
            }
            (Bucket::Meta, schema::STORAGE_VERSION) => check_storage_version(value)?,
            (Bucket::Auth | Bucket::Meta | Bucket::Other, _) => {}
        }
        Ok(())
    }
}

fn decode<M: Message + Default>(value: &[u8], what: &str) -> Result<M, Error> {
    M::decode(value).map_err(|_| Error::corrupt(format_args!("a {what} is malformed")))
}

/// Refuses a newer schema, whose additions would be dropped silently. Like etcd, it ignores a
/// version that it cannot parse.
fn check_storage_version(value: &[u8]) -> Result<(), Error> {
    let text = String::from_utf8_lossy(value);
    let mut numbers = text.split('.').map(|number| number.parse::<u64>().ok());
    match numbers.next().flatten().zip(numbers.next().flatten()) {
        Some(version) if version > STORAGE_VERSION_MAX => Err(Error::TooNew(text.into_owned())),
        _ => Ok(()),
    }
}
