//! The command `export`, which writes the keys of a prefix at one revision as JSON.
//!
//! The format is the console's: a range response of the JSON gateway, with one key on each line. The
//! readable form is an object of keys and their values.

use std::ffi::OsString;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use go_values::quote;
use raft_kv_client::{Get, KeyValue, prefix_range};
use serde_json::json;

use crate::arguments::Global;
use crate::bulk::count;
use crate::failure::Failure;
use crate::import::FILE_BYTES_MAX;
use crate::keys::bytes;
use crate::moment::Moment;
use crate::past_keys::{ArchiveFlags, ArchiveQuery, ArchivedKeys, PastKeys};
use crate::progress::Progress;
use crate::response::Format;
use crate::session::Session;
use crate::signals::Signals;
use crate::stdio::print_error;

/// The output is written in pieces of about this size.
const BUFFER_BYTES: usize = 64 << 10;

/// The arguments of `raft-kv export`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  raft-kv export config/ --output config.json
  raft-kv export config/ --readable --output config.json
  raft-kv export config/ --at '10m ago' | gzip > config.json.gz

All keys come from one revision; with --at, from the backup archive if that revision is compacted.
`raft-kv import` and the console read the file. It has no history, leases or users; `raft-kv
snapshot save` keeps those.")]
pub struct Export {
    /// Prefix of the keys; '' for all keys
    prefix: OsString,
    /// Time, such as `14:03`, `10m ago` or RFC 3339; a number is a revision [default: now]
    #[arg(long, value_name = "TIME|REVISION")]
    at: Option<Moment>,
    /// File to create or replace once the export is complete [default: standard output]
    #[arg(long, short, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Write keys and values as text and without revisions, to edit them or keep them in git
    #[arg(long)]
    readable: bool,
    #[command(flatten)]
    archive: ArchiveFlags,
}

/// Runs the command. The caller supplies `read_archive`, because that needs the server's crates.
pub fn export(
    options: &Export,
    global: &Global,
    read_archive: impl AsyncFnOnce(ArchiveQuery) -> Result<ArchivedKeys, String>,
) -> ExitCode {
    let done = crate::in_session(global, async |session| {
        if !matches!(session.format, Format::Simple | Format::Json) {
            return Err(Failure::feature("export writes only JSON; omit -w"));
        }
        let report = match options.output.as_deref().filter(|path| *path != Path::new("-")) {
            Some(path) => options.save(session, read_archive, path).await?,
            None => options.read(session, read_archive, |text| session.print(text)).await?,
        };
        print_error(report);
        Ok(())
    });
    done.map_or_else(Failure::report, |()| ExitCode::SUCCESS)
}

impl Export {
    /// Replaces the file at `path` by a complete export, and returns the report.
    async fn save(
        &self,
        session: &Session,
        read_archive: impl AsyncFnOnce(ArchiveQuery) -> Result<ArchivedKeys, String>,
        path: &Path,
    ) -> Result<String, Failure> {
        let failed =
            |error: io::Error| Failure::error(format!("cannot write {}: {error}", path.display()));
        let mut signals = Signals::catch()?;
        let part = whole_files::Part::file(path).map_err(failed)?;
        let output = |text: &str| part.as_file().write_all(text.as_bytes()).map_err(failed);
        let report = tokio::select! {
            report = self.read(session, read_archive, output) => report?,
            _ = signals.next() => {
                return Err(Failure::interrupted("interrupted; nothing was saved"));
            }
        };
        part.publish().map_err(failed)?;
        Ok(report)
    }

    /// Passes the export to `output` in pieces, and returns the report.
    async fn read(
        &self,
        session: &Session,
        read_archive: impl AsyncFnOnce(ArchiveQuery) -> Result<ArchivedKeys, String>,
        output: impl Fn(&str) -> Result<(), Failure>,
    ) -> Result<String, Failure> {
        let (client, prefix) = (session.client()?, bytes(self.prefix.clone()));
        // Later requests are retried for a long time; a wrong endpoint or user fails here at once.
        let now = client.get(Get::prefix(prefix.clone()).count_only()).await?;
        let (range, revision) = (prefix_range(prefix), now.header.unwrap_or_default().revision);
        let write = async |past: &mut PastKeys| self.write(past, &output).await;
        match self.at {
            None => write(&mut PastKeys::of_cluster(&client, range, revision)).await,
            Some(at) => {
                let report =
                    self.archive.read((session, &client), (range, at), read_archive, write);
                report.await.map_err(|failure| failure.suggest_time(at))
            }
        }
    }

    async fn write(
        &self,
        past: &mut PastKeys,
        output: impl Fn(&str) -> Result<(), Failure>,
    ) -> Result<String, Failure> {
        let revision = past.revision;
        let (mut progress, mut keys, mut len) = (Progress::without_size("exporting"), 0, 0);
        let mut text = match self.readable {
            true => "{\n".to_owned(),
            false => format!("{{\"header\":{{\"revision\":\"{revision}\"}},\"kvs\":[\n"),
        };
        while let Some(kv) = past.next().await.map_err(|it| read_failure(it, past, len > 0))? {
            text += if keys == 0 { "" } else { ",\n" };
            match self.readable {
                true => push_readable(&mut text, &kv)?,
                false => push_key(&mut text, &kv),
            }
            keys += 1;
            progress.set(keys as u64, (keys + past.remaining()) as u64);
            if text.len() >= BUFFER_BYTES {
                output(&text)?;
                len += text.len();
                text.clear();
            }
        }
        text += &if self.readable {
            "\n}\n".to_owned()
        } else {
            format!("\n],\"count\":\"{keys}\"}}\n")
        };
        output(&text)?;
        let warning = match (len + text.len()) as u64 > FILE_BYTES_MAX {
            true => "\nWarning: the file is too large for `raft-kv import`; export its subfolders.",
            false => "",
        };
        Ok(format!("Exported {} at revision {revision}.{warning}", count(keys)))
    }
}

fn read_failure(failure: Failure, past: &mut PastKeys, has_output: bool) -> Failure {
    if !past.is_compacted {
        return failure;
    }
    // The keys of the archive would repeat the output.
    past.is_compacted = !has_output;
    Failure::error(format!(
        "the export is incomplete, because revision {} has been compacted; run the command again",
        past.revision
    ))
}

/// Appends a key with its value as text. An object stands for a value that is binary or has a lease, and
/// keeps a key that is named `key` or `code` from looking like an entry of the other form, or an error.
fn push_readable(text: &mut String, kv: &KeyValue) -> Result<(), Failure> {
    let key = str::from_utf8(&kv.key).map_err(|_| {
        Failure::error(format!("the key {} is not text; omit --readable", quote(&kv.key)))
    })?;
    let mut value = match str::from_utf8(&kv.value) {
        Ok(value)
            if kv.lease == 0 && !["key", "code"].iter().any(|it| key.eq_ignore_ascii_case(it)) =>
        {
            json!(value)
        }
        Ok(value) => json!({"text": value}),
        Err(_) => json!({"base64": BASE64_STANDARD.encode(&kv.value)}),
    };
    if kv.lease != 0 {
        value["lease"] = true.into();
    }
    *text += &format!("  {}: {value}", json!(key));
    Ok(())
}

/// Appends a key as the gateway writes it: numbers are strings, and defaults are omitted.
fn push_key(text: &mut String, kv: &KeyValue) {
    *text += r#"{"key":""#;
    BASE64_STANDARD.encode_string(&kv.key, text);
    *text += &format!(
        r#"","create_revision":"{}","mod_revision":"{}","version":"{}"#,
        kv.create_revision, kv.mod_revision, kv.version
    );
    if !kv.value.is_empty() {
        *text += r#"","value":""#;
        BASE64_STANDARD.encode_string(&kv.value, text);
    }
    if kv.lease != 0 {
        *text += &format!(r#"","lease":"{}"#, kv.lease);
    }
    *text += r#""}"#;
}
