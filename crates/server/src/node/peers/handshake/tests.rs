//! The handshake at a running member.

use super::*;
use crate::api::tests::with_member;

#[test]
fn log_of_a_caller_without_the_key_is_compared_only_by_an_empty_member() {
    with_member(async |member| {
        let handshake = Handshake::new(Arc::clone(&member.0));
        // A member with a quorum refuses a peer that knows a later log of it, and continues.
        let later =
            wire::peer::Standing { admitted_start: 99, admitted_id: 9, ..Default::default() };
        let mut hello = handshake.hello(handshake.cluster().own.into());
        (hello.from, hello.is_alone, hello.members_version) = (7, false, 1000);
        hello.standing = Some(Box::new(later));
        let compares = |has_key: bool, is_alone, unapplied: u64| {
            let change = |state: &mut ReadState| {
                (state.is_alone, state.has_quorum) = (is_alone, true);
                state.status.last.index.0 = state.status.applied.0 + unapplied;
            };
            let verdict = member.in_state(change, || {
                handshake.validate(&hello, has_key.then_some(Standing::Member))
            });
            verdict.is_err_and(|why| why != UNPROVED)
        };
        assert!(compares(false, false, 0), "it is empty");
        assert!(!compares(false, false, 1), "its log may have writes");
        member.put("key", Bytes::new()).await.unwrap();
        assert!(!compares(false, false, 0), "it has data");
        assert!(!compares(false, true, 0), "it is alone, and has data");
        assert!(compares(true, false, 0), "the caller has the key");
    });
}
