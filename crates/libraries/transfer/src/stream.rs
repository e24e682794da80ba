//! An archive that exists only as a stream, which its producer can repeat: once to hash it, and again to send it.

use std::io;
use std::ops::Range;

use tokio::io::{AsyncRead, AsyncReadExt, BufReader};

const SKIP_BUFFER_BYTES: usize = 256 << 10;

pub type Reader = Box<dyn AsyncRead + Send + Unpin>;
pub(crate) type Reopen = Box<dyn Fn() -> io::Result<Reader> + Send + Sync>;

/// One pass over a stream. It opens the stream at the first read.
#[derive(Default)]
pub(crate) struct Cursor {
    reader: Option<Reader>,
    offset: u64,
}

impl Cursor {
    /// Ranges must ascend.
    pub async fn read(&mut self, reopen: &Reopen, range: Range<u64>) -> io::Result<Vec<u8>> {
        let reader = match &mut self.reader {
            Some(reader) => reader,
            closed => closed.insert(reopen()?),
        };
        let mut skipped = BufReader::with_capacity(SKIP_BUFFER_BYTES, (&mut *reader).take(range.start - self.offset));
        tokio::io::copy_buf(&mut skipped, &mut tokio::io::sink()).await?;
        let mut data = vec![0; (range.end - range.start) as usize];
        reader.read_exact(&mut data).await?;
        self.offset = range.end;
        Ok(data)
    }
}
