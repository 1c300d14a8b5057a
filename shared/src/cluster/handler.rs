//! Handlers in the cluster file. A handler is a program, a URL, or just a name that external workers serve.

use std::{collections::BTreeMap, path::PathBuf};

use serde::{Deserialize, Serialize};
use tonic::codegen::http::{HeaderName, HeaderValue, Uri};

use super::{HandlerLimits, is_default};

/// The environment variables that describe the job to a program, in addition to those starting with `STEP_`.
pub const JOB_VARIABLES: [&str; 5] = ["JOB_ID", "ATTEMPT", "QUEUE", "FENCE_TOKEN", "DEADLINE"];

/// The headers that the node sets itself, in addition to those starting with `webhook-` or `raftdeck-`.
const RESERVED_HEADERS: [&str; 3] = ["content-length", "transfer-encoding", "connection"];

/// A handler defined in the cluster file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self", deny_unknown_fields, default)]
pub struct Handler {
    /// Program and arguments. Empty for the other kinds of handler.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub command: Vec<String>,
    /// The payload is posted to this URL.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    /// The file with the secret that signs these requests.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret_file: Option<PathBuf>,
    /// The proxy for these requests, or empty for none. Defaults to the proxy in the node's environment.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proxy: Option<String>,
    /// Whether the handler is run by workers outside the nodes.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub external: bool,
    /// The timeout for one attempt. A job may set a shorter timeout.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(default, deserialize_with = "super::units::ms")]
    pub timeout_ms: Option<u64>,
    /// The user to run the program as: a user name, or `UID:GID`. Defaults to the node's user.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The program's working directory. By default, each attempt gets its own empty directory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub working_directory: Option<PathBuf>,
    #[serde(skip_serializing_if = "is_default")]
    pub limits: HandlerLimits,
    /// Extra environment variables for the program.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub env: BTreeMap<String, Text>,
    /// Extra headers for the requests.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, Text>,
}

/// The value of a variable or header. Keep secrets in a separate file, since clients and backups have the cluster file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged, deny_unknown_fields, expecting = "expected a text in quotes, or { file = \"/PATH\" }")]
pub enum Text {
    Given(String),
    InFile { file: PathBuf },
}

impl Text {
    /// Returns the value. A file is reread on every call, and blank lines at its end are not part of the value.
    ///
    /// # Errors
    /// The file cannot be read, or is empty.
    pub fn read(&self) -> Result<String, String> {
        match self {
            Text::Given(text) => Ok(text.clone()),
            Text::InFile { file } => {
                crate::text_file::read_secret(file).map_err(|error| format!("{}: {error}", file.display()))
            }
        }
    }
}

impl Serialize for Handler {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Handler::serialize(self, serializer)
    }
}

impl<'de> Deserialize<'de> for Handler {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Handler, D::Error> {
        let handler = Handler::deserialize(deserializer)?;
        handler.check().map(|()| handler).map_err(serde::de::Error::custom)
    }
}

/// Returns only the scheme, host and port of a URL, since its path or `user:password@` may be a secret.
#[doc(hidden)]
#[must_use]
pub fn origin_of(url: &str) -> String {
    let Some((scheme, rest)) = url.split_once("://") else { return String::new() };
    let host = rest.split(['/', '?', '#']).next().and_then(|host| host.rsplit('@').next()).unwrap_or_default();
    format!("{scheme}://{host}")
}

impl Handler {
    /// Checks that the handler is of exactly one kind, and only has settings that suit that kind.
    fn check(&self) -> Result<(), String> {
        let Handler {
            command,
            url,
            secret_file,
            proxy,
            external,
            timeout_ms,
            user,
            working_directory,
            limits,
            env,
            headers,
        } = self;
        let is_in_relative_file = |text: &Text| matches!(text, Text::InFile { file } if file.is_relative());
        match [!command.is_empty(), url.is_some(), *external].into_iter().filter(|is| *is).count() {
            0 => Err("a handler needs command = [\"PROGRAM\", \"ARG\", ..], a url or external = true"),
            2.. => Err("a handler has only one of command, url and external = true"),
            _ if command.first().is_some_and(String::is_empty) => Err("the command's program is empty"),
            _ if *timeout_ms == Some(0) => Err("timeout_ms = 0 would kill at once"),
            _ if command.is_empty() && (user.is_some() || !is_default(limits)) => {
                Err("user and limits need a handler with a command")
            }
            _ if command.is_empty() && (working_directory.is_some() || !env.is_empty()) => {
                Err("env and working_directory need a handler with a command")
            }
            _ if url.is_none() && (proxy.is_some() || !headers.is_empty()) => {
                Err("headers and proxy need a handler with a url")
            }
            _ if secret_file.as_ref().is_some_and(|file| url.is_none() || file.is_relative()) => {
                Err("secret_file needs a handler with a url, and an absolute path")
            }
            _ if working_directory.as_ref().is_some_and(|directory| directory.is_relative()) => {
                Err("working_directory needs an absolute path")
            }
            _ if env.values().chain(headers.values()).any(is_in_relative_file) => Err("file needs an absolute path"),
            _ => Ok(()),
        }?;
        if let Some(why) = url.as_deref().and_then(|url| url_error(url, &["http", "https"], false)) {
            return Err(format!("expected a url such as https://example.com/jobs, without a user: {why}"));
        }
        let proxy = proxy.as_deref().filter(|proxy| !proxy.is_empty());
        if let Some(why) = proxy.and_then(|proxy| url_error(proxy, &["http"], true)) {
            return Err(format!("expected a proxy such as http://proxy.example.com:3128: {why}"));
        }
        env.iter().try_for_each(|(name, value)| check_variable(name, value))?;
        headers.iter().try_for_each(|(name, value)| check_header(name, value))
    }
}

/// Returns what is wrong with a URL, without quoting any part that may be secret.
fn url_error(text: &str, schemes: &[&str], may_have_user: bool) -> Option<String> {
    let url: Uri = match text.parse() {
        Ok(url) => url,
        Err(error) => return Some(error.to_string()),
    };
    let (Some(scheme), Some(authority)) = (url.scheme_str(), url.authority()) else {
        return Some("it has no scheme or no host".into());
    };
    // Split the authority, `USER@HOST:PORT`. `port` keeps its leading colon, and is empty if there is no port.
    let (user, host_and_port) =
        authority.as_str().rsplit_once('@').map_or((None, authority.as_str()), |(user, at)| (Some(user), at));
    let host = authority.host();
    let port = host_and_port.strip_prefix(authority.host()).unwrap_or(host_and_port);
    let ipv6 = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')?.parse::<std::net::Ipv6Addr>().ok());
    let is_label =
        |label: &str| !label.is_empty() && label.bytes().all(|c| c.is_ascii_alphanumeric() || b"-_".contains(&c));
    let is_port = |port: &str| port.bytes().all(|c| c.is_ascii_digit()) && matches!(port.parse::<u16>(), Ok(1..));
    let is_name = host.strip_suffix('.').unwrap_or(host).split('.').all(is_label);
    let is_numeric = host.bytes().all(|c| c.is_ascii_digit() || c == b'.');
    let is_valid_host = if is_numeric { is_name && is_ipv4(host) } else { is_name || ipv6.is_some() };
    let is_valid_port = matches!(port, "" | ":") || port.strip_prefix(':').is_some_and(is_port);
    if !schemes.contains(&scheme) {
        Some(format!("its scheme is {scheme}"))
    } else if user.is_some() && !may_have_user {
        Some("send a password in `headers`".into())
    } else if !is_valid_host {
        Some(format!("its host is {host:?}"))
    } else if !is_valid_port {
        Some(format!("its port is {:?}, not 1 to 65535", port.trim_start_matches(':')))
    } else {
        None
    }
}

/// Checks an IPv4 address. Like the system resolver, accepts short forms such as `127.1`, where the last number fills
/// the remaining bytes.
fn is_ipv4(host: &str) -> bool {
    let numbers: Result<Vec<u64>, _> = host.split('.').map(str::parse).collect();
    match numbers.as_deref() {
        Ok([first @ .., last]) if first.len() < 4 => {
            first.iter().all(|number| *number < 256) && *last < 1 << (8 * (4 - first.len()))
        }
        _ => false,
    }
}

fn check_variable(name: &str, value: &Text) -> Result<(), String> {
    match value {
        _ if name.is_empty() || name.contains(['=', '\0']) => {
            Err(format!("env: expected the name of a variable, got {name:?}"))
        }
        _ if JOB_VARIABLES.contains(&name) || name.starts_with("STEP_") => {
            Err(format!("env: the node sets {name} for each job"))
        }
        Text::Given(text) if text.contains('\0') => Err(format!("env: the value of {name} has a NUL")),
        _ => Ok(()),
    }
}

fn check_header(name: &str, value: &Text) -> Result<(), String> {
    let header =
        HeaderName::try_from(name).map_err(|_| format!("headers: expected the name of a header, got {name:?}"))?;
    let is_reserved = RESERVED_HEADERS.contains(&header.as_str())
        || ["webhook-", "raftdeck-"].iter().any(|prefix| header.as_str().starts_with(prefix));
    match value {
        _ if is_reserved => Err(format!("headers: the node sets {name} for each job")),
        Text::Given(text) if HeaderValue::try_from(text).is_err() => {
            Err(format!("headers: expected one line without control characters for {name}"))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Handler, String> {
        toml::from_str(text).map_err(|error: toml::de::Error| error.message().to_owned())
    }

    #[test]
    fn a_malformed_url_is_refused() {
        for url in ["http://h:25080?a=1", "https://example.com", "http://[::1]:80/x", "HTTP://a_b.example./x#y"] {
            assert_eq!(read(&format!("url = '{url}'")).map(|handler| handler.url), Ok(Some(url.into())));
        }
        for (url, why) in [
            ("http://127.0.0.256/", "its host is \"127.0.0.256\""),
            ("http://h:250800/x", "its port is \"250800\""),
            ("http://h:0/", "its port is \"0\""),
            ("http://h:80x/", "its port is \"80x\""),
            ("http://127.0.65536/", "its host is"),
            ("http://127.0.0.0.1/", "its host is"),
            ("http://:80/", "its host is \"\""),
            ("http://a..b/", "its host is"),
            ("http://u:secret@h/", "headers"),
            ("ftp://h/", "its scheme is ftp"),
            ("example.com", "no scheme"),
            ("http://h/a b", "invalid"),
        ] {
            let error = read(&format!("url = '{url}'")).unwrap_err();
            assert!(error.contains(why) && !error.contains("secret"), "{url}: {error}");
        }
    }

    #[test]
    fn variables_and_headers_are_checked() {
        let good =
            read("command = ['x']\nworking_directory = '/srv'\nenv = { A = 'b', KEY = { file = '/k' } }").unwrap();
        assert_eq!(read(&toml::to_string(&good).unwrap()), Ok(good));
        for (text, why) in [
            ("command = ['x']\nenv = { JOB_ID = '1' }", "the node sets JOB_ID"),
            ("command = ['x']\nenv = { N = 1 }", "expected a text in quotes"),
            ("command = ['x']\nenv = { N = { file = 'k' } }", "absolute path"),
            ("command = ['x']\nworking_directory = 'srv'", "absolute path"),
            ("command = ['x']\nheaders = { a = 'b' }", "need a handler with a url"),
            ("url = 'http://h'\nheaders = { Webhook-Id = 'b' }", "the node sets Webhook-Id"),
            ("url = 'http://h'\nheaders = { a = \"b\\r\\nc: d\" }", "expected one line"),
            ("url = 'http://h'\nproxy = 'socks5://p:1'", "its scheme is socks5"),
        ] {
            assert!(read(text).unwrap_err().contains(why), "{text}: {:?}", read(text));
        }
    }
}
