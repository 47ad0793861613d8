//! Service that runs as a grain in the chaos tests of `scrap-chaos`. It writes every entry with its node, epoch and
//! time to its data before it acknowledges the entry. It also records all the time that it runs, so that two instances
//! at once are visible.
//!
//! Environment: `PORT`. `TRACE` is a folder outside of its data for the first and the last time at which an instance
//! ran. `MOMENT` is the number of milliseconds between two updates. With `QUIET`, the updates go to the trace only, and
//! the data changes only when a client writes.
#![forbid(unsafe_code)]

use std::fs::{File, OpenOptions};
use std::io::{BufRead as _, BufReader, Read as _, Seek as _, SeekFrom, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use anyhow::Context as _;
use scrap_host::os::clock;

/// Number of updates of the trace for each update of the data.
const UPDATES_PER_HEARTBEAT: u32 = 10;
/// Longest time to wait for a client when reading or writing.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(2);

struct LedgerServer {
    node: String,
    epoch: String,
    path: PathBuf,
    file: Mutex<File>,
}

impl LedgerServer {
    /// Opens the data. Removes an incomplete last line, which was never acknowledged.
    fn open(path: PathBuf, node: String, epoch: String) -> anyhow::Result<Self> {
        let mut options = OpenOptions::new();
        let mut file = options.read(true).write(true).create(true).truncate(false).open(&path)?;
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;
        let complete_length =
            bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1);
        file.set_len(u64::try_from(complete_length)?)?;
        file.seek(SeekFrom::End(0))?;
        Ok(Self { node, epoch, path, file: Mutex::new(file) })
    }

    /// Appends a line. With `sync` it is on disk when the function returns.
    fn add(&self, kind: &str, sync: bool) -> anyhow::Result<String> {
        let mut file = self.file.lock().unwrap_or_else(PoisonError::into_inner);
        let line = format!("{kind} {} {} {}\n", self.node, self.epoch, clock::boot_time().0);
        // A failed write can leave a part of a line, which must not become the beginning of the next one.
        let start = file.seek(SeekFrom::End(0))?;
        let mut write = || {
            file.write_all(line.as_bytes())?;
            if sync { file.sync_data() } else { Ok(()) }
        };
        if let Err(error) = write() {
            file.set_len(start)?;
            return Err(error.into());
        }
        Ok(line)
    }

    /// Answers one request: the node and the epoch, all data, or the acknowledgement of an entry.
    fn handle_connection(&self, stream: TcpStream) -> anyhow::Result<()> {
        stream.set_read_timeout(Some(CLIENT_TIMEOUT))?;
        stream.set_write_timeout(Some(CLIENT_TIMEOUT))?;
        let mut reader = BufReader::new(stream);
        let mut request = String::new();
        reader.read_line(&mut request)?;
        let mut header = String::new();
        while reader.read_line(&mut header)? > 2 {
            header.clear();
        }
        let mut words = request.split(' ');
        let (status, body) = match (words.next(), words.next()) {
            (Some("GET"), Some("/all")) => ("200 OK", std::fs::read_to_string(&self.path)?),
            (Some("GET"), Some("/")) => ("200 OK", format!("{} {}\n", self.node, self.epoch)),
            (Some("POST"), Some(path)) => match path.strip_prefix("/write/").map(str::parse::<u64>)
            {
                Some(Ok(serial)) => match self.add(&format!("w {serial}"), true) {
                    Ok(line) => ("201 Created", line),
                    Err(error) => ("500 Internal Server Error", format!("{error:#}\n")),
                },
                Some(Err(_)) | None => ("404 Not Found", String::new()),
            },
            (_, _) => ("404 Not Found", String::new()),
        };
        let head = format!(
            "HTTP/1.1 {status}\r\ncontent-length: {}\r\nconnection: close\r\n\r\n",
            body.len()
        );
        let mut stream = reader.into_inner();
        stream.write_all(head.as_bytes())?;
        stream.write_all(body.as_bytes())?;
        Ok(())
    }
}

/// Records regularly that this instance runs: in the trace at every update, in the data at every tenth one. Returns an
/// error if the trace cannot be written, because without it two instances at once would not be visible.
fn record_heartbeats(
    ledger: &LedgerServer,
    trace: &File,
    moment_ms: u64,
    quiet: bool,
) -> anyhow::Result<()> {
    let first = clock::boot_time().0;
    for moment in 0_u32.. {
        let line = format!("{first:>20} {:>20}\n", clock::boot_time().0);
        trace.write_all_at(line.as_bytes(), 0)?;
        if !quiet && moment.is_multiple_of(UPDATES_PER_HEARTBEAT) {
            // If the disk is full, the clients that write entries get the error.
            let _ = ledger.add("b", false);
        }
        thread::sleep(Duration::from_millis(moment_ms));
    }
    Ok(())
}

/// Opens the data and the trace, and serves clients until the process is killed.
fn serve() -> anyhow::Result<()> {
    let setting = |name: &str| std::env::var(name).with_context(|| format!("{name} is missing"));
    let (grain, node, epoch) =
        (setting("SCRAP_GRAIN")?, setting("SCRAP_NODE")?, setting("SCRAP_EPOCH")?);
    let name = format!("{grain}.{node}.{epoch}.{}", clock::boot_time().0);
    let trace = File::create_new(PathBuf::from(setting("TRACE")?).join(name))?;
    let data = PathBuf::from(setting("SCRAP_DATA")?).join("ledger");
    let ledger = Arc::new(LedgerServer::open(data, node, epoch)?);
    let moment_ms = setting("MOMENT")?.parse()?;
    let quiet = std::env::var_os("QUIET").is_some();
    let living = Arc::clone(&ledger);
    thread::spawn(move || {
        if record_heartbeats(&living, &trace, moment_ms, quiet).is_err() {
            std::process::exit(1);
        }
    });
    let listener = TcpListener::bind(("0.0.0.0", setting("PORT")?.parse()?))?;
    for stream in listener.incoming() {
        let (stream, ledger) = (stream?, Arc::clone(&ledger));
        thread::spawn(move || {
            // A client that disconnects is not an error of this service.
            let _ = ledger.handle_connection(stream);
        });
    }
    Ok(())
}

fn main() -> ExitCode {
    match serve() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            // Ignored, because the log may have no reader.
            let _ = writeln!(std::io::stderr(), "error: {error:#}");
            ExitCode::FAILURE
        }
    }
}
