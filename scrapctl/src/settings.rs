//! Combines flags, environment and configuration file into one set of values, once. Only [`ProcessEnvironment::read`]
//! does I/O. No other module reads the environment.

pub(crate) mod config;
mod local_node;
pub(crate) mod server_cache;

use std::path::PathBuf;
use std::time::Duration;

use scrap_schema::api::API_PORT;
use scrap_wire::{ConnectionString, InvalidConnectionString};

use crate::cli::{ColorWhen, GlobalArgs, Output, ProgressForm};
use crate::client::SOCKET;
use crate::failure::{CommandFailure, Result, did_you_mean};
use crate::settings::config::{ConfigFile, Context};
use crate::settings::local_node::LocalNodes;

/// The environment variables and terminals of this process.
#[derive(Debug, Clone, Default)]
pub(crate) struct ProcessEnvironment {
    /// `SCRAP_CONTEXT`.
    pub(crate) context: Option<String>,
    /// `SCRAP_SERVER`.
    pub(crate) server: Option<String>,
    /// `SCRAP_PASS`.
    pub(crate) pass: Option<String>,
    /// `SCRAP_CONFIG`, or the default path.
    pub(crate) config: Option<PathBuf>,
    /// File with the remembered addresses of nodes.
    pub(crate) servers_file: Option<PathBuf>,
    /// The nodes on this machine.
    pub(crate) local: LocalNodes,
    /// Whether `NO_COLOR` is set and not empty.
    pub(crate) no_color: bool,
    /// Whether `CLICOLOR_FORCE` is set and not `0`.
    pub(crate) force_color: bool,
    /// Whether `TERM` is `dumb`.
    pub(crate) dumb: bool,
    /// Whether the locale is UTF-8.
    pub(crate) utf8: bool,
    /// `VISUAL` or `EDITOR`.
    pub(crate) editor: Option<String>,
    /// Name of the user, from `SUDO_USER`, `USER` or `LOGNAME`.
    pub(crate) person: Option<String>,
    /// Whether stdin is a terminal.
    pub(crate) stdin_tty: bool,
    /// Whether stdout is a terminal.
    pub(crate) stdout_tty: bool,
    /// Whether stderr is a terminal.
    pub(crate) stderr_tty: bool,
}

impl ProcessEnvironment {
    /// Reads the environment.
    pub(crate) fn read() -> Self {
        use std::io::IsTerminal as _;
        let text = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        let home = text("HOME").map(PathBuf::from);
        let base = |name: &str, below_home: &str| {
            let given = text(name).map(PathBuf::from).filter(|path| path.is_absolute());
            given.or_else(|| home.as_ref().map(|home| home.join(below_home)))
        };
        let locale = text("LC_ALL").or_else(|| text("LC_CTYPE")).or_else(|| text("LANG"));
        let locale = locale.unwrap_or_default().to_lowercase();
        Self {
            context: text("SCRAP_CONTEXT"),
            server: text("SCRAP_SERVER"),
            pass: text("SCRAP_PASS"),
            config: text("SCRAP_CONFIG").map(PathBuf::from).or_else(|| {
                base("XDG_CONFIG_HOME", ".config").map(|dir| dir.join("scrap/config.toml"))
            }),
            servers_file: base("XDG_STATE_HOME", ".local/state")
                .map(|dir| dir.join("scrap/servers.json")),
            local: local_node::find(text("SCRAPD_CONFIG")),
            no_color: text("NO_COLOR").is_some(),
            force_color: text("CLICOLOR_FORCE").is_some_and(|value| value != "0"),
            dumb: text("TERM").is_some_and(|value| value == "dumb"),
            utf8: locale.contains("utf-8") || locale.contains("utf8"),
            editor: text("VISUAL").or_else(|| text("EDITOR")),
            person: text("SUDO_USER").or_else(|| text("USER")).or_else(|| text("LOGNAME")),
            stdin_tty: std::io::stdin().is_terminal(),
            stdout_tty: std::io::stdout().is_terminal(),
            stderr_tty: std::io::stderr().is_terminal(),
        }
    }
}

/// Where the list of servers comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ServerOrigin {
    /// `--server`.
    Flag,
    /// `SCRAP_SERVER`.
    Environment,
    /// A context of the configuration.
    Context(String),
    /// No source is given: the node on this machine, or the demo in the current directory.
    Default,
}

/// The resolved settings.
#[derive(Debug, Clone)]
pub(crate) struct ScrapctlSettings {
    /// Output format.
    pub(crate) output: Output,
    /// Addresses to try, as `https://host:port` or `unix:/path`, in order.
    pub(crate) servers: Vec<String>,
    /// The connection string: the certificate to trust and, if there is one, the token. Local sockets need none.
    pub(crate) pass: Option<ConnectionString>,
    /// Where the servers come from.
    pub(crate) origin: ServerOrigin,
    /// `--timeout`.
    pub(crate) timeout: Option<Duration>,
    /// Read the state that one node has, without the leader.
    pub(crate) stale: bool,
    /// How progress is shown.
    pub(crate) progress: ProgressDisplay,
    /// Colour on stdout.
    pub(crate) color_out: bool,
    /// Colour on stderr.
    pub(crate) color_err: bool,
    /// Print no notes.
    pub(crate) quiet: bool,
    /// Print more about errors.
    pub(crate) verbose: bool,
    /// The environment, for the few commands that need more of it.
    pub(crate) environment: ProcessEnvironment,
}

/// How progress is shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ProgressDisplay {
    /// Lines that are updated in place.
    Live,
    /// One line per step.
    Plain,
    /// JSON lines.
    Json,
    /// Nothing.
    None,
}

/// Resolves the settings. Flags override the environment, which overrides the configuration file, which overrides the
/// defaults.
pub(crate) fn resolve(
    flags: &GlobalArgs,
    environment: ProcessEnvironment,
    config: &ConfigFile,
) -> Result<ScrapctlSettings> {
    let (servers, origin, pass) = servers(flags, &environment, config)?;
    let plain = environment.no_color || environment.dumb;
    let color = |tty: bool| match flags.color {
        Some(ColorWhen::Always) => true,
        Some(ColorWhen::Never) => false,
        Some(ColorWhen::Auto) | None => environment.force_color || (tty && !plain),
    };
    let progress = match flags.progress {
        _ if flags.quiet => ProgressDisplay::None,
        Some(ProgressForm::Plain) => ProgressDisplay::Plain,
        Some(ProgressForm::Json) => ProgressDisplay::Json,
        Some(ProgressForm::None) => ProgressDisplay::None,
        Some(ProgressForm::Auto) | None if environment.stderr_tty && !environment.dumb => {
            ProgressDisplay::Live
        }
        Some(ProgressForm::Auto) | None => ProgressDisplay::Plain,
    };
    Ok(ScrapctlSettings {
        output: flags.output.unwrap_or(Output::Table),
        servers,
        pass,
        origin,
        timeout: flags.timeout.map(|span| Duration::from_millis(span.ms())),
        stale: flags.stale,
        progress,
        color_out: color(environment.stdout_tty),
        color_err: color(environment.stderr_tty),
        quiet: flags.quiet,
        verbose: flags.verbose,
        environment,
    })
}

/// Returns the servers, their origin and the connection string. Servers from a flag or the environment are used with
/// the connection string of the context, because the nodes of that cluster may have new addresses.
fn servers(
    flags: &GlobalArgs,
    environment: &ProcessEnvironment,
    config: &ConfigFile,
) -> Result<(Vec<String>, ServerOrigin, Option<ConnectionString>)> {
    // A context on the command line overrides the whole environment.
    let (server, pass) = match &flags.context {
        Some(_) => (None, None),
        None => (environment.server.as_ref(), environment.pass.as_ref()),
    };
    let pass = pass.map(|text| read(text, "SCRAP_PASS")).transpose()?;
    let context = match &pass {
        Some(_) => None,
        None => context(flags, environment, config)?,
    };
    let connection = match (&pass, context.and_then(|(_, it)| it.pass.as_ref())) {
        (Some(_), _) | (None, None) => pass,
        (None, Some(text)) => Some(read(text, "the context")?),
    };
    if !flags.server.is_empty() {
        return Ok((addresses(&flags.server)?, ServerOrigin::Flag, connection));
    }
    if let Some(server) = server {
        let parts: Vec<String> = server.split(',').map(str::to_owned).collect();
        return Ok((addresses(&parts)?, ServerOrigin::Environment, connection));
    }
    if let Some((name, context)) = context {
        return Ok((addresses(&context.servers)?, ServerOrigin::Context(name.clone()), connection));
    }
    if let Some(pass) = &connection {
        return Ok((addresses(&pass.servers)?, ServerOrigin::Environment, connection));
    }
    let nodes = environment.local.sockets.iter().map(|path| format!("{SOCKET}{}", path.display()));
    Ok((nodes.collect(), ServerOrigin::Default, None))
}

fn read(text: &str, source: &str) -> Result<ConnectionString> {
    text.parse().map_err(|error: InvalidConnectionString| {
        let message = format!("invalid connection string in {source}: {error}");
        let hint = "run `scrapctl token create NAME` on a node of the cluster to get one";
        CommandFailure::usage_with_hint(message, hint)
    })
}

/// Returns the selected context, if there is one.
fn context<'a>(
    flags: &'a GlobalArgs,
    environment: &'a ProcessEnvironment,
    config: &'a ConfigFile,
) -> Result<Option<(&'a String, &'a Context)>> {
    let named = flags.context.as_ref().or(environment.context.as_ref());
    let Some(name) = named.or(config.current.as_ref()) else { return Ok(None) };
    if let Some(context) = config.contexts.get(name) {
        return Ok(Some((name, context)));
    }
    let names: Vec<&str> = config.contexts.keys().map(String::as_str).collect();
    let hint = match (did_you_mean(name, names.iter().copied()), names.is_empty()) {
        (Some(hint), _) => hint,
        (None, true) => {
            "`scrapctl token create NAME` on a node of the cluster prints the command that adds it"
                .to_owned()
        }
        (None, false) => format!("the contexts are: {}", names.join(", ")),
    };
    Err(CommandFailure::usage_with_hint(format!("there is no context `{name}`"), hint))
}

/// Parses server addresses. Returns an error if there are none.
pub(crate) fn addresses(texts: &[String]) -> Result<Vec<String>> {
    let texts = texts.iter().map(|text| text.trim()).filter(|text| !text.is_empty());
    let addresses: Vec<String> = texts.map(address).collect::<Result<_, _>>()?;
    if addresses.is_empty() {
        return Err(CommandFailure::usage("no server address is given"));
    }
    Ok(addresses)
}

/// Normalises an address: `ada`, `ada:7272` and `https://ada:7272/` become `https://ada:7272`;
/// `unix:/run/scrap/scrapd.sock` is unchanged.
pub(crate) fn address(text: &str) -> Result<String> {
    let usage_error = |reason: &str| CommandFailure::Usage {
        message: format!("`{text}` is not the address of a server: {reason}"),
        hint: Some("write `host:port`, such as `ada:7272`".to_owned()),
    };
    if let Some(path) = text.strip_prefix(SOCKET) {
        // The socket of a node on this machine.
        return match path.starts_with('/') {
            true => Ok(text.to_owned()),
            false => Err(usage_error("the path of a socket must begin with `/`")),
        };
    }
    if text.starts_with("http://") {
        return Err(usage_error("nodes accept only TLS: write `https://`, or omit it"));
    }
    let rest = text.strip_prefix("https://").unwrap_or(text).trim_end_matches('/');
    if rest.is_empty() || rest.contains(['/', '?', '#', '@', ' ']) {
        return Err(usage_error("only a host and a port are allowed"));
    }
    let url =
        reqwest::Url::parse(&format!("https://{rest}")).map_err(|e| usage_error(&e.to_string()))?;
    let host = url.host_str().ok_or_else(|| usage_error("it has no host"))?;
    // `Url` drops port 443 because it is the default of HTTPS. Keep it if the user wrote it.
    let port = url.port().unwrap_or(if rest.ends_with(":443") { 443 } else { API_PORT });
    Ok(format!("https://{host}:{port}"))
}

#[cfg(test)]
mod tests;
