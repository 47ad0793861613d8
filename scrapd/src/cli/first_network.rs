//! Chooses the addresses for grains that `scrapd init` gives to a new cluster.

use scrap_host::os::lan::Lan;
use scrap_schema::spec::Range;

use super::args::{FirstAddresses, Init};
use super::first_config;
use super::setup::usage;
use crate::config::Config;

/// Returns a range for which no machine answers.
pub(super) async fn propose(lan: Lan) -> Option<Range> {
    lan.free_range(&lan.answering().await.ok()?)
}

/// Returns the addresses of `--addresses`, if they suit this machine. `is_new`: it has no configuration yet.
pub(super) async fn choose(args: &Init, is_new: bool) -> anyhow::Result<Option<Range>> {
    let chosen = match &args.addresses {
        None | Some(FirstAddresses::None) => return Ok(None),
        Some(FirstAddresses::Auto) => None,
        Some(FirstAddresses::Range(range)) => Some(*range),
    };
    let uplink = match is_new {
        true if args.machine.has_storage() => {
            Some(first_config::uplink(&first_config::interface(args.machine.interface.as_deref())?))
        }
        true => None,
        false => Config::load(&args.config.config)?.network.uplink,
    };
    let Some(lan) = uplink.filter(|it| it != "lo").and_then(|it| Lan::of(&it)) else {
        return Err(usage(
            "only containers on a node with an IPv4 network have addresses of their own",
            "omit `--addresses`, or choose the storage for containers with `--dataset` or `--erase`",
        ));
    };
    let hint =
        format!("name a part of {} that no machine uses: `--addresses FIRST-LAST`", lan.network);
    let range = match chosen {
        Some(range) => range,
        None => propose(lan).await.ok_or_else(|| usage("no free addresses were found", &hint))?,
    };
    match lan.obstacle(&range) {
        Some(why) => Err(usage(format!("{range} {why}"), hint)),
        None => Ok(Some(range)),
    }
}
