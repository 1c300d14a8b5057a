//! Compatibility with scripts written for release 0.1.0.

use std::ffi::OsString;

use raftdeck_shared::wire::FaultEffect;
use serde::Serialize;

/// Returns the output of a bare `raftdeck keys`: the console's key bindings, plus a pointer to the newer commands.
pub fn keys_text(page: &str) -> String {
    let note = "`raftdeck bindings` prints this list too. For coordination keys, see `raftdeck keys --help`.";
    format!("{}\n\n{note}", page.trim_end())
}

/// Returns the name and value of `RAFTDECK_NODE` if it holds a path to the node binary. A value without a slash is a
/// node name instead.
pub(crate) fn node_binary(env: &dyn Fn(&str) -> Option<OsString>) -> Option<(&'static str, OsString)> {
    const VARIABLE: &str = "RAFTDECK_NODE";
    let is_path = |value: &OsString| value.as_encoded_bytes().contains(&b'/');
    env(VARIABLE).filter(is_path).map(|path| (VARIABLE, path))
}

/// A fault's effect, with `readings` duplicated under its old name, `stamps`.
#[derive(Debug, Serialize)]
pub(crate) struct Measured {
    #[serde(flatten)]
    effect: FaultEffect,
    stamps: u64,
}

impl Measured {
    pub(crate) fn of(effect: FaultEffect) -> Measured {
        Measured { effect, stamps: effect.readings }
    }
}
