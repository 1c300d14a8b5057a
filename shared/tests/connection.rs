//! Tests HTTP/2-level errors and limits, using a server that writes raw frames.

use raftdeck_shared::{
    client::{self, Client, ClientError, Credentials, Keys},
    wire::{BulkRequest, ObserveRequest, StatusRequest},
};
use raftdeck_test_support::wait::TIMEOUT;
use tokio::{
    io::{self, AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    time::timeout,
};
use tonic::Code;

const PREFACE_BYTES: usize = 24;

// The types of frames.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;

// Their flags.
const ACK: u8 = 1;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

// Errors that tonic reports with the codes of refusals.
const ENHANCE_YOUR_CALM: u32 = 11;
const INADEQUATE_SECURITY: u32 = 12;

// Headers, as HPACK encodes them.
const STATUS_200: &[u8] = &[0x88];
const GRPC_OK: &[u8] = b"\x00\x0bgrpc-status\x010";

const EMPTY_MESSAGE: &[u8] = &[0; 5];

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// Answers each call with the frames that `answer` returns for its stream. Returns the address of the server.
async fn serve(answer: impl Fn(u32) -> Vec<u8> + Copy + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        while let Ok((connection, _)) = listener.accept().await {
            tokio::spawn(serve_connection(connection, answer));
        }
    });
    address
}

async fn serve_connection(mut connection: TcpStream, answer: impl Fn(u32) -> Vec<u8>) -> io::Result<()> {
    connection.read_exact(&mut [0; PREFACE_BYTES]).await?;
    connection.write_all(&frame(SETTINGS, 0, 0, &[])).await?;
    loop {
        let length_and_kind = connection.read_u32().await?;
        let flags = connection.read_u8().await?;
        let stream = connection.read_u32().await?;
        let mut payload = vec![0; (length_and_kind >> 8) as usize];
        connection.read_exact(&mut payload).await?;
        let reply = match length_and_kind as u8 {
            HEADERS => answer(stream),
            SETTINGS if flags != ACK => frame(SETTINGS, ACK, 0, &[]),
            PING if flags != ACK => frame(PING, ACK, 0, &payload),
            _ => Vec::new(),
        };
        connection.write_all(&reply).await?;
    }
}

#[tokio::test]
async fn a_call_that_is_reset_has_an_unknown_outcome() {
    for error in [ENHANCE_YOUR_CALM, INADEQUATE_SECURITY] {
        let address = serve(move |stream| frame(RST_STREAM, 0, stream, &error.to_be_bytes())).await;

        let put = Keys::new(&Credentials::None, [address.clone()]).unwrap().put("colour", "blue").await;
        assert!(matches!(put, Err(ClientError::Unknown(_))), "{put:?}");

        let client = Client::new([address.clone()]).unwrap();
        let removal = client.remove_member(1, TIMEOUT).await;
        assert!(matches!(removal, Err(ClientError::Unknown(_))), "{removal:?}");
        let bulk = client.bulk(BulkRequest::default(), TIMEOUT, |_| ()).await;
        assert!(matches!(bulk, Err(ClientError::Unknown(_))), "{bulk:?}");

        let status = client::admin(client::channel(&address).unwrap()).status(StatusRequest::default()).await;
        assert_eq!(status.unwrap_err().code(), Code::Unavailable);
    }
}

#[tokio::test]
async fn a_stream_that_nobody_reads_does_not_end_other_calls() {
    const UNREAD_MESSAGES: usize = 30_000;
    let address = serve(|stream| {
        let head = frame(HEADERS, END_HEADERS, stream, STATUS_200);
        let message = frame(DATA, 0, stream, EMPTY_MESSAGE);
        if stream == 1 {
            [head, message.repeat(UNREAD_MESSAGES)].concat()
        } else {
            [head, message, frame(HEADERS, END_HEADERS | END_STREAM, stream, GRPC_OK)].concat()
        }
    })
    .await;
    let mut admin = client::admin(client::channel(&address).unwrap());
    let mut unread = admin.observe(ObserveRequest::default()).await.unwrap().into_inner();
    // This reply arrives behind all messages of the stream.
    timeout(TIMEOUT, admin.status(StatusRequest::default())).await.unwrap().unwrap();
    for _ in 0..UNREAD_MESSAGES {
        timeout(TIMEOUT, unread.message()).await.unwrap().unwrap().unwrap();
    }
}
