//! The token that all requests of a load carry.

use std::cell::RefCell;

use http::HeaderValue;
use raft_kv_client::{Client, Error, is_token_error};

/// The token of a load's user. All clients share it, so there is one login however many they are.
pub(super) struct Login {
    client: Client,
    /// Never borrowed across an await.
    token: RefCell<Option<HeaderValue>>,
}

impl Login {
    /// Logs in, if the client has a password.
    pub(super) async fn new(client: Client) -> Result<Login, Error> {
        let token = RefCell::new(header(client.token().await?));
        Ok(Login { client, token })
    }

    pub(super) fn token(&self) -> Option<HeaderValue> {
        self.token.borrow().clone()
    }

    /// Returns whether the error of a call, `code: message`, rejects its token.
    pub(super) fn is_rejection(error: &str) -> bool {
        error.split_once(": ").is_some_and(|(_, message)| is_token_error(message))
    }

    /// Replaces a rejected token, and returns the new one.
    pub(super) async fn renew(
        &self,
        rejected: Option<HeaderValue>,
    ) -> Result<Option<HeaderValue>, String> {
        let rejected = rejected.as_ref().and_then(|token| token.to_str().ok());
        let token = self.client.renew_token(rejected).await;
        self.token.replace(header(token.map_err(|error| format!("login: {error}"))?));
        Ok(self.token())
    }
}

/// The value is not marked as sensitive, so that HPACK sends it once per connection.
fn header(token: Option<String>) -> Option<HeaderValue> {
    token.map(|token| token.try_into().expect("the client has checked the token"))
}
