//! A wrapper around an accepted connection.

use std::{
    convert::Infallible,
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll},
};

use raftdeck_platform::faults::FarEnd;
use raftdeck_shared::client::Io;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    sync::oneshot,
};
use tonic::transport::server::{Connected, TcpConnectInfo};

use crate::access::Stream;

/// A connection that another task can cut off, or wait on until it closes.
pub(super) struct Connection {
    stream: Box<dyn Io>,
    info: TcpConnectInfo,
    /// When the sender is dropped, reads return EOF as if the client had closed the connection.
    cut: Option<oneshot::Receiver<Infallible>>,
    /// Dropped with the connection, which notifies the receiver.
    _is_open: oneshot::Sender<Infallible>,
}

impl Connection {
    pub(super) fn new(
        stream: Stream,
        far_end: Option<&FarEnd>,
        cut: oneshot::Receiver<Infallible>,
        is_open: oneshot::Sender<Infallible>,
    ) -> Connection {
        let info = stream.connect_info();
        let stream: Box<dyn Io> = match far_end {
            Some(far_end) => far_end.wrap(Box::new(stream)),
            None => Box::new(stream),
        };
        Connection { stream, info, cut: Some(cut), _is_open: is_open }
    }
}

impl Connected for Connection {
    type ConnectInfo = TcpConnectInfo;

    fn connect_info(&self) -> TcpConnectInfo {
        self.info.clone()
    }
}

impl AsyncRead for Connection {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let is_cut = self.cut.as_mut().is_none_or(|cut| Pin::new(cut).poll(cx).is_ready());
        if is_cut {
            self.cut = None; // A completed receiver must not be polled again.
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
