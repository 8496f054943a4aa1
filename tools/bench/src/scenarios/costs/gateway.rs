//! Measures puts through the JSON gateway, with one request at a time on each HTTP/1.1 connection.

use std::time::{Duration, Instant};

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::task::JoinSet;

use super::{CLIENTS, STEP_LIMIT};
use crate::connection::open_stream;
use crate::error::{Context, Error, Result};
use crate::findings::Figure;
use crate::number_format::short;
use crate::site::Site;

const KEYS: u64 = 10_000;

pub async fn measure(site: &Site<'_>) -> Result<Vec<Figure>> {
    load(site, site.sizes.window / 4).await?;
    let before = site.sample()?;
    let puts = load(site, site.sizes.window).await? as f64;
    let usage = site.sample()?.since(&before);
    Ok(vec![
        Figure::rate("puts/s", puts / usage.seconds),
        Figure::new("CPU µs per put", usage.cpu_micros / puts, short),
    ])
}

/// Runs all clients for a time, and returns the number of their puts.
async fn load(site: &Site<'_>, time: Duration) -> Result<u64> {
    let end = Instant::now() + time;
    let clients = (0..u64::from(CLIENTS)).zip(site.endpoints.iter().cycle());
    let clients: JoinSet<_> = clients.map(|(n, at)| client(at.clone(), n, end)).collect();
    let puts = tokio::time::timeout(STEP_LIMIT, clients.join_all()).await;
    puts.context("puts through the gateway")?.into_iter().sum()
}

async fn client(endpoint: String, number: u64, end: Instant) -> Result<u64> {
    let mut stream = BufReader::new(open_stream(&endpoint).await?);
    // The base64 of 256 zeros.
    let value = "A".repeat(342) + "==";
    let (mut puts, mut body) = (0, Vec::new());
    while Instant::now() < end {
        // Eleven digits are the base64 of eight bytes. The prime scatters the keys.
        let key = (puts * u64::from(CLIENTS) + number) * 7919 % KEYS;
        let put = format!(r#"{{"key":"{key:010}0=","value":"{value}"}}"#);
        let request = format!(
            "POST /v3/kv/put HTTP/1.1\r\nHost: {endpoint}\r\nContent-Length: {}\r\n\r\n{put}",
            put.len()
        );
        stream.write_all(request.as_bytes()).await.context(&endpoint)?;
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n")
            && stream.read_line(&mut head).await.context(&endpoint)? > 0
        {}
        let Some(len) = body_bytes(&head) else {
            return Err(Error(format!("{endpoint} responded to a put with {head:?}")));
        };
        body.resize(len, 0);
        stream.read_exact(&mut body).await.context(&endpoint)?;
        puts += 1;
    }
    Ok(puts)
}

/// Returns the length of the body that follows the head of a successful response.
fn body_bytes(head: &str) -> Option<usize> {
    let mut fields = head.strip_prefix("HTTP/1.1 200")?.lines().filter_map(|it| it.split_once(':'));
    fields.find(|(name, _)| name.eq_ignore_ascii_case("content-length"))?.1.trim().parse().ok()
}
