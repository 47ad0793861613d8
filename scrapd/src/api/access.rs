//! Who a client is, and what it may do: tokens, logins, roles and the audit log. `authentication` checks a token.

pub(super) mod audit;
pub mod audit_buffer;
pub(super) mod authentication;
pub(super) mod authorization;
pub(super) mod challenges;
pub(super) mod forwarded_identity;
pub(super) mod grants;
pub(super) mod links;
pub(super) mod login;
pub mod oidc;
pub(super) mod principal;
pub(super) mod tokens;
