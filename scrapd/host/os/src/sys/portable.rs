//! Functions that Linux has in its kernel and FreeBSD lacks, and parsers for the tables of FreeBSD. All code compiles on
//! both systems.

pub(super) mod resolve;
pub(super) mod tables;
pub(super) mod tree;
