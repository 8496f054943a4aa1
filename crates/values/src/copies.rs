//! The search for another copy of a value that cannot be read from its file.

use crate::cache::Cache;
use crate::lock;
use crate::reading::{Purpose, ReadError};
use crate::value::ValueRef;
use bytes::Bytes;

/// The values that a source has supplied, by address; `None` if it cannot tell whether it has them.
/// Only an empty list proves that it has none.
pub type PeerValues = Option<Vec<(u64, Bytes)>>;

/// Sources that know values by address, such as the other members.
pub trait Peers: Send + Sync {
    /// Requests values of one block from one source after the other, as the iterator advances.
    fn fetch<'a>(&'a self, addresses: &'a [u64]) -> Box<dyn Iterator<Item = PeerValues> + 'a>;
}

/// The member's own older files, and its log.
pub trait LocalCopies: Peers {
    /// Returns the files of the newest checkpoint, which may have the source of an inherited value.
    fn newest(&self) -> &dyn Peers;

    /// Returns a value from the entry that wrote it to the record at `address`.
    fn find_in_log(&self, value: &ValueRef, address: u64) -> Option<Bytes>;
}

/// A value, and the result of its read so far.
pub(crate) type Wanted<'a> = (&'a ValueRef, &'a mut Result<Bytes, ReadError>);

/// Searches for values of one block. A corrupt one is lost only if every source is certain to lack it.
pub(crate) fn search(cache: &Cache, wanted: &mut [Wanted<'_>], purpose: Purpose) {
    let local = lock(&cache.local_copies).clone();
    let files = local.as_deref().map(|it| it as &dyn Peers);
    let peers = cache.peers.get().map(Box::as_ref).filter(|_| purpose != Purpose::Peer);
    let mut have_files_responded = ask(files, wanted, |it| it.address);
    let have_peers_responded = ask(peers, wanted, |it| it.address);
    for one in wanted.chunks_mut(1) {
        if let Some(source) = cache.source_of(one[0].0.address) {
            have_files_responded &= ask(files, one, |_| source);
            have_files_responded &= ask(local.as_ref().map(|it| it.newest()), one, |_| source);
            ask(peers, one, |_| source);
        }
    }
    for (value, found) in wanted.iter_mut().filter(|(_, found)| found.is_err()) {
        let address = cache.source_of(value.address).unwrap_or(value.address);
        **found = match local.as_ref().and_then(|it| it.find_in_log(value, address)) {
            Some(bytes) if value.stub.matches(&bytes) => Ok(bytes),
            _ if **found != Err(ReadError::Corrupt) || !have_peers_responded => continue,
            _ if have_files_responded => Err(ReadError::Lost),
            _ => Err(ReadError::Inaccessible),
        };
    }
}

/// Asks sources for the values that are still wanted. Returns whether all are certain to lack the rest.
fn ask(
    sources: Option<&dyn Peers>,
    wanted: &mut [Wanted<'_>],
    address_of: impl Fn(&ValueRef) -> u64,
) -> bool {
    let lacking = |wanted: &[Wanted<'_>]| {
        Vec::from_iter(wanted.iter().filter(|it| it.1.is_err()).map(|it| address_of(it.0)))
    };
    let (addresses, mut are_certain) = (lacking(wanted), true);
    let Some(some) = sources.filter(|_| !addresses.is_empty()) else { return true };
    for response in some.fetch(&addresses) {
        are_certain &= response.is_some();
        for (value, found) in wanted.iter_mut().filter(|it| it.1.is_err()) {
            let is_it = |it: &&(u64, Bytes)| it.0 == address_of(value) && value.stub.matches(&it.1);
            if let Some((_, bytes)) = response.iter().flatten().find(is_it) {
                **found = Ok(bytes.clone());
            }
        }
        if lacking(wanted).is_empty() {
            break;
        }
    }
    if lacking(wanted) == addresses { are_certain } else { ask(sources, wanted, address_of) }
}
