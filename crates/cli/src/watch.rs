//! The command watch: prints changes as they come, and runs a command for each.

use std::ffi::OsString;
use std::io::BufRead;

use clap::Parser;
use go_values::quote;
use proto::etcdserverpb::{WatchCreateRequest, WatchResponse};
use proto::mvccpb::Event;
use raft_kv_client::prefix_range;
use tokio::sync::{mpsc, watch};

use crate::answer::{Answer, Style};
use crate::arguments::{Watch, WatchLine};
use crate::failure::Failure;
use crate::keys::bytes;
use crate::session::Session;
use crate::stdio::{self, print_error};
use crate::watch_stream::WatchStream;
use crate::words::{without_bom, words};

const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";

pub(crate) async fn watch(session: &Session, watch: Watch) -> Result<(), Failure> {
    if watch.interactive {
        return interactive(session).await;
    }
    let (never, progress) = watch::channel(());
    let command = watch.command.clone();
    let stream = WatchStream::new(session.parsed_endpoints()?, create_request(watch)?);
    let result = follow(stream, session.style(), &command, progress).await;
    drop(never);
    result
}

/// Follows the watches that are asked for on standard input, one a line, until it ends.
async fn interactive(session: &Session) -> Result<(), Failure> {
    let (sender, mut lines) = mpsc::unbounded_channel();
    // A read of standard input cannot be cancelled.
    std::thread::spawn(move || {
        for line in std::io::stdin().lock().lines() {
            if sender.send(line).is_err() {
                return;
            }
        }
    });
    let (progress, asked) = watch::channel(());
    while let Some(line) = lines.recv().await {
        let line = line.map_err(|error| Failure::input(error.to_string()))?;
        let wrong = |why: &str| print_error(format_args!("Invalid command {line} ({why})"));
        match WatchLine::try_parse_from(words(without_bom(&line))?) {
            Ok(WatchLine::Progress) => drop(progress.send(())),
            Ok(WatchLine::Watch(watch)) => {
                let (command, style, asked) =
                    (watch.command.clone(), session.style(), asked.clone());
                let stream = create_request(watch)
                    .and_then(|request| Ok(WatchStream::new(session.parsed_endpoints()?, request)));
                match stream {
                    Ok(stream) => drop(tokio::spawn(async move {
                        // That a watch was cancelled is said, and the others go on.
                        follow(stream, style, &command, asked).await
                    })),
                    Err(failure) => wrong(failure.message()),
                }
            }
            Err(_) => wrong("only `watch` and `progress` are supported"),
        }
    }
    Err(Failure::input("error reading watch request line: EOF"))
}

fn create_request(watch: Watch) -> Result<WatchCreateRequest, Failure> {
    let mut args = watch.args.into_iter().map(bytes);
    let (key, end) = match (args.next(), args.next(), args.next()) {
        (Some(key), end, None) => (key, end),
        _ => return Err(Failure::arguments("bad number of arguments")),
    };
    let (key, range_end) = match (end, watch.prefix) {
        (Some(_), true) => {
            let text = "`range_end` and `--prefix` are mutually exclusive";
            return Err(Failure::arguments(text));
        }
        (None, true) => prefix_range(key),
        (end, false) => (key, end.unwrap_or_default()),
    };
    Ok(WatchCreateRequest {
        key,
        range_end,
        start_revision: watch.rev,
        prev_kv: watch.prev_kv,
        progress_notify: watch.progress_notify,
        ..WatchCreateRequest::default()
    })
}

/// Prints what a watch is told, until the server cancels it.
async fn follow(
    mut stream: WatchStream,
    style: Style,
    command: &[OsString],
    mut progress: watch::Receiver<()>,
) -> Result<(), Failure> {
    loop {
        let response = tokio::select! {
            response = stream.next() => response?,
            Ok(()) = progress.changed() => {
                stream.request_progress();
                continue;
            }
        };
        if response.canceled {
            print_error(format_args!("watch was canceled ({})", reason(&response)));
        }
        let mut text = Vec::new();
        if !response.canceled && response.events.is_empty() {
            let revision = response.header.map_or(0, |header| header.revision);
            text.extend(format!("progress notify: {revision}\n").bytes());
        }
        text.extend(Answer::Watch(&response).render(style)?);
        stdio::print(text)
            .map_err(|error| Failure::error(format!("cannot write to standard output: {error}")))?;
        for event in &response.events {
            run(command, &response, event).await?;
        }
        if response.canceled {
            return Err(Failure::interrupted("watch is canceled by the server"));
        }
    }
}

fn reason(response: &WatchResponse) -> &str {
    match &response.cancel_reason[..] {
        "" if response.compact_revision != 0 => COMPACTED,
        "" => "etcdserver: mvcc: required revision is a future revision",
        reason => reason,
    }
}

/// Runs the command for an event, with etcdctl's variables.
async fn run(command: &[OsString], response: &WatchResponse, event: &Event) -> Result<(), Failure> {
    let [program, arguments @ ..] = command else { return Ok(()) };
    let kv = event.kv.clone().unwrap_or_default();
    let revision = response.header.map_or(0, |header| header.revision);
    let mut child = std::process::Command::new(program);
    child
        .args(arguments)
        .env("ETCD_WATCH_REVISION", revision.to_string())
        .env("ETCD_WATCH_EVENT_TYPE", quote(event.r#type().as_str_name().as_bytes()))
        .env("ETCD_WATCH_KEY", quote(&kv.key))
        .env("ETCD_WATCH_VALUE", quote(&kv.value));
    // Pings are answered meanwhile, and other watches go on.
    let status = tokio::task::spawn_blocking(move || child.status()).await;
    let why = match status.map_err(std::io::Error::other).and_then(|status| status) {
        Ok(status) if status.success() => return Ok(()),
        Ok(status) => status.to_string(),
        Err(error) => error.to_string(),
    };
    Err(Failure::error(format!("command {command:?}: {why}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_follows_two_dashes_is_run() {
        let line = "watch --prefix a --rev 3 -- echo --prefix";
        let Ok(WatchLine::Watch(watch)) = WatchLine::try_parse_from(line.split(' ')) else {
            panic!("it is a watch")
        };
        assert_eq!(watch.command, ["echo", "--prefix"]);
        let request = create_request(watch).unwrap();
        assert_eq!((&request.range_end[..], request.start_revision), (&b"b"[..], 3));
    }
}
