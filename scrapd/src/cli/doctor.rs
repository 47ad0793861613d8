//! Implements `scrapd doctor`, which checks this machine without the daemon.

use scrap_host::os::checks;
use scrap_host::os::sys::advice::START_COMMAND;
use scrap_schema::api::{CheckResult, CheckView};

use super::setup::refusal;
use super::stdout::print_line;
use crate::config::Config;
use crate::startup::unlock;
use crate::trust::KeySlots;

/// Prints the result of each check. Returns an error if one has failed.
pub(super) async fn run(config: &Config) -> anyhow::Result<()> {
    let slots = KeySlots::find(&config.data_dir).unwrap_or_default();
    let needs = config.host_needs(slots.is_some());
    let mut results = checks::of_machine(&needs).await;
    if needs.is_encrypted {
        results.push(match unlock::open_files(config).await {
            Ok(_) => CheckView::ok("disk key", "this node is unlocked"),
            Err(error) => {
                CheckResult::Failed.check("disk key", format!("{error:#}"), "run `scrapd unlock`")
            }
        });
    }
    let address = &config.advertise.api;
    results.push(match checks::connect(address).await {
        Ok(()) => CheckView::ok("daemon", format!("{address} accepts connections")),
        Err(error) => CheckResult::Failed.check(
            "daemon",
            format!("cannot connect to {address}: {error}"),
            format!("start it with {START_COMMAND}, which prints why it fails"),
        ),
    });
    for check in &results {
        print_line(check);
        check.hint.iter().for_each(|hint| print_line(format!("{:19}hint: {hint}", "")));
    }
    match results.iter().any(|check| check.result == CheckResult::Failed) {
        true => Err(refusal("a check has failed", "follow its hint, and repeat this command")),
        false => Ok(()),
    }
}
