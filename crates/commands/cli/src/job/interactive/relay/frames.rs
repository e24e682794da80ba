//! The frames on the relay's stdin and stdout: a kind, a session and a length, in little-endian order, and then the data.

use std::io;
use std::os::fd::AsFd;

use exit_code::Failure;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::unix::pipe;
use tokio::sync::Mutex;

const DATA_BYTES_MAX: u32 = 4 << 20;
const READ_BYTES: usize = 64 << 10;

/// The kinds of frames on stdout. `python/raftsman/_relay.py` has the same numbers.
#[derive(Clone, Copy)]
pub enum Report {
    /// The command's output.
    Data = 0,
    /// A session has begun. JSON with `index` and `pod`.
    Opened = 1,
    /// It has ended. Another follows if the container still runs.
    Closed = 2,
    /// The container no longer runs. JSON with `index`, `pod`, `cause` and `message`.
    Gone = 3,
    /// So many more bytes of input have been sent, as a JSON number.
    Sent = 4,
    /// Why a session could not be opened or has failed, as text.
    Problem = 5,
}

const INPUT: u8 = 0;
const END: u8 = 1;

#[derive(Debug, PartialEq, Eq)]
pub struct Request {
    pub session: u32,
    pub data: Vec<u8>,
}

pub fn stdin() -> Result<impl AsyncRead + Unpin, Failure> {
    let pipe = io::stdin().as_fd().try_clone_to_owned().and_then(pipe::Receiver::from_owned_fd);
    Ok(BufReader::with_capacity(READ_BYTES, pipe.map_err(|error| not_a_pipe("stdin", &error))?))
}

/// `None`: the caller has asked the relay to end, or is gone.
pub async fn read(from: &mut (impl AsyncRead + Unpin)) -> Result<Option<Request>, Failure> {
    let frame = async {
        let kind = from.read_u8().await?;
        let session = from.read_u32_le().await?;
        let length = from.read_u32_le().await?;
        match kind {
            END => Ok(None),
            INPUT if length <= DATA_BYTES_MAX => {
                let mut data = vec![0; length as usize];
                from.read_exact(&mut data).await?;
                Ok(Some(Request { session, data }))
            }
            _ => Err(io::Error::other(format!("a frame has kind {kind} and {length} bytes"))),
        }
    };
    match frame.await {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
        frame => frame.map_err(|error| {
            Failure::Usage(format!("invalid input: {error}; use the Python package of this executable's version"))
        }),
    }
}

/// Stdout, shared by all sessions.
pub struct Reports(Mutex<pipe::Sender>);

impl Reports {
    pub fn open() -> Result<Reports, Failure> {
        let pipe = io::stdout().as_fd().try_clone_to_owned().and_then(pipe::Sender::from_owned_fd);
        Ok(Reports(Mutex::new(pipe.map_err(|error| not_a_pipe("stdout", &error))?)))
    }

    /// Not cancel-safe, because half a frame would corrupt the stream.
    pub async fn send(&self, kind: Report, session: u32, data: &[u8]) -> Result<(), Failure> {
        let length = u32::try_from(data.len()).map_err(Failure::failed)?;
        let frame = [&[kind as u8][..], &session.to_le_bytes(), &length.to_le_bytes(), data].concat();
        self.0.lock().await.write_all(&frame).await.map_err(Failure::failed)
    }
}

fn not_a_pipe(name: &str, error: &io::Error) -> Failure {
    Failure::Usage(format!(
        "{name} must be a pipe ({error}); this command serves the Python executor, so use `job exec`"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_whole_frame_of_a_known_kind_and_size_is_input() {
        let whole = [INPUT, 7, 0, 0, 0, 2, 0, 0, 0, b'h', b'i'];
        assert_eq!(read(&mut &whole[..]).await.unwrap(), Some(Request { session: 7, data: b"hi".to_vec() }));
        for length in 0..whole.len() {
            assert_eq!(read(&mut &whole[..length]).await.unwrap(), None);
        }
        assert_eq!(read(&mut &[END, 0, 0, 0, 0, 0, 0, 0, 0, INPUT][..]).await.unwrap(), None);
        for invalid in [[9, 0, 0, 0, 0, 0, 0, 0, 0], [INPUT, 0, 0, 0, 0, 0, 0, 0, 1]] {
            assert!(matches!(read(&mut &invalid[..]).await, Err(Failure::Usage(_))));
        }
    }
}
