//! Measures the round-trip time to a peer using timestamps in heartbeats. A slow link has several heartbeats in flight,
//! so each reply echoes a timestamp. The peer's processing time is excluded, and the two clocks need not agree.

use std::time::Duration;

use raftdeck_shared::wire::raft_message::Body;

/// Minimum interval between measurements, so that a burst of heartbeats for reads does not skew the statistics.
const PAUSE_US: u64 = 1_000_000;

#[derive(Debug, Default)]
pub(super) struct RoundTripTimer {
    last_heartbeat: Option<Arrival>,
    next_measurement_us: u64,
}

#[derive(Clone, Copy, Debug)]
struct Arrival {
    /// When the heartbeat was sent, by the peer's clock.
    sent_us: u64,
    arrived_us: u64,
}

impl RoundTripTimer {
    /// Adds a timestamp to an outgoing heartbeat or heartbeat reply. A reply echoes the last heartbeat's send time plus
    /// the time that we have held it, so that the peer only measures the time spent on the network.
    pub(super) fn stamp(&self, outgoing: &mut Body, now_us: u64) {
        match (outgoing, self.last_heartbeat) {
            (Body::HeartbeatRequest(request), _) => request.sent_us = now_us,
            (Body::HeartbeatReply(reply), Some(last)) => {
                reply.echo_us = last.sent_us.saturating_add(now_us - last.arrived_us);
            }
            _ => {}
        }
    }

    /// Processes an incoming message. Returns the round-trip time if it is a heartbeat reply and a measurement is due.
    pub(super) fn read(&mut self, incoming: &Body, now_us: u64) -> Option<Duration> {
        match incoming {
            Body::HeartbeatRequest(request) if request.sent_us > 0 => {
                self.last_heartbeat = Some(Arrival { sent_us: request.sent_us, arrived_us: now_us });
                None
            }
            Body::HeartbeatReply(reply) if reply.echo_us > 0 && now_us >= self.next_measurement_us => {
                self.next_measurement_us = now_us + PAUSE_US;
                now_us.checked_sub(reply.echo_us).map(Duration::from_micros)
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use raftdeck_shared::wire::{HeartbeatReply, HeartbeatRequest};

    use super::*;

    #[test]
    fn later_heartbeats_and_the_clock_of_the_peer_do_not_change_a_measurement() {
        let mut leader = RoundTripTimer::default();
        let mut follower = RoundTripTimer::default();
        let heartbeats = [1_000, 51_000, 101_000].map(|now_us| {
            let mut heartbeat = Body::HeartbeatRequest(HeartbeatRequest::default());
            leader.stamp(&mut heartbeat, now_us);
            heartbeat
        });
        follower.read(&heartbeats[0], 9_000_000);
        let mut reply = Body::HeartbeatReply(HeartbeatReply::default());
        assert_eq!(leader.read(&reply, 102_000), None, "this reply has no timestamp");
        follower.stamp(&mut reply, 9_007_000);
        assert_eq!(leader.read(&reply, 208_000), Some(Duration::from_millis(200)));
    }
}
