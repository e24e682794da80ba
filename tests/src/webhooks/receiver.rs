//! A webhook receiver on a loopback port, which records the requests that it accepts.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::hmac;
use serde_json::Value;

use crate::patience::{eventually, seconds};

/// The secret part of every receiver's URL.
pub const TOKEN: &str = "url-token-5f1c9e";

#[derive(Clone, Debug)]
pub struct Request {
    pub headers: BTreeMap<String, String>,
    pub text: String,
    pub body: Value,
}

impl Request {
    /// Verifies as the Standard Webhooks specification describes.
    pub fn is_signed_with(&self, secret: &str) -> bool {
        let key = STANDARD.decode(secret.trim().strip_prefix("whsec_").unwrap()).unwrap();
        let content = format!("{}.{}.{}", self.headers["webhook-id"], self.headers["webhook-timestamp"], self.text);
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), content.as_bytes());
        self.headers["webhook-signature"].split(' ').any(|found| found == format!("v1,{}", STANDARD.encode(tag)))
    }
}

pub enum Reply {
    Status(u16),
    /// A status with a body.
    Text(u16, &'static str),
    /// Keeps the connection open without responding.
    Hang,
    Close,
}

pub struct Receiver {
    pub url: String,
    accepted: Arc<Mutex<Vec<Request>>>,
}

impl Receiver {
    pub fn accepting() -> Receiver {
        Receiver::start(|_| Reply::Status(204))
    }

    pub fn start(reply: impl Fn(&Request) -> Reply + Send + Sync + 'static) -> Receiver {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}/{TOKEN}", listener.local_addr().unwrap());
        let (accepted, reply) = (Arc::new(Mutex::new(Vec::new())), Arc::new(reply));
        let receiver = Receiver { url, accepted: accepted.clone() };
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let (accepted, reply) = (accepted.clone(), reply.clone());
                std::thread::spawn(move || serve(&stream, &*reply, &accepted));
            }
        });
        receiver
    }

    pub fn accepted(&self) -> Vec<Request> {
        self.accepted.lock().unwrap().clone()
    }

    /// Waits for an event of this type whose `data` has this value in `field`.
    #[track_caller]
    pub fn wait_for(&self, event: &str, field: &str, value: &str) -> Request {
        self.wait(|body| body["type"] == event && body["data"][field] == value)
    }

    #[track_caller]
    pub fn wait(&self, matches: impl Fn(&Value) -> bool) -> Request {
        eventually(seconds(180), || {
            let all = self.accepted();
            let found = all.iter().find(|request| matches(&request.body)).cloned();
            found.ok_or_else(|| all.iter().map(|request| format!("\n{}", request.text)).collect())
        })
    }
}

fn serve(mut stream: &TcpStream, reply: &dyn Fn(&Request) -> Reply, accepted: &Mutex<Vec<Request>>) -> Option<()> {
    let mut reader = BufReader::new(stream);
    let lines = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty());
    let headers: BTreeMap<String, String> = lines
        .filter_map(|line| line.split_once(": ").map(|(name, value)| (name.to_lowercase(), value.into())))
        .collect();
    let mut bytes = vec![0; headers.get("content-length")?.parse().ok()?];
    reader.read_exact(&mut bytes).ok()?;
    let request = Request { headers, body: serde_json::from_slice(&bytes).ok()?, text: String::from_utf8(bytes).ok()? };
    let (code, text) = match reply(&request) {
        Reply::Status(code) => (code, ""),
        Reply::Text(code, text) => (code, text),
        Reply::Hang => return reader.read(&mut [0]).ok().map(drop),
        Reply::Close => return None,
    };
    accepted.lock().unwrap().extend((code < 300).then_some(request));
    let headers = format!("location: /moved\r\ncontent-length: {}\r\nconnection: close", text.len());
    stream.write_all(format!("HTTP/1.1 {code} Status\r\n{headers}\r\n\r\n{text}").as_bytes()).ok()
}
