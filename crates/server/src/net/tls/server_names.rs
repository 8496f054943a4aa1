//! Handshakes with server names that rustls refuses.
//!
//! Some clients send the host of their URL as it is, such as `[::1]` or `host:2379`. A member has one
//! certificate, so the name decides nothing, but rustls 0.23 cannot be told to ignore it.
//!
//! [`Hellos`] therefore gives that extension a type that rustls does not know. Both ends authenticate
//! the bytes that were sent, so [`as_sent`] changes the type back wherever rustls hashes the handshake
//! or verifies a signature of it. If the two ever disagree, the handshake fails. A hello with an
//! ordinary name is never changed.
//!
//! With `invalid_sni_policy` of rustls 0.24, this file can be deleted.

use rustls::crypto::hash::{Context, Hash, HashAlgorithm, Output};
use rustls::crypto::{CipherSuiteCommon, CryptoProvider, aws_lc_rs};
use rustls::pki_types::ServerName;
use rustls::{SupportedCipherSuite, Tls12CipherSuite, Tls13CipherSuite};
use std::borrow::Cow;
use std::sync::LazyLock;

const CHANGE_CIPHER_SPEC: u8 = 20;
const HANDSHAKE: u8 = 22;
const CLIENT_HELLO: u8 = 1;
const RECORD_HEADER_BYTES: usize = 5;
const RECORD_BYTES_MAX: usize = RECORD_HEADER_BYTES + (16 << 10);
/// The first byte of the extension types for private use. Both bytes of a server name's type are 0.
const PRIVATE: u8 = 0xff;

/// The filter of a client's first records.
#[derive(Default)]
pub(super) struct Hellos {
    /// The start of a record that is incomplete.
    pending: Vec<u8>,
}

impl Hellos {
    /// Takes received bytes. Returns those for rustls, and the filter if it is still needed: a server
    /// may ask for a second hello, which repeats the name.
    pub(super) fn filter(self, received: &[u8]) -> (Vec<u8>, Option<Hellos>) {
        let (mut bytes, mut start) = (self.pending, 0);
        bytes.extend_from_slice(received);
        while let Some(&[kind, _, _, high, low]) = bytes[start..].first_chunk() {
            let length = RECORD_HEADER_BYTES + usize::from(u16::from_be_bytes([high, low]));
            if !matches!(kind, HANDSHAKE | CHANGE_CIPHER_SPEC) || length > RECORD_BYTES_MAX {
                return (bytes, None);
            }
            let content = bytes.get_mut(start + RECORD_HEADER_BYTES..start + length);
            let Some(content) = content else { break };
            if kind == HANDSHAKE {
                let Some(position) = find_refused_name(content) else { return (bytes, None) };
                content[position] ^= PRIVATE;
            }
            start += length;
        }
        let pending = if start == 0 { std::mem::take(&mut bytes) } else { bytes.split_off(start) };
        (bytes, Some(Hellos { pending }))
    }
}

/// Undoes the change that [`Hellos`] made to the first of these handshake messages.
pub(super) fn as_sent(messages: &[u8]) -> Cow<'_, [u8]> {
    let mut sent = Cow::Borrowed(messages);
    if let Some(position) = find_refused_name(messages) {
        sent.to_mut()[position] ^= PRIVATE;
    }
    sent
}

/// Returns the position of the extension with a name that rustls refuses, under either of its types.
/// The bytes begin with a handshake message, and may end before or after its end.
fn find_refused_name(bytes: &[u8]) -> Option<usize> {
    const VERSION_AND_RANDOM_BYTES: usize = 34;
    let &[CLIENT_HELLO, 0, high, low] = bytes.first_chunk()? else { return None };
    let end = bytes.len().min(4 + usize::from(u16::from_be_bytes([high, low])));
    let mut rest = bytes.get(4 + VERSION_AND_RANDOM_BYTES..end)?;
    // The session ID, the cipher suites, the compression methods, and the length of the extensions.
    for width in [1, 2, 1] {
        take_field(&mut rest, width)?;
    }
    rest.split_off(..2)?;
    loop {
        let position = end - rest.len();
        let (kind, mut content) = (rest.split_off(..2)?, take_field(&mut rest, 2)?);
        if let [0 | PRIVATE, 0] = kind {
            let mut host = take_field(&mut content, 2)?.strip_prefix(&[0])?;
            return ServerName::try_from(take_field(&mut host, 2)?).is_err().then_some(position);
        }
    }
}

/// Takes a field that begins with its length, of `width` bytes.
fn take_field<'a>(rest: &mut &'a [u8], width: usize) -> Option<&'a [u8]> {
    let length = rest.split_off(..width)?.iter().fold(0, |sum, it| sum << 8 | usize::from(*it));
    rest.split_off(..length)
}

/// Returns the same algorithms, with cipher suites that hash a hello as it was sent.
pub(super) fn hashing_as_sent(provider: &CryptoProvider) -> CryptoProvider {
    static SUITES: LazyLock<Vec<SupportedCipherSuite>> =
        LazyLock::new(|| aws_lc_rs::ALL_CIPHER_SUITES.iter().map(wrap).collect());
    let wrapped = |suite: &SupportedCipherSuite| {
        *SUITES.iter().find(|it| it.suite() == suite.suite()).unwrap_or(suite)
    };
    let cipher_suites = provider.cipher_suites.iter().map(wrapped).collect();
    CryptoProvider { cipher_suites, ..provider.clone() }
}

/// Leaks its result, because rustls takes only static suites.
fn wrap(suite: &SupportedCipherSuite) -> SupportedCipherSuite {
    let common = |it: &CipherSuiteCommon| CipherSuiteCommon {
        hash_provider: Box::leak(Box::new(AsSent(it.hash_provider))),
        ..*it
    };
    match *suite {
        SupportedCipherSuite::Tls12(it) => {
            let suite = Tls12CipherSuite { common: common(&it.common), ..*it };
            SupportedCipherSuite::Tls12(Box::leak(Box::new(suite)))
        }
        SupportedCipherSuite::Tls13(it) => {
            let suite = Tls13CipherSuite { common: common(&it.common), ..*it };
            SupportedCipherSuite::Tls13(Box::leak(Box::new(suite)))
        }
    }
}

/// A hash function or its state. rustls adds each hello to a state in a call of its own.
struct AsSent<T>(T);

impl Hash for AsSent<&'static dyn Hash> {
    fn start(&self) -> Box<dyn Context> {
        Box::new(AsSent(self.0.start()))
    }

    fn hash(&self, data: &[u8]) -> Output {
        self.0.hash(data)
    }

    fn output_len(&self) -> usize {
        self.0.output_len()
    }

    fn algorithm(&self) -> HashAlgorithm {
        self.0.algorithm()
    }
}

impl Context for AsSent<Box<dyn Context>> {
    fn fork_finish(&self) -> Output {
        self.0.fork_finish()
    }

    fn fork(&self) -> Box<dyn Context> {
        Box::new(AsSent(self.0.fork()))
    }

    fn finish(self: Box<Self>) -> Output {
        self.0.finish()
    }

    fn update(&mut self, data: &[u8]) {
        self.0.update(&as_sent(data));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn field(before: &[u8], content: &[u8]) -> Vec<u8> {
        [before, &u16::try_from(content.len()).unwrap().to_be_bytes(), content].concat()
    }

    fn hello_record(name: &str) -> Vec<u8> {
        let name = field(&[0, 0], &field(&[], &field(&[0], name.as_bytes())));
        let extensions = [field(&[0, 23], &[]), name, field(&[0, 43], &[2, 3, 4])].concat();
        let body = field(&[&[3; 34][..], &[0, 0, 2, 0x13, 1, 1, 0]].concat(), &extensions);
        field(&[HANDSHAKE, 3, 1], &field(&[CLIENT_HELLO, 0], &body))
    }

    fn filter_in_pieces(bytes: &[u8], size: usize) -> Vec<u8> {
        let (mut all, mut hellos) = (Vec::new(), Some(Hellos::default()));
        for piece in bytes.chunks(size) {
            let passed;
            (passed, hellos) = hellos.map_or((piece.to_vec(), None), |it| it.filter(piece));
            all.extend(passed);
        }
        all
    }

    #[test]
    fn only_the_types_of_refused_names_change_however_the_bytes_arrive() {
        for (name, changes) in [("store", 0), ("127.0.0.1", 0), ("[::1]", 2), ("store:2379", 2)] {
            let (hello, data) = (hello_record(name), field(&[23, 3, 3], b"data"));
            let switch = field(&[CHANGE_CIPHER_SPEC, 3, 3], &[1]);
            let sent = [&hello[..], &switch, &hello, &data, &hello].concat();
            for size in 1..=sent.len() {
                let passed = filter_in_pieces(&sent, size);
                assert_eq!(passed.len(), sent.len());
                assert_eq!(sent.iter().zip(&passed).filter(|(a, b)| a != b).count(), changes);
            }
        }
    }

    #[test]
    fn every_variation_of_a_hello_is_hashed_as_it_was_sent() {
        let hello = hello_record("[::1]");
        for position in RECORD_HEADER_BYTES..hello.len() {
            for byte in 0..=u8::MAX {
                let mut sent = hello.clone();
                sent[position] = byte;
                let passed = filter_in_pieces(&sent, sent.len());
                assert_eq!(*as_sent(&passed[RECORD_HEADER_BYTES..]), sent[RECORD_HEADER_BYTES..]);
            }
        }
    }
}
