//! The keys that sign and verify JSON Web Tokens, for all of etcd's algorithms.

use crate::base::key_files::{Files, FromFiles, pem};
use aws_lc_rs::hmac;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{
    self as sig, EcdsaKeyPair, EcdsaSigningAlgorithm, Ed25519KeyPair, KeyPair as _,
    ParsedPublicKey, RsaKeyPair, RsaSignatureEncoding, VerificationAlgorithm,
};
use std::path::PathBuf;
use x509_parser::pem::Pem;
use x509_parser::prelude::{FromDer as _, SubjectPublicKeyInfo};

/// The names of the two files in messages.
const PRIVATE: &str = "auth-token priv-key";
const PUBLIC: &str = "auth-token pub-key";

type Verification = &'static dyn VerificationAlgorithm;

#[derive(Clone, Copy, Debug)]
enum Algorithm {
    Hmac(hmac::Algorithm),
    Rsa(&'static RsaSignatureEncoding, Verification),
    Ecdsa(&'static EcdsaSigningAlgorithm, Verification),
    Ed25519,
}

impl Algorithm {
    fn named(name: &str) -> Option<Algorithm> {
        use Algorithm::{Ecdsa, Ed25519, Hmac, Rsa};
        Some(match name {
            "HS256" => Hmac(hmac::HMAC_SHA256),
            "HS384" => Hmac(hmac::HMAC_SHA384),
            "HS512" => Hmac(hmac::HMAC_SHA512),
            "RS256" => Rsa(&sig::RSA_PKCS1_SHA256, &sig::RSA_PKCS1_2048_8192_SHA256),
            "RS384" => Rsa(&sig::RSA_PKCS1_SHA384, &sig::RSA_PKCS1_2048_8192_SHA384),
            "RS512" => Rsa(&sig::RSA_PKCS1_SHA512, &sig::RSA_PKCS1_2048_8192_SHA512),
            "PS256" => Rsa(&sig::RSA_PSS_SHA256, &sig::RSA_PSS_2048_8192_SHA256),
            "PS384" => Rsa(&sig::RSA_PSS_SHA384, &sig::RSA_PSS_2048_8192_SHA384),
            "PS512" => Rsa(&sig::RSA_PSS_SHA512, &sig::RSA_PSS_2048_8192_SHA512),
            "ES256" => Ecdsa(&sig::ECDSA_P256_SHA256_FIXED_SIGNING, &sig::ECDSA_P256_SHA256_FIXED),
            "ES384" => Ecdsa(&sig::ECDSA_P384_SHA384_FIXED_SIGNING, &sig::ECDSA_P384_SHA384_FIXED),
            "ES512" => Ecdsa(&sig::ECDSA_P521_SHA512_FIXED_SIGNING, &sig::ECDSA_P521_SHA512_FIXED),
            "EdDSA" => Ed25519,
            _ => return None,
        })
    }

    /// Returns the verification of a public key; `None` for a shared secret.
    fn verification(self) -> Option<Verification> {
        match self {
            Algorithm::Hmac(_) => None,
            Algorithm::Rsa(_, verification) | Algorithm::Ecdsa(_, verification) => {
                Some(verification)
            }
            Algorithm::Ed25519 => Some(&sig::ED25519),
        }
    }
}

/// The algorithm and the files of `--auth-token=jwt,...`.
#[derive(Clone, Debug)]
pub struct JwtSettings {
    name: String,
    algorithm: Algorithm,
    paths: Vec<(String, PathBuf)>,
}

/// One valid set of keys.
pub struct JwtKeys {
    /// The algorithm's name in a token's header.
    pub name: String,
    signer: Option<Signer>,
    /// Several during a rotation.
    public: Vec<ParsedPublicKey>,
}

enum Signer {
    Hmac(Box<hmac::Key>),
    Rsa(RsaKeyPair, &'static RsaSignatureEncoding),
    Ecdsa(EcdsaKeyPair),
    Ed25519(Ed25519KeyPair),
}

impl JwtSettings {
    /// Checks the options `sign-method`, `priv-key` and `pub-key`.
    ///
    /// # Errors
    /// When the method is unknown, or a key that it needs is not named.
    pub fn new(
        method: Option<&str>,
        private: Option<&str>,
        public: Option<&str>,
    ) -> Result<JwtSettings, String> {
        let name = method.unwrap_or_default().to_owned();
        let algorithm = Algorithm::named(&name).ok_or(
            "--auth-token: sign-method must be EdDSA, or HS, RS, PS or ES with 256, 384 or 512",
        )?;
        let public = public.filter(|_| algorithm.verification().is_some());
        let path = |(flag, path): (&str, Option<&str>)| Some((flag.to_owned(), path?.into()));
        let paths: Vec<_> =
            [(PRIVATE, private), (PUBLIC, public)].into_iter().flat_map(path).collect();
        if paths.is_empty() {
            return Err(format!("--auth-token: sign-method={name} needs priv-key=FILE"));
        }
        Ok(JwtSettings { name, algorithm, paths })
    }

    fn signer(&self, file: &[u8]) -> Result<Signer, String> {
        let der = || pem::private_key(file).map(|key| key.secret_der().to_vec());
        let signer = match self.algorithm {
            Algorithm::Hmac(_) if file.is_empty() => return Err("the file is empty".to_owned()),
            Algorithm::Hmac(hash) => Ok(Signer::Hmac(Box::new(hmac::Key::new(hash, file)))),
            Algorithm::Rsa(padding, _) => {
                let der = der()?;
                let pair = RsaKeyPair::from_pkcs8(&der).or_else(|_| RsaKeyPair::from_der(&der));
                pair.map(|pair| Signer::Rsa(pair, padding))
            }
            Algorithm::Ecdsa(curve, _) => {
                EcdsaKeyPair::from_private_key_der(curve, &der()?).map(Signer::Ecdsa)
            }
            Algorithm::Ed25519 => Ed25519KeyPair::from_pkcs8(&der()?).map(Signer::Ed25519),
        };
        signer.map_err(|why| format!("the key does not fit sign-method={} ({why})", self.name))
    }

    fn public_key(&self, bytes: &[u8]) -> Result<ParsedPublicKey, String> {
        let key = self.algorithm.verification().and_then(|it| ParsedPublicKey::new(it, bytes).ok());
        key.ok_or_else(|| format!("a public key does not fit sign-method={}", self.name))
    }

    /// Reads all public keys and certificates of a file.
    fn public_keys(&self, file: &[u8]) -> Result<Vec<ParsedPublicKey>, String> {
        let read = |section: Result<Pem, _>| {
            let section = section.map_err(|_| "a PEM section is malformed or incomplete")?;
            let info = match section.label.as_str() {
                "RSA PUBLIC KEY" => return self.public_key(&section.contents),
                "CERTIFICATE" => section.parse_x509().ok().map(|it| it.tbs_certificate.subject_pki),
                _ => SubjectPublicKeyInfo::from_der(&section.contents).ok().map(|(_, info)| info),
            };
            self.public_key(&info.ok_or("a PEM section is no public key")?.subject_public_key.data)
        };
        let text = pem::normalized(file);
        let keys: Vec<_> =
            Pem::iter_from_buffer(text.as_bytes()).map(read).collect::<Result<_, _>>()?;
        if keys.is_empty() { Err("the file has no public key in PEM".to_owned()) } else { Ok(keys) }
    }
}

impl FromFiles for JwtSettings {
    type Value = JwtKeys;
    const WHAT: &str = "JWT keys";

    fn paths(&self) -> Vec<(String, PathBuf)> {
        self.paths.clone()
    }

    fn build(&self, files: &Files, _: Option<&JwtKeys>) -> Result<JwtKeys, String> {
        let signer = files.parse(PRIVATE, |file| self.signer(file))?;
        let own: Option<&[u8]> = match &signer {
            Some(Signer::Rsa(pair, _)) => Some(pair.public_key().as_ref()),
            Some(Signer::Ecdsa(pair)) => Some(pair.public_key().as_ref()),
            Some(Signer::Ed25519(pair)) => Some(pair.public_key().as_ref()),
            Some(Signer::Hmac(_)) | None => None,
        };
        let public = match files.parse(PUBLIC, |file| self.public_keys(file))? {
            Some(public) => public,
            None => Vec::from_iter(own.map(|own| self.public_key(own)).transpose()?),
        };
        let keys = JwtKeys { name: self.name.clone(), signer, public };
        if keys.sign(b"").is_some_and(|signature| !keys.verifies(b"", &signature)) {
            return Err(files.blame(PUBLIC, "no key in the file matches priv-key"));
        }
        Ok(keys)
    }
}

impl JwtKeys {
    /// Signs a message; `None` without a private key.
    pub fn sign(&self, message: &[u8]) -> Option<Vec<u8>> {
        let random = SystemRandom::new();
        Some(match self.signer.as_ref()? {
            Signer::Hmac(key) => hmac::sign(key, message).as_ref().to_vec(),
            Signer::Rsa(pair, padding) => {
                let mut signature = vec![0; pair.public_modulus_len()];
                pair.sign(*padding, &random, message, &mut signature).ok()?;
                signature
            }
            Signer::Ecdsa(pair) => pair.sign(&random, message).ok()?.as_ref().to_vec(),
            Signer::Ed25519(pair) => pair.sign(message).as_ref().to_vec(),
        })
    }

    /// Returns whether one of the keys has signed a message.
    pub fn verifies(&self, message: &[u8], signature: &[u8]) -> bool {
        match &self.signer {
            Some(Signer::Hmac(key)) => hmac::verify(key, message, signature).is_ok(),
            _ => self.public.iter().any(|key| key.verify_sig(message, signature).is_ok()),
        }
    }
}
