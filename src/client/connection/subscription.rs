//! Whether renewals subscribe to change notifications. This file does no I/O.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Subscription {
    NotRequested,
    /// Renewals subscribe, which has not worked yet.
    Trying,
    /// The server left the first try unanswered, as some proxies do. No other try follows.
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

    pub(super) const fn note_no_answer(&mut self) {
        *self = match *self {
            Self::Trying => Self::Unsupported,
            Self::Working => Self::Suspended,
            other => other,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::Subscription;

    /// `r` is a request to subscribe, `+` a success, and `-` a try without an answer.
    #[test]
    fn only_a_subscription_that_has_worked_is_tried_again_after_no_answer() {
        for (events, is_wanted) in [
            ("", false),
            ("r", true),
            ("rr", true),
            ("r-r", false),
            ("r+", true),
            ("r+-", false),
            ("r+-r", true),
            ("r+-r-r", true),
        ] {
            let mut subscription = Subscription::NotRequested;
            for event in events.chars() {
                match event {
                    'r' => subscription.request(),
                    '+' => subscription.note_success(),
                    _ => subscription.note_no_answer(),
                }
            }
            assert_eq!(subscription.is_wanted(), is_wanted, "{events}");
        }
    }
}
