//! Implements `scrapd doctor`, which checks this machine without the daemon.

use scrap_host::os::checks;
use scrap_host::os::sys::advice::START_COMMAND;
use scrap_schema::api::{CheckResult, CheckView};

use super::setup::refusal;
use super::stdout::print_line;
use crate::config::Config;

/// Prints the result of each check. Returns an error if one has failed.
pub(super) async fn run(config: &Config) -> anyhow::Result<()> {
    let mut results = checks::of_machine(&config.host_needs()).await;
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
