//! Parses the words of the commands in a script.

use anyhow::{Context, Result, bail};
use scrap_schema::id::Name;
use scrap_schema::spec::GrainNetwork;

use super::initial_cluster::GrainSetting;
use super::machine::FailingService;

pub(super) fn name(text: &str) -> Result<Name> {
    Ok(text.parse()?)
}

pub(super) fn is_on(text: &str) -> Result<bool> {
    match text {
        "on" => Ok(true),
        "off" => Ok(false),
        other => bail!("`{other}` is neither `on` nor `off`"),
    }
}

/// Parses the service that failing health checks name: `service=NAME` or `service=NAME until-restart`.
pub(super) fn failing_service(words: &[&str]) -> Result<Option<FailingService>> {
    let Some((service, rest)) = words.split_first() else { return Ok(None) };
    let name = service.strip_prefix("service=").context("expected service=NAME")?.to_owned();
    Ok(Some(FailingService { name, restart_helps: rest == ["until-restart"] }))
}

/// Parses the settings of a new grain: words `KEY=VALUE`.
pub(super) fn setting(words: &[&str]) -> Result<GrainSetting> {
    let mut setting = GrainSetting::default();
    for word in words {
        let (key, value) = word.split_once('=').context("expected KEY=VALUE")?;
        match key {
            "policy" => setting.policy = value.parse()?,
            "on" => setting.home = Some(value.parse()?),
            "memory" => setting.memory = Some(value.parse()?),
            "size" => setting.size = value.parse()?,
            "write" => setting.write = value.parse()?,
            "template" => setting.template = value.parse()?,
            "network" => {
                setting.network = Some(GrainNetwork::named(value.parse()?));
            }
            other => bail!("unknown setting `{other}` of a grain"),
        }
    }
    Ok(setting)
}
