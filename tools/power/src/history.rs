//! The writes of a scenario by revision, and the comparison of a member's state with them.

use crate::member::Member;
use crate::shell::{Result, TIMEOUT, require, until};
use crate::site::{Promise, Site};
use bytes::Bytes;
use raft_kv_client::{Client, Code, Compare, Comparison, Delete, Get, Put, Txn, TxnResults as _};
use splitmix64::SplitMix64;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher as _};
use std::time::{Duration, Instant};

/// The prefix of the keys that a check writes. Each is written once, and takes one revision.
const PROBE: &str = "probe/";
/// Only a forced cluster has higher revisions.
const RAISED: i64 = 1_000_000_000;

/// The revision and the digest of each key's value.
type State = BTreeMap<Bytes, (i64, u64)>;

enum Change {
    Put(Bytes, u64),
    DeletePrefix(String),
}

#[derive(Default)]
pub struct History(RefCell<BTreeMap<i64, Change>>);

/// Concurrent clients, of which each writes to its own keys `PREFIX/CLIENT/N`.
#[derive(Clone, Copy)]
pub struct Load {
    pub prefix: &'static str,
    pub clients: usize,
    /// The puts of each client, and the number of its keys.
    pub puts: usize,
    pub keys: usize,
    /// Each value has one of these lengths. Every second value compresses.
    pub lens: &'static [usize],
}

impl Load {
    pub const SMALL: Load = Load { prefix: "a", clients: 2, puts: 15, keys: 8, lens: &[20, 3000] };
}

impl History {
    pub fn revision(&self) -> i64 {
        self.0.borrow().last_key_value().map_or(1, |(revision, _)| *revision)
    }

    /// Runs a load until it ends, or the store has no space.
    pub fn write(&self, site: &mut Site<'_>, client: &Client, load: Load) -> Result {
        let seeds = Vec::from_iter((0..load.clients).map(|_| site.random.next()));
        let site = &*site;
        let writer = async |(nth, seed): (usize, u64)| {
            let mut random = SplitMix64::new(seed);
            for put in 0..load.puts {
                let len = *random.pick(load.lens);
                let mut value = random.bytes(if put % 2 == 0 { len } else { len / 4 });
                value.resize(len, b'v');
                let key = format!("{}/{nth}/{}", load.prefix, put % load.keys);
                if !self.put(site, client, key.into(), value.into()).await? {
                    break;
                }
            }
            Ok(())
        };
        let writers = futures_util::future::try_join_all(seeds.into_iter().enumerate().map(writer));
        site.rig.runtime.block_on(writers).map(drop)
    }

    /// Deletes the keys of a prefix, which must have some.
    pub fn delete(&self, site: &Site<'_>, client: &Client, prefix: &str) -> Result {
        let response = site.rig.runtime.block_on(client.delete(Delete::prefix(prefix)));
        let revision = response.map_err(|it| it.to_string())?.header.unwrap_or_default().revision;
        self.add(site, revision, Change::DeletePrefix(prefix.to_owned()))
    }

    /// Checks that a member has exactly the state of one revision, and at least that of `promise`.
    pub fn compare(&self, site: &Site<'_>, member: &Member, promise: Promise) -> Result {
        let response = site.rig.runtime.block_on(member.client.get(Get::prefix("")));
        let response = response.map_err(|error| format!("cannot read the keys: {error}"))?;
        let (revision, promised) =
            (response.header.unwrap_or_default().revision, site.promised(promise));
        require(revision >= promised, format!("revision {promised} is lost; it has {revision}"))?;
        let (probes, kvs): (Vec<_>, Vec<_>) =
            response.kvs.into_iter().partition(|kv| kv.key.starts_with(PROBE.as_bytes()));
        let found = State::from_iter(
            kvs.into_iter().map(|kv| (kv.key, (kv.mod_revision, digest(&kv.value)))),
        );
        let last = revision - probes.len() as i64;
        let has_write = |revision| self.0.borrow().contains_key(&revision);
        // A cluster that is forced again has a later revision, which would hide that loss.
        let is_lost =
            probes.is_empty() && promised > RAISED && has_write(promised) && !has_write(last);
        require(!is_lost, format!("revision {promised} is lost; it has {revision}"))?;
        let expected = self.state_at(last)?;
        if let Some(key) =
            found.keys().chain(expected.keys()).find(|it| found.get(*it) != expected.get(*it))
        {
            let (found, expected) = (found.get(key), expected.get(key));
            return Err(format!("at revision {revision}, {key:?} is {found:?}, not {expected:?}"));
        }
        site.promise(promise, revision);
        member.require_intact()
    }

    /// Compares each member of a restarted cluster, and checks that it accepts a put in a new term.
    pub fn verify(&self, site: &Site<'_>, members: &[Member]) -> Result {
        members.iter().try_for_each(|member| self.compare(site, member, Promise::Revision))?;
        let key = format!("{PROBE}{}", site.promised(Promise::Revision));
        let is_new = Compare::version(key.as_str(), Comparison::Equal, 0);
        let txn = Txn::new().when(is_new).then(Put::new(key.as_str(), "value"));
        let mut header = None;
        until("a put is accepted", || {
            let response = site.rig.runtime.block_on(members[0].client.txn(txn.clone()));
            header = response.ok().and_then(|it| it.header);
            Ok(header.is_some())
        })?;
        let (header, old_term) = (header.unwrap_or_default(), site.promised(Promise::Term));
        site.promise(Promise::Revision, header.revision);
        site.promise(Promise::Term, header.raft_term as i64);
        require(header.raft_term as i64 > old_term, format!("term {old_term} is lost"))
    }

    /// Puts a key exactly once, even if a member fails meanwhile. Returns false if there is no space.
    async fn put(
        &self,
        site: &Site<'_>,
        client: &Client,
        key: Bytes,
        value: Bytes,
    ) -> Result<bool> {
        let is_pending = Compare::mod_revision(key.clone(), Comparison::Less, self.revision() + 1);
        let txn = Txn::new().when(is_pending).then(Put::new(key.clone(), value.clone()));
        let (txn, began) = (txn.or_else(Get::key(key.clone()).keys_only()), Instant::now());
        let response = loop {
            match client.txn(txn.clone()).await {
                Ok(response) => break response,
                Err(error) if error.code() == Code::ResourceExhausted => return Ok(false),
                Err(error) if began.elapsed() > TIMEOUT => {
                    return Err(format!("a put fails: {error}"));
                }
                Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
            }
        };
        let earlier =
            response.get_result(0).and_then(|it| it.kvs.first()).map(|kv| kv.mod_revision);
        let header = response.header.unwrap_or_default();
        site.promise(Promise::Term, header.raft_term as i64);
        let revision = earlier.unwrap_or(header.revision);
        self.add(site, revision, Change::Put(key, digest(&value))).map(|()| true)
    }

    fn add(&self, site: &Site<'_>, revision: i64, change: Change) -> Result {
        site.promise(Promise::Revision, revision);
        let other = self.0.borrow_mut().insert(revision, change);
        require(other.is_none(), format!("two writes have revision {revision}"))
    }

    fn state_at(&self, revision: i64) -> Result<State> {
        let (changes, mut state) = (self.0.borrow(), State::new());
        // A forced cluster begins with all earlier writes, at a revision that no client has written.
        let is_first = revision > RAISED && !changes.contains_key(&revision);
        let written = changes.range(..=if is_first { RAISED } else { revision });
        let is_whole = revision > RAISED || written.clone().count() as i64 == revision - 1;
        require(is_whole, format!("no client has written a revision up to {revision}"))?;
        for (&at, change) in written {
            match change {
                Change::Put(key, digest) => _ = state.insert(key.clone(), (at, *digest)),
                Change::DeletePrefix(prefix) => {
                    state.retain(|key, _| !key.starts_with(prefix.as_bytes()))
                }
            }
        }
        Ok(state)
    }
}

fn digest(value: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(value);
    hasher.finish()
}
