//! The model's verdict on each committed request, compared with responses and members' states.

use crate::check::auth_model::AuthModel;
use crate::digest::Digest;
use bytes::Bytes;
use raft::{Index, NodeId};
use replica::{Action, Actor, Auth, AuthRefusal, Reply, RequestKind};
use std::collections::BTreeMap;
use store::Model;

/// Whether a request was allowed, and if it changes users or roles, whether it succeeded.
pub(crate) type Verdict = Result<(), AuthRefusal>;

/// The history of users and roles, and the verdicts that followed from it.
pub(crate) struct AuthRecords {
    /// The state after each entry that may have changed it.
    states: BTreeMap<Index, AuthModel>,
    /// The verdicts that no response has reported yet, by [`fingerprint`].
    verdicts: BTreeMap<u64, Vec<Verdict>>,
}

/// Returns a hash that identifies a request at a member, except for retries.
pub(crate) fn fingerprint(member: NodeId, actor: &Actor, kind: RequestKind, body: &[u8]) -> u64 {
    let digest = Digest::default().word(member.0).word(kind as u64).bytes(body);
    match actor {
        Actor::User { name, revision } => digest.bytes(name).word(*revision).0,
        Actor::Anonymous | Actor::Member => digest.0,
    }
}

impl AuthRecords {
    pub(crate) fn new() -> AuthRecords {
        let states = BTreeMap::from([(Index(0), AuthModel::default())]);
        AuthRecords { states, verdicts: BTreeMap::new() }
    }

    /// Returns the state after all committed entries.
    pub(crate) fn model(&self) -> &AuthModel {
        self.after(Index(u64::MAX))
    }

    /// Returns the state after a committed entry.
    pub(crate) fn after(&self, index: Index) -> &AuthModel {
        self.states.range(..=index).next_back().expect("there is a first state").1
    }

    /// Judges the next committed entry, which `member` proposed, and applies it if it changes users
    /// or roles.
    pub(crate) fn judge(
        &mut self,
        (index, member): (Index, NodeId),
        (actor, kind, body): (&Actor, RequestKind, &Bytes),
        store: &Model,
    ) -> Verdict {
        let model = self.model();
        let mut verdict = match kind {
            _ if !model.is_enabled() => Ok(()),
            RequestKind::AuthChange | RequestKind::AlarmChange => {
                model.authorize(actor, Action::Administer, store)
            }
            _ if kind.is_of_store() => {
                let command = kind.decode_command(body.clone()).expect("clients send messages");
                model.authorize(actor, Action::Command(&command), store)
            }
            _ => Ok(()),
        };
        if kind == RequestKind::AuthChange && verdict.is_ok() {
            let mut next = model.clone();
            verdict = next.apply(&prost::Message::decode(body.clone()).expect("a valid change"));
            self.states.insert(index, next);
        }
        self.verdicts.entry(fingerprint(member, actor, kind, body)).or_default().push(verdict);
        verdict
    }

    /// Checks that a response reports the verdict on a committed copy of its request.
    pub(crate) fn check_reply(&mut self, fingerprint: u64, reply: &Reply) {
        let reported = match reply {
            Reply::Denied(refusal) => Err(*refusal),
            Reply::Applied { .. } | Reply::Recorded => Ok(()),
            _ => return,
        };
        let verdicts = self.verdicts.entry(fingerprint).or_default();
        let Some(at) = verdicts.iter().position(|verdict| *verdict == reported) else {
            panic!("the response is {reply:?}, but the model's verdicts are {verdicts:?}");
        };
        _ = verdicts.swap_remove(at);
    }

    /// Checks a member's users and roles after an entry.
    pub(crate) fn check_state(&self, id: NodeId, applied: Index, auth: &Auth) {
        let model = self.after(applied);
        assert!(
            model.matches(auth),
            "n{id} after {applied} has {:?}, but the model has {model:?}",
            AuthModel::of(auth)
        );
    }
}
