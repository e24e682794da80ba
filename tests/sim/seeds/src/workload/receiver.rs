//! The webhook receiver. It records every request in the journal. The path is the name of the webhook.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::thread;

use crate::record::{Event, Journal};

pub struct Receiver {
    pub url: String,
    status: Arc<AtomicU16>,
}

impl Receiver {
    pub fn start(journal: Journal) -> Receiver {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
        let url = format!("http://{}/", listener.local_addr().expect("it is bound"));
        let status = Arc::new(AtomicU16::new(200));
        let receiver = Receiver { url, status: status.clone() };
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let (journal, status) = (journal.clone(), status.load(Ordering::Relaxed));
                // The sender may be paused or killed in the middle of a request.
                thread::spawn(move || serve(&stream, status, &journal));
            }
        });
        receiver
    }

    pub fn respond_with(&self, status: u16) {
        self.status.store(status, Ordering::Relaxed);
    }
}

fn serve(mut stream: &TcpStream, status: u16, journal: &Journal) -> io::Result<()> {
    let (mut reader, mut body) = (BufReader::new(stream), Vec::new());
    let mut request = String::new();
    reader.read_line(&mut request)?;
    let webhook = request.split(' ').nth(1).unwrap_or_default().trim_start_matches('/').to_owned();
    for header in reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()) {
        if let Some(length) = header.to_lowercase().strip_prefix("content-length: ") {
            body.resize(length.parse().map_err(io::Error::other)?, 0);
        }
    }
    reader.read_exact(&mut body)?;
    journal.add(Event::Delivery { webhook, body: serde_json::from_slice(&body)?, accepted: status == 200 });
    stream.write_all(format!("HTTP/1.1 {status} \r\ncontent-length: 0\r\nconnection: close\r\n\r\n").as_bytes())
}
