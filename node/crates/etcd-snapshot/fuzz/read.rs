//! Reads an arbitrary database with a valid checksum, and queries the resulting store.
#![no_main]

use raftdeck_etcd_snapshot::{read, seal};
use raftdeck_keys::{Keys, Span};

libfuzzer_sys::fuzz_target!(|database: &[u8]| {
    let mut file = database[..database.len() / 512 * 512].to_vec();
    seal(&mut file);
    if let Ok(contents) = read(file.into()) {
        let keys = Keys::from(contents);
        assert_eq!(keys.find(Span::prefix("")).keys.len(), keys.len());
        assert!(keys.events(&Span::prefix(""), keys.compacted(), usize::MAX).is_ok());
    }
});
