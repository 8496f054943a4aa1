//! Tests of configuration files, from their bytes to flags and messages.

use crate::settings::Config;
use crate::settings::flags::{self, Flags, Invocation};

/// Reads a file beside other flags and variables. Messages call the file `F`.
fn read_with(
    bytes: impl AsRef<[u8]>,
    arguments: &[&str],
    environment: &[(&str, &str)],
) -> Result<Flags, String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, bytes).unwrap();
    let path = file.path().to_str().unwrap();
    let arguments = ["--config-file", path].into_iter().chain(arguments.iter().copied());
    let environment = environment.iter().map(|&(name, value)| (name.into(), value.into()));
    let invocation = flags::read(arguments.map(String::from), environment);
    let invocation = invocation.map_err(|error| error.to_string().replace(path, "F"))?;
    let Invocation::Run(mut given) = invocation else { panic!("not a run") };
    given.warnings.iter_mut().for_each(|warning| *warning = warning.replace(path, "F"));
    match Config::new(&given) {
        Ok(_) => Ok(given),
        Err(error) => Err(given.locate(&error).replace(path, "F")),
    }
}

fn read(bytes: impl AsRef<[u8]>) -> Result<Flags, String> {
    read_with(bytes, &[], &[])
}

#[test]
fn encodings_line_ends_and_json_give_the_same_flags() {
    let yaml = "# é\nname: é # comment\npeer-transport-security:\n  auto-tls: true\n";
    let utf16 = |unit: fn(u16) -> [u8; 2]| -> Vec<u8> {
        format!("\u{feff}{yaml}").encode_utf16().flat_map(unit).collect()
    };
    let json = "{\n\t\"name\":\"\\u00e9\",\n\t\"peer-transport-security\": {\n\t\t\"auto-tls\":true\n\t}\n}";
    for bytes in [
        yaml.into(),
        format!("\u{feff}{}", yaml.replace('\n', "\r\n")).into(),
        yaml.replace('\n', "\r").into(),
        format!("%YAML 1.1\n---\n{}...\n---\n", yaml.replace("name: ", "Name:\t")).into(),
        utf16(u16::to_le_bytes),
        utf16(u16::to_be_bytes),
        json.into(),
    ] {
        let given = read(&bytes).unwrap();
        assert_eq!([given.value("name"), given.value("peer-auto-tls")], ["é", "true"]);
        assert_eq!(given.warnings, [""; 0]);
    }
}

#[test]
fn values_are_converted_to_the_syntax_of_flags() {
    for (flag, written, expected) in [
        ("pre-vote", "no", "false"),
        ("pre-vote", "'False'", "false"),
        ("force-new-cluster", "ON", "true"),
        ("name", "no", "no"),
        ("name", "007", "007"),
        ("name", "'null'", "null"),
        ("name", "!!str 1", "1"),
        ("name", "|\n  a\n", "a"),
        ("max-txn-ops", "\"256\"", "256"),
        ("max-txn-ops", "1_000", "1000"),
        ("max-txn-ops", "18446744073709551615", "18446744073709551615"),
        ("quota-backend-bytes", "8.589934592e+09", "8589934592"),
        ("election-timeout", "2.5s", "2500"),
        ("grpc-keepalive-timeout", "5000000000", "5000000000ns"),
        ("grpc-keepalive-timeout", "1m30s", "1m30s"),
        ("compact-hash-check-time", "60000000000", "1m"),
        ("auto-compaction-retention", "1", "1"),
        ("log-outputs", "[stderr, stdout]", "stderr,stdout"),
        ("log-outputs", "[\n  stderr,\n  stdout\n]", "stderr,stdout"),
        ("log-outputs", "[\nstderr,\n'stdout'\n]", "stderr,stdout"),
        ("log-outputs", "stderr, stdout", "stderr,stdout"),
        ("advertise-client-urls", "\n- http://a:1\n- http://b:1", "http://a:1,http://b:1"),
        ("advertise-client-urls", ">\n  http://a:1,\n  http://b:1\n", "http://a:1,http://b:1"),
        ("initial-cluster-token", "''", ""),
        ("memory-limit", "1GiB", "1GiB"),
    ] {
        let given = read(format!("{flag}: {written}")).unwrap();
        assert_eq!(given.given(flag), Some(expected), "{flag}: {written}");
        assert_eq!(given.warnings, [""; 0], "{flag}: {written}");
    }
}

#[test]
fn units_mean_the_same_in_flags_variables_and_files() {
    for (flag, written, expected) in [
        ("quota-backend-bytes", "8GiB", "8589934592"),
        ("quota-backend-bytes", "-1", "-1"),
        ("max-request-bytes", "1.5MB", "1500000"),
        ("heartbeat-interval", "50ms", "50"),
        ("election-timeout", "2s", "2000"),
        ("auth-token-ttl", "1d", "86400"),
        ("auth-token-ttl", "60", "60"),
        ("auto-compaction-retention", "7d", "7d"),
        ("corrupt-check-time", "1w", "1w"),
        ("self-signed-cert-validity", "90d", "90d"),
    ] {
        let variable = format!("ETCD_{}", flag.to_uppercase().replace('-', "_"));
        for invocation in [
            flags::read([format!("--{flag}={written}")], []).unwrap(),
            flags::read([], [(variable, written.to_owned())]).unwrap(),
            Invocation::Run(read(format!("{flag}: {written}")).unwrap()),
        ] {
            let Invocation::Run(given) = invocation else { panic!("not a run") };
            assert_eq!(given.value(flag), expected, "{flag}");
        }
    }
    let error = read("auto-compaction-mode: revision\nauto-compaction-retention: 7d").unwrap_err();
    assert!(error.contains("expected a number of revisions"), "{error}");
}

#[test]
fn empty_values_and_sections_leave_the_defaults() {
    let text = "name: a\ndata-dir:\ninitial-cluster: ''\ninitial-cluster-token: ~\nlog-outputs: []\n\
                peer-transport-security:\nclient-transport-security: {}\nlog-package-levels:\n";
    let given = read(text).unwrap();
    for flag in ["data-dir", "initial-cluster", "initial-cluster-token", "log-outputs"] {
        assert_eq!(given.given(flag), None, "{flag}");
    }
    assert_eq!(given.warnings, [""; 0]);
}

#[test]
fn anchors_and_merge_keys_are_expanded() {
    let text = "tls: &tls {auto-tls: true}\nadvertise-client-urls: &url http://localhost:1\n\
                listen-client-urls: *url\nclient-transport-security:\n  <<: *tls\n\
                peer-transport-security:\n  auto-tls: false\n  <<: [\n    *tls\n  ]\n";
    let given = read(text).unwrap();
    let values = ["listen-client-urls", "auto-tls", "peer-auto-tls"].map(|flag| given.value(flag));
    assert_eq!(values, ["http://localhost:1", "true", "false"]);
    assert_eq!(given.warnings, [""; 0]);
}

#[test]
fn ambiguous_files_are_refused_with_line_and_key() {
    for (text, expected) in [
        ("name: a\n\nNAME: b", "line 3: key \"name\" is also set at line 1; remove one"),
        ("data-dri: a", "line 1: unknown key \"data-dri\"; did you mean data-dir?"),
        ("ETCD_DATA_DIR: a", "line 1: unknown key \"etcd_data_dir\"; did you mean data-dir?"),
        ("allowed-cn: a", "did you mean client-transport-security.allowed-cn?"),
        ("peer-transport-securty: {}", "did you mean peer-transport-security?"),
        ("peer-transport-security:\n  certfile: a", "mean peer-transport-security.cert-file?"),
        ("peer-transport-security:\n  log-level: warn", "mean log-level at the top level?"),
        ("peer-transport-security:\n\u{a0}\u{a0}cert-file: a", "the line has a no-break space"),
        ("peer-transport-security:\ncert-file: a", "line 2: key cert-file follows the empty"),
        ("peer-transport-security: true", "line 1: key peer-transport-security: expected a"),
        (
            "peer-transport-security:\n\tcert-file: a",
            "line 2: after key \"peer-transport-security\": the line is indented with a tab",
        ),
        (
            "peer-auto-tls: true\npeer-transport-security:\n  auto-tls: false",
            "line 3: key peer-transport-security.auto-tls: peer-auto-tls at line 1 is the same",
        ),
        ("peer-cert-allowed-cn: ['Acme, Inc']", "key peer-cert-allowed-cn: an item with a comma"),
        ("etcd:\n  name: a", "line 1: unknown key \"etcd\" contains the key name"),
        ("name: [a, b]", "line 1: key name: expected one value"),
        ("name: a\n---\nname: b", "line 3: a second YAML document"),
        ("ETCD_NAME=a", "line 1: expected lines such as `name: m1`"),
        ("// a\n{}", "line 1: a comment must begin with `#`"),
        ("{\n// a\n\"name\": \"a\"}", "line 2: a comment must begin with `#`"),
        ("name: 'a\nb'", "indent each line of a list or a quoted value"),
        ("cors: [a\nname: a\nlog-level: warn", "invalid YAML or JSON"),
        ("name: 'a", "line 1: after key \"name\": invalid YAML or JSON"),
        ("name: !secret a", "line 1: after key \"name\": tags are not supported"),
        ("name: {{ name }}", "line 1: after key \"name\": expected a key"),
        ("name: a\n\0data-dir: b", "line 2: found the control character U+0000"),
        ("a: &a [*a]", "line 1: after key \"a\": an alias refers to the value that contains it"),
    ] {
        let error = read(text).expect_err(text);
        assert!(error.starts_with("F, line ") && error.contains(expected), "{text}: {error}");
    }
    assert!(read("\u{feff}\n").unwrap_err().starts_with("configuration file F: it is empty"));
    let error = read(b"name: a\n# caf\xe9").unwrap_err();
    assert_eq!(error, "F, line 2: the text is not UTF-8; save the file as UTF-8");
}

#[test]
fn errors_of_flags_name_their_keys_and_lines() {
    for (text, expected) in [
        ("\npre-vote: maybe", "expected true or false (F: key pre-vote at line 2)"),
        ("max-txn-ops: 1.5", "expected a number (F: key max-txn-ops at line 1)"),
        (
            "discovery-config:\n  token: a",
            "token at line 2, key discovery-config.client.endpoints is not set)",
        ),
        (
            "election-timeout: 400",
            "(F: key election-timeout at line 1, key heartbeat-interval is not set)",
        ),
        (
            "client-transport-security:\n  cert-file: a",
            "together (F: key client-transport-security.cert-file at line 2, key \
             client-transport-security.key-file is not set)",
        ),
        (
            "client-transport-security:\n  auto-tls: true\n  allowed-cn: [a]",
            "allowed-cn at line 3, key client-transport-security.trusted-ca-file is not set)",
        ),
    ] {
        let error = read(text).expect_err(text);
        assert!(error.ends_with(expected), "{text}: {error}");
    }
}

#[test]
fn doubtful_keys_and_values_get_one_warning() {
    for (text, expected) in [
        ("managed-by: ansible", "F, line 2: unknown key \"managed-by\" is ignored"),
        ("data-dri: &path /a", "unknown key \"data-dri\" is ignored; did you mean data-dir?"),
        ("discovery-fallback: proxy", "F, line 2: key \"discovery-fallback\" is ignored"),
        ("max-wals: 9", "--max-wals is not supported and is ignored (F: key max-wals at line 2)"),
        ("experimental-max-learners: 2", "is an old name and is read as max-learners"),
        ("corrupt-check-time: 5", "5 means 5 nanoseconds; add a unit, as in 5s"),
        ("max-txn-ops: 0100", "0100 is octal and means 64; remove the leading zero"),
        ("initial-cluster-token: \u{201c}a\u{201d}", "quotes are part of the value; use ' or \""),
        ("listen-client-urls: http://127.0.0.1:1", "advertises http://localhost:2379 to clients"),
    ] {
        let warnings = read(format!("name: a\n{text}")).unwrap().warnings;
        assert!(matches!(&warnings[..], [one] if one.ends_with(expected)), "{text}: {warnings:?}");
    }
    let warnings = read("# name: a\n").unwrap().warnings;
    assert_eq!(warnings, ["configuration file F: it sets nothing, so the defaults apply"]);
}

#[test]
fn file_overrides_the_flags_of_etcd_and_keeps_the_others() {
    let arguments =
        ["--name=b", "--force-new-cluster", "--join=127.0.0.1:1", "--network-threads=2"];
    let environment = [
        ("ETCD_NAME", "c"),
        ("ETCD_DATA_DIR", ""),
        ("ETCD_MEMORY_LIMIT", "1GiB"),
        ("ETCD_CONFIG_FILE", "/missing"),
    ];
    let given = read_with("name: a\nnetwork-threads: 1", &arguments, &environment).unwrap();
    let flags = ["name", "force-new-cluster", "join", "network-threads", "memory-limit"];
    assert_eq!(flags.map(|flag| given.value(flag)), ["a", "false", "127.0.0.1:1", "1", "1GiB"]);
    assert_eq!(
        given.warnings,
        ["the configuration file F overrides these flags and variables, which are ignored: \
          --force-new-cluster, --name, --network-threads, ETCD_NAME"]
    );
}

#[test]
fn security_setting_that_the_file_would_override_is_refused() {
    let file = "peer-transport-security:\n  auto-tls: true\nroot-password: a";
    for (variable, value, is_refused) in [
        ("ETCD_CLIENT_CERT_AUTH", "true", true),
        ("ETCD_TRUSTED_CA_FILE", "ca.crt", true),
        ("ETCD_PEER_CERT_ALLOWED_CN", "member", true),
        ("ETCD_ROOT_PASSWORD", "hunter2", true),
        ("ETCD_ROOT_PASSWORD", "a", false),
        ("ETCD_ROOT_PASSWORD_FILE", "kept", false),
        ("ETCD_PEER_AUTO_TLS", "1", false),
        ("ETCD_CLIENT_CERT_AUTH", "false", false),
        ("ETCD_CERT_FILE", "", false),
    ] {
        let why = read_with(file, &[], &[(variable, value)]).err();
        assert_eq!(why.is_some(), is_refused, "{variable}={value}: {why:?}");
        assert!(why.is_none_or(|it| it.contains(variable) && !it.contains("hunter2")));
    }
    let why = read_with(file, &["--client-cert-auth"], &[]).unwrap_err();
    assert!(why.contains("would override --client-cert-auth"), "{why}");
}

#[test]
fn tls_listen_url_or_root_password_that_the_file_would_drop_is_refused() {
    const TLS: &str = "https://127.0.0.1:1";
    for (file, variable, value, is_refused) in [
        ("name: a", "ETCD_LISTEN_CLIENT_URLS", TLS, true),
        ("name: a", "ETCD_LISTEN_PEER_URLS", "unixs://a.sock", true),
        ("listen-metrics-urls: http://127.0.0.1:1", "ETCD_LISTEN_METRICS_URLS", TLS, true),
        ("name: a", "ETCD_LISTEN_METRICS_URLS", TLS, false),
        ("name: a", "ETCD_LISTEN_CLIENT_URLS", "http://127.0.0.1:1", false),
        ("listen-peer-urls: https://127.0.0.1:2", "ETCD_LISTEN_PEER_URLS", TLS, false),
        ("listen-peer-urls: https://127.0.0.1:1,unix://a", "ETCD_LISTEN_PEER_URLS", TLS, false),
        ("root-password-file: path", "ETCD_ROOT_PASSWORD", "a", true),
    ] {
        let why = read_with(file, &[], &[(variable, value)]).err().unwrap_or_default();
        let refusal = format!("would override {variable}");
        assert_eq!(why.contains(&refusal), is_refused, "{file}, {variable}={value}: {why}");
    }
}

#[test]
fn empty_root_password_is_refused_in_a_file_a_flag_and_a_variable() {
    for (flag, variable) in
        [("root-password", "ETCD_ROOT_PASSWORD"), ("root-password-file", "ETCD_ROOT_PASSWORD_FILE")]
    {
        for result in [
            read(format!("{flag}:")),
            read(format!("{flag}: ''")),
            read_with("name: a", &[&format!("--{flag}=")], &[]),
            read_with("name: a", &[], &[(variable, "")]),
        ] {
            assert!(result.unwrap_err().contains("is empty; set"), "{flag}");
        }
        read_with("root-password: a", &[], &[(variable, "")]).unwrap();
    }
}

#[test]
fn huge_files_and_alias_bombs_are_refused() {
    let level = |n: usize| format!("a{}: &a{0} [{}]\n", n + 1, format!("*a{n},").repeat(9));
    let bomb = format!("a0: &a0 x\n{}", (0..30).map(level).collect::<String>());
    let wide = format!("a: &a {}\nb: [{}]", "x".repeat(10_000), "*a,".repeat(200));
    for (text, expected) in [
        (bomb, "with its aliases expanded, the file exceeds"),
        (wide, "with its aliases expanded, the file exceeds"),
        ("#".repeat(2 << 20), "it is larger than 1 MiB"),
        ("- ".repeat(10_000), "more than 16 nested levels"),
        ("[".repeat(10_000), "F, line 1: "),
    ] {
        let error = read(text).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn messages_do_not_quote_secrets() {
    for text in [
        "discovery-config: {client: {auth: {token: hunter2}}}",
        "discovery-password: 'hunter2",
        "discovery-password: [hunter2]",
        "discovery-pasword: hunter2",
        "{discovery-password:hunter2}",
        "ETCD_DISCOVERY_PASSWORD=hunter2",
        "backup-url: s3://id:hunter2@bucket",
    ] {
        let messages = read(text).map_or_else(|error| error, |given| given.warnings.concat());
        assert!(!messages.is_empty() && !messages.contains("hunter2"), "{messages}");
    }
}
