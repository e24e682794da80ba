//! Reads stdin on a thread. A pending read of tokio's stdin would delay the exit until the next input.

use std::io::{ErrorKind, Read, stdin};

use exit_code::Failure;
use tokio::sync::mpsc;

const PIECE_BYTES: usize = 64 << 10;
const PIECES: usize = 4;

pub struct Stdin(mpsc::Receiver<std::io::Result<Vec<u8>>>);

impl Stdin {
    pub fn start() -> Result<Stdin, Failure> {
        let (sender, pieces) = mpsc::channel(PIECES);
        let read_all = move || {
            let mut buffer = vec![0; PIECE_BYTES];
            loop {
                let piece = match stdin().read(&mut buffer) {
                    Ok(0) => return,
                    Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                    read => read.map(|length| buffer[..length].to_vec()),
                };
                let has_failed = piece.is_err();
                if sender.blocking_send(piece).is_err() || has_failed {
                    return;
                }
            }
        };
        threads::start("stdin", read_all).map_err(Failure::failed)?;
        Ok(Stdin(pieces))
    }

    /// `None` at the end of the input. Cancel-safe.
    pub async fn next(&mut self) -> Result<Option<Vec<u8>>, Failure> {
        self.0.recv().await.transpose().map_err(|error| Failure::Failed(format!("cannot read stdin: {error}")))
    }
}
