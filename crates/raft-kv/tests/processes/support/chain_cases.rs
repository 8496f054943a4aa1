//! Changes of a valid chain, each with etcd's verdict on the client that presents it.

use super::chains::*;

/// A name, whether etcd accepts the client, and the change.
pub type Case = (&'static str, bool, fn(&mut Chain));

const EMAIL: u8 = 0x81;
const DNS: u8 = 0x82;
const DIRECTORY: u8 = 0xa4;
const URI: u8 = 0x86;
const ADDRESS: u8 = 0x87;
const PERMITTED: u8 = 0xa0;
const EXCLUDED: u8 = 0xa1;
const CLIENT: &[u8] = &[6, 8, 43, 6, 1, 5, 5, 7, 3, 2];
const SERVER: &[u8] = &[6, 8, 43, 6, 1, 5, 5, 7, 3, 1];
const ANY_USAGE: &[u8] = &[6, 4, 85, 29, 37, 0];
const POLICY: &[u8] = &[6, 3, 42, 3, 4];
const OTHER_POLICY: &[u8] = &[6, 3, 42, 3, 5];
const ANY_POLICY: &[u8] = &[6, 4, 85, 29, 32, 0];
const NETWORK: &[u8] = &[10, 0, 0, 0, 255, 0, 0, 0];
const NETSCAPE_TYPE: &[u8] = &[96, 134, 72, 1, 134, 248, 66, 1, 1];

fn name(unsigned: &mut Unsigned, tag: u8, name: impl AsRef<[u8]>) {
    unsigned.set(NAMES, sequence(&[&der(tag, &[name.as_ref()])]));
}

fn constraint(list: u8, tag: u8, base: impl AsRef<[u8]>) -> Vec<u8> {
    sequence(&[&der(list, &[&sequence(&[&der(tag, &[base.as_ref()])])])])
}

/// Gives the root a critical constraint, and the leaf a name of the same kind.
fn constrain(it: &mut Chain, (list, tag): (u8, u8), base: impl AsRef<[u8]>, own: impl AsRef<[u8]>) {
    it.root.critical(NAME_CONSTRAINTS, constraint(list, tag, base));
    name(&mut it.leaf, tag, own);
}

fn organisation() -> Vec<u8> {
    sequence(&[&attribute(&[85, 4, 10], 0x0c, b"acme")])
}

fn policy(unsigned: &mut Unsigned, policy: &[u8]) {
    unsigned.critical(POLICIES, sequence(&[&sequence(&[policy])]));
}

/// Makes the intermediate require a policy, and gives it and the leaf one each.
fn require_policy(it: &mut Chain, of_sub: &[u8], of_leaf: &[u8]) {
    it.sub.critical(POLICY_CONSTRAINTS, sequence(&[&[0x80, 1, 0]]));
    policy(&mut it.sub, of_sub);
    policy(&mut it.leaf, of_leaf);
}

fn path_length(ca: &mut Unsigned, length: u8) {
    ca.critical(BASIC_CONSTRAINTS, sequence(&[&[1, 1, 0xff, 2, 1, length]]));
}

fn own(root: &Unsigned) -> Vec<u8> {
    root.signed_by(root)
}

/// Returns a CA without the extensions of other cases, because etcd does not start with a malformed
/// certificate in its bundle.
fn well_formed(ca: &Unsigned) -> Unsigned {
    let mut ca = Unsigned { extensions: vec![], ..ca.clone() };
    ca.critical(BASIC_CONSTRAINTS, sequence(&[&[1, 1, 0xff]]));
    ca
}

#[rustfmt::skip] // A table, with one row for each case.
pub const CASES: &[Case] = &[
    ("unchanged", true, |_| {}),
    // Versions, serial numbers, dates and keys.
    ("leaf of version 1", true, |it| it.leaf.is_version_1 = true),
    ("root of version 1", true, |it| it.root.is_version_1 = true),
    ("intermediate of version 1", false, |it| it.sub.is_version_1 = true),
    ("serial number 0", true, |it| it.leaf.serial = 0),
    ("negative serial number", false, |it| it.leaf.serial = 0x81),
    ("expired leaf", false, |it| it.leaf.years.1 = 2002),
    ("expired intermediate", false, |it| it.sub.years.1 = 2002),
    ("expired root", false, |it| it.root.years.1 = 2002),
    ("future leaf", false, |it| it.leaf.years.0 = 2998),
    ("future root", false, |it| it.root.years.0 = 2998),
    ("RSA leaf", true, |it| it.leaf.key = new_key(&rcgen::PKCS_RSA_SHA256)),
    ("RSA root", true, |it| it.root.key = new_key(&rcgen::PKCS_RSA_SHA256)),
    ("P-384 leaf", true, |it| it.leaf.key = new_key(&rcgen::PKCS_ECDSA_P384_SHA384)),
    ("Ed25519 leaf", true, |it| it.leaf.key = new_key(&rcgen::PKCS_ED25519)),
    ("Ed25519 intermediate", true, |it| it.sub.key = new_key(&rcgen::PKCS_ED25519)),
    // Who may sign.
    ("leaf marked as a CA", true, |it| path_length(&mut it.leaf, 0)),
    ("leaf with a path length", true, |it| it.leaf.set(BASIC_CONSTRAINTS, sequence(&[&[2, 1, 0]]))),
    ("malformed basic constraints", false, |it| it.leaf.set(BASIC_CONSTRAINTS, vec![5, 0])),
    ("intermediate that is no CA", false, |it| it.sub.set(BASIC_CONSTRAINTS, sequence(&[]))),
    ("intermediate without basic constraints", false, |it| it.sub.remove(BASIC_CONSTRAINTS)),
    ("CA flag that is not DER", false, |it| it.sub.set(BASIC_CONSTRAINTS, sequence(&[&[1, 1, 1]]))),
    ("root that is no CA", false, |it| it.root.set(BASIC_CONSTRAINTS, sequence(&[]))),
    ("root without basic constraints", false, |it| it.root.remove(BASIC_CONSTRAINTS)),
    ("root with path length 1", true, |it| path_length(&mut it.root, 1)),
    ("root with path length 0", false, |it| path_length(&mut it.root, 0)),
    ("intermediate with path length 0", true, |it| path_length(&mut it.sub, 0)),
    ("intermediate that may sign", true, |it| it.sub.critical(KEY_USAGE, vec![3, 2, 2, 4])),
    ("intermediate that may not sign", false, |it| it.sub.critical(KEY_USAGE, vec![3, 2, 7, 0x80])),
    ("root that may not sign", false, |it| it.root.critical(KEY_USAGE, vec![3, 2, 7, 0x80])),
    // Usages.
    ("leaf only for encipherment", true, |it| it.leaf.critical(KEY_USAGE, vec![3, 2, 5, 0x20])),
    ("no usages", true, |it| it.leaf.set(USAGES, sequence(&[]))),
    ("intermediate with an empty key usage", true, |it| it.sub.set(KEY_USAGE, vec![3, 1, 0])),
    ("leaf for clients", true, |it| it.leaf.critical(USAGES, sequence(&[CLIENT]))),
    ("leaf for any usage", true, |it| it.leaf.set(USAGES, sequence(&[ANY_USAGE]))),
    ("leaf for servers", false, |it| it.leaf.set(USAGES, sequence(&[SERVER]))),
    ("leaf for an unknown usage", false, |it| it.leaf.set(USAGES, sequence(&[POLICY]))),
    ("intermediate for any usage", true, |it| it.sub.set(USAGES, sequence(&[ANY_USAGE]))),
    ("intermediate for servers", false, |it| it.sub.set(USAGES, sequence(&[SERVER]))),
    ("root for servers", false, |it| it.root.set(USAGES, sequence(&[SERVER]))),
    ("Netscape server", true, |it| it.leaf.extensions.push((NETSCAPE_TYPE.into(), false, vec![3, 2, 6, 0x40]))),
    ("critical Netscape type", false, |it| it.leaf.extensions.push((NETSCAPE_TYPE.into(), true, vec![3, 2, 7, 0x80]))),
    // Other extensions.
    ("unknown extension", true, |it| it.leaf.set(99, vec![5, 0])),
    ("unknown critical extension", false, |it| it.leaf.critical(99, vec![5, 0])),
    ("unknown critical extension of the root", false, |it| it.root.critical(99, vec![5, 0])),
    ("repeated extension", false, |it| it.leaf.extensions.extend(vec![(vec![85, 29, 98], false, vec![5, 0]); 2])),
    ("critical distribution point", true, |it| it.leaf.critical(REVOCATION_LISTS, sequence(&[&sequence(&[&der(0xa0, &[&der(0xa0, &[&der(URI, &[b"http://a.test/"])])])])]))),
    ("malformed distribution point", false, |it| it.leaf.set(REVOCATION_LISTS, vec![5, 0])),
    ("malformed authority key", false, |it| it.leaf.set(AUTHORITY_KEY, vec![5, 0])),
    ("critical subject key", false, |it| it.leaf.critical(SUBJECT_KEY, vec![4, 1, 7])),
    ("critical authority key", false, |it| it.leaf.critical(AUTHORITY_KEY, sequence(&[&[0x80, 1, 7]]))),
    ("other authority key", true, |it| { it.leaf.set(AUTHORITY_KEY, sequence(&[&[0x80, 1, 7]])); it.sub.set(SUBJECT_KEY, vec![4, 1, 8]) }),
    ("serial number of the root before its renewal", true, |it| it.sub.set(AUTHORITY_KEY, sequence(&[&der(0xa1, &[&der(DIRECTORY, &[&sequence(&[&it.root.subject])])]), &[0x82, 1, 9]]))),
    // Names.
    ("leaf named as its CA", true, |it| it.leaf.subject = it.sub.subject.clone()),
    ("intermediate named as its CA", true, |it| it.sub.subject = it.root.subject.clone()),
    ("empty subject", true, |it| { it.leaf.subject.clear(); it.leaf.critical(NAMES, sequence(&[&der(URI, &[b"spiffe://a.test/b"])])) }),
    ("critical directory name", false, |it| it.leaf.critical(NAMES, sequence(&[&der(DIRECTORY, &[&organisation()])]))),
    ("address of five bytes", false, |it| name(&mut it.leaf, ADDRESS, [1; 5])),
    ("host name that is not ASCII", false, |it| name(&mut it.leaf, DNS, "ä.test")),
    ("host name with a final dot", true, |it| name(&mut it.leaf, DNS, "a.test.")),
    ("URI without a host", true, |it| name(&mut it.leaf, URI, "urn:a:b")),
    ("URI with an empty label", false, |it| name(&mut it.leaf, URI, "spiffe://a..test/b")),
    ("URI without a scheme", false, |it| name(&mut it.leaf, URI, "10.0.0.1:2379")),
    ("URI with a bad escape", false, |it| name(&mut it.leaf, URI, "spiffe://a.test/%zz")),
    ("URI with a bad port", false, |it| name(&mut it.leaf, URI, "https://a.test:b/")),
    ("empty host name", true, |it| name(&mut it.leaf, DNS, "")),
    ("subject in Latin-1", true, |it| it.leaf.subject.extend(attribute(&[85, 4, 10], 0x14, b"\xe4_"))),
    ("subject that is not printable", false, |it| it.leaf.subject.extend(attribute(&[85, 4, 10], 0x13, b"a_b"))),
    // Name constraints.
    ("all URIs are excluded", false, |it| constrain(it, (EXCLUDED, URI), "", "spiffe://a.test/b")),
    ("all URIs are permitted", true, |it| constrain(it, (PERMITTED, URI), "", "spiffe://a.test/b")),
    ("all mailboxes are excluded", false, |it| constrain(it, (EXCLUDED, EMAIL), "", "b@a.test")),
    ("all mailboxes are permitted", true, |it| constrain(it, (PERMITTED, EMAIL), "", "b@a.test")),
    ("URI with an underscore", true, |it| constrain(it, (PERMITTED, URI), "a_b.test", "spiffe://a_b.test/c")),
    ("host that only a URI may have", false, |it| { constrain(it, (PERMITTED, DNS), "a.test", "b.test"); it.sub.set(NAME_CONSTRAINTS, constraint(PERMITTED, URI, "b.test")) }),
    ("permitted host", true, |it| constrain(it, (PERMITTED, DNS), "a.test", "B.a.test")),
    ("other host", false, |it| constrain(it, (PERMITTED, DNS), "a.test", "ba.test")),
    ("host that is no subdomain", false, |it| constrain(it, (PERMITTED, DNS), ".a.test", "a.test")),
    ("permitted host with a final dot", false, |it| constrain(it, (PERMITTED, DNS), "a.test", "a.test.")),
    ("excluded host", false, |it| constrain(it, (EXCLUDED, DNS), "a.test", "b.a.test")),
    ("wildcard over an excluded host", false, |it| constrain(it, (EXCLUDED, DNS), "b.a.test", "*.a.test")),
    ("permitted address", true, |it| constrain(it, (PERMITTED, ADDRESS), NETWORK, [10, 1, 2, 3])),
    ("other address", false, |it| constrain(it, (PERMITTED, ADDRESS), NETWORK, [11, 1, 2, 3])),
    ("address of another family", false, |it| constrain(it, (PERMITTED, ADDRESS), NETWORK, [10; 16])),
    ("excluded address", false, |it| constrain(it, (EXCLUDED, ADDRESS), NETWORK, [10, 1, 2, 3])),
    ("permitted URI", true, |it| constrain(it, (PERMITTED, URI), "a.test", "spiffe://a.test/b")),
    ("permitted URI with a port", true, |it| constrain(it, (PERMITTED, URI), "a.test", "https://a.test:1/b")),
    ("URI of a permitted subdomain", true, |it| constrain(it, (PERMITTED, URI), "a.test", "spiffe://b.a.test/c")),
    ("other URI", false, |it| constrain(it, (PERMITTED, URI), "a.test", "spiffe://b.test/a.test")),
    ("URI of an excluded subdomain", false, |it| constrain(it, (EXCLUDED, URI), "a.test", "spiffe://b.a.test/c")),
    ("URI with a colon in its path", true, |it| constrain(it, (PERMITTED, URI), "a.test", "spiffe://a.test/b:c")),
    ("excluded URI with a colon in its path", false, |it| constrain(it, (EXCLUDED, URI), "a.test", "spiffe://a.test/b:c")),
    ("excluded URI with a query", false, |it| constrain(it, (EXCLUDED, URI), "a.test", "https://a.test?b")),
    ("URI with an address", false, |it| constrain(it, (EXCLUDED, URI), "a.test", "https://10.0.0.1/")),
    ("permitted mailbox", true, |it| constrain(it, (PERMITTED, EMAIL), "b@a.test", "b@a.test")),
    ("mailbox of a permitted subdomain", true, |it| constrain(it, (PERMITTED, EMAIL), "a.test", "c@b.a.test")),
    ("other mailbox", false, |it| constrain(it, (PERMITTED, EMAIL), "b@a.test", "c@a.test")),
    ("mailbox of an excluded subdomain", false, |it| constrain(it, (EXCLUDED, EMAIL), "a.test", "c@b.a.test")),
    ("constrained intermediate", false, |it| { it.root.set(NAME_CONSTRAINTS, constraint(PERMITTED, DNS, "a.test")); name(&mut it.sub, DNS, "b.test") }),
    ("constraining intermediate", false, |it| { it.sub.set(NAME_CONSTRAINTS, constraint(PERMITTED, DNS, "a.test")); name(&mut it.leaf, DNS, "b.test") }),
    ("mailbox in the subject", true, |it| { it.sub.set(NAME_CONSTRAINTS, constraint(PERMITTED, EMAIL, "a.test")); it.leaf.subject.extend(attribute(&[42, 134, 72, 134, 247, 13, 1, 9, 1], 0x16, b"c@b.test")) }),
    ("host in the subject", true, |it| { it.sub.set(NAME_CONSTRAINTS, constraint(PERMITTED, DNS, "a.test")); it.leaf.subject.extend(attribute(&[85, 4, 3], 0x0c, b"b.test")) }),
    ("directory constraint", true, |it| it.sub.set(NAME_CONSTRAINTS, constraint(PERMITTED, DIRECTORY, organisation()))),
    ("final dot below a directory constraint", false, |it| { it.sub.set(NAME_CONSTRAINTS, constraint(PERMITTED, DIRECTORY, organisation())); name(&mut it.leaf, DNS, "a.test.") }),
    ("critical directory constraint", false, |it| it.sub.critical(NAME_CONSTRAINTS, constraint(EXCLUDED, DIRECTORY, organisation()))),
    ("empty constraints", false, |it| it.sub.set(NAME_CONSTRAINTS, sequence(&[]))),
    ("constraint with an empty label", false, |it| it.sub.set(NAME_CONSTRAINTS, constraint(EXCLUDED, DNS, "a..test"))),
    ("constraint with gaps in its mask", false, |it| it.sub.set(NAME_CONSTRAINTS, constraint(EXCLUDED, ADDRESS, [9, 0, 0, 0, 255, 0, 255, 0]))),
    // Policies.
    ("critical policy", true, |it| policy(&mut it.leaf, POLICY)),
    ("policy with a qualifier of any type", true, |it| it.sub.set(POLICIES, sequence(&[&sequence(&[POLICY, &sequence(&[&sequence(&[&[6, 8, 43, 6, 1, 5, 5, 7, 2, 1], &der(0x0c, &[b"a"])])])])]))),
    ("no policies", true, |it| it.sub.set(POLICIES, sequence(&[]))),
    ("empty policy constraints", true, |it| it.sub.set(POLICY_CONSTRAINTS, sequence(&[]))),
    ("required policy", true, |it| require_policy(it, POLICY, POLICY)),
    ("other policy than the required one", false, |it| require_policy(it, POLICY, OTHER_POLICY)),
    ("any policy", true, |it| require_policy(it, POLICY, ANY_POLICY)),
    ("any policy, which is inhibited", false, |it| { require_policy(it, POLICY, ANY_POLICY); it.sub.critical(INHIBIT_ANY_POLICY, vec![2, 1, 0]) }),
    ("mapped policy", true, |it| { require_policy(it, POLICY, OTHER_POLICY); it.sub.critical(POLICY_MAPPINGS, sequence(&[&sequence(&[POLICY, OTHER_POLICY])])) }),
    ("policy that only the root requires", true, |it| it.root.critical(POLICY_CONSTRAINTS, sequence(&[&[0x80, 1, 0]]))),
    // Paths.
    ("no intermediate", true, |it| it.shape = |it| [vec![it.leaf.signed_by(&it.root)], vec![own(&it.root)]]),
    ("missing intermediate", false, |it| it.shape = |it| [vec![it.leaf.signed_by(&it.sub)], vec![own(&it.root)]]),
    ("presented root", true, |it| it.shape = |it| [[it.presented(), vec![own(&it.root)]].concat(), vec![own(&it.root)]]),
    ("presented root that is not trusted", false, |it| it.shape = |it| [[it.presented(), vec![own(&it.root)]].concat(), vec![]]),
    ("trusted intermediate", true, |it| it.shape = |it| [vec![it.leaf.signed_by(&it.sub)], vec![own(&well_formed(&it.sub))]]),
    ("trusted leaf", true, |it| it.shape = |it| { let leaf = Unsigned { serial: 1, subject: attribute(&[85, 4, 3], 0x0c, b"pinned"), extensions: vec![], ..it.leaf.clone() }.signed_by(&it.sub); [vec![leaf.clone()], vec![leaf]] }),
    ("self-signed leaf", false, |it| it.shape = |it| [vec![own(&it.leaf)], vec![own(&it.root)]]),
    ("other root of the same name", false, |it| it.shape = |it| [it.presented(), vec![own(&it.root.rekeyed())]]),
    ("forged leaf", false, |it| it.shape = |it| [vec![it.leaf.signed_by(&it.sub.rekeyed()), it.sub.signed_by(&it.root)], vec![own(&it.root)]]),
    ("two roots of one name", true, |it| it.shape = |it| [it.presented(), vec![own(&it.root.rekeyed()), own(&it.root)]]),
    ("expired root beside its renewal", true, |it| it.shape = |it| [it.presented(), vec![own(&Unsigned { years: (2001, 2002), ..it.root.clone() }), own(&it.root)]]),
    ("cross-signed intermediate", true, |it| it.shape = |it| [vec![it.leaf.signed_by(&it.sub), it.sub.signed_by(&it.root.rekeyed()), it.sub.signed_by(&it.root)], vec![own(&it.root)]]),
    ("malformed certificate beside the path", false, |it| it.shape = |it| [[it.presented(), vec![sequence(&[])]].concat(), vec![own(&it.root)]]),
];
