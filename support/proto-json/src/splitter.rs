//! Splits a request body into JSON objects as it arrives, without parsing them.

/// Bytes that are skipped between objects: whitespace, and those of a byte order mark.
const SKIPPED: &[u8] = b" \t\r\n\xef\xbb\xbf";

/// The bytes of a body that were not yet taken as objects.
#[derive(Debug, Default)]
pub struct Splitter {
    buffer: Vec<u8>,
    /// The offset in `buffer` at which the next object starts.
    start: usize,
    /// The offset in `buffer` of the first byte that was not scanned.
    scanned: usize,
    /// Objects and arrays that are open at that offset.
    depth: usize,
    is_in_string: bool,
    bytes_max: usize,
}

/// The reason why a body cannot be split. Its remaining bytes are useless.
#[derive(Debug, PartialEq, Eq)]
pub enum SplitError {
    /// A value does not start with `{`.
    NotAnObject,
    /// An object is nested more than [`Splitter::DEPTH_MAX`] levels deep.
    TooDeep,
    /// An object has too many bytes.
    TooLarge,
}

impl Splitter {
    /// The maximum nesting of objects and arrays, which is also that of the parser.
    pub const DEPTH_MAX: usize = 127;

    /// Creates a splitter for objects of at most so many bytes.
    pub fn new(bytes_max: usize) -> Splitter {
        Splitter { bytes_max, ..Splitter::default() }
    }

    /// Appends the next bytes of the body.
    pub fn push(&mut self, bytes: &[u8]) {
        self.buffer.drain(..self.start);
        (self.start, self.scanned) = (0, self.scanned - self.start);
        self.buffer.extend_from_slice(bytes);
    }

    /// Allocates the memory for an object of `len` bytes at once, so that the buffer need not grow.
    pub fn reserve(&mut self, len: usize) {
        self.buffer.reserve_exact(len.saturating_sub(self.buffered_bytes()));
    }

    /// Frees the reserved memory, if most of it is unused.
    pub fn unreserve(&mut self) {
        if self.buffer.capacity() > 2 * self.buffer.len() {
            self.buffer.shrink_to_fit();
        }
    }

    /// Returns the number of bytes that were pushed, and neither taken nor skipped.
    pub fn buffered_bytes(&self) -> usize {
        self.buffer.len() - self.start
    }

    /// Takes the next object, if all of it has arrived.
    ///
    /// # Errors
    /// As soon as the bytes so far exceed a limit, or cannot be an object.
    pub fn next_object(&mut self) -> Result<Option<Vec<u8>>, SplitError> {
        let is_complete = self.scan()?;
        if self.scanned - self.start > self.bytes_max {
            return Err(SplitError::TooLarge);
        }
        let object = is_complete.then(|| {
            let start = std::mem::replace(&mut self.start, self.scanned);
            self.buffer[start..self.scanned].to_vec()
        });
        // A stream must not keep the memory of its longest request.
        if self.start >= self.buffered_bytes() {
            self.buffer = self.buffer[self.start..].to_vec();
            (self.start, self.scanned) = (0, self.scanned - self.start);
        }
        Ok(object)
    }

    /// Advances to the end of the next object, and returns false if the buffer ends first.
    fn scan(&mut self) -> Result<bool, SplitError> {
        while let Some(&byte) = self.buffer.get(self.scanned) {
            if self.is_in_string && byte == b'\\' {
                if self.scanned + 1 == self.buffer.len() {
                    break;
                }
                self.scanned += 2;
                continue;
            }
            self.scanned += 1;
            match byte {
                _ if self.is_in_string => self.is_in_string = byte != b'"',
                _ if self.depth == 0 && SKIPPED.contains(&byte) => self.start = self.scanned,
                _ if self.depth == 0 && byte != b'{' => return Err(SplitError::NotAnObject),
                b'"' => self.is_in_string = true,
                b'{' | b'[' if self.depth == Self::DEPTH_MAX => return Err(SplitError::TooDeep),
                b'{' | b'[' => self.depth += 1,
                b'}' | b']' if self.depth == 1 => {
                    self.depth = 0;
                    return Ok(true);
                }
                b'}' | b']' => self.depth -= 1,
                _ => {}
            }
        }
        Ok(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(body: &str, piece_bytes: usize) -> Result<Vec<String>, SplitError> {
        let (mut splitter, mut objects) = (Splitter::new(300), Vec::new());
        for piece in body.as_bytes().chunks(piece_bytes) {
            splitter.push(piece);
            while let Some(object) = splitter.next_object()? {
                objects.push(String::from_utf8(object).unwrap());
            }
        }
        Ok(objects)
    }

    #[test]
    fn objects_are_found_wherever_the_pieces_end() {
        let objects = ["{}", r#"{"a}":["\"}",{"b":"\\"}]}"#, "{\n}"];
        let body = format!("\u{feff}{}{} \r\n{}{{\"open\":", objects[0], objects[1], objects[2]);
        for piece_bytes in 1..=body.len() {
            assert_eq!(split(&body, piece_bytes).unwrap(), objects);
        }
    }

    #[test]
    fn beginning_of_an_object_does_not_keep_the_memory_of_the_last_one() {
        let mut splitter = Splitter::new(100_000);
        splitter.push(format!("{{{}}}{{", " ".repeat(90_000)).as_bytes());
        assert!(splitter.next_object().unwrap().is_some());
        assert!(splitter.buffered_bytes() == 1 && splitter.buffer.capacity() < 100);
    }

    #[test]
    fn reserved_buffer_does_not_grow_and_is_freed_on_request() {
        let mut splitter = Splitter::new(100_000);
        splitter.push(b"{");
        splitter.reserve(70_001);
        splitter.unreserve();
        assert!(splitter.buffer.capacity() < 100);
        splitter.reserve(70_001);
        (0..70).for_each(|_| splitter.push(&[b' '; 1000]));
        assert_eq!(splitter.buffer.capacity(), 70_001);
    }

    #[test]
    fn limits_apply_to_each_object_before_it_ends() {
        assert_eq!(split(&"{\"a\":1,\"b\":2}   ".repeat(500), 7).unwrap().len(), 500);
        for (body, error) in [
            ("null".to_owned(), SplitError::NotAnObject),
            ("{}}".to_owned(), SplitError::NotAnObject),
            (format!("{{\"a\":{}", "[".repeat(127)), SplitError::TooDeep),
            (format!("{{\"a\":\"{}", "x".repeat(300)), SplitError::TooLarge),
        ] {
            assert_eq!(split(&body, 50), Err(error), "{body}");
        }
    }
}
