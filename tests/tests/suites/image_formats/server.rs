//! A registry on loopback whose responses a test can script, for what a real one cannot be made to do.

use std::collections::HashMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use serde_json::{Value, json};
use sha2::{Digest, Sha256};

#[derive(Clone, Debug)]
pub struct Request {
    pub method: String,
    /// With the query.
    pub path: String,
    pub authorization: String,
    pub body: String,
    /// How many requests had this method and path before.
    pub repeats: usize,
}

pub enum Reply {
    /// The blob or manifest that the path ends with.
    Serve,
    /// A status, header lines and a body.
    With(u16, String, String),
    /// Nothing, until the client hangs up.
    Hang,
}

impl Reply {
    pub fn header(status: u16, header: impl Into<String>) -> Reply {
        Reply::With(status, header.into() + "\r\n", String::new())
    }
}

#[derive(Default)]
struct State {
    /// By digest or tag.
    blobs: HashMap<String, Vec<u8>>,
    requests: Vec<Request>,
    hanging: usize,
}

pub struct Server {
    pub address: String,
    state: Arc<Mutex<State>>,
}

pub fn digest(bytes: &[u8]) -> String {
    format!("sha256:{:x}", Sha256::digest(bytes))
}

impl Server {
    pub fn start(script: impl Fn(&Request) -> Reply + Send + Sync + 'static) -> Server {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = Server { address: listener.local_addr().unwrap().to_string(), state: Arc::default() };
        let (state, script) = (server.state.clone(), Arc::new(script));
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let (state, script) = (state.clone(), script.clone());
                thread::spawn(move || serve(&client, &state, &*script));
            }
        });
        server
    }

    /// Stores a blob and returns its descriptor.
    pub fn put(&self, bytes: &[u8]) -> Value {
        self.state.lock().unwrap().blobs.insert(digest(bytes), bytes.to_vec());
        json!({"digest": digest(bytes), "size": bytes.len()})
    }

    /// The manifest of these layers. `configuration` lacks only them.
    pub fn manifest(&self, tars: &[Vec<u8>], mut configuration: Value) -> Value {
        configuration["rootfs"] = json!({"diff_ids": tars.iter().map(|tar| digest(tar)).collect::<Vec<_>>()});
        let layers: Vec<Value> = tars.iter().map(|tar| self.put(tar)).collect();
        json!({"schemaVersion": 2, "config": self.put(configuration.to_string().as_bytes()), "layers": layers})
    }

    /// Tags a manifest or an index, and returns the image's name.
    pub fn tag(&self, tag: &str, document: &Value) -> String {
        self.state.lock().unwrap().blobs.insert(tag.to_owned(), document.to_string().into_bytes());
        format!("{}/app:{tag}", self.address)
    }

    pub fn push(&self, tag: &str, tars: &[Vec<u8>]) -> String {
        self.tag(tag, &self.manifest(tars, json!({})))
    }

    pub fn requests(&self) -> Vec<Request> {
        self.state.lock().unwrap().requests.clone()
    }

    /// The clients that wait for a [`Reply::Hang`].
    pub fn hanging(&self) -> usize {
        self.state.lock().unwrap().hanging
    }
}

/// One request per connection. A client that hangs up is no error.
fn serve(mut client: &TcpStream, state: &Mutex<State>, script: &dyn Fn(&Request) -> Reply) -> Option<()> {
    let mut input = BufReader::new(client);
    let reply = match read_request(&mut input) {
        // Such as a TLS handshake.
        None => Reply::With(400, String::new(), String::new()),
        Some(mut request) => {
            let mut locked = state.lock().unwrap();
            let is_same = |other: &&Request| (&other.method, &other.path) == (&request.method, &request.path);
            request.repeats = locked.requests.iter().filter(is_same).count();
            locked.requests.push(request.clone());
            let blob = locked.blobs.get(request.path.rsplit('/').next()?).cloned();
            drop(locked);
            match (script(&request), blob) {
                (Reply::Serve, Some(blob)) => {
                    client.write_all(head(200, "", blob.len()).as_bytes()).ok()?;
                    return client.write_all(if request.method == "HEAD" { b"" } else { &blob[..] }).ok();
                }
                (reply, _) => reply,
            }
        }
    };
    match reply {
        Reply::Serve => client.write_all(head(404, "", 0).as_bytes()).ok(),
        Reply::With(status, headers, body) => {
            client.write_all((head(status, &headers, body.len()) + &body).as_bytes()).ok()
        }
        Reply::Hang => {
            state.lock().unwrap().hanging += 1;
            let _closed = input.read_to_end(&mut Vec::new());
            state.lock().unwrap().hanging -= 1;
            None
        }
    }
}

fn head(status: u16, headers: &str, length: usize) -> String {
    format!("HTTP/1.1 {status} Scripted\r\n{headers}Content-Length: {length}\r\nConnection: close\r\n\r\n")
}

fn read_request(input: &mut impl BufRead) -> Option<Request> {
    input.fill_buf().ok()?.first().filter(|byte| byte.is_ascii_uppercase())?;
    let lines: Vec<String> = input.lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let header = |name: &str| lines.iter().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
    let mut body = String::new();
    input
        .take(header("content-length").map_or(Some(0), |length| length.parse().ok())?)
        .read_to_string(&mut body)
        .ok()?;
    let mut words = lines.first()?.split(' ').map(str::to_owned);
    let authorization = header("authorization").unwrap_or_default().to_owned();
    Some(Request { method: words.next()?, path: words.next()?, authorization, body, repeats: 0 })
}
