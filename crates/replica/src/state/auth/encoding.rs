//! Users and roles in a checkpoint's manifest.

use super::{Auth, Cached, EtcdAuth, Permission, Rates, Role, User};
use bytes::Bytes;
use prost::Message as _;
use std::sync::Arc;
use wire::checkpoint as pb;

impl Auth {
    /// Returns the stored form. It is absent before the first change, so that the digest equals
    /// that of a release without users.
    pub(crate) fn encode(&self) -> Option<pb::Auth> {
        let Auth { revision, enabled_at, token_key, users, roles } = self;
        let user = |(name, user): (String, &Arc<User>)| {
            let User { password_hash, roles, password_revision, rights_revision, rates, rights: _ } =
                &**user;
            pb::User {
                name,
                password_hash: password_hash.clone().unwrap_or_default(),
                has_no_password: password_hash.is_none(),
                roles: roles.iter().cloned().collect(),
                password_revision: *password_revision,
                rights_revision: *rights_revision,
                requests_max: rates.requests,
                write_bytes_max: rates.write_bytes,
            }
        };
        let role = |(name, role): (&String, &Arc<Role>)| pb::Role {
            name: name.clone(),
            permissions: role.permissions.clone(),
        };
        (*self != Auth::default()).then(|| pb::Auth {
            revision: *revision,
            enabled_at: *enabled_at,
            token_key: token_key.clone(),
            users: self.user_names().zip(users.values()).map(user).collect(),
            roles: roles.iter().map(role).collect(),
        })
    }

    /// Returns the bytes with which a follower takes over these users and roles. Its simple tokens
    /// are then signed with `token_key`.
    pub fn encode_copy(&self, token_key: Bytes) -> Bytes {
        let token_key = if self.is_enabled() { token_key } else { Bytes::new() };
        let stored = self.encode().unwrap_or(pb::Auth { revision: 1, ..pb::Auth::default() });
        pb::Auth { token_key, ..stored }.encode_to_vec().into()
    }

    /// Returns the users of such bytes, with the rates that they have here; `None` without any. The
    /// tokens of unchanged users stay valid.
    pub(crate) fn replaced_by(&self, copy: &[u8]) -> Option<Auth> {
        let mut new = Auth::decode(&pb::Auth::decode(copy).ok().filter(|it| it.revision > 0)?);
        // Disabling and enabling authentication leaves no other trace than a higher revision.
        let was_reset = self.revision < new.revision
            && EtcdAuth { revision: new.revision, ..self.to_etcd() } == new.to_etcd();
        let continues = !was_reset
            && !self.token_key.is_empty()
            && new.is_enabled()
            && self.revision <= new.revision;
        if continues {
            (new.enabled_at, new.token_key) = (self.enabled_at, self.token_key.clone());
        }
        for (name, user) in &mut new.users {
            let Some(own) = self.user(name) else { continue };
            let user = Arc::make_mut(user);
            user.rates = own.rates;
            if continues && user.password_hash == own.password_hash {
                user.password_revision = own.password_revision;
                let is_unchanged = |role| self.roles.get(role) == new.roles.get(role);
                if user.roles == own.roles && own.roles.iter().all(is_unchanged) {
                    user.rights_revision = own.rights_revision;
                }
            }
        }
        Some(new)
    }

    /// Reads the stored form. Copies its bytes, which share the buffer of the whole manifest.
    pub(crate) fn decode(stored: &pb::Auth) -> Auth {
        let copy = |bytes: &[u8]| Bytes::copy_from_slice(bytes);
        let user = |stored: &pb::User| {
            let user = User {
                password_hash: (!stored.has_no_password).then(|| copy(&stored.password_hash)),
                roles: stored.roles.iter().cloned().collect(),
                password_revision: stored.password_revision,
                rights_revision: stored.rights_revision,
                rates: Rates { requests: stored.requests_max, write_bytes: stored.write_bytes_max },
                rights: Cached::default(),
            };
            (copy(stored.name.as_bytes()), Arc::new(user))
        };
        let permission = |it: &Permission| Permission {
            key: copy(&it.key),
            range_end: copy(&it.range_end),
            ..*it
        };
        let role = |stored: &pb::Role| {
            let permissions = stored.permissions.iter().map(permission).collect();
            (stored.name.clone(), Arc::new(Role { permissions, ranges: Cached::default() }))
        };
        Auth {
            revision: stored.revision,
            enabled_at: stored.enabled_at,
            token_key: copy(&stored.token_key),
            users: stored.users.iter().map(user).collect(),
            roles: stored.roles.iter().map(role).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use splitmix64::{SplitMix64, test_seed};
    use wire::log::AuthChange;

    #[test]
    fn state_after_random_changes_survives_encoding() {
        let (mut random, mut auth) = (SplitMix64::new(test_seed()), Auth::default());
        assert_eq!(auth.encode(), None);
        let mut enabled_states = 0;
        for _ in 0..5000 {
            let [user, role] = [(); 2].map(|()| (*random.pick(&["root", "a", "é"])).to_owned());
            let [secret, key, range_end] = [(); 3]
                .map(|()| Bytes::from_static(random.pick::<&[u8]>(&[b"", b"\0", b"a", b"\xff"])));
            let (action, permission_type) = (random.below(12) as i32, random.below(3) as i32);
            let has_no_password = random.one_in(2);
            _ = auth.apply(&AuthChange {
                action,
                user,
                role,
                secret,
                has_no_password,
                permission_type,
                key,
                range_end,
            });
            let (requests, write_bytes) = (random.below(2), random.below(3));
            _ = auth.set_rates(&wire::log::SetRates { user: "a".into(), requests, write_bytes });
            let Some(stored) = auth.encode() else { continue };
            let stored = pb::Auth::decode(&stored.encode_to_vec()[..]).unwrap();
            assert_eq!(Auth::decode(&stored), auth);
            enabled_states += u32::from(auth.is_enabled());
        }
        assert!(enabled_states > 0);
    }
}
