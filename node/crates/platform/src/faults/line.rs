//! Applies faults to a connection, as a firewall, a bad network or a suspended process would.
//!
//! TCP hides lost, duplicated and reordered packets, so a fault can only delay a connection's bytes. A cut or a freeze
//! holds them until it ends, and a lost packet holds up everything behind it until it is sent again. Timeouts and
//! keep-alive pings then take their usual course, so the code above a connection knows nothing of faults.

use std::{
    collections::VecDeque,
    io::{self, IoSlice},
    pin::Pin,
    sync::{Arc, Mutex},
    task::{Context, Poll, ready},
    time::Duration,
};

use raftdeck_raft::NodeId;
use raftdeck_shared::{client::Io, cluster_time};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::Instant,
};

use super::{Delivery, Direction, Faults};

/// How long TCP takes to send a lost packet again. This is the minimum on Linux.
const RETRANSMIT_AFTER: Duration = Duration::from_millis(200);

/// A line stops reading once it holds this many bytes for the node.
const UNREAD_BYTES_MAX: usize = 64 << 10;

/// A line stops taking writes once this many bytes are on their way.
const UNSENT_BYTES_MAX: usize = 4 << 20;

/// Who is at the other end of a connection. This decides which faults apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Party {
    /// Observes the node and its faults. No fault applies, or nobody could thaw a frozen node.
    Console,
    /// Only a freeze applies.
    Client,
    /// A freeze applies, and so do the faults on the link to this node.
    Node(NodeId),
}

/// The other end of one connection. Clones share the party.
#[derive(Clone, Debug)]
pub struct FarEnd {
    faults: Arc<Faults>,
    /// `None` until the first call on an accepted connection shows who has opened it.
    party: Arc<Mutex<Option<Party>>>,
}

impl FarEnd {
    #[must_use]
    pub fn new(faults: Arc<Faults>) -> FarEnd {
        FarEnd { faults, party: Arc::default() }
    }

    #[must_use]
    pub fn faults(&self) -> &Arc<Faults> {
        &self.faults
    }

    /// Records who has made a call. A console remains one, even if it also calls as a client.
    pub fn identify(&self, caller: Party) {
        let mut party = self.party.lock().expect("no holder panics");
        if *party != Some(Party::Console) {
            *party = Some(caller);
        }
    }

    /// Returns the connection with this node's faults applied to it.
    #[must_use]
    pub fn wrap(&self, stream: Box<dyn Io>) -> Box<dyn Io> {
        Box::new(Line {
            stream,
            far_end: self.clone(),
            unread: VecDeque::new(),
            unsent: VecDeque::new(),
            is_abandoned: false,
            read_wait: None,
            write_wait: None,
        })
    }

    fn party(&self) -> Party {
        self.party.lock().expect("no holder panics").unwrap_or(Party::Console)
    }

    fn is_held(&self, direction: Direction) -> bool {
        self.faults.holds(direction, self.party())
    }

    /// Returns what happens to the next packet, or `None` if the link has no fault.
    fn next_flight(&self) -> Option<Flight> {
        let Party::Node(peer) = self.party() else { return None };
        let now = cluster_time::now();
        Some(match self.faults.delivery_of_packet(peer)? {
            Delivery::Lost => Flight { ends_at: now + RETRANSMIT_AFTER, is_lost: true },
            Delivery::Passes { delay, held_back, .. } => Flight { ends_at: now + delay + held_back, is_lost: false },
        })
    }

    /// Returns a future that completes when a fault starts or ends, or at `deadline`.
    fn next_change(&self, deadline: Option<Instant>) -> Wait {
        let mut changed = self.faults.changed();
        Box::pin(async move {
            tokio::select! {
                _ = changed.changed() => {}
                () = cluster_time::sleep_until(deadline.unwrap_or_else(cluster_time::now)), if deadline.is_some() => {}
            }
        })
    }
}

type Wait = Pin<Box<dyn Future<Output = ()> + Send>>;

/// One attempt to send a packet.
#[derive(Clone, Copy, Debug)]
struct Flight {
    /// When the packet arrives, or is sent again.
    ends_at: Instant,
    is_lost: bool,
}

/// The bytes of one write that a link fault delays.
struct Packet {
    bytes: Vec<u8>,
    /// `None` once the packet may go out.
    flight: Option<Flight>,
}

struct Line {
    stream: Box<dyn Io>,
    far_end: FarEnd,
    /// What has arrived while a fault holds the line.
    unread: VecDeque<u8>,
    unsent: VecDeque<Packet>,
    /// The other end has closed the connection while a fault held it.
    is_abandoned: bool,
    /// Kept only so that they wake the reader and the writer.
    read_wait: Option<Wait>,
    write_wait: Option<Wait>,
}

/// Keeps `wait` in `slot`, and arranges for it to wake the task.
fn wake_after<T>(wait: Wait, slot: &mut Option<Wait>, cx: &mut Context<'_>) -> Poll<T> {
    if slot.insert(wait).as_mut().poll(cx).is_ready() {
        cx.waker().wake_by_ref();
    }
    Poll::Pending
}

impl Line {
    /// Reads ahead while the line is held, and notices if the other end gives up. Otherwise, a node that is frozen for
    /// long would run out of file descriptors.
    fn read_ahead(&mut self, cx: &mut Context<'_>) {
        let mut space = [0; 4096];
        while !self.is_abandoned && self.unread.len() < UNREAD_BYTES_MAX {
            let mut arrived = ReadBuf::new(&mut space);
            let Poll::Ready(result) = Pin::new(&mut self.stream).poll_read(cx, &mut arrived) else { return };
            self.is_abandoned = result.is_err() || arrived.filled().is_empty();
            self.unread.extend(arrived.filled());
        }
    }

    /// Writes the delayed packets in order. Completes when none is left and the line is open.
    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.is_abandoned {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        if self.unsent.is_empty() && !self.far_end.is_held(Direction::Out) {
            return Poll::Ready(Ok(()));
        }
        loop {
            // Subscribe before looking at the faults, so that no change is missed.
            let ends_at = self.unsent.front().and_then(|packet| packet.flight).map(|flight| flight.ends_at);
            let change = self.far_end.next_change(ends_at.filter(|ends_at| *ends_at > cluster_time::now()));
            if self.far_end.is_held(Direction::Out) {
                return wake_after(change, &mut self.write_wait, cx);
            }
            let Some(packet) = self.unsent.front_mut() else { return Poll::Ready(Ok(())) };
            if let Some(flight) = packet.flight {
                let next_flight = self.far_end.next_flight();
                // Healing the link releases the packet at once.
                if next_flight.is_some() && cluster_time::now() < flight.ends_at {
                    return wake_after(change, &mut self.write_wait, cx);
                }
                packet.flight = if flight.is_lost { next_flight } else { None };
                continue;
            }
            let written = ready!(Pin::new(&mut self.stream).poll_write(cx, &packet.bytes))?;
            packet.bytes.drain(..written);
            if packet.bytes.is_empty() {
                self.unsent.pop_front();
                // TLS keeps what it was given until the next flush.
                ready!(Pin::new(&mut self.stream).poll_flush(cx))?;
            }
        }
    }
}

impl AsyncRead for Line {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let line = self.get_mut();
        if line.far_end.is_held(Direction::In) {
            let change = line.far_end.next_change(None);
            line.read_ahead(cx);
            // Look again, in case the fault ended before we subscribed.
            if !line.is_abandoned && line.far_end.is_held(Direction::In) {
                return wake_after(change, &mut line.read_wait, cx);
            }
        }
        if line.is_abandoned {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        if line.unread.is_empty() {
            return Pin::new(&mut line.stream).poll_read(cx, buf);
        }
        let count = line.unread.len().min(buf.remaining());
        buf.put_slice(&line.unread.make_contiguous()[..count]);
        line.unread.drain(..count);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Line {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let line = self.get_mut();
        let is_clear = line.poll_send(cx)?.is_ready();
        let flight = line.far_end.next_flight();
        if is_clear && flight.is_none() {
            return Pin::new(&mut line.stream).poll_write_vectored(cx, bufs);
        }
        if line.unsent.iter().map(|packet| packet.bytes.len()).sum::<usize>() >= UNSENT_BYTES_MAX {
            return Poll::Pending; // `poll_send` wakes the task.
        }
        // Take the bytes without waiting for those before them, or each write would add its delay to the next.
        let mut bytes = Vec::new();
        for buf in bufs {
            bytes.extend_from_slice(buf);
        }
        let count = bytes.len();
        line.unsent.push_back(Packet { bytes, flight });
        Poll::Ready(Ok(count))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(cx))?;
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(cx))?;
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
