use std::time::Duration;

/// Timeouts of a client.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Options {
    /// Timeout for connecting to one endpoint, and for any endpoint to become reachable before a
    /// request is given up unsent; 2 s.
    pub connect_timeout: Duration,
    /// Timeout for the answer to a request, all attempts included; 5 s.
    pub request_timeout: Duration,
    /// Silence after which the connection of a request or a watch is pinged; 6 s. It counts as broken if it stays silent for as long
    /// again, or for 2 s if that is shorter. An etcd closes connections that are pinged more often than every 5 s.
    pub keep_alive_interval: Duration,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            connect_timeout: Duration::from_secs(2),
            request_timeout: Duration::from_secs(5),
            keep_alive_interval: Duration::from_secs(6),
        }
    }
}

impl Options {
    /// Sets [`Options::connect_timeout`].
    pub fn connect_timeout(mut self, timeout: Duration) -> Options {
        self.connect_timeout = timeout;
        self
    }

    /// Sets [`Options::request_timeout`].
    pub fn request_timeout(mut self, timeout: Duration) -> Options {
        self.request_timeout = timeout;
        self
    }

    /// Sets [`Options::keep_alive_interval`].
    pub fn keep_alive_interval(mut self, interval: Duration) -> Options {
        self.keep_alive_interval = interval;
        self
    }
}
