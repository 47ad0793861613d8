//! The kinds of objects that have manifests. The parser, the schemas, the API and `scrapctl` derive from this list what
//! all kinds have in common.
//!
//! **Invariant:** the names of a kind never change, because the log and the backups contain them.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use utoipa::ToSchema;

use crate::feature::Feature;
use crate::manifest::ManifestKind;
use crate::spec::needs::Needs;
use crate::strict::Validate;

mod built_in;
mod notifier;
mod object;

pub use built_in::{Grains, Networks, Nodes, Policies, Targets, Volumes};
pub use notifier::{
    Notification, NotifierService, NotifierSpec, NotifierStatus, NotifierTest, NotifierView,
    Notifiers,
};
pub use object::{ObjectSpec, ObjectStatus};

/// Evaluates an expression for each kind, and returns an array: `for_each_kind!(|K| K::NAME)`.
#[macro_export]
macro_rules! for_each_kind {
    (|$k:ident| $body:expr) => {
        $crate::for_each_kind!($k, $body, Grains Volumes Policies Nodes Networks Targets Notifiers)
    };
    ($k:ident, $body:expr, $($kind:ident)+) => {
        [$({ type $k = $crate::kind::$kind; $body }),+]
    };
}

/// A kind of object.
pub trait Kind: Sized + 'static {
    /// Its name in manifests, such as `BackupTarget`.
    const NAME: &str;
    /// Its name in messages and paths.
    const NOUN: Noun;
    /// Its name where the context does not explain [`Self::NOUN`], such as `backup target`.
    const TITLE: &str = Self::NOUN.word;
    /// What an object of this kind is, in sentences.
    const DESCRIPTION: &str;
    /// Whether a manifest can leave out `spec`.
    const SPEC_IS_OPTIONAL: bool = false;
    /// What a manifest defines.
    type Spec: Clone + Serialize + DeserializeOwned + ToSchema + Validate + Needs;
    /// What the API returns.
    type View: Serialize + DeserializeOwned + ToSchema;

    /// Adds the defaults that depend on other keys of a spec, before it is validated.
    fn complete(_spec: &mut Self::Spec) {}

    /// Returns a spec as a part of a manifest.
    fn wrap(spec: Self::Spec) -> ManifestKind {
        ManifestKind::Object(ObjectSpec::new::<Self>(&spec))
    }
}

/// The name of a collection of objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Noun {
    /// In messages and commands, such as `policy`.
    pub word: &'static str,
    /// In paths of the API, such as `policies`.
    pub plural: &'static str,
}

/// A [`Kind`] as a value.
#[derive(Debug, Clone, Copy)]
pub struct KindInfo {
    /// See [`Kind::NAME`].
    pub name: &'static str,
    /// See [`Kind::NOUN`].
    pub noun: Noun,
    /// See [`Kind::DESCRIPTION`].
    pub description: &'static str,
    needs: fn(&Value) -> Option<Feature>,
}

/// All kinds.
pub const KINDS: &[KindInfo] = &for_each_kind!(|K| KindInfo {
    name: K::NAME,
    noun: K::NOUN,
    description: K::DESCRIPTION,
    needs: object::needs::<K>,
});

/// Returns the kind that has this name in manifests.
#[must_use]
pub fn kind_named(name: &str) -> Option<&'static KindInfo> {
    KINDS.iter().find(|kind| kind.name == name)
}

/// Returns the word and the plural of a kind. For an unknown kind, both are its name.
#[must_use]
pub fn words_of(kind: &str) -> (&str, &str) {
    kind_named(kind).map_or((kind, kind), |kind| (kind.noun.word, kind.noun.plural))
}
