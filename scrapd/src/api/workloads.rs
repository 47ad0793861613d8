//! Handlers for grains and volumes, for what they are made from, and for the operations on them.

pub(super) mod catalogue;
pub(super) mod grains;
pub(super) mod images;
pub(super) mod manifests;
pub(super) mod names;
pub(super) mod operations;
pub(super) mod templates;
pub(super) mod volumes;
