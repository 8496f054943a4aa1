//! etcd's hash of all keys and their history, to compare members, backups and other servers by.

use bytes::BufMut;
use crc32c::{crc32c, crc32c_append};
use prost::encoding::{WireType, encode_key, encode_varint, int64};
use std::sync::LazyLock;
use store::{Change, IsWanted, Refusal, Stub, Value, Version, View};

/// The numbers of the fields of `KeyValue`.
const KEY: u32 = 1;
const CREATE_REVISION: u32 = 2;
const MOD_REVISION: u32 = 3;
const VERSION: u32 = 4;
const VALUE: u32 = 5;
const LEASE: u32 = 6;
const PENDING_BYTES_MAX: usize = 4 << 10;
/// The versions that are hashed between two checks whether the hash is still wanted.
const VERSIONS_PER_CHECK: usize = 64;
/// The polynomial 1. As in CRC-32C, the highest bit stands for the lowest power.
const ONE: u32 = 1 << 31;

/// A compaction that a client requested, with the store from which its revision can still be hashed.
#[derive(Debug)]
pub struct Compaction {
    /// The store just before the compaction. It keeps the compacted history in memory.
    pub before: View,
    /// The revision of the compaction, which is positive.
    pub revision: i64,
}

/// The hash that `HashKV` returns: a CRC-32C of the records that etcd's database would have.
///
/// Each is a key and a value: the version's revision and its place within that, and the version as a message.
/// It reads no value from the disk, because the CRC of a sequence follows from those of its parts.
#[derive(Clone, Debug)]
pub struct KvHash {
    hash: u32,
    /// The bytes that follow those of `hash`. One call for many records is faster.
    pending: Vec<u8>,
}

impl Default for KvHash {
    fn default() -> KvHash {
        // The name of the records' bucket.
        KvHash { hash: crc32c(b"key"), pending: Vec::new() }
    }
}

impl KvHash {
    /// Returns the hash of all these versions, which are those of [`store::View::versions`].
    pub fn of<'a>(versions: impl Iterator<Item = (u64, &'a Change)>) -> KvHash {
        versions.fold(KvHash::default(), |mut hash, (sub_revision, change)| {
            hash.add(sub_revision, change);
            hash
        })
    }

    /// Returns the hash of a view at a revision (0: the current one), or `None` once `is_wanted` is
    /// false.
    ///
    /// # Errors
    /// The revision is compacted, or in the future.
    pub fn of_view(
        view: &View,
        revision: i64,
        is_wanted: IsWanted<'_>,
    ) -> Result<Option<u32>, Refusal> {
        let mut hash = KvHash::default();
        for (count, (version, stub)) in view.unread_versions(revision)?.enumerate() {
            if count.is_multiple_of(VERSIONS_PER_CHECK) && !is_wanted() {
                return Ok(None);
            }
            hash.add_version(&version, stub);
        }
        Ok(Some(hash.value()))
    }

    /// Adds the next version. `sub_revision` is the number of changes before it at its revision.
    pub fn add(&mut self, sub_revision: u64, change: &Change) {
        let mod_revision = change.revision().0;
        let mut version = Version { mod_revision, sub_revision, ..Version::default() };
        let mut stub = None;
        match change {
            Change::Put(kv) => {
                (version.key, version.version) = (&kv.key, kv.version);
                (version.create_revision, version.lease) = (kv.create_revision.0, kv.lease.0);
                match &kv.value {
                    Value::Read(bytes) => version.value = bytes[..].into(),
                    Value::Unread(value) => stub = Some(value.stub),
                }
            }
            Change::Delete { key, .. } => version.key = key,
        }
        self.add_version(&version, stub);
    }

    /// Adds a version, whose value is that of the stub if there is one.
    fn add_version(&mut self, version: &Version<'_>, stub: Option<Stub>) {
        let Version { key, ref value, mod_revision, create_revision, lease, .. } = *version;
        let record = &mut self.pending;
        record.put_i64(mod_revision);
        record.put_u8(b'_');
        record.put_u64(version.sub_revision);
        // The record of a bump has no key, and is empty.
        if !key.is_empty() {
            if version.version == 0 {
                record.put_u8(b't');
            }
            put_len(record, KEY, key.len());
            record.put_slice(key);
        }
        if version.version != 0 {
            put_number(record, CREATE_REVISION, create_revision);
            put_number(record, MOD_REVISION, mod_revision);
            put_number(record, VERSION, version.version);
            put_len(record, VALUE, stub.map_or(value.len(), |it| it.len as usize));
            record.put_slice(value);
        }
        if stub.is_some() || record.len() > PENDING_BYTES_MAX {
            self.hash = self.value();
            self.pending.clear();
        }
        if let Some(Stub { len, crc }) = stub {
            self.hash = multiply(self.hash, shift(len)) ^ crc;
        }
        put_number(&mut self.pending, LEASE, lease);
    }

    /// Returns the hash of everything that was added.
    pub fn value(&self) -> u32 {
        crc32c_append(self.hash, &self.pending)
    }
}

/// Appends a field of a message, unless it has its default.
fn put_number(message: &mut Vec<u8>, field: u32, number: i64) {
    if number != 0 {
        int64::encode(field, &number, message);
    }
}

/// Appends the beginning of a field with so many bytes, unless it has none.
fn put_len(message: &mut Vec<u8>, field: u32, len: usize) {
    if len != 0 {
        encode_key(field, WireType::LengthDelimited, message);
        encode_varint(len as u64, message);
    }
}

/// Returns the factor by which `len` further bytes multiply a CRC. The function of the crate
/// `crc32c` builds its matrices at each call, which takes longer than reading the value.
fn shift(len: u32) -> u32 {
    /// The factor for each value of each byte of the length.
    static FACTORS: LazyLock<[[u32; 256]; 4]> = LazyLock::new(|| {
        let mut step = ONE >> 8;
        std::array::from_fn(|_| {
            let mut next = ONE;
            let factors = std::array::from_fn(|_| {
                let following = multiply(next, step);
                std::mem::replace(&mut next, following)
            });
            step = next;
            factors
        })
    });
    let bytes = FACTORS.iter().zip(len.to_le_bytes()).filter(|(_, byte)| *byte > 0);
    bytes.map(|(factors, byte)| factors[usize::from(byte)]).reduce(multiply).unwrap_or(ONE)
}

/// Multiplies two polynomials modulo that of CRC-32C.
fn multiply(a: u32, b: u32) -> u32 {
    // In an integer product of every fourth bit, no carry reaches the next such bit.
    const FOURTH: u64 = 0x1111_1111_1111_1111;
    let part = |number: u32, shift: u32| u64::from(number) & FOURTH << shift;
    let column = |shift: u32| {
        let products = (0..4).map(|of_a| part(a, of_a) * part(b, (shift + 4 - of_a) % 4));
        products.fold(0, |sum, it| sum ^ it) & FOURTH << shift
    };
    let product = (column(0) | column(1) | column(2) | column(3)) << 1;
    // The low bits are the high powers, and their remainder is their plain CRC.
    !crc32c_append(!0, &(product as u32).to_le_bytes()) ^ (product >> 32) as u32
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use prost::Message as _;
    use proto::mvccpb::KeyValue;
    use store::{LeaseId, Revision};

    #[test]
    fn checksum_of_a_value_extends_a_hash_as_its_bytes_do() {
        for len in [1, 255, 512, 4096, 1_234_567, 1 << 24] {
            let value: Vec<u8> = (0..len).map(|n| (n % 251) as u8).collect();
            assert_eq!(multiply(77, shift(len)) ^ crc32c(&value), crc32c_append(77, &value));
        }
    }

    /// Writes the records as etcd does, whole.
    #[test]
    fn records_are_hashed_as_if_they_were_whole_messages() {
        let mut written = b"key".to_vec();
        let mut hash = KvHash::default();
        for (n, value, lease) in [(3, "", 0), (1, "v", 7), (300, "value", 0), (2, "", -1)] {
            let (key, value) = (Bytes::from(format!("key {n}")), Bytes::from(value));
            let (create_revision, mod_revision, version) = (2, 1 << 40, n);
            let kv = KeyValue { key, create_revision, mod_revision, version, value, lease };
            written.extend((1u64 << 40).to_be_bytes());
            written.push(b'_');
            written.extend((n as u64).to_be_bytes());
            kv.encode(&mut written).unwrap();
            hash.add(
                n as u64,
                &Change::Put(store::KeyValue {
                    key: kv.key,
                    create_revision: Revision(create_revision),
                    mod_revision: Revision(mod_revision),
                    version,
                    value: kv.value.into(),
                    lease: LeaseId(lease),
                }),
            );
        }
        written.extend(b"\0\0\0\0\0\0\0\x09_\0\0\0\0\0\0\0\x01t\x0a\x03key");
        hash.add(1, &Change::Delete { key: "key".into(), revision: Revision(9) });
        assert_eq!(hash.value(), crc32c(&written));
    }
}
