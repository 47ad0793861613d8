//! Arguments of the `proxy` commands.

use std::net::{IpAddr, SocketAddr};

use clap::{Args, Subcommand};
use scrap_schema::id::Name;
use scrap_schema::spec::{Cidr, Endpoint, HostName};
use scrap_schema::unit::Span;

use super::WaitArgs;
use crate::cmd::names;
use crate::complete;

/// The `proxy` commands.
#[derive(Debug, Subcommand)]
pub(crate) enum ProxyCommand {
    /// Create the proxy, Traefik as a grain; if it exists, give it these settings
    Create(Box<ProxyCreateArgs>),
    /// Show the address for the router, and the lines for the local name server
    #[command(alias = "show")]
    Info,
}

/// Arguments of `proxy create`.
#[derive(Debug, Args)]
#[command(
    after_help = "Unless you name another server, the proxy accepts the terms of Let's Encrypt for you."
)]
pub(crate) struct ProxyCreateArgs {
    /// Domain of your names, best a subdomain only for them; may be repeated
    #[arg(long, required = true, value_name = "DOMAIN")]
    pub(crate) domain: Vec<HostName>,
    /// Contact address for the certificate authority
    #[arg(long, value_name = "ADDRESS", conflicts_with = "no_acme")]
    pub(crate) email: Option<String>,
    /// Get wildcard certificates by DNS-01 from this provider, as Traefik calls it
    #[arg(long, value_name = "CODE", conflicts_with = "no_acme")]
    pub(crate) dns_provider: Option<String>,
    /// Variable of the provider, and the secret with its value; may be repeated
    #[arg(long, value_name = "VARIABLE=SECRET", value_parser = parse_variable, requires = "dns_provider")]
    pub(crate) dns_secret: Vec<(String, Name)>,
    /// Public name server for DNS-01, with its port; may be repeated
    #[arg(long, value_name = "ADDRESS:PORT", default_values = ["9.9.9.9:53", "1.1.1.1:53"])]
    pub(crate) dns_resolver: Vec<SocketAddr>,
    /// Secret with a certificate of your own and its key, as PEM; may be repeated
    #[arg(long, value_name = "SECRET", add = complete::name(names::SECRET))]
    pub(crate) certificate: Vec<Name>,
    /// Order no certificates
    #[arg(long)]
    pub(crate) no_acme: bool,
    /// Directory of an ACME server; by default that of Let's Encrypt
    #[arg(long, value_name = "URL", conflicts_with = "no_acme")]
    pub(crate) acme_server: Option<String>,
    /// Secret with the root certificate that this server uses for HTTPS
    #[arg(long, value_name = "SECRET", requires = "acme_server", add = complete::name(names::SECRET))]
    pub(crate) acme_server_root: Option<Name>,
    /// First pause after a failed order at this server; by default 15m
    #[arg(long, value_name = "TIME", requires = "acme_server")]
    pub(crate) acme_retry_after: Option<Span>,
    /// Make the proxy public through this VPS, instead of port forwards in the router
    #[arg(long, value_name = "VPS[:PORT]")]
    pub(crate) tunnel: Option<Endpoint>,
    /// Serve the dashboard under this name, to the local network
    #[arg(long, value_name = "HOST")]
    pub(crate) dashboard: Option<HostName>,
    /// Serve the dashboard and the API to the internet, too
    #[arg(long, requires = "dashboard")]
    pub(crate) dashboard_public: bool,
    /// Further network that counts as local, such as a VPN; may be repeated
    #[arg(long, value_name = "BLOCK")]
    pub(crate) local: Vec<Cidr>,
    /// Address that does not count as local, such as a tunnel from the internet; may be repeated
    #[arg(long, value_name = "BLOCK")]
    pub(crate) not_local: Vec<Cidr>,
    /// Network to take an address from; by default the only one
    #[arg(long, value_name = "NETWORK", add = complete::name(names::NETWORK))]
    pub(crate) network: Option<Name>,
    /// IPv4 or IPv6 address; by default the lowest free one; may be repeated
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) ip: Vec<IpAddr>,
    /// Use the MAC address of the node, for virtual machines that may have only one
    #[arg(long)]
    pub(crate) no_keep_mac: bool,
    /// Policy for copies and failover; by default a new one, `proxy`, which fails over at once
    #[arg(long, value_name = "POLICY", add = complete::name(names::POLICY))]
    pub(crate) policy: Option<Name>,
    /// Image of Traefik 3; by default docker.io/library/traefik:v3
    #[arg(long, value_name = "IMAGE")]
    pub(crate) image: Option<String>,
    /// Name of its grain; by default `proxy`
    #[arg(long, value_name = "NAME")]
    pub(crate) name: Option<Name>,
    /// Remove the settings of an existing proxy that are not among these options
    #[arg(long)]
    pub(crate) replace: bool,
    /// Only show what would change
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) wait: WaitArgs,
    /// Further options of Traefik, such as `--accessLog=true`
    #[arg(last = true, value_name = "OPTION")]
    pub(crate) options: Vec<String>,
}

fn parse_variable(text: &str) -> Result<(String, Name), String> {
    let pair =
        text.split_once('=').and_then(|(variable, name)| Some((variable, name.parse().ok()?)));
    let hint = "write the variable and the name of a secret (`scrapctl secret set NAME`), such as CF_DNS_API_TOKEN=cloudflare";
    pair.map(|(variable, name)| (variable.to_owned(), name)).ok_or_else(|| hint.to_owned())
}

/// Parses `NAME` or `NAME:PORT`.
pub(super) fn parse_host(text: &str) -> Result<(HostName, Option<u16>), String> {
    let (name, port) = match text.rsplit_once(':').filter(|_| !text.contains('/')) {
        Some((name, port)) => (name, Some(port.parse().map_err(|_| "a port is 1 to 65535")?)),
        None => (text, None),
    };
    Ok((name.parse().map_err(|error| format!("{error}"))?, port))
}
