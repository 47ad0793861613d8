//! A grain with Postfix, PostgreSQL and nginx, and clients that store numbers in it as mails and as rows.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::path::PathBuf;

use anyhow::{Context as _, bail, ensure};
use scrap_schema::api::{GrainView, SyncStatus};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

use super::web_site::NETWORK;
use super::{Lab, SOON, template};
use crate::cluster::wait_for;

/// Name of the grain, and of its template.
pub const NAME: &str = "post";
/// Address of the grain.
pub const ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 99, 1, 25);

/// Builds the template, and returns its file.
///
/// # Errors
/// The recipe fails.
pub async fn build() -> anyhow::Result<PathBuf> {
    template::build_with("debian", &["debian", NAME], &["postfix", "postgresql-15"]).await
}

/// Returns the manifest of the grain.
#[must_use]
pub fn manifest(policy: &str) -> String {
    format!(
        "apiVersion: scrap/v1\nkind: Grain\nmetadata: {{name: {NAME}}}\nspec:\n  template: {NAME}\n  \
         network: {{name: lan, address: {ADDRESS}}}\n  ingress: [{{port: 25}}, {{port: 80}}, {{port: 5432}}]\n  \
         resources: {{cpu: 1, memory: 512MiB, disk: 3GiB}}\n  policy: {policy}\n  stop: {{timeout: 10s}}\n  \
         health: {{checks: [{{tcp: {{port: 25}}}}, {{tcp: {{port: 5432}}}}], grace: 2m}}\n"
    )
}

/// Starts the grain with a policy, and creates the table `numbers`.
///
/// # Errors
/// The grain does not start.
pub async fn launch(lab: &Lab, file: &std::path::Path, policy: &str) -> anyhow::Result<()> {
    lab.ctl(&["template", "import", NAME, &file.display().to_string()]).await?;
    lab.apply(&format!("{NETWORK}---\n{}", manifest(policy))).await?;
    lab.wait_for_copies(NAME, 2).await?;
    let create = "create table if not exists numbers (number bigint primary key)";
    wait_for(SOON, "PostgreSQL answers", async || {
        Postgres::connect().await?.query(create).await.map(Some)
    })
    .await?;
    Ok(())
}

/// Returns the node with the synchronous copy of a grain, if that has every acknowledged write.
#[must_use]
pub fn sync_copy(grain: &GrainView) -> Option<String> {
    let sync = grain.status.sync.as_ref().filter(|sync| sync.state == SyncStatus::Active)?;
    sync.copy.as_ref().map(ToString::to_string)
}

async fn connect(port: u16) -> anyhow::Result<BufReader<TcpStream>> {
    let stream = TcpStream::connect((ADDRESS, port)).await?;
    stream.set_nodelay(true)?;
    Ok(BufReader::new(stream))
}

/// A connection to PostgreSQL, which needs no password.
pub struct Postgres(BufReader<TcpStream>);

impl Postgres {
    /// Connects.
    ///
    /// # Errors
    /// The server does not accept the connection.
    pub async fn connect() -> anyhow::Result<Self> {
        let mut client = Self(connect(5432).await?);
        client.request(b"", b"\0\x03\0\0user\0postgres\0\0").await?;
        Ok(client)
    }

    /// Runs a statement in a transaction of its own. Returns the first column of its rows.
    ///
    /// # Errors
    /// The statement fails, or its commit is not acknowledged.
    pub async fn query(&mut self, statement: &str) -> anyhow::Result<Vec<String>> {
        self.request(b"Q", format!("{statement}\0").as_bytes()).await
    }

    async fn request(&mut self, kind: &[u8], body: &[u8]) -> anyhow::Result<Vec<String>> {
        let length = u32::try_from(body.len() + 4)?.to_be_bytes();
        self.0.write_all(&[kind, &length, body].concat()).await?;
        let mut rows = Vec::new();
        loop {
            let kind = self.0.read_u8().await?;
            let mut body = vec![0; usize::try_from(self.0.read_u32().await?)?.saturating_sub(4)];
            self.0.read_exact(&mut body).await?;
            match kind {
                b'Z' => return Ok(rows),
                b'E' => bail!("PostgreSQL: {}", String::from_utf8_lossy(&body).replace('\0', " ")),
                b'D' => rows.push(String::from_utf8(body.get(6..).context("empty row")?.to_vec())?),
                _ => (),
            }
        }
    }
}

/// A connection to Postfix.
pub struct Smtp(BufReader<TcpStream>);

impl Smtp {
    /// Connects.
    ///
    /// # Errors
    /// The server does not accept the connection.
    pub async fn connect() -> anyhow::Result<Self> {
        let mut client = Self(connect(25).await?);
        client.exchange("", "220").await?;
        client.exchange("HELO client.test\r\n", "250").await?;
        Ok(client)
    }

    /// Sends a mail with a number as its subject.
    ///
    /// # Errors
    /// The server has not answered "250".
    pub async fn send(&mut self, number: u64) -> anyhow::Result<()> {
        self.exchange("MAIL FROM:<a@client.test>\r\n", "250").await?;
        self.exchange("RCPT TO:<b@post.test>\r\n", "250").await?;
        self.exchange("DATA\r\n", "354").await?;
        self.exchange(&format!("Subject: number-{number}.\r\n\r\nHello\r\n.\r\n"), "250").await
    }

    async fn exchange(&mut self, text: &str, code: &str) -> anyhow::Result<()> {
        self.0.write_all(text.as_bytes()).await?;
        let mut line = String::new();
        self.0.read_line(&mut line).await?;
        ensure!(line.starts_with(code), "Postfix: {line}");
        Ok(())
    }
}

/// Returns the numbers of the mails that Postfix has.
///
/// # Errors
/// The queue cannot be read.
pub async fn stored_mails(lab: &Lab) -> anyhow::Result<BTreeSet<u64>> {
    // Postfix gives a file this mode when the mail is complete.
    let script = r"find /var/spool/postfix/incoming -type f -perm 700 -exec grep -ahoP 'number-\K\d+(?=\.)' {} +";
    let found =
        lab.ctl(&["exec", NAME, "--", "chpst", "-u", "postfix", "sh", "-c", script]).await?;
    Ok(found.lines().map(str::parse).collect::<Result<_, _>>()?)
}

/// Returns the numbers of the rows that PostgreSQL has.
///
/// # Errors
/// The table cannot be read.
pub async fn stored_rows() -> anyhow::Result<BTreeSet<u64>> {
    let rows = Postgres::connect().await?.query("select number from numbers").await?;
    Ok(rows.iter().map(|row| row.parse()).collect::<Result<_, _>>()?)
}
