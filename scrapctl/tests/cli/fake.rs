//! A fake node that returns configured responses or fails. Uses a real socket with TLS and sends one response per
//! connection.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use serde_json::Value;

use crate::tls_proxy;

/// A received request.
#[derive(Debug, Clone)]
pub(crate) struct ReceivedRequest {
    pub(crate) line: String,
    pub(crate) headers: BTreeMap<String, String>,
    pub(crate) body: String,
}

/// The reaction of the node to a request.
pub(crate) enum Reaction {
    /// Sends a JSON response.
    Json(u16, Value),
    /// Sends a response with these headers.
    With(u16, Vec<(&'static str, String)>, String),
    /// Reads the request and closes the connection without a response.
    Drop,
    /// Closes the connection before the whole body is sent.
    Cut(String),
    /// Sends nothing until the client gives up.
    Silence,
    /// Sends these bytes as a body. With `stay`, keeps the connection open until the client closes it.
    Stream { kind: &'static str, bytes: Vec<u8>, stay: bool },
    /// Returns each piece of the request body as a frame as soon as it arrives, then an exit status.
    Echo(i32),
}

/// A running fake node. Its thread ends with the test process.
pub(crate) struct FakeNode {
    pub(crate) address: String,
    seen: Arc<Mutex<Vec<ReceivedRequest>>>,
}

impl FakeNode {
    /// Starts a node that calls `act` with each request and the number of earlier requests with the same request line.
    pub(crate) fn start(
        act: impl Fn(&ReceivedRequest, usize) -> Reaction + Send + Sync + 'static,
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = tls_proxy::start_tls_proxy(listener.local_addr().unwrap());
        let seen: Arc<Mutex<Vec<ReceivedRequest>>> = Arc::default();
        let (log, act) = (seen.clone(), Arc::new(act));
        thread::spawn(move || {
            for stream in listener.incoming() {
                let (log, act) = (log.clone(), act.clone());
                thread::spawn(move || {
                    // Ignored: in some tests the client closes the connection.
                    drop(serve(stream.unwrap(), &log, &*act));
                });
            }
        });
        Self { address, seen }
    }

    /// Returns the received requests, except those for the list of nodes.
    pub(crate) fn seen(&self) -> Vec<ReceivedRequest> {
        let seen = self.seen.lock().unwrap();
        seen.iter().filter(|it| !it.line.starts_with("GET /v1/nodes")).cloned().collect()
    }

    /// Returns the request lines.
    pub(crate) fn lines(&self) -> Vec<String> {
        self.seen().into_iter().map(|seen| seen.line).collect()
    }
}

/// Returns an address on which no process listens.
pub(crate) fn unused_address() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.local_addr().unwrap().to_string()
}

fn serve(
    mut stream: TcpStream,
    log: &Mutex<Vec<ReceivedRequest>>,
    act: &dyn Fn(&ReceivedRequest, usize) -> Reaction,
) -> std::io::Result<()> {
    let mut reader = BufReader::new(stream.try_clone()?);
    let mut line = String::new();
    // On a busy machine, the client can give up a connection before it has sent anything.
    if reader.read_line(&mut line)? == 0 {
        return Ok(());
    }
    let mut headers = BTreeMap::new();
    loop {
        let mut header = String::new();
        reader.read_line(&mut header)?;
        let Some((name, value)) = header.trim_end().split_once(": ") else { break };
        headers.insert(name.to_lowercase(), value.to_owned());
    }
    let length = headers.get("content-length").map_or(0, |length| length.parse().unwrap());
    let mut body = vec![0; length];
    reader.read_exact(&mut body)?;
    if headers.get("transfer-encoding").is_some_and(|it| it == "chunked") {
        body = chunk(&mut reader)?.unwrap_or_default();
    }
    let line = line.split(" HTTP").next().unwrap_or_default().to_owned();
    let seen = ReceivedRequest { line, headers, body: String::from_utf8_lossy(&body).into_owned() };
    let before = {
        let mut log = log.lock().unwrap();
        let same = log.iter().filter(|it| it.line == seen.line).count();
        log.push(seen.clone());
        same
    };
    match act(&seen, before) {
        Reaction::Json(status, value) => answer(&mut stream, status, &[], &value.to_string()),
        Reaction::With(status, headers, body) => answer(&mut stream, status, &headers, &body),
        Reaction::Drop => Ok(()),
        Reaction::Cut(body) => {
            let length = body.len() + 100;
            write!(stream, "HTTP/1.1 200 OK\r\ncontent-length: {length}\r\n\r\n{body}")
        }
        Reaction::Silence => wait_for_the_end(&mut reader),
        Reaction::Stream { kind, bytes, stay } => {
            write!(stream, "HTTP/1.1 200 OK\r\ncontent-type: {kind}\r\nconnection: close\r\n\r\n")?;
            stream.write_all(&bytes)?;
            if !stay {
                // Closing a socket with unread input resets the connection, and the client would lose the response.
                stream.shutdown(Shutdown::Write)?;
            }
            wait_for_the_end(&mut reader)
        }
        Reaction::Echo(status) => {
            write!(stream, "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n")?;
            frame(&mut stream, 2, b"began\n")?;
            while let Some(piece) = chunk(&mut reader)? {
                frame(&mut stream, 1, &piece)?;
            }
            frame(&mut stream, 3, format!("{{\"status\":{status}}}").as_bytes())
        }
    }
}

fn wait_for_the_end(reader: &mut BufReader<TcpStream>) -> std::io::Result<()> {
    let mut rest = [0; 64];
    while reader.read(&mut rest)? > 0 {}
    Ok(())
}

fn frame(stream: &mut TcpStream, kind: u8, payload: &[u8]) -> std::io::Result<()> {
    let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
    stream.write_all(&[&[kind][..], &length, payload].concat())
}

/// Reads the next piece of a chunked body. Returns `None` at the end.
fn chunk(reader: &mut BufReader<TcpStream>) -> std::io::Result<Option<Vec<u8>>> {
    let mut size = String::new();
    reader.read_line(&mut size)?;
    let size = usize::from_str_radix(size.trim(), 16).unwrap_or(0);
    let mut piece = vec![0; size + 2];
    reader.read_exact(&mut piece)?;
    piece.truncate(size);
    Ok((size > 0).then_some(piece))
}

fn answer(
    stream: &mut TcpStream,
    status: u16,
    headers: &[(&str, String)],
    body: &str,
) -> std::io::Result<()> {
    let kind = if status < 400 { "application/json" } else { "application/problem+json" };
    write!(stream, "HTTP/1.1 {status} X\r\ncontent-type: {kind}\r\nconnection: close\r\n")?;
    for (name, value) in headers {
        write!(stream, "{name}: {value}\r\n")?;
    }
    write!(stream, "content-length: {}\r\n\r\n{body}", body.len())
}
