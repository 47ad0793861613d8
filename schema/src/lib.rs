//! Shared data types of SCRAP, with their parsing and their serialized forms.
//!
//! The crate contains ids, units, specs, manifests, the log's [`command::Command`], API bodies and problem codes.
//!
//! **Invariant:** no code here reads a clock, accesses a file or opens a socket.
//!
//! **Never:** make decisions, or choose an HTTP status.
#![forbid(unsafe_code)]

pub mod access;
pub mod api;
pub mod audit;
pub mod availability;
pub mod backup;
pub mod codes;
pub mod command;
pub mod egress;
pub mod event;
pub mod feature;
pub mod fence;
pub mod id;
pub mod image;
pub mod kind;
pub mod manifest;
pub mod node;
pub mod operation;
pub mod problem;
pub mod route;
pub mod snapshot;
pub mod spec;
pub mod strict;
pub mod text;
pub mod time;
pub mod timing;
pub mod tunnel;
pub mod unit;
pub mod version;

/// Returns whether the serialized form can omit a value.
pub fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
