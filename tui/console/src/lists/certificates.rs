//! The certificates in the folder that the cluster file names, on this machine.

use std::sync::Arc;

use raftdeck_control::verbs::program;
use serde_json::Value;

use super::{
    declaration::{Does, FormSpec, List, Word, on},
    row::{Row, Table},
    source::{Answer, Api, Request},
};
use crate::style::theme::Tone;

pub(crate) const LIST: List = List {
    name: "certificates",
    about: "certificates, and when they expire",
    columns: &[("file", 0), ("days", 0), ("expires", 1), ("owner", 0)],
    read: Some(|api, request| Box::pin(read(api, request))),
    actions: &[
        on(&["A"], "add-certificate", "make a certificate for a person or a program", Does::Form(&CLIENT)),
        on(&["r"], "renew", "make all certificates again", Does::One("cert renew")),
        on(&["v"], "verify", "check all certificates", Does::One("cert check")),
    ],
    ..List::PLAIN
};

const CLIENT: FormSpec =
    FormSpec::new("A client certificate", "cert client _", &[("name", Word::Text("of its owner"))]);

/// A certificate with fewer days left is due for renewal.
const DAYS_MIN: u64 = 30;

async fn read(api: Arc<Api>, _: Request) -> Answer {
    if api.target.file.as_ref().ok_or("they are beside the cluster file: name it with --cluster")?.tls.is_none() {
        return Err("the cluster has no TLS".into());
    }
    let listed: Value =
        serde_json::from_slice(&program::output(&api.target, &["cert", "list", "--json"].map(String::from)).await?)?;
    let rows = listed["certificates"].as_array().into_iter().flatten().map(|certificate| {
        let [file, owner, expires] =
            ["file", "owner", "expires"].map(|name| certificate[name].as_str().unwrap_or_default());
        let days = certificate["days"].as_u64();
        let row =
            Row::new(&format!("{file} {expires}")).name("file", file).field("owner", owner).field("expires", expires);
        row.toned("days", days, if days < Some(DAYS_MIN) { Tone::Bad } else { Tone::Good })
    });
    Ok(Table { state: listed["folder"].as_str().unwrap_or_default().into(), ..rows.collect() })
}
