//! The proxy in a lab, with the servers of the script `tests/lab/ingress`.

use std::path::Path;
use std::process::Stdio;

use anyhow::{Context as _, ensure};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::{Child, Command};

use super::web_site::NETWORK;
use super::{Lab, LabSpec, SOON, command_output};
use crate::cluster::wait_for;

/// The address of the proxy in the local network.
pub const ADDRESS: &str = "10.99.1.100";
/// Its IPv6 address.
pub const ADDRESS6: &str = "fd99::1:100";
/// The address of the router in the internet.
pub const PUBLIC: &str = "8.8.8.1";
/// The address of the VPS, in a lab with `--outside`.
pub const VPS: &str = "8.8.8.9";
/// The program that the image of the proxy contains.
pub const TRAEFIK: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/proxy/bin/traefik");

/// A lab with a proxy.
pub struct ProxyLab {
    /// The lab.
    pub lab: Lab,
    /// The options of `proxy create` for the ACME server.
    acme: String,
}

impl ProxyLab {
    /// Starts a lab with a network, an ACME server and a registry. The router forwards to [`ADDRESS`].
    ///
    /// # Errors
    /// A part does not start.
    pub async fn start(spec: LabSpec) -> anyhow::Result<Self> {
        let mut this = Self { lab: Lab::start(spec).await?, acme: String::new() };
        this.lab.apply(NETWORK).await?;
        this.acme = this.script(&["up"]).await?;
        this.script(&["forward", ADDRESS]).await?;
        Ok(this)
    }

    /// Runs a command of the script.
    ///
    /// # Errors
    /// It fails.
    pub async fn script(&self, arguments: &[&str]) -> anyhow::Result<String> {
        let mut command = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("lab/ingress"));
        command.args(["--name", &self.lab.name]).args(arguments).stdin(Stdio::null());
        Ok(command_output(command.output().await?).into_stdout()?.trim().to_owned())
    }

    /// Runs `scrapctl` with words that are separated by spaces.
    ///
    /// # Errors
    /// It fails.
    pub async fn ctl(&self, words: &str) -> anyhow::Result<String> {
        self.lab.ctl(&words.split_whitespace().collect::<Vec<_>>()).await
    }

    /// Runs `proxy create` for the domain `home.test`, with further options.
    ///
    /// # Errors
    /// It fails.
    pub async fn create(&self, options: &str) -> anyhow::Result<String> {
        let acme = &self.acme;
        self.ctl(&format!(
            "proxy create --domain home.test --ip {ADDRESS} --ip {ADDRESS6} {acme} {options}"
        ))
        .await
    }

    /// Does the same with a tunnel to this endpoint, and points all names to the VPS. Sets it up when the proxy
    /// already runs, as users do.
    ///
    /// # Errors
    /// A step fails.
    pub async fn create_public(&self, endpoint: &str, options: &str) -> anyhow::Result<()> {
        self.script(&["point", VPS]).await?;
        self.create(&format!("--tunnel {endpoint} --acme-retry-after 4s {options}")).await?;
        let node = self.lab.owner("proxy").await?;
        self.until(&node, &format!("curl -sS -m 2 http://{ADDRESS}/"), "").await?;
        self.script(&["vps", "proxy"]).await.map(drop)
    }

    /// Returns the file with the root of all certificates.
    #[must_use]
    pub fn root(&self) -> String {
        self.lab.dir.join("ingress/root.pem").display().to_string()
    }

    /// Returns the command that requests a URL from an address, and verifies the certificate.
    #[must_use]
    pub fn curl(&self, address: &str, url: &str) -> String {
        format!("curl -sS -m 10 --cacert {} --connect-to ::{address}: {url}", self.root())
    }

    /// Repeats a shell command on a machine until it succeeds with this text in its output, and returns the output.
    ///
    /// # Errors
    /// This takes too long. The error contains the last output.
    pub async fn until(&self, machine: &str, command: &str, text: &str) -> anyhow::Result<String> {
        let mut last = String::new();
        let found = wait_for(SOON, &format!("`{command}` prints `{text}`"), async || {
            let output = self.lab.exec(machine, &["sh", "-ec", command]).await?;
            last = output.combined();
            Ok((output.status.success() && last.contains(text)).then(|| last.clone()))
        })
        .await;
        if found.is_err() {
            last += &self.lab.try_ctl(&["logs", "proxy"]).await?.combined();
        }
        found.with_context(|| format!("last output:\n{last}"))
    }

    /// Waits until a name answers the client with a verified certificate, and returns the serial number of it.
    ///
    /// # Errors
    /// This takes too long.
    pub async fn serial(&self, host: &str) -> anyhow::Result<String> {
        let curl = self.curl(ADDRESS, &format!("-f -w '%{{certs}}' https://{host}/"));
        let output = self.until("client", &curl, "Serial Number").await?;
        Ok(output
            .lines()
            .find(|line| line.starts_with("Serial Number"))
            .unwrap_or_default()
            .to_owned())
    }

    /// Opens a WebSocket to the image `echo` under this name.
    ///
    /// # Errors
    /// The certificate is not trusted, or the upgrade fails.
    pub async fn web_socket(&self, host: &str) -> anyhow::Result<WebSocket> {
        let to = format!(
            "OPENSSL:{ADDRESS}:443,snihost={host},commonname={host},cafile={}",
            self.root()
        );
        let mut command = Command::new("socat");
        command.args(["-", &to]).stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut socket = WebSocket(command.spawn()?);
        let upgrade = format!(
            "GET / HTTP/1.1\r\nHost: {host}\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\r\n"
        );
        let head = socket.exchange(&upgrade, "\r\n\r\n").await?;
        ensure!(head.starts_with("HTTP/1.1 101"), "{head}");
        socket.ping().await?;
        Ok(socket)
    }
}

/// An upgraded connection to a server that returns all bytes.
pub struct WebSocket(Child);

impl WebSocket {
    /// Sends a text and waits for it.
    ///
    /// # Errors
    /// The connection has ended.
    pub async fn ping(&mut self) -> anyhow::Result<()> {
        self.exchange("ping\n", "ping\n").await.map(drop)
    }

    async fn exchange(&mut self, text: &str, end: &str) -> anyhow::Result<String> {
        let (input, output) =
            self.0.stdin.as_mut().zip(self.0.stdout.as_mut()).context("no pipes")?;
        input.write_all(text.as_bytes()).await?;
        let mut received = String::new();
        while !received.ends_with(end) {
            received.push(tokio::time::timeout(SOON, output.read_u8()).await??.into());
        }
        Ok(received)
    }
}
