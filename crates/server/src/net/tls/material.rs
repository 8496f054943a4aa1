//! One valid set of a side's certificates, keys, authorities and revocations.

use crate::base::key_files::{Files, FromFiles, pem};
use crate::net::tls::expiry::Expiring;
use crate::net::tls::failures::describe;
use crate::net::tls::revocations::Revocations;
use crate::net::tls::server_names::hashing_as_sent;
use crate::net::tls::trust::Trust;
use crate::settings::tls::{Side, TlsSettings};
use cert_path::{Authorities, Certificate, Presenter, Refusal, handshake};
use rustls::client::Resumption;
use rustls::pki_types::UnixTime;
use rustls::server::NoServerSessionStorage;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ServerConfig};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use tracing::warn;

/// The configurations for new connections.
///
/// Sessions are never resumed, so that every connection passes the current checks.
pub struct Material {
    /// Accepts HTTP/2 and HTTP/1.1.
    pub(super) accepting: Arc<ServerConfig>,
    /// Accepts HTTP/1.1 alone.
    pub(super) accepting_http1: Arc<ServerConfig>,
    pub(super) dialling: Arc<ClientConfig>,
    /// Shared with the previous set if the CA bundle and the revocations are unchanged.
    pub(super) trust: Arc<Trust>,
    trust_files: [Option<Vec<u8>>; 2],
    /// The certificates with which the member accepts and dials.
    own: [Arc<CertifiedKey>; 2],
    pub(super) expiring: Expiring,
    /// The reason why peers with the same files would refuse this member, until it is logged.
    flaw: Mutex<Option<String>>,
}

impl FromFiles for TlsSettings {
    type Value = Material;
    const WHAT: &str = "TLS files";

    fn paths(&self) -> Vec<(String, PathBuf)> {
        self.paths.clone()
    }

    fn build(&self, files: &Files, current: Option<&Material>) -> Result<Material, String> {
        let flags = self.side.flags();
        let own = match (self.pair(files, (flags.cert, flags.key), current)?, current) {
            (Some(own), _) => own,
            (None, Some(current)) => Arc::clone(&current.own[0]),
            (None, None) => self.sign_own()?,
        };
        let dialling = flags.dial.map(|pair| self.pair(files, pair, current)).transpose()?;
        let dialling = dialling.flatten().unwrap_or_else(|| Arc::clone(&own));
        let trust_files = [flags.ca, flags.crl].map(|flag| files.bytes(flag).map(Vec::from));
        let trust = match current.filter(|current| current.trust_files == trust_files) {
            Some(current) => Arc::clone(&current.trust),
            None => Arc::new(self.trust(files)?),
        };
        let pairs = [Arc::clone(&own), Arc::clone(&dialling)];
        let checks = self.check_as_peer(files, (&trust, &trust.revocations), &pairs);
        // Only a new failure counts: the members' flags may differ, and the current certificate may
        // have expired or been revoked.
        let before =
            current.map(|it| self.check_as_peer(files, (&it.trust, &trust.revocations), &it.own));
        for (check, _) in checks.iter().zip(before.iter().flatten()).filter(|(_, it)| it.is_ok()) {
            check.clone().map_err(|why| format!("peers would refuse this member: {why}"))?;
        }
        let flaw = checks.into_iter().find_map(Result::err);
        let accepting = |protocols| self.accepting(&own, &trust, protocols).map(Arc::new);
        Ok(Material {
            accepting: accepting(&["h2", "http/1.1"])?,
            accepting_http1: accepting(&["http/1.1"])?,
            dialling: Arc::new(self.dialling(dialling, &trust)?),
            expiring: self.expiring(files),
            flaw: Mutex::new(flaw),
            trust,
            trust_files,
            own: pairs,
        })
    }

    fn separable(&self) -> Vec<&'static str> {
        vec![self.side.flags().crl, self.side.flags().ca]
    }

    fn warn(&self, current: &Material) {
        if let Some(why) = current.flaw.lock().ok().and_then(|mut flaw| flaw.take()) {
            warn!("peers with the same CA bundle and flags will refuse this member: {why}");
        }
        current.expiring.warn();
    }
}

impl TlsSettings {
    /// Checks the certificates with which the member accepts and dials, as a peer with the same
    /// flags would. Clients may have a CA of their own, so their side has no checks.
    fn check_as_peer(
        &self,
        files: &Files,
        (trust, revocations): (&Trust, &Revocations),
        [own, dialling]: &[Arc<CertifiedKey>; 2],
    ) -> Vec<Result<(), String>> {
        let (flags, mut checks) = (self.side.flags(), Vec::new());
        let Some(authorities) = trust.authorities.as_ref().filter(|_| self.side == Side::Peers)
        else {
            return checks;
        };
        let dial_flag = flags.dial.map(|(cert, _)| cert).filter(|it| files.bytes(it).is_some());
        let own_hosts = self.own_hosts.as_ref().map(|it| it.load_full()).unwrap_or_default();
        for (pair, presenter, flag, hosts) in [
            (own, Presenter::Server, flags.cert, &own_hosts[..]),
            (dialling, Presenter::Client, dial_flag.unwrap_or(flags.cert), &[]),
        ] {
            let chain = (&pair.cert[0], &pair.cert[1..]);
            let path = |now| {
                authorities.verify(chain, presenter, now).map_err(|why| match why {
                    Refusal::Untrusted => {
                        format!("--{} has no CA that signs this certificate", flags.ca)
                    }
                    why => why.to_string(),
                })
            };
            let leaf = Certificate::parse(chain.0).unwrap_or_default();
            let covers = |host: &String| match leaf.covers(host) {
                true => Ok(()),
                false => {
                    Err(format!("the certificate is for {:?}, not for {host:?}", leaf.hosts()))
                }
            };
            let sent = pair.cert.iter().filter_map(|der| Certificate::parse(der).ok());
            let all = [
                path(None),
                path(Some(UnixTime::now())),
                trust.allowed.check(&leaf),
                revocations.check_chain(sent.collect(), authorities),
            ];
            let all = all.into_iter().chain(hosts.iter().map(covers));
            checks.extend(all.map(|check| check.map_err(|why| files.blame(flag, &why))));
        }
        checks
    }

    /// Reads a certificate chain and its key, if their flags are given.
    fn pair(
        &self,
        files: &Files,
        (cert, key): (&str, &str),
        current: Option<&Material>,
    ) -> Result<Option<Arc<CertifiedKey>>, String> {
        let chain = files.parse(cert, |file| {
            let chain = pem::certificates(file)?;
            let leaf = Certificate::parse(&chain[0]).map_err(|why| why.to_string())?;
            // A member starts with an expired certificate, as in etcd, but never changes to one.
            if current.is_some_and(|current| current.own.iter().all(|own| own.cert != chain)) {
                leaf.check_validity(UnixTime::now().as_secs().cast_signed())
                    .map_err(|why| why.to_string())?;
            }
            Ok(chain)
        })?;
        let signer = files.parse(key, |file| {
            self.provider.key_provider.load_private_key(pem::private_key(file)?).map_err(|_| {
                "the key is malformed or not supported; use RSA of 2,048 to 8,192 bits, ECDSA \
                 with P-256, P-384 or P-521, or Ed25519"
                    .to_owned()
            })
        })?;
        let Some((chain, signer)) = chain.zip(signer) else { return Ok(None) };
        match handshake::certified_key(chain, signer) {
            Ok(pair) => Ok(Some(Arc::new(pair))),
            Err(rustls::Error::InconsistentKeys(_)) => {
                let why = format!("the key does not match the first certificate of --{cert}");
                Err(files.blame(key, &why))
            }
            Err(error) => Err(files.blame(cert, &describe(&error))),
        }
    }

    /// Creates a self-signed certificate, whose key exists only in memory.
    fn sign_own(&self) -> Result<Arc<CertifiedKey>, String> {
        let (hosts, days) = self.self_signed.clone().unwrap_or_default();
        let sign = || -> Result<CertifiedKey, Box<dyn std::error::Error>> {
            let (key, mut fields) = (
                rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?,
                rcgen::CertificateParams::new(hosts)?,
            );
            fields.not_before = time::OffsetDateTime::now_utc() - time::Duration::HOUR;
            fields.not_after = fields.not_before + time::Duration::days(days.cast_signed());
            let chain = vec![fields.self_signed(&key)?.der().clone()];
            Ok(CertifiedKey::from_der(chain, key.into(), &self.provider)?)
        };
        sign().map(Arc::new).map_err(|error| format!("cannot create a certificate: {error}"))
    }

    fn trust(&self, files: &Files) -> Result<Trust, String> {
        let flags = self.side.flags();
        let authorities = |file: &[u8]| {
            let mut certificates = pem::certificates(file)?;
            match self.requires_certificate {
                true => certificates.iter().zip(1..).try_for_each(|(der, number)| {
                    let parsed = Certificate::parse(der);
                    parsed.map(drop).map_err(|why| format!("certificate {number}: {why}"))
                })?,
                // The bundle is the system's, of which Go skips what it cannot read.
                false => certificates.extend(pem::directory_certificates()),
            }
            Ok(Authorities::new(certificates))
        };
        Ok(Trust {
            authorities: files.parse(flags.ca, authorities)?,
            revocations: files.parse(flags.crl, Revocations::parse)?.unwrap_or_default(),
            revoked: self.revoked.clone(),
            allowed: self.allowed.clone(),
            algorithms: self.provider.signature_verification_algorithms,
        })
    }

    fn accepting(
        &self,
        own: &Arc<CertifiedKey>,
        trust: &Arc<Trust>,
        protocols: &[&str],
    ) -> Result<ServerConfig, String> {
        let builder = ServerConfig::builder_with_provider(hashing_as_sent(&self.provider).into());
        let builder = builder.with_protocol_versions(&self.versions).map_err(|it| describe(&it))?;
        let builder = match self.requires_certificate {
            true => builder.with_client_cert_verifier(Arc::clone(trust) as _),
            false => builder.with_no_client_auth(),
        };
        let mut config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(own.clone())));
        config.alpn_protocols = protocols.iter().map(|name| name.as_bytes().to_vec()).collect();
        (config.session_storage, config.send_tls13_tickets) =
            (Arc::new(NoServerSessionStorage {}), 0);
        Ok(config)
    }

    fn dialling(&self, own: Arc<CertifiedKey>, trust: &Arc<Trust>) -> Result<ClientConfig, String> {
        let builder = ClientConfig::builder_with_provider(Arc::clone(&self.provider));
        let builder = builder.with_protocol_versions(&self.versions).map_err(|it| describe(&it))?;
        let builder = builder.dangerous().with_custom_certificate_verifier(Arc::clone(trust) as _);
        let mut config = builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own)));
        (config.alpn_protocols, config.resumption) = (vec![b"h2".to_vec()], Resumption::disabled());
        Ok(config)
    }

    /// Lists the certificates in the files that flags name; those of the system are left out.
    fn expiring(&self, files: &Files) -> Expiring {
        let flags = self.side.flags();
        let ca = self.requires_certificate.then_some(flags.ca);
        let named = [Some(flags.cert), flags.dial.map(|(cert, _)| cert), ca];
        Expiring::of(files, named.into_iter().flatten())
    }
}
