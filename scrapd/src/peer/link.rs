//! Estimates how much data may be on the way to another node without delaying other calls.
//!
//! TCP fills the queue of a slow link, and lease renewals then wait in this queue. So a stream is sent in batches, of
//! which at most two are unacknowledged. The size of a batch follows the time until its acknowledgement, so that the
//! queue holds [`QUEUE`] of data. If the smallest batches of all streams exceed [`DELAY_MAX`], the streams also pause.
//!
//! A delay can also come from other traffic, which smaller batches do not shorten. So a stream that has reached its
//! smallest batch sends two at once. The time between their acknowledgements shows the rate of the link whatever is in
//! the queue, and the smallest batch becomes what the link carries in half of [`QUEUE`].
//!
//! Reads no clock and does no I/O.

use std::time::Duration;

use tokio::time::Instant;

/// Delay that streams may add to the round trip.
const QUEUE: Duration = Duration::from_millis(100);
/// Round trip from which on streams with the smallest batches pause. A call of the consensus has one second, and needs
/// three round trips on a new connection.
const DELAY_MAX: Duration = Duration::from_millis(200);
/// Smallest batch. Each acknowledgement takes about a fifth of this on the link.
const BATCH_MIN: usize = 2 << 10;
/// Largest batch. Two of them are in the buffers of the kernel if a link suddenly becomes slow.
const BATCH_MAX: usize = 512 << 10;
/// First batch to a node.
const BATCH_FIRST: usize = 8 << 10;
/// Largest batch on a link without a recent measurement. The streams of a node share it.
const BATCH_UNMEASURED: usize = 32 << 10;
/// Factor by which one acknowledgement can increase a batch.
const GROWTH: u32 = 4;
/// Time for which a measurement is valid.
const VALID: Duration = Duration::from_secs(10);
/// Interval at which streams with the smallest batches measure the rate of a slow link.
const PAIR_EVERY: Duration = Duration::from_secs(5);
/// Longest round trip that counts as a property of the link. The rest is a queue.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(400);
/// The pause changes by this fraction of the deviation from [`DELAY_MAX`]. With larger steps, the queue oscillates.
const PAUSE_DAMPING: u32 = 8;
/// Longest pause after an acknowledgement.
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// With a shorter queue, the link is not what a stream waits for.
const SLOW: Duration = Duration::from_millis(20);

/// The measurements of the link to one node. All streams to this node share them.
#[derive(Debug, Clone, Copy)]
pub(super) struct Link {
    batch: usize,
    /// The smallest batch, and when it was last measured.
    least: usize,
    paired: Option<Instant>,
    /// Whether the delay is too long even with the smallest batches.
    is_congested: bool,
    pause: Duration,
    acknowledged: Option<Instant>,
    /// The shortest call so far.
    fastest: Duration,
    /// The round trip without a queue, and when it was last measured.
    round_trip: Option<(Duration, Instant)>,
    /// Bytes per second, if data have queued up.
    slow_rate: Option<usize>,
    /// The delay of the last acknowledgement.
    pub(super) delay: Duration,
}

/// A batch that was sent.
#[derive(Debug, Clone, Copy)]
pub(super) struct Batch {
    pub(super) bytes: usize,
    pub(super) began: Instant,
    pub(super) ended: Instant,
}

impl Default for Link {
    fn default() -> Self {
        let (batch, delay) = (BATCH_FIRST, Duration::ZERO);
        Self {
            batch,
            least: BATCH_MIN,
            paired: None,
            is_congested: false,
            pause: delay,
            fastest: ROUND_TRIP_MAX,
            acknowledged: None,
            round_trip: None,
            slow_rate: None,
            delay,
        }
    }
}

impl Link {
    /// Returns the size of the next batch, while this node sends this number of streams.
    pub(super) fn batch(&self, streams: usize, now: Instant) -> usize {
        match self.acknowledged.is_some_and(|at| now - at < VALID) {
            true => self.batch,
            false => (self.batch.min(BATCH_UNMEASURED) / streams.max(1)).max(BATCH_MIN),
        }
    }

    /// Returns the bytes per second of the link if streams wait for it.
    pub(super) fn slow_rate(&self) -> Option<usize> {
        self.slow_rate
    }

    /// Returns whether a stream should let its data drain and measure the round trip.
    pub(super) fn needs_round_trip(&self, now: Instant) -> bool {
        self.round_trip.is_none_or(|(_, at)| now - at >= VALID)
    }

    /// Returns whether a stream should let its data drain and send two batches at once.
    pub(super) fn needs_pair(&self, now: Instant) -> bool {
        let is_due = self.paired.is_none_or(|at| now - at >= PAIR_EVERY);
        self.is_congested && (is_due || self.least > BATCH_MIN)
    }

    /// Records the time between the acknowledgements of two batches that were sent at once, and the size of the second.
    pub(super) fn record_pair(
        &mut self,
        bytes: usize,
        gap: Duration,
        streams: usize,
        now: Instant,
    ) {
        let share = scale(bytes, QUEUE / 2, gap) / streams.max(1);
        // Two acknowledgements can also arrive together by chance.
        self.least = share.min(bytes.saturating_mul(2)).clamp(BATCH_MIN, BATCH_MAX);
        self.paired = Some(now);
    }

    /// Records the duration of any call to the node.
    pub(super) fn record_call(&mut self, took: Duration) {
        self.fastest = self.fastest.min(took);
    }

    /// Records the round trip of a call that followed no data of its stream. It can include the queue of other streams,
    /// so a longer one counts only if the batches cannot become smaller.
    pub(super) fn record_round_trip(&mut self, took: Duration, now: Instant) {
        self.record_call(took);
        let longest = if self.batch > BATCH_MIN { self.fastest } else { DELAY_MAX - QUEUE };
        let known = self.round_trip.map_or(Duration::ZERO, |(known, _)| known);
        self.round_trip = Some((took.min(longest.max(known)).max(self.fastest), now));
    }

    /// Records the acknowledgement of a batch. Returns for how long its stream pauses.
    pub(super) fn record_acknowledgement(&mut self, batch: Batch, now: Instant) -> Duration {
        let delay = now - batch.ended;
        let round_trip = self.round_trip.map_or(Duration::ZERO, |(known, _)| known);
        let target = round_trip + QUEUE;
        if self.paired.is_some_and(|at| now - at >= VALID) {
            self.least = BATCH_MIN;
        }
        self.is_congested = delay > target && (self.is_congested || batch.bytes <= self.least);
        let size = if delay > target {
            scale(batch.bytes, target, delay)
        } else {
            // Counted from its first byte, because a slow source shows nothing about the link.
            let carried = scale(batch.bytes, target, (now - batch.began).max(target / GROWTH));
            carried.max(self.batch(1, now))
        };
        let (queue, most) = (delay.saturating_sub(round_trip), DELAY_MAX.max(target));
        self.pause = if delay <= self.fastest.min(round_trip) + SLOW {
            Duration::ZERO
        } else if self.least > BATCH_MIN {
            (self.pause / 2).saturating_sub(SLOW)
        } else if delay > most && batch.bytes <= BATCH_MIN {
            (self.pause + (delay - most).min(DELAY_MAX) / PAUSE_DAMPING).min(PAUSE_MAX)
        } else {
            self.pause.saturating_sub(most.saturating_sub(delay) / PAUSE_DAMPING)
        };
        self.batch =
            if self.pause.is_zero() { size.clamp(self.least, BATCH_MAX) } else { BATCH_MIN };
        (self.acknowledged, self.delay) = (Some(now), delay);
        // Two batches were on the way during the delay.
        let rate = scale(batch.bytes, Duration::from_secs(2), delay);
        self.slow_rate = (queue > SLOW).then_some(rate);
        self.pause
    }
}

/// Returns how many bytes pass in the time `within`, if `bytes` take the time `took`.
fn scale(bytes: usize, within: Duration, took: Duration) -> usize {
    let scaled = bytes as u128 * within.as_micros() / took.as_micros().max(1);
    usize::try_from(scaled).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends batches through a model of a link with one queue. Returns the longest wait in this queue in the second
    /// half of a minute, and the percentage of this time in which the link was busy.
    fn run(link: &mut Link, rate: u64, round_trip_ms: u64, streams: usize) -> (Duration, u128) {
        let (start, half) = (Instant::now(), Duration::from_secs(30));
        let round_trip = Duration::from_millis(round_trip_ms);
        link.record_round_trip(round_trip, start);
        // For each of the two batches of a stream: its next event, and the batch if this is an acknowledgement.
        let mut slots = vec![(start, None); 2 * streams];
        let (mut empty_at, mut longest, mut busy) = (start, Duration::ZERO, Duration::ZERO);
        while let Some(slot) = slots.iter_mut().min_by_key(|(at, _)| *at)
            && slot.0 < start + 2 * half
        {
            let now = slot.0;
            if let Some(batch) = slot.1 {
                *slot = (now + link.record_acknowledgement(batch, now), None);
                continue;
            }
            let bytes = link.batch(streams, now);
            let takes = Duration::from_micros(bytes as u64 * 1_000_000 / rate);
            empty_at = empty_at.max(now) + takes;
            if now >= start + half {
                (longest, busy) = (longest.max(empty_at - now), busy + takes);
            }
            *slot = (empty_at + round_trip, Some(Batch { bytes, began: now, ended: now }));
        }
        (longest, busy.as_millis() * 100 / half.as_millis())
    }

    #[test]
    fn streams_use_the_link_and_keep_its_queue_short() {
        for (rate, round_trip_ms, streams) in [
            (12_500, 40, 3),
            (37_500, 1, 1),
            (37_500, 40, 1),
            (37_500, 40, 6),
            (1_250_000, 30, 1),
            (1_250_000, 30, 6),
            (1_250_000, 250, 2),
            (125_000_000, 1, 1),
        ] {
            let (queue, busy) = run(&mut Link::default(), rate, round_trip_ms, streams);
            let case = format!("{rate} B/s, {round_trip_ms} ms, {streams}: {queue:?}, {busy} %");
            assert!(queue < Duration::from_millis(350) && busy >= 75, "{case}");
        }
    }

    /// Sends pairs of batches for 20 s behind a queue of other traffic. Returns the time that the link takes for the last
    /// pair, and the percentage of the link that this pair has used.
    fn run_in_pairs(link: &mut Link, rate: u64, now: &mut Instant) -> (Duration, u128) {
        let (end, queue) = (*now + Duration::from_secs(20), Duration::from_millis(500));
        loop {
            let (began, is_pair) = (*now, link.needs_pair(*now));
            let batch = Batch { bytes: link.batch(1, began), began, ended: began };
            let takes = Duration::from_micros(batch.bytes as u64 * 1_000_000 / rate);
            link.record_acknowledgement(batch, began + queue + takes);
            let last = began + queue + 2 * takes;
            *now = last + link.record_acknowledgement(batch, last);
            if is_pair {
                link.record_pair(batch.bytes, takes, 1, last);
            }
            if *now >= end {
                return (2 * takes, 200 * takes.as_micros() / (*now - began).as_micros());
            }
        }
    }

    #[test]
    fn stream_keeps_a_share_behind_other_traffic_and_follows_the_rate() {
        let (mut link, mut now) = (Link::default(), Instant::now());
        link.record_round_trip(Duration::from_millis(20), now);
        for rate in [1_250_000, 125_000, 5_000_000] {
            let (added, share) = run_in_pairs(&mut link, rate, &mut now);
            assert!(added <= QUEUE && share >= 15, "{rate} B/s: {added:?}, {share} %");
        }
        run_in_pairs(&mut link, 37_500, &mut now);
        assert!(link.batch == BATCH_MIN && !link.pause.is_zero(), "{link:?}");
    }

    #[test]
    fn old_measurement_permits_only_small_batches() {
        let mut link = Link::default();
        run(&mut link, 125_000_000, 1, 1);
        let measured = link.acknowledged.unwrap();
        assert_eq!((link.batch(1, measured), link.slow_rate()), (BATCH_MAX, None));
        assert_eq!(link.batch(1, measured + VALID), BATCH_UNMEASURED);
        assert_eq!(link.batch(4, measured + VALID), BATCH_UNMEASURED / 4);
    }

    #[test]
    fn slow_source_does_not_increase_the_batch() {
        let (mut link, began) = (Link::default(), Instant::now());
        let ended = began + Duration::from_secs(1);
        let batch = Batch { bytes: BATCH_FIRST, began, ended };
        link.record_acknowledgement(batch, ended);
        assert_eq!(link.batch(1, ended), BATCH_FIRST);
    }

    #[test]
    fn queue_of_other_streams_does_not_raise_the_delay() {
        let mut link = Link { batch: BATCH_MIN, ..Link::default() };
        let began = Instant::now();
        link.record_call(Duration::from_millis(5));
        link.record_round_trip(Duration::from_millis(600), began);
        let batch = Batch { bytes: BATCH_MIN, began, ended: began };
        assert!(!link.record_acknowledgement(batch, began + DELAY_MAX * 3 / 2).is_zero());
    }
}
