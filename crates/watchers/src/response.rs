//! Responses to a stream's client.

use crate::encoded_events::{Field, read_events};
use bytes::Bytes;
use prost::Message;
use proto::etcdserverpb::{ResponseHeader, WatchResponse};
use store::{HasValues, Purpose, Unreadable, Value};

/// A response, in one message or several.
#[derive(Clone, Debug)]
pub struct Response {
    /// The response without its events.
    pub(crate) head: WatchResponse,
    /// The events, each as a field of the response.
    pub(crate) events: Vec<Field>,
    /// The places at which the events are split into separate responses.
    pub(crate) cuts: Vec<Cut>,
    /// The length from which a message with several events is taken apart, if the watcher wants that.
    pub(crate) fragment_bytes: Option<usize>,
}

/// The end of a revision whose events are a response of their own.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cut {
    /// The number of events up to here.
    pub(crate) events: usize,
    pub(crate) revision: i64,
}

impl From<WatchResponse> for Response {
    fn from(head: WatchResponse) -> Response {
        Response { head, events: Vec::new(), cuts: Vec::new(), fragment_bytes: None }
    }
}

impl HasValues for Response {
    fn visit_values<'a>(&'a mut self, visit: &mut dyn FnMut(&'a mut Value)) {
        self.events.visit_values(visit);
    }

    fn read_values(&mut self, purpose: Purpose) -> Result<(), Unreadable> {
        read_events(&self.events, purpose)
    }
}

impl Response {
    /// Returns the id of the watcher that the response is for.
    pub fn watch_id(&self) -> i64 {
        self.head.watch_id
    }

    /// Returns all messages, as a client decodes them.
    pub fn decode(self) -> Vec<WatchResponse> {
        let mut messages = Vec::new();
        self.messages(|head, events| {
            let message = Bytes::from([head.encode_to_vec(), events.concat()].concat());
            messages.push(WatchResponse::decode(message).expect("it was encoded here"));
        });
        messages
    }

    /// Visits the messages of the response, which must be sent one after the other with nothing between. Each has the
    /// fields of a [`WatchResponse`], and those of its events behind them, encoded.
    pub fn messages(mut self, mut visit: impl FnMut(&WatchResponse, &[Bytes])) {
        let all: Vec<Bytes> = self.events.into_iter().map(Field::into_bytes).collect();
        let (last, mut start) = (self.head.header, 0);
        for Cut { events, revision } in self.cuts {
            self.head.header = last.map(|header| ResponseHeader { revision, ..header });
            fragments(&mut self.head, &all[start..events], self.fragment_bytes, &mut visit);
            start = events;
        }
        self.head.header = last;
        fragments(&mut self.head, &all[start..], self.fragment_bytes, &mut visit);
    }
}

/// Visits one response, in several messages if it has at least `bytes_max`.
fn fragments(
    head: &mut WatchResponse,
    mut rest: &[Bytes],
    bytes_max: Option<usize>,
    visit: &mut impl FnMut(&WatchResponse, &[Bytes]),
) {
    let len = || head.encoded_len() + rest.iter().map(Bytes::len).sum::<usize>();
    let Some(bytes_max) = bytes_max.filter(|max| rest.len() > 1 && len() >= *max) else {
        return visit(head, rest);
    };
    head.fragment = true;
    while !rest.is_empty() {
        let mut bytes = head.encoded_len();
        let fits = |event: &&Bytes| {
            bytes += event.len();
            bytes < bytes_max
        };
        let count = rest.iter().take_while(fits).count().max(1);
        let (events, later) = rest.split_at(count);
        head.fragment = !later.is_empty();
        visit(head, events);
        rest = later;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_responses_are_taken_apart_between_events() {
        let lens = |fragment_bytes, events: &[usize]| {
            let head = WatchResponse { watch_id: 7, ..WatchResponse::default() };
            let events = events.iter().map(|len| Field::Encoded(vec![0; *len].into())).collect();
            let mut messages = Vec::new();
            Response { head, events, cuts: Vec::new(), fragment_bytes }.messages(|head, events| {
                let lens: Vec<usize> = events.iter().map(Bytes::len).collect();
                messages.push((head.fragment, lens));
            });
            messages
        };
        assert_eq!(lens(None, &[90, 90]), [(false, vec![90, 90])]);
        assert_eq!(lens(Some(100), &[300]), [(false, vec![300])]);
        assert_eq!(lens(Some(100), &[40, 50]), [(false, vec![40, 50])]);
        let expected =
            [(true, vec![50]), (true, vec![300]), (true, vec![30, 30]), (false, vec![40])];
        assert_eq!(lens(Some(100), &[50, 300, 30, 30, 40]), expected);
    }
}
