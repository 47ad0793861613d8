//! Commands about templates: import, replicas, removal.

use scrap_schema::codes::EventCode;
use scrap_schema::command::Command;
use scrap_schema::event::Severity;
use scrap_schema::id::{NodeId, TemplateId};
use scrap_schema::spec::PROCESS;

use super::change::{EventSubject, StateChange, unchanged_since};
use crate::state::cluster::{Grain, Key, Outcome, TemplateState};
use crate::state::refusal::Refusal;
use crate::state::rules::join_first;

/// Maximum number of users that a refusal names.
const NAMED_MAX: usize = 8;

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the dispatcher sends only the commands about templates here"
)]
pub(super) fn apply(change: &mut StateChange<'_>, command: &Command) -> Result<Outcome, Refusal> {
    match command {
        Command::AddTemplate { template, name, guid, size, arch, os, description, node } => {
            let template = TemplateState {
                id: *template,
                name: name.clone(),
                guid: *guid,
                size: *size,
                arch: arch.clone(),
                os: os.clone(),
                description: description.clone(),
                imported: change.at,
                origin: *node,
                holders: [*node].into(),
                modified: change.index,
            };
            add(change, template)
        }
        Command::TemplateReplicaAdded { template, node } => {
            template_received(change, *template, *node)
        }
        Command::TemplateReplicaRemoved { template, node } => {
            template_lost(change, *template, *node)
        }
        Command::RemoveTemplate { template, if_index } => remove(change, *template, *if_index),
        _ => Err(Refusal::out_of_date("not a command about templates")),
    }
}

/// Formats the first few names of a list.
pub(super) fn several(names: &[String]) -> String {
    join_first(names, NAMED_MAX)
}

/// Returns whether a text can be the name of an architecture or of an operating system.
fn is_word(text: &str) -> bool {
    let sound = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-' | b'.');
    !text.is_empty() && text.len() <= 32 && text.bytes().all(sound)
}

const DESCRIPTION_MAX: usize = 1024;

fn add(change: &mut StateChange<'_>, template: TemplateState) -> Result<Outcome, Refusal> {
    let id = template.id;
    let known = change.cluster.templates.get(&id);
    if known.is_some_and(|known| known.guid == template.guid) {
        return Ok(Outcome::Unchanged);
    }
    if known.is_some() || change.cluster.removed_templates.contains(&id) {
        return Err(Refusal::out_of_date("the id of the template is already in use"));
    }
    if change.cluster.template_named(&template.name).is_some() {
        return Err(Refusal::name_taken("template", &template.name));
    }
    if template.name.as_str() == PROCESS {
        let why = format!(
            "the name `{PROCESS}` is reserved for programs of the host: choose another name"
        );
        return Err(Refusal::Invalid { why });
    }
    if !is_word(&template.arch) || !is_word(&template.os) {
        let why = "architecture and operating system of a template must be words such as x86_64 and linux";
        return Err(Refusal::Invalid { why: why.to_owned() });
    }
    let description = template.description.as_deref().unwrap_or_default();
    if description.len() > DESCRIPTION_MAX || description.chars().any(char::is_control) {
        let why = format!("a description must be one line of at most {DESCRIPTION_MAX} bytes");
        return Err(Refusal::Invalid { why });
    }
    let node = template.origin;
    change.node(node)?;
    let message = format!(
        "template {} was imported on node {}",
        template.name,
        change.cluster.node_name(node)
    );
    let name = template.name.clone();
    change.cluster.templates.insert(id, template);
    change.touch(Key::Template(id));
    let about = EventSubject::node(node).named("templates", &name);
    change.emit_info(EventCode::TemplateImported, about, message);
    Ok(Outcome::Done)
}

fn template_received(
    change: &mut StateChange<'_>,
    id: TemplateId,
    node: NodeId,
) -> Result<Outcome, Refusal> {
    change.node(node)?;
    let template =
        change.cluster.templates.get_mut(&id).ok_or_else(|| Refusal::not_found("template", id))?;
    if !template.holders.insert(node) {
        return Ok(Outcome::Unchanged);
    }
    let name = template.name.clone();
    change.touch(Key::Template(id));
    let message = format!("node {} has template {name}", change.cluster.node_name(node));
    let about = EventSubject::node(node).named("templates", &name);
    change.emit_info(EventCode::TemplateCopied, about, message);
    Ok(Outcome::Done)
}

fn template_lost(
    change: &mut StateChange<'_>,
    id: TemplateId,
    node: NodeId,
) -> Result<Outcome, Refusal> {
    let template =
        change.cluster.templates.get_mut(&id).ok_or_else(|| Refusal::not_found("template", id))?;
    if !template.holders.remove(&node) {
        return Ok(Outcome::Unchanged);
    }
    let (name, last) = (template.name.clone(), template.holders.is_empty());
    change.touch(Key::Template(id));
    let where_from = change.cluster.node_name(node);
    let severity = if last { Severity::Critical } else { Severity::Info };
    let others = if last { ", and no other node has it" } else { "" };
    let message = format!("node {where_from} no longer has template {name}{others}");
    let about = EventSubject::node(node).named("templates", &name);
    change.emit_event(EventCode::TemplateLost, severity, about, message);
    Ok(Outcome::Done)
}

/// Removes a node from the replicas of all templates.
pub(super) fn forget_holder(change: &mut StateChange<'_>, node: NodeId) {
    let templates = change.cluster.templates.values_mut();
    let held =
        templates.filter_map(|template| template.holders.remove(&node).then_some(template.id));
    for id in held.collect::<Vec<_>>() {
        change.touch(Key::Template(id));
    }
}

fn remove(
    change: &mut StateChange<'_>,
    id: TemplateId,
    if_index: Option<u64>,
) -> Result<Outcome, Refusal> {
    let template =
        change.cluster.templates.get(&id).ok_or_else(|| Refusal::not_found("template", id))?;
    unchanged_since("template", &template.name, template.modified, if_index)?;
    let name = template.name.clone();
    let grains = change.cluster.grains.values().filter(|grain| grain.template == Some(id));
    let users: Vec<String> = grains.map(Grain::display_name).collect();
    if !users.is_empty() {
        return Err(Refusal::in_use("template", &name, several(&users)));
    }
    change.cluster.templates.remove(&id);
    change.cluster.removed_templates.insert(id);
    change.touch(Key::Template(id));
    change.touch(Key::RemovedTemplate(id));
    let message = format!(
        "template {name} was removed: online nodes delete its data now, offline nodes when they are back"
    );
    change.emit_info(EventCode::TemplateRemoved, EventSubject::object("templates", &name), message);
    Ok(Outcome::Done)
}
