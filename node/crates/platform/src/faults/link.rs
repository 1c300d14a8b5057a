//! Decides what happens to each message on a faulty link. Each fault has its own random number generator.

use std::time::Duration;

use raftdeck_shared::{faults::WHOLE_PPM, wire::LinkFault};

/// The maximum extra delay for a reordered message.
pub(super) const HELD_BACK_MAX: Duration = Duration::from_millis(20);

/// What happens to a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivery {
    Lost,
    Passes {
        /// A delay that preserves order: later messages wait behind this one.
        delay: Duration,
        /// An extra delay, during which later messages can overtake this one.
        held_back: Duration,
        /// Whether the message is sent twice.
        doubled: bool,
    },
}

impl Delivery {
    /// The fate of a message that no fault affects.
    pub const UNHARMED: Delivery =
        Delivery::Passes { delay: Duration::ZERO, held_back: Duration::ZERO, doubled: false };
}

#[derive(Clone, Debug)]
pub(super) struct Random(u64);

impl Random {
    pub(super) fn new(seed: u64) -> Random {
        Random(seed)
    }

    fn draw(&mut self) -> u64 {
        raftdeck_types::random::next(&mut self.0)
    }

    /// Returns true with a probability of `ppm` parts per million.
    fn chance(&mut self, ppm: u32) -> bool {
        self.draw() % u64::from(WHOLE_PPM) < u64::from(ppm)
    }

    /// Returns a random duration of at most `max`.
    fn up_to(&mut self, max: Duration) -> Duration {
        let max = u64::try_from(max.as_micros()).unwrap_or(u64::MAX - 1);
        Duration::from_micros(self.draw() % (max + 1))
    }

    /// Randomly picks a message's fate.
    pub(super) fn delivery(&mut self, link: &LinkFault) -> Delivery {
        if self.chance(link.loss_ppm) {
            return Delivery::Lost;
        }
        let delay = Duration::from_millis(link.delay_ms.into());
        let jitter = Duration::from_millis(link.jitter_ms.into());
        let held_back = if self.chance(link.reorder_ppm) {
            Duration::from_micros(1) + self.up_to(HELD_BACK_MAX)
        } else {
            Duration::ZERO
        };
        Delivery::Passes { delay: delay + self.up_to(jitter), held_back, doubled: self.chance(link.duplicate_ppm) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn deliveries(link: &LinkFault) -> Vec<Delivery> {
        let mut random = Random::new(7);
        (0..10_000).map(|_| random.delivery(link)).collect()
    }

    #[test]
    fn loss_follows_its_rate_and_is_exact_at_none_and_all() {
        let all = |loss_ppm| deliveries(&LinkFault { loss_ppm, delay_ms: 1, ..Default::default() });
        let lost = |loss_ppm| all(loss_ppm).iter().filter(|delivery| **delivery == Delivery::Lost).count();
        assert_eq!((lost(0), lost(WHOLE_PPM)), (0, 10_000));
        assert!((900..1100).contains(&lost(100_000)), "{} of 10000 are lost", lost(100_000));
    }

    #[test]
    fn delays_stay_within_their_bounds() {
        let link = LinkFault {
            delay_ms: 50,
            jitter_ms: 10,
            duplicate_ppm: 500_000,
            reorder_ppm: 500_000,
            ..Default::default()
        };
        let (mut doubles, mut held, mut minimum, mut maximum) = (0, 0, Duration::MAX, Duration::ZERO);
        for delivery in deliveries(&link) {
            let Delivery::Passes { delay, held_back, doubled } = delivery else { panic!("nothing is lost here") };
            (minimum, maximum) = (minimum.min(delay), maximum.max(delay));
            assert!(held_back <= HELD_BACK_MAX + Duration::from_micros(1));
            doubles += u32::from(doubled);
            held += u32::from(held_back > Duration::ZERO);
        }
        let ms = Duration::from_millis;
        assert!(
            minimum >= ms(50) && minimum < ms(51) && maximum <= ms(60) && maximum > ms(59),
            "{minimum:?} to {maximum:?}"
        );
        assert!((4_700..5_300).contains(&doubles) && (4_700..5_300).contains(&held), "{doubles} {held}");
    }
}
