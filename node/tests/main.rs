//! The tests of a node's files. Those of running nodes are in `real`.

mod storage;
