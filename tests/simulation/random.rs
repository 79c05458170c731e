//! The only source of chance. One thread runs at a time, so the order of the draws follows from the
//! seed.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

static STATE: AtomicU64 = AtomicU64::new(0);

pub(crate) fn seed(seed: u64) {
    STATE.store(seed, Relaxed);
    STATE.store(bits(), Relaxed);
}

/// `SplitMix64`.
pub(crate) fn bits() -> u64 {
    let mut bits = STATE.fetch_add(0x9e37_79b9_7f4a_7c15, Relaxed);
    bits = (bits ^ bits >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ bits >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ bits >> 31
}

pub(crate) fn below(limit: usize) -> usize {
    bits() as usize % limit
}

fn fraction() -> f64 {
    (bits() >> 11) as f64 / (1u64 << 53) as f64
}

pub(crate) fn chance(probability: f64) -> bool {
    fraction() < probability
}

pub(crate) fn one_of<T: Copy>(choices: &[T]) -> T {
    choices[below(choices.len())]
}

/// A time between two numbers of milliseconds. Each order of magnitude is equally likely.
pub(crate) fn millis(least: f64, most: f64) -> Duration {
    Duration::from_secs_f64(least * (most / least).powf(fraction()) / 1000.0)
}
