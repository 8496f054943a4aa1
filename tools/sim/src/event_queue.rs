//! The queue of future events: the only clock there is.

use crate::scenario::Micros;
use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// Events, by time; those of one moment in the order in which they were put here.
#[derive(Debug)]
pub struct EventQueue<E> {
    now: Micros,
    number: u64,
    items: BinaryHeap<Reverse<Item<E>>>,
}

#[derive(Debug)]
struct Item<E> {
    at: Micros,
    number: u64,
    event: E,
}

impl<E> EventQueue<E> {
    /// Creates an empty queue at time 0.
    pub fn new() -> EventQueue<E> {
        EventQueue { now: 0, number: 0, items: BinaryHeap::new() }
    }

    /// Returns the time of the last event taken.
    pub fn now(&self) -> Micros {
        self.now
    }

    /// Returns the number of events that were ever added.
    pub fn number(&self) -> u64 {
        self.number
    }

    /// Adds an event that happens after a delay.
    pub fn add(&mut self, after: Micros, event: E) {
        self.add_at(self.now + after, event);
    }

    /// Adds an event that happens at a moment, now at the earliest.
    pub fn add_at(&mut self, at: Micros, event: E) {
        self.number += 1;
        let (at, number) = (at.max(self.now), self.number);
        self.items.push(Reverse(Item { at, number, event }));
    }

    /// Takes the next event, if there is one until then. Time goes on to it, or to then.
    pub fn next_until(&mut self, end: Micros) -> Option<E> {
        if self.items.peek().is_none_or(|Reverse(item)| item.at > end) {
            self.now = self.now.max(end);
            return None;
        }
        let Reverse(item) = self.items.pop()?;
        self.now = item.at;
        Some(item.event)
    }
}

impl<E> Default for EventQueue<E> {
    fn default() -> EventQueue<E> {
        EventQueue::new()
    }
}

impl<E> PartialEq for Item<E> {
    fn eq(&self, other: &Item<E>) -> bool {
        (self.at, self.number) == (other.at, other.number)
    }
}

impl<E> Eq for Item<E> {}

impl<E> PartialOrd for Item<E> {
    fn partial_cmp(&self, other: &Item<E>) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl<E> Ord for Item<E> {
    fn cmp(&self, other: &Item<E>) -> std::cmp::Ordering {
        (self.at, self.number).cmp(&(other.at, other.number))
    }
}
