//! bbolt's file format, version 2, as far as etcd uses it: buckets that are not nested.
//!
//! A file is a sequence of pages. Pages 0 and 1 are meta pages, of which the valid one with the
//! higher transaction id names the root of a B+tree of buckets. Each bucket is another B+tree. A
//! node that is longer than a page continues in overflow pages. Numbers are little-endian.
//!
//! | part | fields, with their lengths in bytes |
//! |---|---|
//! | page header | page id (8), kind (2), number of elements (2), number of overflow pages (4) |
//! | meta | magic (4), version (4), page size (4), flags (4), root page (8), sequence (8), freelist page (8), number of pages (8), transaction id (8), FNV-1a of these (8) |
//! | branch element | offset of the key from the element (4), key length (4), child page (8) |
//! | leaf element | flags (4), offset of the key from the element (4), key length (4), value length (4) |
//! | value of a bucket | root page (8), sequence (8), and an inline leaf if the root page is 0 |

mod reader;
mod writer;

pub(crate) use reader::{Database, Pages, Tree, Visitor};
pub(crate) use writer::{Layout, Writer};

const MAGIC: u32 = 0xED0C_DAED;
const VERSION: u32 = 2;

/// The kinds of pages.
const BRANCH: u16 = 0x01;
const LEAF: u16 = 0x02;
const META: u16 = 0x04;
const FREELIST: u16 = 0x10;

/// The flag of a leaf element whose value is a bucket.
const BUCKET: u32 = 0x01;

const HEADER_BYTES: usize = 16;
const ELEMENT_BYTES: usize = 16;
const BUCKET_BYTES: usize = 16;
/// The length of a meta without its checksum.
const META_BYTES: usize = 56;

/// Returns the checksum of a meta: FNV-1a with 64 bits.
fn checksum(meta: &[u8]) -> u64 {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    meta.iter().fold(0xcbf2_9ce4_8422_2325, step)
}
