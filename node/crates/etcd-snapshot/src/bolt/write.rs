//! Writes a bbolt file.

use super::{BRANCH, FREELIST, HEADER_BYTES, LEAF, MAGIC, META, VERSION, fnv1a};

const PAGE_BYTES: usize = 4096;

/// The size of a file without buckets.
pub const EMPTY_BYTES: usize = 4 * PAGE_BYTES;

/// Maximum number of elements in a tree node. A node spans as many pages as it needs.
const ELEMENTS_MAX: usize = 32;

const FREELIST_PAGE: u64 = 2;

/// A key with its value.
pub(crate) type OwnedPair = (Vec<u8>, Vec<u8>);

/// Returns a file with these buckets.
pub(crate) fn file(buckets: Vec<(&str, Vec<OwnedPair>)>) -> Vec<u8> {
    // Reserve the first two pages for the metadata, which we can only write once we know the root page.
    let mut file = vec![0; 2 * PAGE_BYTES];
    add_page(&mut file, FREELIST, 0, &[]);
    // A bucket's value is its root page, followed by a counter that etcd does not use.
    let roots = buckets
        .into_iter()
        .map(|(name, rows)| (name.into(), [add_tree(&mut file, rows, false), 0].map(u64::to_le_bytes).concat()));
    let roots = roots.collect();
    let root = add_tree(&mut file, roots, true);
    let pages = (file.len() / PAGE_BYTES) as u64;
    let mut metas = Vec::new();
    // Write both copies of the metadata. They differ only in their transaction id.
    for transaction in [0, 1] {
        let mut meta = [MAGIC, VERSION, PAGE_BYTES as u32, 0].map(u32::to_le_bytes).concat();
        meta.extend([root, 0, FREELIST_PAGE, pages, transaction].map(u64::to_le_bytes).concat());
        meta.extend(fnv1a(&meta).to_le_bytes());
        add_page(&mut metas, META, 0, &meta);
    }
    file[..metas.len()].copy_from_slice(&metas);
    file
}

/// Appends a tree, level by level from the leaves up, and returns its root page.
fn add_tree(file: &mut Vec<u8>, mut rows: Vec<OwnedPair>, has_buckets: bool) -> u64 {
    rows.sort();
    let mut kind = LEAF;
    // Each pass writes one level of the tree. The first key and page number of each node become a row of the next
    // level.
    while rows.len() > ELEMENTS_MAX {
        // Split the rows evenly, because a branch must not be left with a single child.
        let count = rows.len().div_ceil(ELEMENTS_MAX);
        let nodes = (0..count).map(|at| &rows[at * rows.len() / count..(at + 1) * rows.len() / count]);
        rows = nodes
            .map(|node| (node[0].0.clone(), add_node(file, kind, node, has_buckets).to_le_bytes().into()))
            .collect();
        kind = BRANCH;
    }
    add_node(file, kind, &rows, has_buckets)
}

/// Appends a node: first the element headers, then their data. In a branch, each row's value is a child's page number.
fn add_node(file: &mut Vec<u8>, kind: u16, rows: &[OwnedPair], has_buckets: bool) -> u64 {
    let mut headers = Vec::new();
    let mut data = Vec::new();
    for (at, (key, value)) in rows.iter().enumerate() {
        // The key comes after the remaining element headers (including this one) and the data of earlier rows.
        let offset_from_header = ((rows.len() - at) * HEADER_BYTES + data.len()) as u32;
        data.extend(key);
        if kind == LEAF {
            let header = [has_buckets.into(), offset_from_header, key.len() as u32, value.len() as u32];
            headers.extend(header.map(u32::to_le_bytes).concat());
            data.extend(value);
        } else {
            headers.extend([offset_from_header, key.len() as u32].map(u32::to_le_bytes).concat());
            headers.extend(value);
        }
    }
    add_page(file, kind, rows.len() as u16, &[headers, data].concat())
}

/// Appends a page, and returns its number.
fn add_page(file: &mut Vec<u8>, kind: u16, elements: u16, body: &[u8]) -> u64 {
    let number = (file.len() / PAGE_BYTES) as u64;
    let overflow_pages = (HEADER_BYTES + body.len()).div_ceil(PAGE_BYTES) as u32 - 1;
    for part in
        [&number.to_le_bytes()[..], &kind.to_le_bytes(), &elements.to_le_bytes(), &overflow_pages.to_le_bytes(), body]
    {
        file.extend(part);
    }
    file.resize(file.len().next_multiple_of(PAGE_BYTES), 0);
    number
}
