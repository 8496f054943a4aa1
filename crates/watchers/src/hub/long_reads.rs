//! Long revisions, which one stream at a time reads.

use super::{Hub, StreamId};

impl Hub {
    /// Returns whether a stream is in the middle of a long revision. Others may wait for it, so it must not wait for its client.
    pub fn is_reading_long(&self, StreamId(id): StreamId) -> bool {
        self.long_reader == Some(id)
    }

    /// Forgets what a stream has read of an unfinished response, and lets others read. It will read that again.
    pub fn rewind(&mut self, StreamId(id): StreamId) {
        let stream = self.streams.get_mut(id).expect("the stream is open");
        let Some(unsent) = stream.unsent.take() else { return };
        let watcher = stream.due.front().and_then(|number| self.watchers.get_mut(*number));
        watcher.expect("unsent events are those of the first watcher that is due").next =
            unsent.from;
        self.end_long_read(id);
    }

    /// Returns whether a stream must wait until another one has read a long revision to its end. Only one does so at a
    /// time: all together might hold any amount of memory.
    pub(super) fn waits_for_memory(&mut self, id: u32) -> bool {
        let Some(stream) = self.streams.get_mut(id) else { return false };
        if stream.unsent.as_ref().is_none_or(|unsent| unsent.bytes < self.limits.long_bytes) {
            return false;
        }
        let reader = *self.long_reader.get_or_insert(id);
        if reader != id {
            stream.is_waiting = true;
            self.long_waiting.push(id);
        }
        reader != id
    }

    /// Lets others read long revisions, if this stream did and has nothing left of it.
    pub(super) fn end_long_read(&mut self, id: u32) {
        let has_unsent = self.streams.get(id).is_some_and(|stream| stream.unsent.is_some());
        if self.long_reader == Some(id) && !has_unsent {
            self.long_reader = None;
            for waiting in std::mem::take(&mut self.long_waiting) {
                self.wake(waiting);
            }
        }
    }
}
