//! The replicated state of either cluster, and the requests of clients.

use proto::authpb;
use replica::{Auth, Following};
use std::sync::Arc;
use store::{Command, Store};
use tonic::Status;
use wire::log::follow_change::Step;

/// A client's request. Its id is unique in the run.
#[derive(Clone, Debug)]
pub struct Request {
    pub id: u64,
    pub operation: Operation,
}

#[derive(Clone, Debug)]
pub enum Operation {
    Read,
    Write(Command),
    /// Adds the user named by [`user_name`].
    AddUser,
}

pub struct Machine {
    pub store: Store,
    pub auth: Arc<Auth>,
    pub following: Following,
}

pub fn user_name(request: u64) -> String {
    format!("user{request}")
}

impl Machine {
    pub fn new() -> Machine {
        Machine { store: Store::new(), auth: Arc::default(), following: Following::default() }
    }

    pub fn revision(&self) -> i64 {
        self.store.revision().0
    }

    /// Applies a step of following. Returns false if it is void.
    pub fn follow(&mut self, step: &Step) -> bool {
        self.following.apply(step, &mut self.store, &mut self.auth)
    }

    /// Executes a request, and returns the revision after it. An error changes nothing.
    pub fn execute(&mut self, request: &Request) -> Result<i64, Status> {
        if !self.following.is_primary() {
            return Err(Status::unavailable("raft-kv: this cluster is fenced or follows another"));
        }
        match &request.operation {
            Operation::Read => {}
            Operation::Write(command) => {
                let applied = self.store.apply_unanswered(command);
                applied.map_err(|refusal| Status::invalid_argument(refusal.to_string()))?;
            }
            Operation::AddUser => {
                let mut users = self.auth.to_etcd();
                let name = user_name(request.id).into();
                users.users.push(authpb::User {
                    name,
                    password: "hash".into(),
                    ..Default::default()
                });
                users.revision += 1;
                self.auth = Arc::new(Auth::from_etcd(users).unwrap());
            }
        }
        Ok(self.revision())
    }
}
