//! Everything that one disk has received, and what a power cut may leave of it.

use crate::image::{BLOCK, Image};
use bytes::Bytes;
use splitmix64::SplitMix64;
use std::collections::BTreeMap;

/// The number of events that all disks have received. A cut at a position precedes that event.
pub type Position = u64;

pub enum Event {
    Write(u64, Bytes),
    /// Makes all earlier writes durable.
    Flush,
}

/// The fate of the writes since the last flush.
#[derive(Clone, Copy, Debug)]
pub enum Loss {
    All,
    Nothing,
    /// Some writes are lost, and the others land in any order.
    Writes,
    /// The same for single sectors of this length, which tears writes.
    Sectors(usize),
}

pub struct Journal {
    pub first: Image,
    pub events: Vec<(Position, Event)>,
}

impl Journal {
    /// Returns the image that a cut leaves.
    pub fn image_at(&self, cut: Position, loss: Loss, random: &mut SplitMix64) -> Image {
        let events = &self.events[..self.events.partition_point(|(at, _)| *at < cut)];
        let flushed = events.iter().rposition(|(_, it)| matches!(it, Event::Flush)).unwrap_or(0);
        let mut image = self.first.clone();
        writes(&events[..flushed]).for_each(|(offset, bytes)| image.write(offset, bytes));
        let mut pending = Vec::new();
        for (offset, bytes) in writes(&events[flushed..]) {
            let len = match loss {
                // ext4 assumes that its superblock, of two sectors in the first block, is never torn.
                Loss::Sectors(len) if offset == 0 => len.max(BLOCK),
                Loss::Sectors(len) => len,
                _ => bytes.len(),
            };
            let sector = |at| (offset + at as u64, bytes.slice(at..bytes.len().min(at + len)));
            pending.extend((0..bytes.len()).step_by(len).map(sector));
        }
        match loss {
            Loss::All => pending.clear(),
            Loss::Nothing => {}
            Loss::Writes | Loss::Sectors(_) => {
                let kept_percent = *random.pick(&[10, 50, 90, 99]);
                pending.retain(|_| random.percent(kept_percent));
                pending.sort_by_cached_key(|_| random.next());
            }
        }
        pending.iter().for_each(|(offset, bytes)| image.write(*offset, bytes));
        image
    }
}

/// Chooses cuts from `start` on: the `end`, and otherwise the moment before a flush, when most is
/// pending.
///
/// Nearly all flushes follow an append to the log. So flushes are grouped by the writes before them
/// and before the previous flush, and each group is equally likely.
pub fn choose_cuts(
    journals: &[Journal],
    (start, end): (Position, Position),
    count: usize,
    random: &mut SplitMix64,
) -> Vec<Position> {
    let mut groups: BTreeMap<_, Vec<Position>> = BTreeMap::new();
    for (disk, journal) in journals.iter().enumerate() {
        let (mut previous, mut writes, mut bytes) = ((0, 0), 0_usize, 0_usize);
        for (at, event) in &journal.events {
            if let Event::Write(_, written) = event {
                (writes, bytes) = (writes + 1, bytes + written.len());
                continue;
            }
            let shape = ((writes + 1).ilog2(), (bytes + 1).ilog2() / 2);
            if (start..end).contains(at) {
                groups.entry((disk, previous, shape)).or_default().push(*at);
            }
            (previous, writes, bytes) = (shape, 0, 0);
        }
    }
    let mut groups = Vec::from_iter(groups.into_values());
    groups.push(vec![end]);
    let mut cuts = Vec::from_iter((0..count).map(|_| {
        let group = random.pick(&groups);
        *random.pick(group)
    }));
    if count > 1 {
        cuts[0] = end;
    }
    cuts
}

fn writes(events: &[(Position, Event)]) -> impl Iterator<Item = (u64, &Bytes)> {
    events.iter().filter_map(|(_, event)| match event {
        Event::Write(offset, bytes) => Some((*offset, bytes)),
        Event::Flush => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    /// Returns the first bytes of two sectors in each image that a cut may leave.
    fn outcomes(cut: Position, loss: Loss) -> Vec<[u8; 2]> {
        let write = |byte| Event::Write(512, vec![byte; 1024].into());
        let events =
            (0..).zip([write(1), Event::Flush, write(2), write(3), Event::Flush]).collect();
        let journal = Journal { first: Image::default(), events };
        let mut random = SplitMix64::new(splitmix64::test_seed());
        let images = (0..2000).map(|_| journal.image_at(cut, loss, &mut random).read(512, 1024));
        Vec::from_iter(BTreeSet::from_iter(images.map(|bytes| [bytes[0], bytes[512]])))
    }

    #[test]
    fn cut_keeps_flushed_writes_and_loses_tears_or_reorders_the_others() {
        assert_eq!(outcomes(1, Loss::All), [[0, 0]]);
        assert_eq!(outcomes(4, Loss::All), [[1, 1]]);
        assert_eq!(outcomes(4, Loss::Nothing), [[3, 3]]);
        assert_eq!(outcomes(4, Loss::Writes), [[1, 1], [2, 2], [3, 3]]);
        assert_eq!(outcomes(4, Loss::Sectors(512)).len(), 9);
        assert_eq!(outcomes(5, Loss::Sectors(512)), [[3, 3]]);
    }
}
