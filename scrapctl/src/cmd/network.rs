//! Implements the `network` commands.

use scrap_schema::kind::Networks;
use scrap_schema::spec::NetworkSpec;
use scrap_schema::tunnel::TunnelFile;

use super::{Ctx, kinds, show};
use crate::cli::{NetworkCommand, NetworkCreateArgs};
use crate::failure::{CommandFailure, Result};

/// Runs a `network` command.
pub(super) async fn run(ctx: &Ctx, command: NetworkCommand) -> Result<()> {
    match command {
        NetworkCommand::Create(args) => create(ctx, args).await,
        NetworkCommand::Tunnel { grain } => {
            let file: TunnelFile = ctx.client.get(&["grains", grain.as_str(), "tunnel"]).await?;
            show::text(ctx, &file, |_| file.text.clone())
        }
        NetworkCommand::Object(command) => kinds::run(ctx, command).await,
    }
}

async fn create(ctx: &Ctx, args: NetworkCreateArgs) -> Result<()> {
    let mut spec = NetworkSpec { exclude: args.exclude, ..NetworkSpec::default() };
    for range in args.ranges {
        let family = if range.first().is_ipv4() { &mut spec.v4 } else { &mut spec.v6 };
        if family.replace(range).is_some() {
            return Err(CommandFailure::usage_with_hint(
                "a network has one range of IPv4 addresses, and one of IPv6 addresses",
                "name one range that covers both, and leave out the gap with `--exclude`",
            ));
        }
    }
    kinds::create::<Networks>(ctx, &args.name, spec, Vec::new()).await
}
