//! JSON Web Tokens with etcd's claims, and an [`epoch`].

use crate::base::key_files::jwt_keys::JwtKeys;
use aws_lc_rs::hmac::{self, HMAC_SHA256, Key};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use serde_json::{Value, json};

/// The claims of a token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claims {
    /// The user's name.
    pub name: String,
    /// The auth revision at which the token was issued.
    pub revision: u64,
    /// The Unix time from which the token is valid.
    pub not_before: u64,
    /// The Unix time from which it is no longer valid.
    pub expires: u64,
    /// The [`epoch`] in which it was issued. Tokens of etcd, of other issuers and of release
    /// 53932d2a have none.
    pub epoch: Option<String>,
}

/// Returns a public name of the cluster's token key, which is new after each restore. Auth
/// revisions are comparable only within one epoch, because two restores of a backup repeat them.
pub fn epoch(token_key: &[u8]) -> String {
    // The text is shorter than any simple token, so the tag cannot serve as a signature.
    BASE64.encode(&hmac::sign(&Key::new(HMAC_SHA256, token_key), b"epoch").as_ref()[..12])
}

/// Issues a token; `None` without a private key.
pub fn issue(
    keys: &JwtKeys,
    name: &str,
    epoch: &str,
    revision: u64,
    expires: u64,
) -> Option<String> {
    let header = json!({ "alg": keys.name, "typ": "JWT" });
    let claims =
        json!({ "exp": expires, "raftkv_epoch": epoch, "revision": revision, "username": name });
    let signed = [header, claims].map(|part| BASE64.encode(part.to_string())).join(".");
    let signature = BASE64.encode(keys.sign(signed.as_bytes())?);
    Some(format!("{signed}.{signature}"))
}

/// Returns the claims of a token that one of the keys has signed. Its times are not checked.
pub fn verify(keys: &JwtKeys, token: &[u8]) -> Option<Claims> {
    let (signed, signature) = std::str::from_utf8(token).ok()?.rsplit_once('.')?;
    // The configured algorithm decides, never the header. Nothing unsigned is parsed.
    keys.verifies(signed.as_bytes(), &BASE64.decode(signature).ok()?).then_some(())?;
    read_claims(signed, &keys.name)
}

/// Reads the signed part of a token, whose header must name `algorithm`.
pub fn read_claims(signed: &str, algorithm: &str) -> Option<Claims> {
    let object = |part| serde_json::from_slice::<Value>(&BASE64.decode(part).ok()?).ok();
    let (header, claims) = signed.split_once('.')?;
    let (header, claims) = (object(header)?, object(claims)?);
    // Other issuers write numbers with a fraction or an exponent.
    let number = |value: &Value| value.as_u64().or(value.as_f64().map(|float| float as u64));
    let time = |name, default| claims.get(name).map_or(Some(default), number);
    (header["alg"] == algorithm).then_some(Claims {
        name: claims["username"].as_str()?.to_owned(),
        revision: number(&claims["revision"])?,
        not_before: time("nbf", 0)?,
        expires: time("exp", u64::MAX)?,
        epoch: claims["raftkv_epoch"].as_str().map(str::to_owned),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::key_files::Reloadable;
    use crate::base::key_files::jwt_keys::JwtSettings;
    use rcgen::{KeyPair, SignatureAlgorithm};
    use std::sync::Arc;

    fn load(
        method: &str,
        private: Option<&str>,
        public: Option<&str>,
    ) -> Result<Arc<JwtKeys>, String> {
        let dir = tempfile::tempdir().unwrap();
        let [private, public] = [("private", private), ("public", public)].map(|(name, text)| {
            let path = dir.path().join(name);
            std::fs::write(&path, text?).unwrap();
            path.to_str().map(String::from)
        });
        let settings = JwtSettings::new(Some(method), private.as_deref(), public.as_deref())?;
        Ok(Reloadable::load(settings)?.current())
    }

    fn pair(algorithm: &'static SignatureAlgorithm) -> (String, String) {
        let pair = KeyPair::generate_for(algorithm).unwrap();
        (pair.serialize_pem(), pair.public_key_pem())
    }

    #[test]
    fn each_algorithm_accepts_its_tokens_and_refuses_altered_ones() {
        let (rsa, secret) = (pair(&rcgen::PKCS_RSA_SHA256), ("secret".into(), String::new()));
        let of_size = |family| ["256", "384", "512"].map(|bits| format!("{family}{bits}"));
        let mut methods = vec![
            ("ES256".to_owned(), pair(&rcgen::PKCS_ECDSA_P256_SHA256)),
            ("ES384".to_owned(), pair(&rcgen::PKCS_ECDSA_P384_SHA384)),
            ("ES512".to_owned(), pair(&rcgen::PKCS_ECDSA_P521_SHA512)),
            ("EdDSA".to_owned(), pair(&rcgen::PKCS_ED25519)),
        ];
        for (family, keys) in [("HS", &secret), ("RS", &rsa), ("PS", &rsa)] {
            methods.extend(of_size(family).map(|method| (method, keys.clone())));
        }
        for (method, (private, public)) in methods {
            let keys = load(&method, Some(&private), Some(&public)).unwrap();
            let token =
                issue(&load(&method, Some(&private), None).unwrap(), "a", "e", 7, 9).unwrap();
            let epoch = Some("e".into());
            let claims = Claims { name: "a".into(), revision: 7, not_before: 0, expires: 9, epoch };
            assert_eq!(verify(&keys, token.as_bytes()), Some(claims), "{method}");
            let other = issue(&keys, "root", "e", 7, 9).unwrap();
            let (signed, signature) = (other.rsplit_once('.').unwrap().0, token.rsplit('.').next());
            for altered in [format!("{signed}.{}", signature.unwrap()), format!("{signed}.")] {
                assert_eq!(verify(&keys, altered.as_bytes()), None, "{method}");
            }
        }
    }

    #[test]
    fn public_file_may_hold_several_keys_and_must_match_the_private_one() {
        let [(old, old_public), (new, new_public)] = [(); 2].map(|()| pair(&rcgen::PKCS_ED25519));
        let token = issue(&load("EdDSA", Some(&old), None).unwrap(), "a", "e", 1, 1).unwrap();
        let both = load("EdDSA", Some(&new), Some(&(new_public + &old_public))).unwrap();
        assert!(verify(&both, token.as_bytes()).is_some());
        let why = load("EdDSA", Some(&new), Some(&old_public)).err().unwrap();
        assert!(why.ends_with("no key in the file matches priv-key"), "{why}");
        assert_eq!(issue(&load("EdDSA", None, Some(&old_public)).unwrap(), "a", "e", 1, 1), None);
        assert!(load("RS256", Some(&new), None).err().unwrap().contains("does not fit"));
    }

    #[test]
    fn claims_need_the_configured_algorithm_a_name_and_a_revision() {
        let read = |header: &str, claims: &str| {
            read_claims(&[header, claims].map(|it| BASE64.encode(it)).join("."), "HS256")
        };
        let (header, claims) = (r#"{"alg":"HS256"}"#, r#"{"username":"a","revision":1e3}"#);
        assert_eq!(
            read(header, claims).map(|it| (it.revision, it.expires)),
            Some((1000, u64::MAX))
        );
        assert_eq!(read(r#"{"alg":"none"}"#, claims), None);
        for claims in ["[]", r#"{"username":"a"}"#, r#"{"username":"a","revision":1,"exp":"x"}"#] {
            assert_eq!(read(header, claims), None, "{claims}");
        }
    }
}
