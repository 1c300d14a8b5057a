//! `raftdeck-node check`: the mistakes in a cluster file, and what it needs and this machine lacks.

use std::path::Path;

use raftdeck_executor;
use raftdeck_shared::{
    certificate::{AUTHORITIES, Certificate, Files, read_authorities},
    cluster::{ClusterFile, ClusterFileError},
};

/// Prints the mistakes, and returns the exit status.
pub(crate) fn run(path: &Path, node: Option<&str>, is_file_only: bool) -> i32 {
    let mistakes = match ClusterFile::check_all(path) {
        Ok(_) if is_file_only => Vec::new(),
        Ok(file) => [of_handlers(path, &file), of_certificates(path, &file, node)].concat(),
        Err(mistakes) => mistakes.iter().map(ToString::to_string).collect(),
    };
    if mistakes.is_empty() {
        println!("{}: no mistakes", path.display());
        return 0;
    }
    mistakes.iter().for_each(|mistake| eprintln!("{mistake}"));
    if path.is_file() { 1 } else { 2 }
}

fn of_handlers(path: &Path, file: &ClusterFile) -> Vec<String> {
    let lacks = file.handlers.iter().filter_map(|(name, handler)| Some((name, raftdeck_executor::lack(handler)?)));
    lacks
        .map(|(name, why)| {
            ClusterFileError::at(path, &format!("handlers.{name}]"), format!("handler {name}: {why}")).to_string()
        })
        .collect()
}

/// A machine has only the certificate of its own node, so the others may be missing.
fn of_certificates(path: &Path, file: &ClusterFile, name: Option<&str>) -> Vec<String> {
    let own = name.and_then(|name| file.node(name));
    if let (Some(name), None) = (name, own) {
        return vec![format!("{}: there is no node {name:?}", path.display())];
    }
    let Some(folder) = file.tls.as_ref().map(|tls| tls.folder(path)) else { return Vec::new() };
    if let Err(why) = read_authorities(&folder.join(AUTHORITIES)) {
        return vec![why];
    }
    let common = Some(Files::of_running_node(&folder, "")).filter(|files| own.is_none() && files.certificate.exists());
    let common = common.and_then(|files| Certificate::load(&files).err());
    let files = file.nodes.iter().filter_map(|node| match own {
        Some(own) => (own == node).then(|| (node, Files::of_running_node(&folder, &node.name))),
        None => Some((node, Files::of_node(&folder, &node.name))).filter(|(_, files)| files.certificate.exists()),
    });
    files
        .filter_map(|(node, files)| Certificate::load_node(&files, &file.cluster_id, node.id).err())
        .chain(common)
        .collect()
}
