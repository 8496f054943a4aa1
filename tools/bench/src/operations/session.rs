//! Runs the steps of one row.
//!
//! | verb | action | response for the checks |
//! |---|---|---|
//! | `KV/Range JSON` | calls an RPC | the last response of the batch |
//! | `open Watch/Watch JSON`, `send JSON` | opens the row's stream; adds a request to it | |
//! | `replies N`, `events N` | waits for so many for each operation | the last response |
//! | `client NAME ARGUMENTS` | calls the Rust [client](super::client) | the lowest `count` |
//! | `client login USER PASSWORD` | replaces that client | |
//! | `ctl ARGUMENTS`, `utl ARGUMENTS` | runs `raft-kv`, or `etcdctl` or `etcdutl` | see below |
//! | `tail ARGUMENTS` | runs as `ctl` does, but only until the checks hold | see below |
//! | `flag FLAG` | starts the members of a store with a flag | |
//!
//! Of a command, `out` is the start of its output, `bytes` the length of that output, and `written`
//! the size of `$dir/$i`. Its input follows `stdin:`, with semicolons for the ends of lines.

use std::fs::{self, File};
use std::io::Read;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use raft_kv_client::{Client, Options};
use serde_json::{Value, json};
use tokio::task::JoinSet;

use super::calls::{Method, Stream};
use super::checks::check;
use super::client::operate;
use super::table::{Row, Step, first_word};
use super::template::Variables;
use crate::cluster::{allocated_bytes, command};
use crate::connection::Connection;
use crate::error::{Context, Error, Result};
use crate::http::Http;
use crate::interrupt;
use crate::site::Site;
use crate::system::System;

/// Timeout for a batch of requests, and for a command.
const STEP_LIMIT: Duration = Duration::from_secs(120);
/// Number of requests that are in flight in a step that is not measured.
const BEFORE_AT_ONCE: u64 = 16;
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The connections of one row.
pub struct Session<'a> {
    site: &'a Site<'a>,
    row: &'a Row,
    pub variables: &'a mut Variables,
    /// One for each member.
    connections: Vec<Connection>,
    /// One for each operation in flight, if the row uses the gateway.
    gateway: Vec<Http>,
    stream: Option<Stream>,
    client: Client,
}

impl<'a> Session<'a> {
    pub async fn open(
        site: &'a Site<'a>,
        row: &'a Row,
        variables: &'a mut Variables,
    ) -> Result<Session<'a>> {
        let (mut connections, mut gateway) = (Vec::new(), Vec::new());
        for endpoint in &site.endpoints {
            connections.push(Connection::open(endpoint).await?);
        }
        while row.is_gateway && gateway.len() < row.at_once as usize {
            gateway.push(Http::open(&site.endpoints[0]).await?);
        }
        let client = client(site, Options::default())?;
        // With authentication this read is refused, and those rows need no revision.
        let read = [r#"{"key":"AA=="}"#.to_owned()];
        if let Ok(response) = Method::named("KV/Range").call(&mut connections[0], &read).await {
            check("/header/revision->rev", &response, variables)?;
        }
        Ok(Session { site, row, variables, connections, gateway, stream: None, client })
    }

    /// Runs either the steps with `before` or the others, for the operations with these numbers.
    pub async fn run(&mut self, is_before: bool, operations: Range<u64>) -> Result {
        let (row, system) = (self.row, self.site.cluster.system);
        let applies =
            |it: &&Step| it.is_before == is_before && it.system.unwrap_or(system) == system;
        let at_once = if is_before { BEFORE_AT_ONCE } else { row.at_once };
        for step in row.steps.iter().filter(applies) {
            let all = step.times.map_or(operations.clone(), |it| 0..self.variables.number(it));
            for first in all.clone().step_by(at_once as usize) {
                interrupt::check()?;
                let batch = self.batch(step, first..all.end.min(first + at_once));
                let response =
                    tokio::time::timeout(STEP_LIMIT, batch).await.context(step.verb)??;
                check(step.checks, &response, self.variables).context(step.verb)?;
            }
        }
        Ok(())
    }

    /// Returns the size of the store, or 0 if the row enables authentication and may not read it.
    pub async fn store_bytes(&mut self) -> Result<u64> {
        if self.row.steps.iter().any(|step| step.arguments.contains("auth enable")) {
            return Ok(0);
        }
        let status =
            Method::named("Maintenance/Status").call(&mut self.connections[0], &empty()).await?;
        status["dbSize"].as_str().unwrap_or_default().parse().context("the size of the store")
    }

    /// Lets Raft-KV's members write a checkpoint now. etcd has committed its database already.
    pub async fn checkpoint(&mut self) -> Result {
        if self.site.cluster.system == System::RaftKv {
            for connection in &mut self.connections {
                Method::named("Maintenance/Defragment").call(connection, &empty()).await?;
            }
        }
        Ok(())
    }

    async fn batch(&mut self, step: &Step, operations: Range<u64>) -> Result<Value> {
        let first = operations.start;
        let texts: Vec<_> = operations.map(|i| self.variables.text(step.arguments, i)).collect();
        let (word, rest) = first_word(&texts[0]);
        match (step.verb, &mut self.stream) {
            ("ctl" | "utl" | "tail", _) => return self.command(step, &texts[0], first),
            ("open", _) => {
                let endpoint = &self.site.endpoints[step.member];
                self.stream = Some(Stream::open(endpoint, self.row.is_gateway, word, rest).await?);
            }
            ("send", Some(stream)) => texts.iter().try_for_each(|text| stream.send(text))?,
            ("replies" | "events", Some(stream)) => {
                let count = self.variables.number(word) * texts.len() as u64;
                return stream.receive(count, step.verb == "events").await;
            }
            ("client", _) if word == "login" => {
                let (user, password) = first_word(rest);
                self.client = client(self.site, Options::default().user(user, password))?;
            }
            ("client", _) => {
                let mut calls = JoinSet::new();
                for text in texts {
                    calls.spawn_local(operate(self.client.clone(), text));
                }
                let counts: Result<Vec<_>, _> = calls.join_all().await.into_iter().collect();
                return Ok(json!({"count": counts.context("the client")?.iter().min()}));
            }
            (name, _) if self.row.is_gateway && !step.is_before => {
                return Method::named(name).post(&mut self.gateway, &texts).await;
            }
            (name, _) => {
                return Method::named(name).call(&mut self.connections[step.member], &texts).await;
            }
        }
        Ok(Value::Null)
    }

    fn command(&mut self, step: &Step, text: &str, i: u64) -> Result<Value> {
        let (arguments, input) = text.split_once(" stdin: ").unwrap_or((text, ""));
        let tool = if step.verb == "utl" { "etcdutl" } else { "etcdctl" };
        let mut words = self.site.testbed.programs.tool(self.site.cluster.system, tool);
        if step.verb != "utl" {
            words.push(format!("--endpoints={}", self.site.endpoints[step.member]));
            words.push(format!("--command-timeout={}s", STEP_LIMIT.as_secs()));
        }
        words.extend(arguments.split(' ').map(str::to_owned));
        let [stdin, stdout, stderr, written] =
            ["$dir/in", "$dir/out", "$dir/errors", "$dir/$i"].map(|it| self.variables.text(it, i));
        fs::write(&stdin, input.replace(';', "\n")).context(&stdin)?;
        let mut command = command(&words);
        command.stdin(File::open(&stdin).context(&stdin)?);
        command.stdout(File::create(&stdout).context(&stdout)?);
        command.stderr(File::create(&stderr).context(&stderr)?);
        let mut child = command.spawn().context(&words[0])?;
        let start = std::time::Instant::now();
        while step.verb == "tail" && child.try_wait().context(arguments)?.is_none() {
            let response = outcome(&stdout, &written)?;
            if check(step.checks, &response, self.variables).is_ok() || start.elapsed() > STEP_LIMIT
            {
                child.kill().and_then(|()| child.wait()).context(arguments)?;
                return Ok(response);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        let status = interrupt::wait(&mut child, STEP_LIMIT, arguments)?;
        if !status.success() {
            let errors = fs::read_to_string(&stderr).context(&stderr)?;
            let last = errors.lines().last().unwrap_or_default();
            return Err(Error(format!("`{arguments}` ended ({status}): {last}")));
        }
        outcome(&stdout, &written)
    }
}

fn empty() -> [String; 1] {
    ["{}".to_owned()]
}

fn client(site: &Site<'_>, options: Options) -> Result<Client> {
    Client::with_options(&site.endpoints[0], options.request_timeout(STEP_LIMIT))
        .context("a client")
}

fn outcome(stdout: &str, written: &str) -> Result<Value> {
    let (file, mut start) = (File::open(stdout).context(stdout)?, Vec::new());
    let bytes = file.metadata().context(stdout)?.len();
    file.take(4096).read_to_end(&mut start).context(stdout)?;
    let written = match fs::metadata(written) {
        Ok(file) if file.is_file() => file.len(),
        _ => allocated_bytes(Path::new(written), ""),
    };
    Ok(json!({"out": String::from_utf8_lossy(&start), "bytes": bytes, "written": written}))
}
