//! The certificates in the local directory that the cluster file names.

use raftdeck_admin::certificates::rows::{ListedCertificate, list_certificates};
use raftdeck_shared::task;

use super::{
    declaration::{FieldKind, FormSpec, List, ListAction, bind, column},
    row::Table,
    source::{Answer, Reader, Request},
};

pub(crate) const LIST: List = List {
    name: "certificates",
    about: "certificates, and when they expire",
    columns: &[column("file", 0), column("days", 0), column("expires", 1), column("owner", 0)],
    read: Some(|reader, request| Box::pin(read(reader, request))),
    actions: &[
        bind(&["A"], "add-certificate", "make a certificate for a person or a program", ListAction::Form(&CLIENT)),
        bind(&["r"], "renew", "make all certificates again", ListAction::Run("cert renew")),
        bind(&["v"], "verify", "check all certificates", ListAction::Run("cert check")),
    ],
    ..List::DEFAULT
};

const CLIENT: FormSpec =
    FormSpec::new("A client certificate", "cert client _", &[("name", FieldKind::Text("of its owner"))]);

async fn read(reader: Reader, _: Request) -> Answer {
    let file = reader.target.file.as_ref().ok_or("certificates need the cluster file: pass --cluster")?;
    let tls = file.tls.as_ref().ok_or("the cluster has no TLS")?;
    let directory = tls.folder(&reader.target.location.cluster_file("certificates")?);
    let state = directory.display().to_string();
    let all = task::spawn_blocking(move || list_certificates(&directory)).await??;
    Ok(Table { state, ..all.iter().map(ListedCertificate::row).collect() })
}
