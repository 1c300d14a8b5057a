//! What scripts written for release 0.1.0 expect of `raftdeck`.

use std::ffi::OsString;

use raftdeck_shared::wire::FaultEffect;
use serde::Serialize;

/// What `raftdeck keys` prints without a command: the page of the console's bindings.
pub fn keys_text(page: &str) -> String {
    let note = "`raftdeck bindings` prints this list too. For coordination keys, see `raftdeck keys --help`.";
    format!("{}\n\n{note}", page.trim_end())
}

/// The variable that names the node's program, and its value. Any other value of it is the name of a node.
pub(crate) fn node_binary(env: &dyn Fn(&str) -> Option<OsString>) -> Option<(&'static str, OsString)> {
    const VARIABLE: &str = "RAFTDECK_NODE";
    let is_path = |value: &OsString| value.as_encoded_bytes().contains(&b'/');
    env(VARIABLE).filter(is_path).map(|path| (VARIABLE, path))
}

/// The effect of a fault, with `readings` also under its old name.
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
