//! The validation of one path by AWS-LC. All unsafe code of this crate is here.
//!
//! AWS-LC has no option to follow a given path, or to ignore what Go ignores. So each certificate is
//! parsed into a private copy, whose fields are then edited. The signatures still cover the original
//! bytes, which a parsed certificate keeps until `i2d_re_X509_tbs` is called. If a release of AWS-LC
//! dropped them sooner, every signature would fail, and no chain would be accepted.

#![allow(unsafe_code)]

use crate::refusal::Flaw;
use crate::{names, rules};
use aws_lc_sys as sys;
use std::cell::OnceCell;
use std::ffi::{CStr, c_int};
use std::ptr::null_mut;
use x509_parser::prelude::{X509Certificate, X509Version};

/// A certificate whose signature or key may be needed.
pub struct Signed<'a> {
    pub fields: &'a X509Certificate<'a>,
    /// Parsed at most once. `None` if AWS-LC cannot parse it.
    parsed: OnceCell<Option<Owned<sys::X509>>>,
}

impl<'a> Signed<'a> {
    pub fn new(fields: &'a X509Certificate<'a>) -> Signed<'a> {
        Signed { fields, parsed: OnceCell::new() }
    }

    /// Returns whether the key of `issuer` has signed this certificate.
    pub fn is_signed_by(&self, issuer: &Signed<'_>) -> bool {
        let parsed = |it: &Signed<'_>| {
            Some(it.parsed.get_or_init(|| Owned::parse(it.fields.as_raw())).as_ref()?.0)
        };
        // SAFETY: both certificates outlive the call, and the key belongs to the issuer.
        let verify = |(own, issuer)| unsafe {
            let key = sys::X509_get0_pubkey(issuer);
            !key.is_null() && sys::X509_verify(own, key) == 1
        };
        let is_signed =
            parsed(self).zip(parsed(issuer).map(<*mut _>::cast_const)).is_some_and(verify);
        clear_errors();
        is_signed
    }
}

/// Validates a path from a leaf to its anchor. Checks neither dates nor extended key usages.
/// A flaw comes with the depth of its certificate, where 0 is the leaf.
pub fn validate(path: &[&X509Certificate<'_>]) -> Result<(), (usize, Flaw)> {
    let copy = |depth| prepare(path, depth).map_err(|flaw| (depth, flaw));
    let result = (0..path.len()).map(copy).collect::<Result<Vec<_>, _>>().and_then(|copies| {
        let (code, depth) = verify(&copies).unwrap_or((sys::X509_V_ERR_OUT_OF_MEM, 0));
        if code == sys::X509_V_OK { Ok(()) } else { Err(failure(code, depth)) }
    });
    clear_errors();
    result
}

/// Empties this thread's queue of errors.
fn clear_errors() {
    // SAFETY: it takes no arguments.
    unsafe { sys::ERR_clear_error() };
}

/// Copies the certificate at a depth of the path, and leaves only what Go takes into account.
fn prepare(path: &[&X509Certificate<'_>], depth: usize) -> Result<Owned<sys::X509>, Flaw> {
    let (certificate, is_anchor) = (path[depth], depth + 1 == path.len());
    let of_ca = |value: Option<Vec<u8>>| value.filter(|_| depth > 0);
    let extensions = [
        (sys::NID_name_constraints, names::translate_constraints(certificate)?),
        (sys::NID_subject_alt_name, names::translate_names(certificate)?),
        (sys::NID_certificate_policies, rules::policies(certificate)?),
        (sys::NID_policy_constraints, rules::unless_empty(certificate, rules::POLICY_CONSTRAINTS)),
        (sys::NID_key_usage, of_ca(rules::unless_empty(certificate, rules::KEY_USAGE))),
        (
            sys::NID_basic_constraints,
            of_ca(rules::unless_empty(certificate, rules::BASIC_CONSTRAINTS)),
        ),
        (sys::NID_authority_key_identifier, None),
        (sys::NID_crl_distribution_points, None),
        (sys::NID_netscape_cert_type, None),
    ];
    let edit = || {
        let copy = Owned::parse(certificate.as_raw())?;
        // The depths serve as names, which fix the path and are subject to no name constraint. An
        // anchor is self-issued only if AWS-LC needs that, because it then ignores its path length.
        let is_root = is_anchor && (depth == 0 || certificate.version() == X509Version::V1);
        copy.set_names(depth, if is_root { depth } else { depth + 1 })?;
        for (id, value) in &extensions {
            match value {
                Some(value) => copy.replace(*id, value)?,
                None => copy.remove(*id),
            }
        }
        Some(copy)
    };
    edit().ok_or(Flaw::Malformed("encoding"))
}

/// Returns the result code of the validation and the depth that it concerns; `None` without memory.
fn verify(path: &[Owned<sys::X509>]) -> Option<(c_int, usize)> {
    let (leaf, (anchor, below)) = (path.first()?, path.split_last()?);
    let untrusted = Owned::list(below.get(1..).unwrap_or_default())?;
    let trusted = Owned::list(std::slice::from_ref(anchor))?;
    let flags = sys::X509_V_FLAG_PARTIAL_CHAIN
        | sys::X509_V_FLAG_POLICY_CHECK
        | sys::X509_V_FLAG_NO_CHECK_TIME;
    // SAFETY: all pointers are valid. The context borrows the store, the lists and the certificates,
    // and is dropped first. The policy is a static object, which is never freed.
    unsafe {
        let store = Owned::new(sys::X509_STORE_new(), sys::X509_STORE_free)?;
        let context = Owned::new(sys::X509_STORE_CTX_new(), sys::X509_STORE_CTX_free)?;
        succeeded(sys::X509_STORE_CTX_init(context.0, store.0, leaf.0, untrusted.0.cast()))?;
        sys::X509_STORE_CTX_set0_trusted_stack(context.0, trusted.0.cast());
        sys::X509_STORE_CTX_set_flags(context.0, flags.try_into().ok()?);
        // Without a list of accepted policies, a CA that requires a policy fails with "out of memory".
        let any_policy = sys::OBJ_nid2obj(sys::NID_any_policy);
        let parameters = sys::X509_STORE_CTX_get0_param(context.0);
        succeeded(sys::X509_VERIFY_PARAM_add0_policy(parameters, any_policy))?;
        if sys::X509_verify_cert(context.0) == 1 {
            return Some((sys::X509_V_OK, 0));
        }
        let code = sys::X509_STORE_CTX_get_error(context.0).max(sys::X509_V_ERR_UNSPECIFIED);
        Some((code, sys::X509_STORE_CTX_get_error_depth(context.0).try_into().unwrap_or(0)))
    }
}

fn failure(code: c_int, depth: usize) -> (usize, Flaw) {
    let flaw = match code {
        // The names match, so the key usage of the issuer is the cause.
        sys::X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT_LOCALLY => {
            return (depth + 1, Flaw::NoAuthority);
        }
        sys::X509_V_ERR_INVALID_CA => Flaw::NoAuthority,
        sys::X509_V_ERR_UNHANDLED_CRITICAL_EXTENSION => Flaw::CriticalExtension,
        sys::X509_V_ERR_PERMITTED_VIOLATION | sys::X509_V_ERR_EXCLUDED_VIOLATION => {
            Flaw::ForbiddenName
        }
        // SAFETY: it returns a static C string for any code.
        _ => Flaw::Other(
            unsafe { CStr::from_ptr(sys::X509_verify_cert_error_string(code.into())) }
                .to_string_lossy()
                .into_owned(),
        ),
    };
    (depth, flaw)
}

fn succeeded(result: c_int) -> Option<()> {
    (result == 1).then_some(())
}

/// An object of AWS-LC, which is never null, and the function that frees it.
struct Owned<T>(*mut T, unsafe extern "C" fn(*mut T));

impl<T> Owned<T> {
    /// # Safety
    /// `object` is null, or belongs to the caller and is freed by `free`.
    unsafe fn new(object: *mut T, free: unsafe extern "C" fn(*mut T)) -> Option<Owned<T>> {
        (!object.is_null()).then(|| Owned(object, free))
    }
}

impl<T> Drop for Owned<T> {
    fn drop(&mut self) {
        // SAFETY: by the contract of `new`.
        unsafe { self.1(self.0) }
    }
}

impl Owned<sys::OPENSSL_STACK> {
    /// Returns a list that borrows the certificates.
    fn list(certificates: &[Owned<sys::X509>]) -> Option<Self> {
        // SAFETY: the list stores the pointers, and is freed without them.
        unsafe {
            let list = Owned::new(sys::OPENSSL_sk_new_null(), sys::OPENSSL_sk_free)?;
            let push = |it: &Owned<sys::X509>| sys::OPENSSL_sk_push(list.0, it.0.cast()) > 0;
            certificates.iter().all(push).then_some(list)
        }
    }
}

impl Owned<sys::X509> {
    fn parse(der: &[u8]) -> Option<Self> {
        let (mut bytes, len) = (der.as_ptr(), der.len().try_into().ok()?);
        // SAFETY: it reads `len` bytes, and returns a new object that refers to none of them.
        unsafe { Owned::new(sys::d2i_X509(null_mut(), &raw mut bytes, len), sys::X509_free) }
    }

    fn set_names(&self, subject: usize, issuer: usize) -> Option<()> {
        let name = |number: usize| {
            let text = number.to_string();
            // SAFETY: the new name copies the bytes of the text.
            unsafe {
                let name = Owned::new(sys::X509_NAME_new(), sys::X509_NAME_free)?;
                let (field, form) = (sys::NID_serialNumber, sys::MBSTRING_ASC);
                let (bytes, len) = (text.as_ptr(), text.len().try_into().ok()?);
                succeeded(sys::X509_NAME_add_entry_by_NID(name.0, field, form, bytes, len, -1, 0))?;
                Some(name)
            }
        };
        let (subject, issuer) = (name(subject)?, name(issuer)?);
        // SAFETY: both functions copy the name.
        unsafe {
            succeeded(sys::X509_set_subject_name(self.0, subject.0))?;
            succeeded(sys::X509_set_issuer_name(self.0, issuer.0))
        }
    }

    /// Removes an extension, if the certificate has it.
    fn remove(&self, id: c_int) {
        // SAFETY: for a missing extension the index is -1, for which null is returned and ignored.
        unsafe {
            let index = sys::X509_get_ext_by_NID(self.0, id, -1);
            sys::X509_EXTENSION_free(sys::X509_delete_ext(self.0, index));
        }
    }

    /// Replaces the value of an extension that the certificate has.
    fn replace(&self, id: c_int, value: &[u8]) -> Option<()> {
        // SAFETY: the extension and its string belong to the certificate, which copies the value.
        unsafe {
            let extension = sys::X509_get_ext(self.0, sys::X509_get_ext_by_NID(self.0, id, -1));
            let data = sys::X509_EXTENSION_get_data(extension.as_ref()?);
            succeeded(sys::ASN1_OCTET_STRING_set(
                data,
                value.as_ptr(),
                value.len().try_into().ok()?,
            ))
        }
    }
}
