//! Chaos tests of a real cluster: clients work while faults from a seed occur, then the results are checked. A run is
//! only valid if there was enough work and every fault really occurred.

pub mod accept;
pub mod clients;
pub mod cluster;
pub mod environment;
pub mod figures;
pub mod history;
pub mod judge;
pub mod kinds;
pub mod ledgers;
pub mod linear;
pub mod machines;
pub mod nemesis;
pub mod regressions;
pub mod run;
pub mod sync;
pub mod trace;
pub mod watchdog;
