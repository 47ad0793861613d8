//! Codes of events, of conditions and of findings, so that programs need not read sentences.
//!
//! **Invariant:** a code keeps its text and its meaning. Newer versions add codes, so each list has a variant for
//! unknown ones.

use serde::{Deserialize, Serialize};

use crate::id::{Epoch, Name};
use crate::operation::Loss;
use crate::time::Timestamp;
use crate::unit::Bytes;

/// Declares a list of codes in groups. Each code has a meaning and can have a suggested action, in which `{}` stands for
/// the name of the subject.
macro_rules! code_list {
    ($(#[$attribute:meta])* $name:ident by $groups:ident {
        $($group:ident { $($code:ident: $meaning:literal $(=> $action:literal)?,)+ })+
    }) => {
        #[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
        $(#[$attribute])*
        pub enum $name {
            $($(#[doc = $meaning] $code,)+)+
            /// A code of a newer version.
            #[serde(untagged)]
            Unknown(String),
        }

        impl $name {
            /// Each code with its group, its meaning, and its suggested action or an empty text.
            pub const TABLE: &[(Self, $groups, &str, &str)] =
                &[$($((Self::$code, $groups::$group, $meaning, concat!($($action)?)),)+)+];

            /// Returns the group of a known code.
            #[must_use]
            pub fn group(&self) -> Option<$groups> {
                match self {
                    $($(Self::$code)|+ => Some($groups::$group),)+
                    Self::Unknown(_) => None,
                }
            }

            /// Returns the suggested action for a subject, such as `grains/web`.
            #[must_use]
            pub fn hint(&self, subject: &str) -> Option<String> {
                let action = match self {
                    $($(Self::$code => concat!($($action)?),)+)+
                    Self::Unknown(_) => "",
                };
                let action = Some(action).filter(|action| !action.is_empty())?;
                Some(action.replace("{}", subject.rsplit('/').next()?))
            }
        }

        $crate::text::display_as_serialized!($name);
    };
}

mod conditions;
mod events;
mod findings;

pub use conditions::{ConditionReason, ConditionType};
pub use events::EventCode;
pub use findings::{Finding, FindingCode};

/// The facts of a sentence as typed values. Each code sets only some of them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Values {
    /// The node that a grain has left, or the old name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<Name>,
    /// The epoch of a grain or of an orphan.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub epoch: Option<Epoch>,
    /// The data loss of a failover.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub loss: Option<Loss>,
    /// The size of the data concerned.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes: Option<Bytes>,
    /// When a temporary state ends.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<Timestamp>,
    /// The backup target.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub target: Option<Name>,
    /// How a program has ended, such as `exit status 1`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exit: Option<String>,
}

#[cfg(test)]
mod tests;
