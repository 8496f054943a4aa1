//! Certificate chains with any field, also with those that no tool would write.

use std::sync::{Arc, LazyLock};

use base64::Engine as _;
use rcgen::{KeyPair, PublicKeyData as _, SigningKey as _};
use rustls::pki_types::alg_id;

/// The last numbers of the object identifiers below 2.5.29.
pub const SUBJECT_KEY: u8 = 14;
pub const KEY_USAGE: u8 = 15;
pub const NAMES: u8 = 17;
pub const BASIC_CONSTRAINTS: u8 = 19;
pub const NAME_CONSTRAINTS: u8 = 30;
pub const REVOCATION_LISTS: u8 = 31;
pub const POLICIES: u8 = 32;
pub const POLICY_MAPPINGS: u8 = 33;
pub const AUTHORITY_KEY: u8 = 35;
pub const POLICY_CONSTRAINTS: u8 = 36;
pub const USAGES: u8 = 37;
pub const INHIBIT_ANY_POLICY: u8 = 54;

/// Encodes one element of DER from the parts of its contents.
pub fn der(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let contents = parts.concat();
    let [high, low] = u16::try_from(contents.len()).unwrap().to_be_bytes();
    let head: &[u8] = match contents.len() {
        ..0x80 => &[tag, low],
        0x80..0x100 => &[tag, 0x81, low],
        _ => &[tag, 0x82, high, low],
    };
    [head, &contents].concat()
}

pub fn sequence(parts: &[&[u8]]) -> Vec<u8> {
    der(0x30, parts)
}

/// Encodes an attribute of a name, whose object identifier is given in DER.
pub fn attribute(id: &[u8], tag: u8, value: &[u8]) -> Vec<u8> {
    der(0x31, &[&sequence(&[&der(6, &[id]), &der(tag, &[value])])])
}

fn common_name(name: &str) -> Vec<u8> {
    attribute(&[85, 4, 3], 0x0c, name.as_bytes())
}

pub fn new_key(algorithm: &'static rcgen::SignatureAlgorithm) -> Arc<KeyPair> {
    static RSA: LazyLock<Arc<KeyPair>> =
        LazyLock::new(|| Arc::new(KeyPair::generate_for(&rcgen::PKCS_RSA_SHA256).unwrap()));
    match algorithm == &rcgen::PKCS_RSA_SHA256 {
        true => Arc::clone(&RSA),
        false => Arc::new(KeyPair::generate_for(algorithm).unwrap()),
    }
}

pub fn pem(certificates: &[Vec<u8>]) -> String {
    let base64 = |der| base64::engine::general_purpose::STANDARD.encode(der);
    let section =
        |der| format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", base64(der));
    certificates.iter().map(section).collect()
}

/// A certificate before it is signed.
#[derive(Clone)]
pub struct Unsigned {
    /// Without any extension, if it is set.
    pub is_version_1: bool,
    pub serial: u8,
    /// The attributes, in DER.
    pub subject: Vec<u8>,
    pub years: (u16, u16),
    pub key: Arc<KeyPair>,
    /// The object identifier, whether it is critical, and the value.
    pub extensions: Vec<(Vec<u8>, bool, Vec<u8>)>,
}

impl Unsigned {
    fn new(name: &str) -> Unsigned {
        let (subject, key) = (common_name(name), new_key(&rcgen::PKCS_ECDSA_P256_SHA256));
        let extensions = Vec::new();
        Unsigned { is_version_1: false, serial: 1, subject, years: (2001, 2999), key, extensions }
    }

    fn ca(name: &str) -> Unsigned {
        let mut ca = Unsigned::new(name);
        ca.critical(BASIC_CONSTRAINTS, sequence(&[&[1, 1, 0xff]]));
        ca
    }

    /// Sets an extension below 2.5.29.
    pub fn set(&mut self, id: u8, value: Vec<u8>) {
        self.remove(id);
        self.extensions.push((vec![85, 29, id], false, value));
    }

    pub fn critical(&mut self, id: u8, value: Vec<u8>) {
        self.remove(id);
        self.extensions.push((vec![85, 29, id], true, value));
    }

    pub fn remove(&mut self, id: u8) {
        self.extensions.retain(|extension| extension.0 != [85, 29, id]);
    }

    /// Returns the same certificate with a new key.
    pub fn rekeyed(&self) -> Unsigned {
        Unsigned { key: new_key(&rcgen::PKCS_ECDSA_P256_SHA256), ..self.clone() }
    }

    pub fn signed_by(&self, issuer: &Unsigned) -> Vec<u8> {
        let algorithm = match issuer.key.algorithm() {
            it if it == &rcgen::PKCS_ECDSA_P256_SHA256 => alg_id::ECDSA_SHA256,
            it if it == &rcgen::PKCS_ECDSA_P384_SHA384 => alg_id::ECDSA_SHA384,
            it if it == &rcgen::PKCS_ED25519 => alg_id::ED25519,
            _ => alg_id::RSA_PKCS1_SHA256,
        };
        let algorithm = sequence(&[&algorithm]);
        let time = |year: u16| der(0x18, &[format!("{year}0101000000Z").as_bytes()]);
        let extension = |(id, is_critical, value): &(Vec<u8>, bool, Vec<u8>)| {
            let flag: &[u8] = if *is_critical { &[1, 1, 0xff] } else { &[] };
            sequence(&[&der(6, &[id]), flag, &der(4, &[value])])
        };
        let extensions: Vec<u8> = self.extensions.iter().flat_map(extension).collect();
        let unless = |is_left_out: bool, part| if is_left_out { Vec::new() } else { part };
        let fields = sequence(&[
            &unless(self.is_version_1, der(0xa0, &[&[2, 1, 2]])),
            &[2, 1, self.serial],
            &algorithm,
            &sequence(&[&issuer.subject]),
            &sequence(&[&time(self.years.0), &time(self.years.1)]),
            &sequence(&[&self.subject]),
            &self.key.subject_public_key_info(),
            &unless(
                self.is_version_1 || extensions.is_empty(),
                der(0xa3, &[&sequence(&[&extensions])]),
            ),
        ]);
        sequence(&[&fields, &algorithm, &der(3, &[&[0], &issuer.key.sign(&fields).unwrap()])])
    }
}

/// A leaf below an intermediate below a root, and the way in which they are presented and trusted.
pub struct Chain {
    pub leaf: Unsigned,
    pub sub: Unsigned,
    pub root: Unsigned,
    /// Returns the presented certificates and the trusted ones.
    pub shape: fn(&Chain) -> [Vec<Vec<u8>>; 2],
}

impl Chain {
    /// Returns a valid chain whose names contain a number.
    pub fn new(number: usize) -> Chain {
        let [sub, root] = ["sub", "root"].map(|name| Unsigned::ca(&format!("{name}-{number}")));
        let shape = |it: &Chain| [it.presented(), vec![it.root.signed_by(&it.root)]];
        Chain { leaf: Unsigned::new(&format!("leaf-{number}")), sub, root, shape }
    }

    /// Returns the leaf and the intermediate.
    pub fn presented(&self) -> Vec<Vec<u8>> {
        vec![self.leaf.signed_by(&self.sub), self.sub.signed_by(&self.root)]
    }
}
