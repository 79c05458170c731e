//! A full link, which delays the packets of all connections alike, including their handshakes.

use crate::story;
use std::sync::Mutex;
use std::time::Duration;

static ROUND_TRIP: Mutex<Duration> = Mutex::new(Duration::ZERO);

/// From now on, each round trip takes this much longer than on an idle link.
pub(crate) fn set(round_trip: Duration) {
    story::tell(|| format!("congestion adds {round_trip:.3?} to each round trip"));
    *ROUND_TRIP.lock().unwrap() = round_trip;
}

/// The delay of a packet that is sent now, in either direction.
pub(super) fn delay() -> Duration {
    *ROUND_TRIP.lock().unwrap() / 2
}
