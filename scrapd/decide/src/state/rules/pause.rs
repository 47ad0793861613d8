//! How long the loops of the leader and of the agent pause if nothing wakes them.
//!
//! Each round wakes a sleeping processor, which is most of what an idle node costs (`docs/decisions/0041`). So the loops
//! pause longer while nothing is due soon.

use scrap_schema::unit::Span;

/// Pause while something is in progress or can be due soon.
pub const SHORT_PAUSE: Span = Span::from_ms(500);
/// Pause in a quiet cluster.
pub const LONG_PAUSE: Span = Span::from_secs(1);

pub(crate) fn pause(is_quiet: bool) -> Span {
    if is_quiet { LONG_PAUSE } else { SHORT_PAUSE }
}
