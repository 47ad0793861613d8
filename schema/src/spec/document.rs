//! The form in which users write the spec of a grain, and in which it is sent and stored.
//!
//! The keys of a document can contradict each other, such as `template: VOLUME` and `env`. So the parser validates the
//! document, and then converts it to a [`GrainSpec`](super::GrainSpec). All stored specs have passed this validation.
//!
//! **Invariant:** a valid document is the same after a conversion to a spec and back.
//!
//! **Never:** fail in a conversion, because a node that cannot decode an entry receives no later one. Never decode the
//! text of a user as a `GrainSpec`, because the conversion drops the keys that contradict the template.

/// Defines `GrainSpec`, `Program`, `GrainDocument` and their conversions. `#[serde(flatten)]` cannot share their fields:
/// it would change the order of the keys, and hide the name of the struct from the parser.
macro_rules! spec_and_document {
    (
        @workload $($(#[$first_attribute:meta])* pub $first:ident: $first_type:ty,)*
        $(
            @program $($(#[doc = $doc:tt])* #[serde $serde:tt] pub $field:ident: $type:ty,)*
            $(@spec $(#[doc = $own_doc:tt])* #[serde $own_serde:tt] pub $own:ident: $own_type:ty,)?
        )*
        @workload $($(#[$last_attribute:meta])* pub $last:ident: $last_type:ty,)*
    ) => {
        /// Desired state of a grain.
        #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(from = "GrainDocument", into = "GrainDocument")]
        pub struct GrainSpec {
            /// What the grain runs.
            pub workload: Workload,
            $($($(#[doc = $own_doc])* pub $own: $own_type,)?)*
        }

        /// The settings that all workloads have, except a volume.
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub struct Program {
            $($($(#[doc = $doc])* pub $field: $type,)*)*
        }

        /// A [`GrainSpec`] as it is written, sent and stored.
        #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
        #[serde(rename = "GrainSpec", deny_unknown_fields, rename_all = "camelCase")]
        #[schema(as = GrainSpec, description = "Desired state of a grain.")]
        pub struct GrainDocument {
            $($(#[$first_attribute])* pub $first: $first_type,)*
            $(
                $($(#[doc = $doc])* #[serde $serde] pub $field: $type,)*
                $($(#[doc = $own_doc])* #[serde $own_serde] pub $own: $own_type,)?
            )*
            $($(#[$last_attribute])* pub $last: $last_type,)*
        }

        impl From<GrainDocument> for GrainSpec {
            fn from(document: GrainDocument) -> Self {
                let GrainDocument { template, app, command, pool, adopt, .. } = document;
                let program = Program { $($($field: document.$field,)*)* };
                let workload = match template {
                    Template::Process if app.is_none() => Workload::Process { command, program },
                    Template::Named(template) => Workload::System { template, command, program },
                    // The document of an application can omit the template.
                    Template::Process | Template::Oci => {
                        Workload::Application { app: app.unwrap_or_default(), program }
                    }
                    Template::Volume => Workload::Volume { pool, adopt },
                };
                Self { workload, $($($own: document.$own,)?)* }
            }
        }

        impl From<GrainSpec> for GrainDocument {
            fn from(spec: GrainSpec) -> Self {
                let template = spec.template();
                let (app, command, pool, adopt, program) = match spec.workload {
                    Workload::Process { command, program }
                    | Workload::System { command, program, .. } => (None, command, None, None, program),
                    Workload::Application { app, program } => (Some(app), Vec::new(), None, None, program),
                    Workload::Volume { pool, adopt } => (None, Vec::new(), pool, adopt, Program::none()),
                };
                Self {
                    template, app, command, pool, adopt,
                    $($($field: program.$field,)* $($own: spec.$own,)?)*
                }
            }
        }
    };
}

pub(super) use spec_and_document;

#[cfg(test)]
mod tests;
