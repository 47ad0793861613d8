//! Runs the commands of `scrapd`: reads the configuration, calls the module that does the work, and prints the result
//! or the error. `init` and `join` create a missing configuration.
//!
//! **Never:** make decisions about clusters.

mod addresses;
pub mod args;
mod doctor;
mod first_config;
mod first_network;
mod layout;
mod lost_cluster;
mod manual;
mod questions;
mod service;
pub mod setup;
pub(crate) mod stdout;
mod storage;
mod unlock;

use std::io::Write as _;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use scrap_host::os::sys::advice::{LIST_INTERFACES, LIST_PORTS, SHOW_MOUNT, START_COMMAND};
use scrap_schema::timing::Preset;
use scrap_wire::{ConnectionString, InvalidConnectionString};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_util::sync::CancellationToken;

use crate::config::{BadConfig, Config};
use crate::data_dir::{DataDir, DataDirError};
use crate::logging;
use crate::startup::identity::{IdentityError, NodeIdentity};
use crate::startup::run;
use crate::trust::TrustError;
use args::{CheckConfig, Cli, ConfigPath, DaemonCommand, Encrypt, Init, Join, Recover};
use setup::{CommandRefusal, NewDiskKey};

use stdout::print_line;

/// Exit status if the command failed.
const FAILED: u8 = 1;
/// Exit status if the configuration or the command line is invalid.
const USAGE: u8 = 2;

/// Runs the command of the command line.
pub fn main(cli: Cli) -> ExitCode {
    logging::abort_on_panic();
    // The users of grains must pass through the directories that these commands create. Secrets get explicit modes.
    if let DaemonCommand::Init(_)
    | DaemonCommand::Join(_)
    | DaemonCommand::Recover(_)
    | DaemonCommand::Encrypt(_) = cli.command
    {
        rustix::process::umask(rustix::fs::Mode::from(0o022));
    }
    let result = match cli.command {
        DaemonCommand::CheckConfig(args) => check_config(args),
        DaemonCommand::Doctor(path) => {
            block_on(async { doctor::run(&Config::load(&path.config)?).await })
        }
        DaemonCommand::Init(args) => block_on(init(args)),
        DaemonCommand::Join(args) => block_on(join(args)),
        DaemonCommand::Recover(args) => block_on(recover(args)),
        DaemonCommand::Encrypt(args) => block_on(encrypt(args)),
        DaemonCommand::Unlock(path) => block_on(async { unlock::run(&load(&path)?).await }),
        DaemonCommand::Run(args) => {
            scrap_host::os::allocator::limit_arenas();
            scrap_host::os::priority::keep_code_in_memory();
            block_on(daemon(args))
        }
        DaemonCommand::Completion { shell } => manual::completion(shell),
        DaemonCommand::Man { dir } => manual::man(&dir),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            print_error(&error);
            ExitCode::from(match error.downcast_ref::<CommandRefusal>() {
                Some(refused) => refused.exit.code(),
                None if error.is::<BadConfig>() => USAGE,
                None => FAILED,
            })
        }
    }
}

/// Writes an error with its causes and its hint to stderr.
fn print_error(error: &anyhow::Error) {
    let mut text = format!("error: {error}");
    for cause in error.chain().skip(1) {
        text.push_str(&format!("\n  because: {cause}"));
    }
    if let Some(hint) = error.chain().find_map(hint) {
        text.push_str(&format!("\n  hint: {hint}"));
    }
    let _ = writeln!(std::io::stderr(), "{text}");
}

/// Returns the hint of an error.
fn hint(error: &(dyn std::error::Error + 'static)) -> Option<String> {
    if let Some(refused) = error.downcast_ref::<CommandRefusal>() {
        return Some(refused.hint.clone());
    }
    if let Some(identity) = error.downcast_ref::<IdentityError>() {
        return Some(identity.hint());
    }
    if let Some(trust) = error.downcast_ref::<TrustError>() {
        return trust.hint().map(str::to_owned);
    }
    if let Some(system) = error.downcast_ref::<std::io::Error>() {
        return hint_of_system(system.kind());
    }
    match error.downcast_ref::<DataDirError>()? {
        DataDirError::InUse { .. } => {
            Some("stop that process, or use another `data_dir`".to_owned())
        }
        DataDirError::Io { .. } => None,
    }
}

/// Returns what an operator can do about an error of the operating system.
fn hint_of_system(kind: std::io::ErrorKind) -> Option<String> {
    use std::io::ErrorKind;
    Some(match kind {
        ErrorKind::AddrInUse => format!(
            "another program uses this address: find it with `{LIST_PORTS}` and stop it, or set another address in the configuration"
        ),
        ErrorKind::AddrNotAvailable => format!(
            "this machine does not have this address: `{LIST_INTERFACES}` lists its addresses. If DHCP assigns them, write the interface into `[listen]`, such as \"eth0:7272\""
        ),
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => {
            "free some space on that disk (`df -h`), then try again; committed data is intact".to_owned()
        }
        ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => format!(
            "scrapd needs write access there: check the owner (`ls -ld`) and the mount (`{SHOW_MOUNT}`)"
        ),
        ErrorKind::NotADirectory | ErrorKind::AlreadyExists => {
            "`data_dir` must be a folder, but there is a file in its path: move the file, or use another `data_dir`".to_owned()
        }
        _ => return None,
    })
}

fn block_on(future: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    builder.enable_all().build().context("the runtime cannot be started")?.block_on(future)
}

fn load(path: &ConfigPath) -> anyhow::Result<Config> {
    let config = Config::load(&path.config)?;
    logging::start(&config.log)?;
    Ok(config)
}

fn check_config(args: CheckConfig) -> anyhow::Result<()> {
    let file = args.file.unwrap_or(args.config.config);
    let config = Config::load(&file)?;
    let text = config.complete_text.trim_end();
    print_line(format!("# {} is valid. The resulting settings:\n{text}", file.display()));
    Ok(())
}

async fn init(mut args: Init) -> anyhow::Result<()> {
    service::check_start(&args.steps, &args.config)?;
    let needs_config = first_config::is_needed(&args.config.config, &args.machine)?;
    if needs_config {
        questions::for_init(&mut args).await?;
    }
    let addresses = first_network::choose(&args, needs_config).await?;
    let disk_key = NewDiskKey::for_sources(&args.steps.encrypt).await?;
    let created = match needs_config {
        true => Some(first_config::create(&args.machine, None).await?),
        false => None,
    };
    let mut config = load(&args.config)?;
    first_config::require_backends(config.role, &args.config.config)?;
    if let Some(preset) = args.timing_preset {
        config.timing = preset.timing();
    }
    let encryption = setup::check_storage(&config, disk_key.as_ref()).await?;
    let recovery_key = setup::init(&config, args.cluster.clone(), addresses, disk_key).await?;
    if let Some(created) = created {
        print_line(created.keep());
    }
    print_line(format!(
        "cluster `{}` created; node `{}` is its first node",
        args.cluster, config.name
    ));
    if let Some(addresses) = addresses {
        print_line(format!(
            "network `{}` created; grains get addresses of {addresses}",
            setup::FIRST_NETWORK
        ));
    }
    let numbers = config.timing.preset().map_or("custom", Preset::word);
    let fenced = config.timing.fenced_after();
    print_line(format!("lease timeouts: {numbers}; an unresponsive node is fenced after {fenced}"));
    encryption.into_iter().for_each(print_line);
    if let Some(key) = recovery_key {
        print_line(format!("recovery key: {}", key.reveal()));
        print_line(
            "keep it outside of the cluster: without it, no backup can be restored after all nodes are lost",
        );
    }
    if args.steps.start {
        service::start().await?;
        service::print_dashboard_link().await;
    } else {
        print_line(format!("start the node with {START_COMMAND}"));
    }
    Ok(())
}

async fn join(mut args: Join) -> anyhow::Result<()> {
    service::check_start(&args.steps, &args.config)?;
    let limit = Duration::from_millis(args.timeout.ms());
    let needs_config = first_config::is_needed(&args.config.config, &args.machine)?;
    let invitation = invitation(&args.invitation)?;
    let invited = match needs_config {
        true => Some(setup::read_invitation(&invitation, limit).await?),
        false => None,
    };
    if let Some(invited) = &invited {
        first_config::check_fits(&args.machine, invited)?;
        questions::for_join(&mut args, invited).await?;
    }
    let disk_key = NewDiskKey::for_sources(&args.steps.encrypt).await?;
    let created = match &invited {
        Some(invited) => Some(first_config::create(&args.machine, Some(invited)).await?),
        None => None,
    };
    let config = load(&args.config)?;
    if !args.again {
        first_config::require_backends(config.role, &args.config.config)?;
    }
    let encryption = setup::check_storage(&config, disk_key.as_ref()).await?;
    setup::join(&config, &invitation, limit, args.again, disk_key).await?;
    created
        .map(first_config::CreatedConfig::keep)
        .into_iter()
        .chain(encryption)
        .for_each(print_line);
    if args.steps.start {
        print_line(format!("node `{}` joined the cluster", config.name));
        return service::start().await;
    }
    print_line(format!("node `{}` joined the cluster; start it with {START_COMMAND}", config.name));
    Ok(())
}

/// Parses an invitation from the command line, or from stdin if `text` is `-`.
fn invitation(text: &str) -> anyhow::Result<ConnectionString> {
    let text = match text {
        "-" => std::io::read_to_string(std::io::stdin()).context("stdin cannot be read")?,
        text => text.to_owned(),
    };
    let pass = text.parse::<ConnectionString>().and_then(|pass| match pass.token {
        Some(_) => Ok(pass),
        None => Err(InvalidConnectionString("it contains no token")),
    });
    pass.map_err(|error| {
        let what = format!("this is not an invitation: {error}");
        let hint =
            "run `scrapctl node add NAME` on a node of the cluster: it prints the whole command";
        setup::usage(what, hint)
    })
}

async fn encrypt(args: Encrypt) -> anyhow::Result<()> {
    let config = load(&args.config)?;
    match args.new_key {
        true => setup::replace_key(&config, &args.sources).await,
        false => setup::encrypt(&config, &args.sources).await,
    }
}

async fn recover(args: Recover) -> anyhow::Result<()> {
    if args.from.is_some() || args.from_pools {
        return lost_cluster::recover(args).await;
    }
    let config = load(&args.config)?;
    setup::recover(&config, &args).await
}

async fn daemon(path: ConfigPath) -> anyhow::Result<()> {
    let config = load(&path)?;
    let identity = NodeIdentity::of_daemon(&config)?;
    // Locked until the process ends, so that two daemons never use the same log.
    let _data_dir = DataDir::lock(&config.data_dir)?;
    logging::keep(&config.log_dir());
    let shutdown = CancellationToken::new();
    let (terminate, interrupt) =
        (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    tokio::spawn(end_on_signals(terminate, interrupt, shutdown.clone()));
    if !config.interfaces.is_empty() {
        tokio::spawn(addresses::exit_after_change(config.interfaces.clone()));
    }
    run(config, identity, shutdown).await
}

/// Shuts the daemon down after the first signal, and exits immediately after the second one.
async fn end_on_signals(mut terminate: Signal, mut interrupt: Signal, shutdown: CancellationToken) {
    let mut one = async || {
        tokio::select! {
            _ = terminate.recv() => "SIGTERM",
            _ = interrupt.recv() => "SIGINT",
        }
    };
    let first = one().await;
    tracing::info!(signal = first, "shutting down; a second signal ends the daemon immediately");
    shutdown.cancel();
    let second = one().await;
    tracing::warn!(signal = second, "second signal: ending immediately");
    std::process::exit(i32::from(FAILED));
}

#[cfg(test)]
mod tests {
    use std::io::{Error, ErrorKind};

    use super::*;
    use crate::config::OnShutdown;

    /// `scrap-demo` checks that it writes this file.
    #[test]
    fn configuration_of_a_demo_is_valid() {
        let config = Config::parse(include_str!("../demo/src/ada.toml")).unwrap();
        assert_eq!(config.on_shutdown, OnShutdown::Stop);
    }

    #[test]
    fn system_errors_have_hints() {
        for kind in [
            ErrorKind::AddrInUse,
            ErrorKind::StorageFull,
            ErrorKind::PermissionDenied,
            ErrorKind::ReadOnlyFilesystem,
            ErrorKind::NotADirectory,
            ErrorKind::AlreadyExists,
        ] {
            let error = anyhow::Error::from(Error::from(kind)).context("cannot do it");
            assert!(error.chain().find_map(hint).is_some(), "{kind}");
        }
    }
}
