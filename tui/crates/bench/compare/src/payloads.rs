//! Generates unique payloads of an exact size, each carrying a timestamp.
//!
//! The load generator shares its cores with the nodes, so it must be cheap. JSON payloads are therefore mostly copied
//! from events that were formatted in advance. This file only uses `std`, so that `test_comparison.py` can compile it
//! on its own.

use std::{ops::RangeInclusive, str::FromStr};

/// The largest payload that Raftdeck accepts.
const BYTES_MAX: usize = 1 << 20;

/// The total size of the prepared events. An event only repeats after this many bytes, far beyond lz4's window.
const EVENTS_BYTES: usize = 8 << 20;

const BEFORE_TIME: &str = r#"{"time":""#;
const TIME_DIGITS: usize = 16;
const BEFORE_TEXT: &str = r#"],"text":""#;
const AFTER_TEXT: &str = r#""}"#;
const SUBJECT_WORDS: usize = 4;

const KINDS: &[&str] = &["delivered", "opened", "clicked", "bounced"];
const NAMES: &str = "ada amir anna ben carlos chen dana elena emma farid grace hana ivan james jonas kenji laura leila lucas \
    maria mei nadia noah olga omar paul priya rosa sara tariq vera yusuf";
const WORDS: &str = "account address approved arrived available balance booking cancel change confirm contract customer delivery \
    details discount document download due expires feedback for friday from has invitation invoice is item login meeting monday \
    monthly new notice offer order overdue package password payment pending plan please project ready receipt refund reminder \
    renewal report request reset review security shipped statement summary support team the ticket update welcome your";

#[derive(Clone, Copy)]
pub enum Content {
    /// Incompressible random bytes.
    Random,
    /// JSON that resembles a mail service's webhook: a list of events, and a text field that fills the rest.
    Json,
}

impl Content {
    /// Returns the supported payload sizes. The minimum leaves room for the fields that every payload has.
    pub fn sizes(self) -> RangeInclusive<usize> {
        match self {
            Content::Random => 16..=BYTES_MAX,
            Content::Json => 128..=BYTES_MAX,
        }
    }
}

impl FromStr for Content {
    type Err = String;

    fn from_str(text: &str) -> Result<Content, String> {
        match text {
            "random" => Ok(Content::Random),
            "json" => Ok(Content::Json),
            other => Err(format!("expected random or json for --content, got {other}")),
        }
    }
}

/// A SplitMix64 generator, which repeats no number within 2^64 draws.
struct Random(u64);

impl Random {
    fn draw(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        mixed ^ (mixed >> 31)
    }

    fn pick(&mut self, words: &[&'static str]) -> &'static str {
        words[self.draw() as usize % words.len()]
    }
}

pub struct Payloads {
    content: Content,
    bytes: usize,
    random: Random,
    names: Vec<&'static str>,
    words: Vec<&'static str>,
    events: Vec<String>,
    next_event: usize,
}

impl Payloads {
    /// Prepares to generate payloads. `bytes` must be within [`Content::sizes`].
    pub fn new(content: Content, bytes: usize, seed: u64) -> Payloads {
        assert!(content.sizes().contains(&bytes));
        let names = NAMES.split(' ').collect();
        let words = WORDS.split(' ').collect();
        let mut payloads =
            Payloads { content, bytes, random: Random(seed), names, words, events: Vec::new(), next_event: 0 };
        if let Content::Json = content {
            let mut prepared_bytes = 0;
            while prepared_bytes < EVENTS_BYTES {
                let event = payloads.event();
                prepared_bytes += event.len();
                payloads.events.push(event);
            }
        }
        payloads
    }

    /// Returns a new payload that carries `time`.
    pub fn make(&mut self, time: u64) -> Vec<u8> {
        match self.content {
            Content::Random => self.noise(time),
            Content::Json => self.json(time).into_bytes(),
        }
    }

    /// Returns a payload's timestamp, or `None` if this is not one of our payloads.
    pub fn time_of(&self, payload: &[u8]) -> Option<u64> {
        if payload.len() != self.bytes {
            return None;
        }
        match self.content {
            Content::Random => Some(u64::from_le_bytes(*payload.first_chunk()?)),
            Content::Json => {
                let digits = payload.strip_prefix(BEFORE_TIME.as_bytes())?.get(..TIME_DIGITS)?;
                u64::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()
            }
        }
    }

    /// Returns random bytes, of which the first eight hold the timestamp.
    fn noise(&mut self, time: u64) -> Vec<u8> {
        let count = self.bytes.div_ceil(size_of::<u64>());
        let mut words: Vec<_> = (0..count).map(|_| self.random.draw().to_le_bytes()).collect();
        words[0] = time.to_le_bytes();
        let mut payload = words.into_flattened();
        payload.truncate(self.bytes);
        payload
    }

    /// Returns a JSON payload. Adds as many prepared events as fit, and pads with words to reach the exact size.
    fn json(&mut self, time: u64) -> String {
        let id = self.random.draw();
        let name = self.random.pick(&self.names);
        let mut json =
            format!(r#"{BEFORE_TIME}{time:0TIME_DIGITS$x}","id":"{id:016x}","from":"{name}@example.org","events":["#);
        json.reserve_exact(self.bytes - json.len());

        let text_end = self.bytes - AFTER_TEXT.len();
        let events_end = text_end - BEFORE_TEXT.len();
        let mut separator = "";
        while json.len() + separator.len() + self.events[self.next_event].len() <= events_end {
            json.push_str(separator);
            json.push_str(&self.events[self.next_event]);
            self.next_event = (self.next_event + 1) % self.events.len();
            separator = ",";
        }

        json.push_str(BEFORE_TEXT);
        while json.len() < text_end {
            // The last word is cut to fit.
            let word = self.random.pick(&self.words);
            json.push_str(&word[..word.len().min(text_end - json.len())]);
            json.push(' ');
        }
        json.truncate(text_end);
        json + AFTER_TEXT
    }

    fn event(&mut self) -> String {
        let kind = self.random.pick(KINDS);
        let id = format!("{:016x}{:016x}", self.random.draw(), self.random.draw());
        let minute = self.random.draw() % 60;
        let second = self.random.draw() % 60;
        let name = self.random.pick(&self.names);
        let customer = self.random.draw() % 1_000_000;
        let subject = [(); SUBJECT_WORDS].map(|()| self.random.pick(&self.words)).join(" ");
        let created_at = format!("2026-03-14T09:{minute:02}:{second:02}Z");
        let recipient = format!(r#"{{"customer_id":{customer},"email":"{name}@example.com"}}"#);
        format!(
            r#"{{"type":"message.{kind}","message_id":"{id}","created_at":"{created_at}","recipient":{recipient},"subject":"{subject}","stream":"transactional"}}"#
        )
    }
}
