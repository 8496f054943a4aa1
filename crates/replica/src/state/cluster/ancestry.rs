//! The identity of the timeline that a cluster's data has, and the timelines before it.
//!
//! A founding, a restore, a recovery, a promotion and a detachment each begin a timeline. The entry
//! that does so, or else the first leader's mark, carries the random number that names it. A standby
//! has the timeline of its source.

use bytes::Bytes;
use hash64::Hasher;
use prost::Message as _;
use wire::checkpoint::{self as pb, Ancestor};

/// The number of ancestors that are kept.
const ANCESTORS_MAX: usize = 32;

/// A timeline and its ancestors. It is empty below feature level 20.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Ancestry(pb::Ancestry);

// prost derives it for no message that has a list of messages.
impl Eq for Ancestry {}

/// The relation of another timeline to one's own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kinship {
    /// One of the two has no identity.
    Unknown,
    /// The two have a common timeline, and neither has left it for an independent one.
    Related,
    /// An operator has separated them, so no claim of one concerns the other.
    Apart,
    /// The two know no common timeline, as after a wipe, or a restore from a snapshot without identity.
    Unrelated,
}

impl Ancestry {
    /// Returns the timeline's identity; 0 if it has none.
    pub fn id(&self) -> u64 {
        self.0.id
    }

    /// Returns the first identity after the cluster's founding, restore or recovery; 0 if it has none.
    /// Unlike [`Ancestry::id`], it is the same at members that lag, and differs from that of a source.
    pub fn founding(&self) -> u64 {
        self.0.founding
    }

    /// Returns whether the cluster is a trial restore.
    pub fn is_trial(&self) -> bool {
        self.0.is_trial
    }

    /// Returns whether the data is from a trial, or from a detached copy that has not rejoined its source.
    pub fn is_independent(&self) -> bool {
        self.is_trial() || self.0.ancestors.iter().any(|it| it.is_left)
    }

    /// Returns whether any earlier timeline is known.
    pub fn has_ancestors(&self) -> bool {
        !self.0.ancestors.is_empty()
    }

    /// Returns whether this is the timeline with this identity, or has its revisions up to this
    /// one.
    pub fn includes(&self, id: u64, revision: i64) -> bool {
        let has_it = |it: &Ancestor| it.id == id && it.last_revision >= revision;
        id != 0 && (self.id() == id || self.0.ancestors.iter().any(has_it))
    }

    /// Returns the relation of another timeline to this one.
    pub fn kinship(&self, other: &Ancestry) -> Kinship {
        let is_independent = other.is_independent();
        if self.id() == 0 || other.id() == 0 {
            Kinship::Unknown
        } else if self.kin().any(|own| other.kin().any(|id| id == own)) {
            Kinship::Related
        } else if is_independent || self.0.ancestors.iter().any(|it| other.includes(it.id, 0)) {
            Kinship::Apart
        } else {
            Kinship::Unrelated
        }
    }

    /// Returns whether only this timeline's last detachment or trial separates it from another.
    pub fn has_left(&self, other: &Ancestry) -> bool {
        let mut rejoined = self.clone();
        rejoined.rejoin();
        (self.kinship(other), rejoined.kinship(other)) == (Kinship::Apart, Kinship::Related)
    }

    /// Begins the timeline of a restored or recovered cluster, which has these revisions.
    pub fn refound(&mut self, last_revision: i64, is_trial: bool) {
        self.fork(last_revision, is_trial);
        (self.0.founding, self.0.is_trial) = (0, is_trial);
    }

    /// Returns the form for checkpoints and entries; `None` if it is empty.
    pub fn stored(&self) -> Option<pb::Ancestry> {
        (*self != Ancestry::default()).then(|| self.0.clone())
    }

    /// Returns the form for snapshots and other clusters.
    pub fn encode(&self) -> Bytes {
        self.0.encode_to_vec().into()
    }

    /// Reads that form; `None` if it is malformed.
    pub fn decode(bytes: &[u8]) -> Option<Ancestry> {
        let decoded = pb::Ancestry::decode(bytes).ok();
        decoded.filter(|it| it.ancestors.len() <= ANCESTORS_MAX).map(Ancestry)
    }

    /// Names a timeline that has just begun, after the bytes of an entry that has a random number.
    pub fn draw(&mut self, entry: &[u8]) {
        if self.id() == 0 {
            self.0.id = Hasher::new(0).bytes(entry).finish().max(1);
        }
        if self.founding() == 0 {
            self.0.founding = self.id();
        }
    }

    /// Ends the timeline at a revision. If it `is_left`, the next one is independent of it.
    pub(crate) fn fork(&mut self, last_revision: i64, is_left: bool) {
        let (id, ancestors) = (std::mem::take(&mut self.0.id), &mut self.0.ancestors);
        if id != 0 {
            ancestors
                .iter_mut()
                .for_each(|it| it.last_revision = it.last_revision.min(last_revision));
            ancestors.push(Ancestor { id, last_revision, is_left });
            ancestors.drain(..ancestors.len().saturating_sub(ANCESTORS_MAX));
        }
    }

    /// Ends the independence that the last detachment has begun.
    pub(crate) fn rejoin(&mut self) {
        self.0
            .ancestors
            .iter_mut()
            .rfind(|it| it.is_left)
            .into_iter()
            .for_each(|it| it.is_left = false);
    }

    /// Takes the timeline of a source. If that has none, a new one begins.
    pub(crate) fn adopt(&mut self, source: Option<&pb::Ancestry>) {
        let pb::Ancestry { id, ancestors, .. } = source.cloned().unwrap_or_default();
        (self.0.id, self.0.ancestors) = (id, ancestors);
    }

    /// Iterates over this timeline and the ancestors that it is not independent of.
    fn kin(&self) -> impl Iterator<Item = u64> {
        let ancestors = self.0.ancestors.iter().rev().take_while(|it| !it.is_left);
        ancestors.map(|it| it.id).chain([self.id()])
    }
}

impl From<Option<pb::Ancestry>> for Ancestry {
    fn from(stored: Option<pb::Ancestry>) -> Ancestry {
        Ancestry(stored.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter begins a timeline at the next revision. `|` before it detaches that timeline,
    /// and `~` makes it a trial.
    fn timeline(line: &str) -> Ancestry {
        let mut ancestry = Ancestry::default();
        for (revision, name) in (1..).zip(line.bytes()) {
            match name {
                b'|' => ancestry.fork(revision, true),
                b'~' => ancestry.refound(revision, true),
                _ => {
                    ancestry.fork(revision, false);
                    ancestry.draw(&[name]);
                }
            }
        }
        ancestry
    }

    #[test]
    fn claims_end_where_an_operator_has_separated_two_timelines() {
        use Kinship::*;
        for (own, other, expected) in [
            ("a", "", Unknown),
            ("", "a|d", Unknown),
            ("ab", "a", Related),
            ("ab", "ac", Related),
            ("ab", "x", Unrelated),
            ("ab", "ab|d", Apart),
            ("ab|d", "ab", Apart),
            ("ab", "ab|de", Apart),
            ("ab", "x|d", Apart),
            ("a|de", "a|d", Related),
            ("a|de", "x", Unrelated),
            ("ab", "a~t", Apart),
            ("ab", "~t", Apart),
        ] {
            assert_eq!(timeline(own).kinship(&timeline(other)), expected, "{own} and {other}");
        }
    }

    #[test]
    fn timeline_has_left_only_those_before_its_last_detachment() {
        let left =
            ["ab", "a", "ab|c", "ab|cd|e", "x"].map(|it| timeline("ab|cd").has_left(&timeline(it)));
        assert_eq!(left, [true, true, false, false, false]);
        assert_eq!(["a", "ab"].map(|it| timeline(it).has_ancestors()), [false, true]);
    }

    #[test]
    fn timeline_includes_its_ancestors_up_to_each_fork() {
        let (first, mut later) = (timeline("a").id(), timeline("abc"));
        assert_eq!([2, 3].map(|revision| later.includes(first, revision)), [true, false]);
        assert!(later.includes(later.id(), i64::MAX) && !later.includes(0, 0));
        later.refound(1, false);
        assert!(!later.includes(first, 2));
    }

    #[test]
    fn only_a_restore_or_a_recovery_changes_the_founding() {
        let (mut own, first) = (timeline("ab|c"), timeline("a").id());
        own.adopt(timeline("xy").stored().as_ref());
        assert_eq!((own.founding(), own.id()), (first, timeline("y").id()));
        own.refound(9, false);
        own.draw(b"z");
        assert_eq!(own.founding(), timeline("z").id());
    }

    #[test]
    fn long_ancestry_keeps_the_newest_ancestors() {
        let long = timeline(&"abcdefghij".repeat(10));
        assert_eq!(long.0.ancestors.len(), ANCESTORS_MAX);
        assert_eq!(Ancestry::decode(&long.encode()), Some(long));
    }
}
