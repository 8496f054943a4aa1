//! A queue that serves users in turn, and the connections of each user in turn.

use bytes::Bytes;
use replica::Actor;
use std::collections::{HashMap, VecDeque};
use std::hash::Hash;
use std::net::SocketAddr;

/// The party that uses a shared resource. The default is the member itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Holder {
    /// Empty without a login.
    pub user: Bytes,
    /// The other end of the connection; `None` on a Unix socket, or for any connection of the user.
    pub client: Option<SocketAddr>,
}

impl Holder {
    /// Returns the holder for work of an actor whose connection is not at hand.
    pub fn of(actor: &Actor) -> Holder {
        match actor {
            Actor::User { name, .. } => Holder { user: name.clone(), client: None },
            Actor::Anonymous | Actor::Member => Holder::default(),
        }
    }

    /// Returns the address as logs and responses show it.
    pub fn client_name(&self) -> String {
        self.client.map_or_else(|| "local".to_owned(), |address| address.to_string())
    }
}

/// The user that holds the most of a resource, and that user's connection that does.
#[derive(Debug, PartialEq, Eq)]
pub struct Largest {
    pub holder: Holder,
    pub user_amount: usize,
    pub client_amount: usize,
}

/// Items that wait, by holder.
pub struct FairQueue<T> {
    users: Turns<Bytes, Turns<Option<SocketAddr>, VecDeque<T>>>,
    len: usize,
}

/// Queues, and the order in which they are served. An empty one stays until its turn.
struct Turns<K, Q> {
    order: VecDeque<K>,
    queues: HashMap<K, Q>,
}

impl<T> FairQueue<T> {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn push(&mut self, holder: Holder, item: T) {
        self.len += 1;
        self.users.of(holder.user).of(holder.client).push_back(item);
    }

    /// Removes the oldest item of the next user's next connection.
    pub fn pop(&mut self) -> Option<T> {
        let item = self.users.pop(|connections| connections.pop(VecDeque::pop_front))?;
        self.len -= 1;
        Some(item)
    }

    /// Removes the newest item of the largest holder.
    pub fn pop_largest(&mut self) -> Option<T> {
        let Holder { user, client } = self.largest()?.holder;
        self.len -= 1;
        self.users.of(user).of(client).pop_back()
    }

    /// Returns the holder with the most items, unless there are none.
    pub fn largest(&self) -> Option<Largest> {
        let of_user = |(user, connections): (&Bytes, &Turns<_, VecDeque<T>>)| {
            let (client, items) = connections.queues.iter().max_by_key(|(_, it)| it.len())?;
            Some(Largest {
                holder: Holder { user: user.clone(), client: *client },
                user_amount: connections.queues.values().map(VecDeque::len).sum(),
                client_amount: items.len(),
            })
        };
        let users = self.users.queues.iter().filter_map(of_user);
        users.max_by_key(|it| it.user_amount).filter(|it| it.user_amount > 0)
    }
}

impl<K: Clone + Eq + Hash, Q: Default> Turns<K, Q> {
    fn of(&mut self, key: K) -> &mut Q {
        self.queues.entry(key).or_insert_with_key(|key| {
            self.order.push_back(key.clone());
            Q::default()
        })
    }

    fn pop<T>(&mut self, pop: impl Fn(&mut Q) -> Option<T>) -> Option<T> {
        loop {
            let key = self.order.pop_front()?;
            if let Some(item) = self.queues.get_mut(&key).and_then(&pop) {
                self.order.push_back(key);
                return Some(item);
            }
            self.queues.remove(&key);
        }
    }
}

impl<T> Default for FairQueue<T> {
    fn default() -> FairQueue<T> {
        FairQueue { users: Turns::default(), len: 0 }
    }
}

impl<K, Q> Default for Turns<K, Q> {
    fn default() -> Turns<K, Q> {
        Turns { order: VecDeque::new(), queues: HashMap::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_take_turns_and_so_do_their_connections() {
        let mut queue = FairQueue::default();
        for item in ["a1x", "a1y", "a1z", "a1!", "a2x", "b3x", "b3y"] {
            let client = Some(([127, 0, 0, 1], item.as_bytes()[1].into()).into());
            queue.push(Holder { user: item[..1].into(), client }, item);
        }
        let largest = queue.largest().unwrap();
        assert_eq!((largest.user_amount, largest.client_amount), (5, 4));
        assert_eq!(queue.pop_largest(), Some("a1!"));
        let served: Vec<_> = std::iter::from_fn(|| queue.pop()).collect();
        assert_eq!(served, ["a1x", "b3x", "a2x", "b3y", "a1y", "a1z"]);
        assert!(queue.len() == 0 && queue.largest().is_none() && queue.users.queues.is_empty());
    }
}
