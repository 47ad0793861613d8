//! Adds "did you mean" hints to errors about names that do not exist.

use scrap_schema::api::{
    GrainView, NetworkView, NodeView, PolicyView, SecretView, TargetView, TemplateView, TokenView,
};
use scrap_schema::id::Name;
use scrap_schema::problem::Code;
use scrap_schema::strict::nearest;

use super::{Ctx, trash};
use crate::client::call::ApiCall;
use crate::failure::CommandFailure;

/// Kinds of objects that have names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Noun {
    /// A grain.
    Grain,
    /// A node.
    Node,
    /// A policy.
    Policy,
    /// A network.
    Network,
    /// A template.
    Template,
    /// A token.
    Token,
    /// A secret.
    Secret,
    /// A backup target.
    Target,
}

impl Noun {
    /// Returns the name of the kind in API paths.
    pub(crate) fn plural(self) -> &'static str {
        match self {
            Self::Grain => "grains",
            Self::Node => "nodes",
            Self::Policy => "policies",
            Self::Network => "networks",
            Self::Template => "templates",
            Self::Token => "tokens",
            Self::Secret => "secrets",
            Self::Target => "targets",
        }
    }

    /// Returns the name of the kind in messages.
    pub(crate) fn word(self) -> &'static str {
        match self {
            Self::Grain => "grain",
            Self::Node => "node",
            Self::Policy => "policy",
            Self::Network => "network",
            Self::Template => "template",
            Self::Token => "token",
            Self::Secret => "secret",
            Self::Target => "target",
        }
    }

    fn list(self) -> &'static str {
        match self {
            Self::Grain => "scrapctl ls",
            Self::Node => "scrapctl node ls",
            Self::Policy => "scrapctl policy ls",
            Self::Network => "scrapctl network ls",
            Self::Template => "scrapctl template ls",
            Self::Token => "scrapctl token ls",
            Self::Secret => "scrapctl secret ls",
            Self::Target => "scrapctl target ls",
        }
    }
}

impl Ctx {
    /// If an object does not exist, adds the most similar existing name to the error as a hint.
    pub(crate) async fn with_name_hint<T>(
        &self,
        result: Result<T, CommandFailure>,
        names: &[(Noun, &Name)],
    ) -> Result<T, CommandFailure> {
        let failure = match result {
            Ok(value) => return Ok(value),
            Err(failure) => failure,
        };
        let CommandFailure::Problem { mut problem, server, repeated } = failure else {
            return Err(failure);
        };
        if problem.code == Code::NotFound {
            for (noun, name) in names {
                if let Some(hint) = self.suggest(*noun, name).await {
                    problem.hint = Some(hint);
                    break;
                }
            }
        }
        Err(CommandFailure::Problem { problem, server, repeated })
    }

    async fn suggest(&self, noun: Noun, wanted: &Name) -> Option<String> {
        let known = self.existing_names(noun).await?;
        if known.iter().any(|name| name == wanted.as_str()) {
            return None;
        }
        if noun == Noun::Grain
            && let Some(removed) = trash::removed_grains(self, wanted, true).await.first()
        {
            return Some(format!("it is in the trash: {}", trash::undelete_command(removed)));
        }
        Some(match nearest(wanted.as_str(), known.iter().map(String::as_str)) {
            Some(near) => format!("did you mean {} `{near}`?", noun.word()),
            None => format!("list all with: {}", noun.list()),
        })
    }

    async fn existing_names(&self, noun: Noun) -> Option<Vec<String>> {
        let call = ApiCall::get(&[noun.plural()]).query("stale", true);
        let names: Vec<Name> = match noun {
            Noun::Grain => {
                let grains: Vec<GrainView> = self.client.send_for_json(&call).await.ok()?;
                grains.into_iter().map(|grain| grain.metadata.name).collect()
            }
            Noun::Node => {
                let nodes: Vec<NodeView> = self.client.send_for_json(&call).await.ok()?;
                nodes.into_iter().map(|node| node.metadata.name).collect()
            }
            Noun::Target => {
                let targets: Vec<TargetView> = self.client.send_for_json(&call).await.ok()?;
                targets.into_iter().map(|target| target.metadata.name).collect()
            }
            Noun::Policy => {
                let policies: Vec<PolicyView> = self.client.send_for_json(&call).await.ok()?;
                policies.into_iter().map(|policy| policy.metadata.name).collect()
            }
            Noun::Network => {
                let networks: Vec<NetworkView> = self.client.send_for_json(&call).await.ok()?;
                networks.into_iter().map(|network| network.metadata.name).collect()
            }
            Noun::Template => {
                let templates: Vec<TemplateView> = self.client.send_for_json(&call).await.ok()?;
                templates.into_iter().map(|template| template.metadata.name).collect()
            }
            Noun::Secret => {
                let secrets: Vec<SecretView> = self.client.send_for_json(&call).await.ok()?;
                secrets.into_iter().map(|secret| secret.name).collect()
            }
            Noun::Token => {
                let tokens: Vec<TokenView> = self.client.send_for_json(&call).await.ok()?;
                tokens.into_iter().map(|token| token.name).collect()
            }
        };
        Some(names.iter().map(ToString::to_string).collect())
    }
}
