//! The command `console`: serves the members' web console on loopback, with this command's certificate.
//!
//! The browser then needs no certificate, and need not trust the cluster's CA. Other users of the
//! machine and other web pages can connect too, so all paths begin with a secret. A cookie would also
//! be sent to other ports. The printed address reveals the secret once, because terminals are logged.

use std::convert::Infallible;
use std::io;
use std::net::Ipv4Addr;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use http::header::{HOST, LOCATION};
use http::{Request, Response, StatusCode};
use http_body_util::{Either, Full};
use hyper::body::{Bytes, Incoming};
use hyper::client::conn::http2::{self, SendRequest};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use raft_kv_client::transport::Endpoint;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::OnceCell;

use crate::arguments::Global;
use crate::failure::Failure;
use crate::observers::Shared;

/// The pause between two pings of a member, and the time for its response. etcd's minimum is 5 s.
const PING_TIME: Duration = Duration::from_secs(6);
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
const FORBIDDEN: &str = "This address was used already, or is not the one that was printed. Run \
                         `raft-kv console` again for a new one.\n";

/// The arguments of `console`.
#[derive(Debug, clap::Args)]
pub struct Console {
    /// Port on 127.0.0.1 [default: a free one]
    #[arg(long, default_value_t = 0, hide_default_value = true)]
    port: u16,
}

struct Proxy {
    endpoints: Vec<Endpoint>,
    /// The path of the printed address.
    ticket: String,
    is_ticket_used: AtomicBool,
    /// The beginning of all other paths.
    prefix: String,
}

/// The connection to a member that serves one connection of the browser.
type Upstream = OnceCell<(SendRequest<Incoming>, Endpoint)>;
type Body = Either<Incoming, Full<Bytes>>;

/// Serves the console until the command is interrupted.
pub fn console(options: &Console, global: &Global) -> ExitCode {
    let served = crate::in_session_sharing(Some(Shared::Members), global, async |session| {
        session.client()?.member_list(false).await?;
        let endpoints = session.endpoints.iter().map(|name| session.endpoint(name));
        let proxy = Arc::new(Proxy {
            endpoints: endpoints.collect::<Result<_, _>>()?,
            ticket: secret_path()?,
            is_ticket_used: AtomicBool::new(false),
            prefix: secret_path()?,
        });
        let failed = |error: io::Error| {
            Failure::error(format!(
                "cannot listen on port {}: {error}; change --port",
                options.port
            ))
        };
        let listener =
            TcpListener::bind((Ipv4Addr::LOCALHOST, options.port)).await.map_err(failed)?;
        session.print(format!(
            "Open http://{}{}\nThe address works once, and has your rights until you press ctrl-C.\n",
            listener.local_addr().map_err(failed)?,
            proxy.ticket
        ))?;
        match accept(&listener, &proxy).await {}
    });
    served.map_or_else(Failure::report, |()| ExitCode::SUCCESS)
}

fn secret_path() -> Result<String, Failure> {
    let mut bytes = [0; 16];
    aws_lc_rs::rand::fill(&mut bytes).map_err(|_| Failure::error("cannot draw a random number"))?;
    Ok(format!("/{:032x}", u128::from_le_bytes(bytes)))
}

async fn accept(listener: &TcpListener, proxy: &Arc<Proxy>) -> Infallible {
    loop {
        match listener.accept().await {
            Ok((socket, _)) => drop(tasks::spawn(serve(Arc::clone(proxy), socket))),
            Err(_) => tokio::time::sleep(ACCEPT_PAUSE).await,
        }
    }
}

/// Closes the connection if its member fails, so that the browser's next one finds another member.
async fn serve(proxy: Arc<Proxy>, socket: TcpStream) {
    let upstream = Upstream::new();
    let service = service_fn(|request| proxy.respond(&upstream, request));
    let mut builder = http1::Builder::new();
    let _ = builder.timer(TokioTimer::new()).serve_connection(TokioIo::new(socket), service).await;
}

impl Proxy {
    async fn respond(
        &self,
        upstream: &Upstream,
        mut request: Request<Incoming>,
    ) -> io::Result<Response<Body>> {
        let path = request.uri().path_and_query().map_or("", |it| it.as_str()).to_owned();
        let Some(rest) = after(&self.prefix, &path).filter(|it| it.starts_with('/')) else {
            let is_ticket = after(&self.ticket, &path) == Some("");
            let own = if is_ticket && !self.is_ticket_used.swap(true, Ordering::Relaxed) {
                let page = Response::builder().header(LOCATION, format!("{}/ui/", self.prefix));
                page.status(StatusCode::SEE_OTHER).body(Full::default())
            } else {
                Response::builder().status(StatusCode::FORBIDDEN).body(Full::from(FORBIDDEN))
            };
            return own.map(|it| it.map(Either::Right)).map_err(io::Error::other);
        };
        let (sender, member) = upstream.get_or_try_init(|| self.connect()).await?;
        let uri = format!("{}://{}{rest}", member.scheme(), member.authority());
        *request.uri_mut() = uri.parse().map_err(io::Error::other)?;
        request.headers_mut().remove(HOST);
        let response = sender.clone().send_request(request).await.map_err(io::Error::other)?;
        Ok(response.map(Either::Left))
    }

    /// Connects to the first endpoint that responds.
    async fn connect(&self) -> io::Result<(SendRequest<Incoming>, Endpoint)> {
        let mut builder = http2::Builder::new(TokioExecutor::new());
        builder
            .timer(TokioTimer::new())
            .keep_alive_interval(PING_TIME)
            .keep_alive_timeout(PING_TIME);
        for endpoint in &self.endpoints {
            if let Ok(stream) = endpoint.open_stream().await
                && let Ok((sender, connection)) = builder.handshake(TokioIo::new(stream)).await
            {
                tasks::spawn(async move { drop(connection.await) });
                return Ok((sender, endpoint.clone()));
            }
        }
        Err(io::ErrorKind::NotConnected.into())
    }
}

/// Returns the rest of a path that begins with a secret.
fn after<'a>(secret: &str, path: &'a str) -> Option<&'a str> {
    let (start, rest) = path.split_at_checked(secret.len())?;
    verify_slices_are_equal(start.as_bytes(), secret.as_bytes()).is_ok().then_some(rest)
}
