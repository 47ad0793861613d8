//! Adds "did you mean" hints to errors about names that do not exist.

use scrap_schema::id::Name;
use scrap_schema::kind::{Grains, Kind, Networks, Nodes, Noun, Policies, Targets, Volumes};
use scrap_schema::problem::Code;
use scrap_schema::strict::nearest;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::{Ctx, trash};
use crate::client::ApiResponse;
use crate::client::call::ApiCall;
use crate::failure::{CommandFailure, Result};

pub(crate) const GRAIN: Noun = Grains::NOUN;
pub(crate) const VOLUME: Noun = Volumes::NOUN;
pub(crate) const NODE: Noun = Nodes::NOUN;
pub(crate) const POLICY: Noun = Policies::NOUN;
pub(crate) const NETWORK: Noun = Networks::NOUN;
pub(crate) const TARGET: Noun = Targets::NOUN;
pub(crate) const TEMPLATE: Noun = Noun { word: "template", plural: "templates" };
pub(crate) const TOKEN: Noun = Noun { word: "token", plural: "tokens" };
pub(crate) const SECRET: Noun = Noun { word: "secret", plural: "secrets" };

/// The name in the view of any object.
#[derive(Deserialize)]
#[serde(untagged)]
pub(crate) enum Named {
    InMetadata { metadata: Box<Named> },
    Plain { name: String },
}

impl From<Named> for String {
    fn from(named: Named) -> Self {
        match named {
            Named::InMetadata { metadata } => (*metadata).into(),
            Named::Plain { name } => name,
        }
    }
}

impl Ctx {
    /// Reads an object, or a resource below it, with [`Self::read`]. Adds a hint if the object does not exist.
    pub(crate) async fn read_object<T: DeserializeOwned>(
        &self,
        noun: Noun,
        name: &Name,
        below: &[&str],
    ) -> Result<T> {
        let mut path = vec![noun.plural, name.as_str()];
        path.extend_from_slice(below);
        self.with_name_hint(self.read(ApiCall::get(&path)).await, &[(noun, name)]).await
    }

    /// Reads the current state of an object, never a stale one. Adds a hint if the object does not exist.
    pub(crate) async fn get_object<T: DeserializeOwned>(
        &self,
        noun: Noun,
        name: &Name,
    ) -> Result<T> {
        self.json_about(noun, name, &ApiCall::get(&[noun.plural, name.as_str()])).await
    }

    /// Sends a request about an object. Adds a hint if the object does not exist.
    pub(crate) async fn send_about(
        &self,
        noun: Noun,
        name: &Name,
        call: &ApiCall,
    ) -> Result<ApiResponse> {
        self.with_name_hint(self.client.send(call).await, &[(noun, name)]).await
    }

    /// Sends a request about an object, and decodes the response. Adds a hint if the object does not exist.
    pub(crate) async fn json_about<T: DeserializeOwned>(
        &self,
        noun: Noun,
        name: &Name,
        call: &ApiCall,
    ) -> Result<T> {
        self.with_name_hint(self.client.send_for_json(call).await, &[(noun, name)]).await
    }

    /// If an object does not exist, adds the most similar existing name to the error as a hint.
    pub(crate) async fn with_name_hint<T>(
        &self,
        mut result: Result<T>,
        names: &[(Noun, &Name)],
    ) -> Result<T> {
        if let Err(CommandFailure::Problem { problem, .. }) = &mut result
            && problem.code == Code::NotFound
        {
            for (noun, name) in names {
                if let Some(hint) = self.suggest(*noun, name).await {
                    problem.hint = Some(hint);
                    break;
                }
            }
        }
        result
    }

    async fn suggest(&self, noun: Noun, wanted: &Name) -> Option<String> {
        let call = ApiCall::get(&[noun.plural]).query("stale", true);
        let known: Vec<Named> = self.client.send_for_json(&call).await.ok()?;
        let known: Vec<String> = known.into_iter().map(String::from).collect();
        if known.iter().any(|name| name == wanted.as_str()) {
            return None;
        }
        if [GRAIN, VOLUME].contains(&noun)
            && let Some(removed) = trash::removed_grains(self, wanted, true).await.first()
        {
            return Some(format!("it is in the trash: {}", trash::undelete_command(removed)));
        }
        Some(match nearest(wanted.as_str(), known.iter().map(String::as_str)) {
            Some(near) => format!("did you mean {} `{near}`?", noun.word),
            None if noun == GRAIN => "list all with: scrapctl ls".to_owned(),
            None => format!("list all with: scrapctl {} ls", noun.word),
        })
    }
}
