//! A blocking HTTP/1.1 client that shows exactly what a member sends, and when.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use base64::Engine as _;
use serde_json::Value;

/// Encodes a key or a value for a JSON request.
pub fn base64(bytes: impl AsRef<[u8]>) -> String {
    base64::engine::general_purpose::STANDARD.encode(bytes)
}

/// One connection.
pub struct Http {
    pub socket: BufReader<TcpStream>,
    /// Header lines of all requests.
    pub headers: String,
    /// The head of the last response, in lower case.
    pub head: String,
    /// Bytes of a chunked body that were read, but not returned.
    unread: Vec<u8>,
}

impl Http {
    pub fn new(endpoint: &str) -> Http {
        let socket = TcpStream::connect(endpoint).unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
        socket.set_nodelay(true).unwrap();
        let (socket, headers) = (BufReader::new(socket), format!("Host: {endpoint}\r\n"));
        Http { socket, headers, head: String::new(), unread: Vec::new() }
    }

    pub fn with(mut self, header: &str) -> Http {
        self.headers += &format!("{header}\r\n");
        self
    }

    pub fn write(&mut self, text: &str) {
        self.socket.get_mut().write_all(text.as_bytes()).unwrap();
    }

    /// Sends a whole request. `line` is its method and path.
    pub fn send(&mut self, line: &str, body: impl ToString) {
        let (body, headers) = (body.to_string(), self.headers.clone());
        let length = body.len();
        self.write(&format!("{line} HTTP/1.1\r\n{headers}Content-Length: {length}\r\n\r\n{body}"));
    }

    /// Reads the head of a response, and returns its status.
    pub fn status(&mut self) -> u16 {
        self.head.clear();
        while !self.head.ends_with("\r\n\r\n") {
            assert!(self.socket.read_line(&mut self.head).unwrap() > 0, "the connection is closed");
        }
        self.head.make_ascii_lowercase();
        self.head[9..12].parse().unwrap()
    }

    /// Reads the rest of the body.
    pub fn body(&mut self) -> String {
        match self.head.lines().find_map(|line| line.strip_prefix("content-length: ")) {
            Some(length) => self.unread = self.read(length.parse().unwrap()),
            None => while self.read_chunk() {},
        }
        String::from_utf8(std::mem::take(&mut self.unread)).unwrap()
    }

    /// Reads the next line of a streamed response, which must be one chunk.
    pub fn line(&mut self) -> Value {
        assert!(self.read_chunk(), "the stream has ended");
        assert_eq!(self.unread.last(), Some(&b'\n'));
        serde_json::from_slice(&std::mem::take(&mut self.unread)).unwrap()
    }

    /// Requests a page, and returns its status and its text.
    pub fn get(&mut self, path: &str) -> (u16, String) {
        self.send(&format!("GET {path}"), "");
        (self.status(), self.body())
    }

    /// Makes a call whose response is one object.
    pub fn post(&mut self, path: &str, body: impl ToString) -> (u16, Value) {
        self.send(&format!("POST {path}"), body);
        let (status, body) = (self.status(), self.body());
        (status, serde_json::from_str(&body).unwrap_or_else(|_| panic!("{status}: {body}")))
    }

    /// Makes a call that must succeed.
    pub fn ok(&mut self, path: &str, body: impl ToString) -> Value {
        let (status, response) = self.post(path, body);
        assert_eq!(status, 200, "{path}: {response}");
        response
    }

    fn read_chunk(&mut self) -> bool {
        let mut line = String::new();
        self.socket.read_line(&mut line).unwrap();
        let length = usize::from_str_radix(line.trim(), 16).unwrap();
        let chunk = self.read(length + 2);
        self.unread.extend(&chunk[..length]);
        length > 0
    }

    fn read(&mut self, length: usize) -> Vec<u8> {
        let mut bytes = vec![0; length];
        self.socket.read_exact(&mut bytes).unwrap();
        bytes
    }
}
