//! Reads the boot clock, the wall clock and the processor time of threads, and aligns the pauses of regular loops
//! (`docs/decisions/0041-idle-nodes-wake-rarely.md`).
//!
//! **Invariant:** no other module of the daemon reads these clocks.
//!
//! **Never:** make decisions, or change anything on the machine, except that this module forbids a suspend on FreeBSD.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustix::process::Pid;
use rustix::time::clock_gettime;
use scrap_schema::time::{BootTime, Now, Timestamp};

use crate::sys;

/// Returns the clock for leases: milliseconds since the machine started, including the time in suspend. It cannot be
/// set. FreeBSD needs [`keep_boot_time_running`] for this.
#[must_use]
pub fn boot_time() -> BootTime {
    let time = clock_gettime(sys::clock::BOOT);
    let secs = u64::try_from(time.tv_sec).unwrap_or(0);
    let millis = u64::try_from(time.tv_nsec / 1_000_000).unwrap_or(0);
    BootTime(secs.saturating_mul(1000).saturating_add(millis))
}

/// Ensures that [`boot_time`] misses no time. On FreeBSD, this forbids to suspend the machine until it reboots.
///
/// # Errors
/// If the process lacks the permission.
pub fn keep_boot_time_running() -> std::io::Result<()> {
    sys::clock::keep_boot_clock_running()
}

/// Returns the wall-clock time. It can jump at any time and in both directions.
#[must_use]
pub fn wall() -> Timestamp {
    let ms = match SystemTime::now().duration_since(UNIX_EPOCH) {
        Ok(after) => i64::try_from(after.as_millis()).unwrap_or(i64::MAX),
        Err(before) => {
            i64::try_from(before.duration().as_millis()).map_or(i64::MIN, i64::saturating_neg)
        }
    };
    Timestamp(ms)
}

/// Returns the time of both clocks.
#[must_use]
pub fn now() -> Now {
    Now { boot: boot_time(), wall: wall() }
}

/// Returns the processor time that a thread of this process has used, or `None` if it has ended.
#[expect(unsafe_code, reason = "rustix has no clocks of other threads")]
pub(crate) fn thread_time(thread: Pid) -> Option<Duration> {
    let clock = sys::clock::of_thread(thread)?;
    let mut time = std::mem::MaybeUninit::<libc::timespec>::uninit();
    // SAFETY: the call writes one `timespec`, which is read only after it has succeeded.
    let time = unsafe {
        (libc::clock_gettime(clock, time.as_mut_ptr()) == 0).then(|| time.assume_init())
    }?;
    Some(Duration::new(time.tv_sec.try_into().ok()?, time.tv_nsec.try_into().ok()?))
}

/// Returns the time until the next multiple of `period` on the wall clock. It is more than zero and at most `period`,
/// whatever the clock shows.
///
/// Loops that pause for this time run at the same moment, also on different nodes. An idle processor then wakes once
/// for all of them (`docs/decisions/0041`).
#[must_use]
pub fn until_multiple(period: Duration) -> Duration {
    rest_of_period(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default(), period)
}

/// Waits for the time of [`until_multiple`].
pub fn sleep_aligned(period: Duration) -> tokio::time::Sleep {
    tokio::time::sleep(until_multiple(period))
}

fn rest_of_period(time: Duration, period: Duration) -> Duration {
    let passed = time.as_nanos().checked_rem(period.as_nanos()).unwrap_or(0);
    period.saturating_sub(Duration::from_nanos(u64::try_from(passed).unwrap_or(0)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn aligned_pause_ends_at_the_next_multiple() {
        let ms = Duration::from_millis;
        for (time, period, expected) in
            [(7_000, 500, 500), (7_001, 500, 499), (7_499, 500, 1), (0, 500, 500), (7_001, 0, 0)]
        {
            assert_eq!(rest_of_period(ms(time), ms(period)), ms(expected), "{time} {period}");
        }
    }

    #[test]
    fn boot_time_moves_forward_only() {
        let first = boot_time();
        assert!(first.0 > 0);
        assert!((0..1000).map(|_| boot_time()).is_sorted());
        assert!(boot_time() >= first);
    }

    #[test]
    fn wall_time_is_of_this_century() {
        assert!(wall() > Timestamp(1_700_000_000_000));
        assert!(wall() < Timestamp(4_100_000_000_000));
    }
}
