//! The descriptors that reflection serves. `cargo proto --check` compares all generated code with `proto/`.

use std::{collections::BTreeSet, fs, path::Path};

use prost::Message as _;
use prost_types::FileDescriptorSet;

#[test]
fn descriptor_set_has_every_file() {
    let set = FileDescriptorSet::decode(raftdeck_shared::wire::DESCRIPTORS.as_slice()).unwrap();
    let described: BTreeSet<String> = set.file.iter().map(|file| file.name().to_owned()).collect();
    let names = |directory: &'static str| {
        let files = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../proto").join(directory)).unwrap();
        files.map(move |file| format!("{directory}{}", file.unwrap().file_name().display()))
    };
    assert_eq!(described, names("").chain(names("etcd/")).filter(|name| name.ends_with(".proto")).collect());
}
