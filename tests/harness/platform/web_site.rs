//! A web site with numbered pages, which platform tests run as a grain from a template. The tests write and read its
//! pages as a client on the same network, which uses only the address of the grain.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::Context;
use reqwest::Client;
use serde::Deserialize;

/// Network with the addresses of test grains.
pub const NETWORK: &str = "\
apiVersion: scrap/v1
kind: Network
metadata: {name: lan}
spec:
  v4: 10.99.1.0/24
  v6: fd99::1:0/112
";

/// Returns a policy that replicates every second and fails over without a delay.
#[must_use]
pub fn policy(copies: u32) -> String {
    format!(
        "apiVersion: scrap/v1\nkind: Policy\nmetadata: {{name: test}}\nspec:\n  \
         replicate: {{every: 1s, copies: {copies}, alertAfter: 1h}}\n  \
         failover: {{mode: auto, after: 0s, maxDataLoss: 1h}}\n"
    )
}

/// The web server that serves the pages, and the template that contains it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WebServer {
    /// nginx on Debian.
    Nginx,
    /// The web server of busybox. An acknowledged page is on disk.
    Busybox,
}

impl WebServer {
    /// Returns the disk limit, which covers the system and the pages.
    fn disk(self) -> &'static str {
        match self {
            Self::Nginx => "2GiB",
            Self::Busybox => "128MiB",
        }
    }

    /// Returns the name of the template.
    #[must_use]
    pub fn template(self) -> &'static str {
        match self {
            Self::Nginx => "debian",
            Self::Busybox => "busybox",
        }
    }
}

/// A test web site and its HTTP client.
#[derive(Debug, Clone)]
pub struct WebSite {
    /// Name of the grain.
    pub name: String,
    /// Address of the grain, which is the same on every node.
    pub address: Ipv4Addr,
    kind: WebServer,
    prefer: Option<String>,
    memory: &'static str,
    http: Client,
}

#[derive(Deserialize)]
struct File {
    name: String,
}

impl WebSite {
    /// Creates a web site with the address `10.99.1.<last>`.
    ///
    /// # Errors
    /// The HTTP client cannot be created.
    pub fn new(name: &str, kind: WebServer, last: u8) -> anyhow::Result<Self> {
        // A client waits for half a second, and opens a new connection for every request.
        let http = scrap_wire::plain_client().timeout(Duration::from_millis(500));
        let http = http.pool_max_idle_per_host(0).build()?;
        let address = Ipv4Addr::new(10, 99, 1, last);
        Ok(Self { name: name.to_owned(), address, kind, prefer: None, memory: "64MiB", http })
    }

    /// Sets the node that it prefers.
    #[must_use]
    pub fn prefer_node(mut self, node: &str) -> Self {
        self.prefer = Some(node.to_owned());
        self
    }

    /// Returns the manifest of the grain.
    #[must_use]
    pub fn manifest(&self) -> String {
        let placement = match &self.prefer {
            Some(node) => format!("  place: {{prefer: {node}}}\n"),
            None => String::new(),
        };
        format!(
            "apiVersion: scrap/v1\nkind: Grain\nmetadata:\n  name: {name}\n  labels: {{app: book}}\nspec:\n  \
             template: {template}\n  \
             network: {{name: lan, address: {address}}}\n  \
             ingress: [{{port: 80}}]\n  \
             resources: {{cpu: 0.1, memory: {memory}, disk: {disk}}}\n  \
             health:\n    http: {{port: 80, path: /}}\n    every: 200ms\n    grace: 60s\n  \
             protect: test\n  stop: {{timeout: 10s}}\n{placement}",
            name = self.name,
            template = self.kind.template(),
            address = self.address,
            memory = self.memory,
            disk = self.kind.disk(),
        )
    }

    fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.address)
    }

    /// Writes a page, which is acknowledged if this succeeds. The time limit is long enough for a busy disk.
    ///
    /// # Errors
    /// The page was not acknowledged. It can have been written nevertheless.
    pub async fn write(&self, page: u64) -> anyhow::Result<()> {
        self.write_within(page, Duration::from_secs(60)).await
    }

    /// Writes a page with another time limit.
    ///
    /// # Errors
    /// The page was not acknowledged. It can have been written nevertheless.
    pub async fn write_within(&self, page: u64, limit: Duration) -> anyhow::Result<()> {
        let request = match self.kind {
            WebServer::Nginx => self.http.put(self.url(&format!("/book/{page:08}"))),
            WebServer::Busybox => self.http.post(self.url(&format!("/cgi-bin/book?{page:08}"))),
        };
        let request = request.timeout(limit);
        request.body(format!("page {page}\n")).send().await?.error_for_status()?;
        Ok(())
    }

    /// Writes files with this total size. Their content cannot be compressed.
    ///
    /// # Errors
    /// A file is not accepted.
    pub async fn fill(&self, bytes: usize) -> anyhow::Result<()> {
        const PIECE: usize = 16 << 20;
        let mut seed = 0x9e37_79b9_7f4a_7c15_u64;
        let mut remaining = bytes;
        while remaining > 0 {
            let size = remaining.min(PIECE);
            let mut body = Vec::with_capacity(size + 8);
            while body.len() < size {
                seed ^= seed << 13;
                seed ^= seed >> 7;
                seed ^= seed << 17;
                body.extend(seed.to_le_bytes());
            }
            body.truncate(size);
            let name = format!("filler-{remaining}");
            let request = match self.kind {
                WebServer::Nginx => self.http.put(self.url(&format!("/book/{name}"))),
                WebServer::Busybox => self.http.post(self.url(&format!("/cgi-bin/book?{name}"))),
            };
            let request = request.timeout(Duration::from_secs(120)).body(body);
            request
                .send()
                .await?
                .error_for_status()
                .with_context(|| format!("upload failed with {remaining} B left"))?;
            remaining -= size;
        }
        Ok(())
    }

    /// Returns the front page, for clients that poll.
    ///
    /// # Errors
    /// The web site does not answer within half a second.
    pub async fn front_page(&self) -> anyhow::Result<String> {
        self.front_page_within(Duration::from_millis(500)).await
    }

    /// Returns the front page.
    ///
    /// # Errors
    /// The web site does not answer within the limit.
    pub async fn front_page_within(&self, limit: Duration) -> anyhow::Result<String> {
        let response = self.http.get(self.url("/")).timeout(limit).send().await?;
        Ok(response.error_for_status()?.text().await?)
    }

    /// Returns the numbers of all pages.
    ///
    /// # Errors
    /// The web site does not answer.
    pub async fn pages(&self) -> anyhow::Result<BTreeSet<u64>> {
        let path = match self.kind {
            WebServer::Nginx => "/book/",
            WebServer::Busybox => "/cgi-bin/book",
        };
        let request = self.http.get(self.url(path)).timeout(Duration::from_secs(60));
        let text = request.send().await?.error_for_status()?.text().await?;
        let names: Vec<String> = match self.kind {
            WebServer::Nginx => {
                let files: Vec<File> = serde_json::from_str(&text)?;
                files.into_iter().map(|file| file.name).collect()
            }
            WebServer::Busybox => text.lines().map(ToOwned::to_owned).collect(),
        };
        Ok(names.iter().filter_map(|name| name.parse().ok()).collect())
    }
}
