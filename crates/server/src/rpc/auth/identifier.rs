//! From a client's token or certificate to the actor of its request.

use crate::base::key_files::jwt_keys::JwtKeys;
use crate::base::limits::{SESSIONS_MAX, TOKEN_BYTES_MAX};
use crate::net::key_material::TokenKeys;
use crate::rpc::auth::jwt;
use crate::rpc::auth::simple_token::SimpleToken;
use crate::rpc::call::{Caller, Client, status};
use crate::settings::auth::AuthSettings;
use bytes::Bytes;
use replica::{Actor, Auth, AuthRefusal, NAME_BYTES_MAX};
use std::collections::HashMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};
use tonic::Status;

/// A token whose signature was verified.
struct Session {
    token: Box<[u8]>,
    name: Bytes,
    revision: u64,
    /// The Unix time at which it ends, in milliseconds. Each use of a simple token postpones that.
    ends: AtomicU64,
    /// The keys that verified a JWT.
    keys: Option<Arc<JwtKeys>>,
}

/// The session that a connection used last. Locked by the connection's thread alone.
#[derive(Default)]
pub struct LastSession(Mutex<Option<Arc<Session>>>);

impl fmt::Debug for LastSession {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("LastSession")
    }
}

/// The credentials of a stream, which are checked again for each of its requests.
pub struct ClientCredentials {
    client: Arc<Client>,
    token: Option<Box<[u8]>>,
}

impl ClientCredentials {
    /// Copies the credentials of a call.
    pub fn of(caller: &Caller) -> ClientCredentials {
        let token =
            caller.token().map(|token| token[..token.len().min(TOKEN_BYTES_MAX + 1)].into());
        ClientCredentials { client: Arc::clone(&caller.client), token }
    }

    /// Returns the arguments of [`Identifier::identify`].
    pub fn parts(&self) -> (&Client, Option<&[u8]>) {
        (&self.client, self.token.as_deref())
    }
}

/// Issues tokens, and identifies clients.
pub struct Identifier {
    settings: AuthSettings,
    keys: TokenKeys,
    /// The sessions by token. Locked for a look-up when a connection changes its token.
    sessions: Mutex<Sessions>,
}

#[derive(Default)]
struct Sessions {
    by_token: HashMap<Box<[u8]>, Arc<Session>>,
    /// The Unix time, in milliseconds, from which ended sessions are removed again.
    sweep_from: u64,
}

impl Identifier {
    /// Creates an identifier without sessions.
    pub fn new(settings: AuthSettings, keys: TokenKeys) -> Identifier {
        Identifier { settings, keys, sessions: Mutex::default() }
    }

    /// Issues a token for a user whose password was checked against `auth`.
    ///
    /// # Errors
    /// When this member has no key to sign with.
    pub fn issue(&self, name: &str, auth: &Auth) -> Result<String, Status> {
        let (revision, issued) = (auth.revision(), unix_millis());
        match &self.keys {
            TokenKeys::Nothing => Err(status::authentication_failed()),
            TokenKeys::Simple => {
                Ok(SimpleToken { name: name.into(), revision, issued }.sign(auth.token_key()))
            }
            TokenKeys::Jwt(keys) => {
                let expires = issued.saturating_add(self.ttl_millis()) / 1000;
                let epoch = jwt::epoch(auth.token_key());
                jwt::issue(&keys.current(), name, &epoch, revision, expires).ok_or_else(|| {
                    Status::unknown("auth: token signing attempted with verify-only key")
                })
            }
        }
    }

    /// Makes this member accept another cluster's token like one that it issues now, for a user whose
    /// password that cluster has checked. Other members do not learn of it.
    pub fn adopt(&self, token: &[u8], name: &str, auth: &Auth) {
        let (own, now) = (self.issue(name, auth).ok(), unix_millis());
        let session = own.and_then(|own| self.verify(own.as_bytes(), auth, now));
        if let Some(session) = session.filter(|_| (1..=TOKEN_BYTES_MAX).contains(&token.len())) {
            self.remember(&Arc::new(Session { token: token.into(), ..session }), now);
        }
    }

    /// Returns whether this cluster has signed a token, within the time-to-live.
    pub fn has_issued(&self, token: &[u8], auth: &Auth) -> bool {
        let now = unix_millis();
        self.verify(token, auth, now).is_some_and(|it| now < it.ends.into_inner())
    }

    /// Returns the actor of a request. Credentials are ignored while authentication is disabled.
    ///
    /// # Errors
    /// When there are none, or the token is invalid or has ended.
    pub fn identify(
        &self,
        (client, token): (&Client, Option<&[u8]>),
        auth: &Auth,
    ) -> Result<Actor, Status> {
        if !auth.is_enabled() {
            return Ok(Actor::Anonymous);
        }
        if let Some(token) = token {
            return self.identify_at(unix_millis(), (&client.last_session, token), auth);
        }
        let name = client.common_name.as_ref().filter(|_| self.settings.uses_certificates);
        match name.filter(|name| is_name(name)) {
            Some(name) => Ok(Actor::User { name: name.clone(), revision: u64::MAX }),
            None => Err(status::denied(AuthRefusal::UserEmpty)),
        }
    }

    fn identify_at(
        &self,
        now: u64,
        (last, token): (&LastSession, &[u8]),
        auth: &Auth,
    ) -> Result<Actor, Status> {
        let mut last = last.0.lock().unwrap_or_else(PoisonError::into_inner);
        if !last.as_ref().is_some_and(|it| *it.token == *token && self.has_current_keys(it)) {
            *last = self.session(token, auth, now);
        }
        let session = last.as_ref().filter(|it| now < it.ends.load(Ordering::Relaxed));
        let session = session.ok_or_else(status::invalid_token)?;
        let Session { name, revision, .. } = &**session;
        let user = auth.user_as_of(name, *revision);
        if session.keys.is_none() {
            user.map_err(|_| status::invalid_token())?;
            session.ends.fetch_max(now.saturating_add(self.ttl_millis()), Ordering::Relaxed);
        } else if user.map_err(status::denied)?.is_some_and(|user| *revision < user.rights_revision)
        {
            return Err(status::denied(AuthRefusal::Outdated));
        }
        Ok(Actor::User { name: name.clone(), revision: *revision })
    }

    fn has_current_keys(&self, session: &Session) -> bool {
        match (&session.keys, &self.keys) {
            (Some(used), TokenKeys::Jwt(keys)) => Arc::ptr_eq(used, &keys.current()),
            _ => true,
        }
    }

    /// Finds the session of a token, or verifies the token and starts one.
    fn session(&self, token: &[u8], auth: &Auth, now: u64) -> Option<Arc<Session>> {
        (token.len() <= TOKEN_BYTES_MAX).then_some(())?;
        if let Some(known) = self.lock().by_token.get(token).filter(|it| self.has_current_keys(it))
        {
            return Some(Arc::clone(known));
        }
        let session = Arc::new(self.verify(token, auth, now).filter(|it| is_name(&it.name))?);
        self.remember(&session, now);
        Some(session)
    }

    fn remember(&self, session: &Arc<Session>, now: u64) {
        let Sessions { by_token, sweep_from } = &mut *self.lock();
        if now >= *sweep_from {
            by_token.retain(|_, session| now < session.ends.load(Ordering::Relaxed));
            *sweep_from = now + 10_000;
        }
        // Beyond the limit, only its connection remembers that a token was used.
        if by_token.len() < SESSIONS_MAX {
            by_token.insert(session.token.clone(), Arc::clone(session));
        }
    }

    fn lock(&self) -> MutexGuard<'_, Sessions> {
        self.sessions.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn verify(&self, token: &[u8], auth: &Auth, now: u64) -> Option<Session> {
        let (name, revision, ends, keys) = match &self.keys {
            TokenKeys::Nothing => return None,
            TokenKeys::Simple => {
                let SimpleToken { name, revision, issued } =
                    SimpleToken::verify(auth.token_key(), token)?;
                (name, revision, issued.saturating_add(self.ttl_millis()), None)
            }
            TokenKeys::Jwt(keys) => {
                let keys = keys.current();
                let claims = jwt::verify(&keys, token).filter(|it| it.not_before <= now / 1000)?;
                let is_foreign = claims.epoch.is_some_and(|it| it != jwt::epoch(auth.token_key()));
                // An outdated token stays so, and the caller refuses it with etcd's error.
                if is_foreign && auth.user_as_of(claims.name.as_bytes(), claims.revision).is_ok() {
                    return None;
                }
                let ends = claims.expires.saturating_mul(1000);
                (claims.name.into_bytes(), claims.revision, ends, Some(keys))
            }
        };
        Some(Session { token: token.into(), name: name.into(), revision, ends: ends.into(), keys })
    }

    fn ttl_millis(&self) -> u64 {
        self.settings.ttl.as_millis().try_into().unwrap_or(u64::MAX)
    }
}

fn is_name(name: &[u8]) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len())
}

fn unix_millis() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::key_files::Reloadable;
    use crate::base::key_files::jwt_keys::JwtSettings;
    use crate::settings::auth::TokenKind;
    use base64::Engine as _;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
    use std::time::Duration;
    use wire::log::AuthChange;
    use wire::log::auth_change::Action;

    /// Returns enabled authentication with the user root.
    fn with_root() -> Auth {
        let mut auth = Auth::default();
        for action in [Action::AddUser, Action::GrantRole, Action::Enable] {
            let (action, user, role) = (action.into(), "root".into(), "root".into());
            let secret = "secret".into();
            auth.apply(&AuthChange { action, user, role, secret, ..AuthChange::default() })
                .unwrap();
        }
        auth
    }

    /// Returns an identifier whose tokens last 100 seconds.
    fn identifier(keys: TokenKeys) -> Identifier {
        let settings = AuthSettings {
            root_password: None,
            tokens: TokenKind::Simple,
            ttl: Duration::from_secs(100),
            bcrypt_cost: 4,
            uses_certificates: true,
        };
        Identifier::new(settings, keys)
    }

    fn jwt_keys() -> Arc<Reloadable<JwtSettings>> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "secret").unwrap();
        let settings = JwtSettings::new(Some("HS256"), file.path().to_str(), None).unwrap();
        Reloadable::load(settings).unwrap()
    }

    /// Returns a simple token of root that was issued at this Unix time, in seconds.
    fn simple_token(auth: &Auth, second: u64) -> String {
        let (name, revision) = (b"root".to_vec(), auth.revision());
        SimpleToken { name, revision, issued: 1000 * second }.sign(auth.token_key())
    }

    /// Returns whether a new connection may use a token at this Unix time, in seconds.
    fn accepts(member: &Identifier, auth: &Auth, token: &str, second: u64) -> bool {
        member.identify_at(1000 * second, (&LastSession::default(), token.as_bytes()), auth).is_ok()
    }

    #[test]
    fn simple_token_is_renewed_by_use_on_any_connection_and_ends_when_unused() {
        let (auth, member) = (with_root(), identifier(TokenKeys::Simple));
        let token = simple_token(&auth, 0);
        let is_valid = |second| accepts(&member, &auth, &token, second);
        assert_eq!([99, 198, 297, 397, 398].map(is_valid), [true, true, true, false, false]);
    }

    #[test]
    fn sweep_removes_ended_sessions_and_keeps_renewed_ones() {
        let (auth, member) = (with_root(), identifier(TokenKeys::Simple));
        let [unused, renewed, new] = [1, 2, 150].map(|second| simple_token(&auth, second));
        for (token, second) in [(&unused, 1), (&renewed, 90), (&new, 150), (&renewed, 151)] {
            assert!(accepts(&member, &auth, token, second), "at {second}");
        }
        assert!(!member.lock().by_token.contains_key(unused.as_bytes()));
    }

    #[test]
    fn issued_token_ends_after_its_ttl_by_the_system_clock() {
        let (auth, now) = (with_root(), || UNIX_EPOCH.elapsed().unwrap().as_secs());
        for keys in [TokenKeys::Simple, TokenKeys::Jwt(jwt_keys())] {
            let member = identifier(keys);
            let (before, token, after) = (now(), member.issue("root", &auth).unwrap(), now());
            assert!(!accepts(&member, &auth, &token, after + 101));
            assert!(accepts(&member, &auth, &token, before + 99));
        }
    }

    #[test]
    fn jwt_is_valid_between_its_times_and_from_the_last_change_of_its_user() {
        let (auth, keys) = (with_root(), jwt_keys());
        let member = identifier(TokenKeys::Jwt(Arc::clone(&keys)));
        let is_valid = |(revision, second): (u64, u64)| {
            let claims =
                format!(r#"{{"username":"root","revision":{revision},"nbf":2000,"exp":3000}}"#);
            let signed = [r#"{"alg":"HS256"}"#, &claims].map(|it| BASE64.encode(it)).join(".");
            let signature = BASE64.encode(keys.current().sign(signed.as_bytes()).unwrap());
            accepts(&member, &auth, &format!("{signed}.{signature}"), second)
        };
        let changed = auth.user(b"root").unwrap().rights_revision;
        let at = |second| is_valid((changed, second));
        assert_eq!([1999, 2000, 2999, 3000].map(at), [false, true, true, false]);
        assert!(!is_valid((changed - 1, 2000)));
    }

    #[test]
    fn connection_with_a_session_is_refused_with_another_token() {
        let (auth, member) = (with_root(), identifier(TokenKeys::Simple));
        let (token, client) = (member.issue("root", &auth).unwrap(), Client::default());
        let is_valid = |it: &str| member.identify((&client, Some(it.as_bytes())), &auth).is_ok();
        assert_eq!([&*token, "forged", &*token].map(is_valid), [true, false, true]);
    }

    #[test]
    fn adopted_token_is_accepted_only_within_the_length_limit() {
        let (auth, member) = (with_root(), identifier(TokenKeys::Simple));
        let longest = "t".repeat(TOKEN_BYTES_MAX);
        let is_valid = |token: &str| {
            let mut caller = Caller::default();
            caller.metadata.insert("token", token.parse().unwrap());
            member.identify(ClientCredentials::of(&caller).parts(), &auth).is_ok()
        };
        assert!(!is_valid(&longest));
        member.adopt(longest.as_bytes(), "root", &auth);
        assert!(is_valid(&longest));
        assert!(!is_valid(&format!("{longest}t")));
    }

    #[test]
    fn certificate_with_an_empty_or_overlong_name_identifies_no_user() {
        let (auth, member) = (with_root(), identifier(TokenKeys::Nothing));
        let is_user = |len: usize| {
            let client = Client { common_name: Some("n".repeat(len).into()), ..Client::default() };
            member.identify((&client, None), &auth).is_ok()
        };
        let lengths = [0, 1, NAME_BYTES_MAX, NAME_BYTES_MAX + 1];
        assert_eq!(lengths.map(is_user), [false, true, true, false]);
    }
}
