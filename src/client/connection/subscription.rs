//! Whether renewals subscribe to change notifications. This file does no I/O.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Subscription {
    NotRequested,
    /// Renewals subscribe, which has not worked yet.
    Trying,
    /// Such a try went unanswered, as with some proxies. The next request, which does not subscribe,
    /// shows whether the server was down instead.
    InDoubt,
    /// That request failed too. The next try must wait until the server is back, or its failure could
    /// be the outage's last one and look like a refusal.
    InOutage,
    /// That request succeeded. No other try follows.
    Unsupported,
    /// Renewals subscribe, which has worked before.
    Working,
    /// A later try went unanswered. Renewals do not subscribe until that is requested again.
    Suspended,
}

impl Subscription {
    pub(super) const fn is_wanted(self) -> bool {
        matches!(self, Self::Trying | Self::Working)
    }

    pub(super) const fn request(&mut self) {
        *self = match *self {
            Self::NotRequested => Self::Trying,
            Self::Suspended => Self::Working,
            other => other,
        };
    }

    pub(super) const fn note_success(&mut self) {
        *self = if self.is_wanted() { Self::Working } else { Self::Suspended };
    }

    /// Notes that a try to subscribe went unanswered.
    pub(super) const fn note_no_answer(&mut self) {
        *self = match *self {
            Self::Trying => Self::InDoubt,
            Self::Working => Self::Suspended,
            other => other,
        };
    }

    /// Notes that a request got a reply other than an error.
    pub(super) const fn note_served_request(&mut self) {
        *self = match *self {
            Self::InDoubt => Self::Unsupported,
            Self::InOutage => Self::NotRequested,
            other => other,
        };
    }

    /// Notes that a request failed for another reason than subscribing.
    pub(super) const fn note_failed_request(&mut self) {
        if let Self::InDoubt = self {
            *self = Self::InOutage;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Subscription;

    /// `r` is a request to subscribe, `+` a success, and `-` a try without an answer. `s` and `f` are
    /// other requests, which are served or fail.
    #[test]
    fn subscribing_ends_only_if_the_next_request_shows_that_the_server_was_up() {
        for (events, is_wanted) in [
            ("", false),
            ("r", true),
            ("rr", true),
            ("r-r", false),
            ("r-sr", false),
            ("r-sfsr", false),
            ("r-fr", false),
            ("r-frfr", false),
            ("r-fsr", true),
            ("r-fsr-sr", false),
            ("r+", true),
            ("r+-", false),
            ("r+-r", true),
            ("r+-sr-sr", true),
        ] {
            let mut subscription = Subscription::NotRequested;
            for event in events.chars() {
                match event {
                    'r' => subscription.request(),
                    '+' => subscription.note_success(),
                    's' => subscription.note_served_request(),
                    'f' => subscription.note_failed_request(),
                    _ => subscription.note_no_answer(),
                }
            }
            assert_eq!(subscription.is_wanted(), is_wanted, "{events}");
        }
    }
}
