//! An S3 server in memory on loopback, whose responses a test can replace.

use std::collections::BTreeMap;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use super::archive::Archive;

pub const SECRET: &str = "hunter2";

pub struct Request {
    pub method: String,
    pub path: String,
    pub query: BTreeMap<String, String>,
    pub headers: BTreeMap<String, String>,
    pub body: Vec<u8>,
}

#[derive(Clone)]
pub enum Response {
    Whole(u16, Vec<u8>),
    /// A status, more header lines, and 256 MiB of blanks.
    Flood(u16, &'static str),
}

type Fault = Box<dyn FnMut(&Request) -> Option<Response> + Send>;

#[derive(Default)]
struct State {
    objects: BTreeMap<String, Vec<u8>>,
    fault: Option<Fault>,
}

/// A server with the bucket `bucket`. It runs until the tests end.
pub struct MockS3 {
    pub port: u16,
    state: Arc<Mutex<State>>,
}

impl MockS3 {
    pub fn start() -> MockS3 {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = MockS3 { port: listener.local_addr().unwrap().port(), state: Arc::default() };
        let state = Arc::clone(&server.state);
        thread::spawn(move || {
            for socket in listener.incoming().flatten() {
                let state = Arc::clone(&state);
                thread::spawn(move || serve(socket, &state));
            }
        });
        server
    }

    /// Returns the archive with the prefix `kv`.
    pub fn archive(&self) -> Archive {
        Archive::in_bucket(self.port, "bucket/kv", ("id", SECRET))
    }

    /// Adds an empty object. The key is listed as it is, so it must be escaped for XML.
    pub fn insert(&self, key: &str) {
        self.state.lock().unwrap().objects.insert(key.to_owned(), Vec::new());
    }

    /// Passes each request to `fault` first, and serves it normally if that returns `None`.
    pub fn set_fault(&self, fault: impl FnMut(&Request) -> Option<Response> + Send + 'static) {
        self.state.lock().unwrap().fault = Some(Box::new(fault));
    }
}

impl State {
    fn respond(&mut self, request: &Request) -> Response {
        if let Some(response) = self.fault.as_mut().and_then(|fault| fault(request)) {
            return response;
        }
        let key = request.path.trim_start_matches("/bucket/");
        let body = match &*request.method {
            "PUT" => {
                self.objects.insert(key.to_owned(), request.body.clone());
                Some(Vec::new())
            }
            "POST" => Some(self.delete(&String::from_utf8_lossy(&request.body)).into()),
            _ if request.query.contains_key("list-type") => Some(self.list(request).into()),
            _ => self.objects.get(key).cloned(),
        };
        body.map_or(Response::Whole(404, Vec::new()), |body| Response::Whole(200, body))
    }

    fn delete(&mut self, request: &str) -> String {
        let mut rows = String::new();
        for (key, _) in request.split("<Key>").filter_map(|rest| rest.split_once("</Key>")) {
            self.objects.remove(key);
            rows += &format!("<Deleted><Key>{key}</Key></Deleted>");
        }
        format!("<DeleteResult>{rows}</DeleteResult>")
    }

    /// Returns a page of three names.
    fn list(&self, request: &Request) -> String {
        let parameter = |name: &str| request.query.get(name).map_or("", String::as_str);
        let (prefix, mut rows) = (parameter("prefix"), BTreeMap::new());
        for (key, object) in self.objects.iter().filter(|(key, _)| key.starts_with(prefix)) {
            match key[prefix.len()..].find('/').filter(|_| parameter("delimiter") == "/") {
                Some(end) => {
                    let name = &key[..=prefix.len() + end];
                    let row = format!("<CommonPrefixes><Prefix>{name}</Prefix></CommonPrefixes>");
                    rows.insert(name, row)
                }
                None => rows.insert(key, listed_object(key, object.len())),
            };
        }
        rows.retain(|name, _| {
            *name > parameter("start-after").max(parameter("continuation-token"))
        });
        let token = rows.keys().nth(2).map(|name| name.replace('&', "&amp;")).unwrap_or_default();
        listing(&rows.into_values().take(3).collect::<String>(), &token)
    }
}

pub fn listed_object(key: &str, bytes: usize) -> String {
    let time = "<LastModified>2026-01-01T00:00:00Z</LastModified>";
    format!("<Contents><Key>{key}</Key><Size>{bytes}</Size>{time}</Contents>")
}

pub fn listing(rows: &str, token: &str) -> String {
    let token = format!("<NextContinuationToken>{token}</NextContinuationToken>");
    format!("<ListBucketResult>{rows}{token}</ListBucketResult>")
}

fn serve(mut socket: TcpStream, state: &Mutex<State>) -> io::Result<()> {
    let Some(request) = read_request(&socket) else { return Ok(()) };
    let response = state.lock().unwrap().respond(&request);
    let (status, headers, part, parts) = match response {
        Response::Whole(status, body) => {
            (status, format!("content-length: {}\r\n", body.len()), body, 1)
        }
        Response::Flood(status, headers) => (status, headers.to_owned(), vec![b' '; 1 << 20], 256),
    };
    let head = format!("HTTP/1.1 {status} -\r\netag: \"1\"\r\nconnection: close\r\n{headers}\r\n");
    socket.write_all(head.as_bytes())?;
    (0..parts).filter(|_| request.method != "HEAD").try_for_each(|_| socket.write_all(&part))
}

fn read_request(socket: &TcpStream) -> Option<Request> {
    let mut reader = BufReader::new(socket);
    let mut lines = reader.by_ref().lines().map_while(Result::ok);
    let first = lines.next()?;
    let (method, target) = first.strip_suffix(" HTTP/1.1")?.split_once(' ')?;
    let header = |line: String| line.split_once(": ").map(|it| (it.0.into(), it.1.into()));
    let headers: BTreeMap<String, String> = lines.map_while(header).collect();
    let mut body = vec![0; headers.get("content-length").map_or(0, |it| it.parse().unwrap())];
    reader.read_exact(&mut body).ok()?;
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let query = url::form_urlencoded::parse(query.as_bytes()).into_owned().collect();
    Some(Request { method: method.to_owned(), path: path.to_owned(), query, headers, body })
}
