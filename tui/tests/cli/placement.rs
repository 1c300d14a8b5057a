//! `raftdeck placement`, which needs no cluster.

use super::{call, error};

fn placement(options: &str) -> (i32, String, String) {
    call(&["placement"].into_iter().chain(options.split(' ')).collect::<Vec<_>>())
}

#[test]
fn three_schemes_side_by_side() {
    insta::assert_snapshot!(placement("--nodes 8 --groups 16 --replicas 3").1);
}

#[test]
fn the_extremes_fit_80_columns() {
    for options in
        ["--nodes 1 --groups 1 --replicas 1", "--nodes 3 --groups 64", "--nodes 50 --groups 64 --replicas 9 --zones 12"]
    {
        let (code, out, err) = placement(options);
        assert!(code == 0 && out.lines().all(|line| line.len() <= 80), "{out}{err}");
    }
}

#[test]
fn an_error_names_the_thing_the_value_and_the_limit() {
    for (options, line) in [
        ("--nodes 51", "the number of nodes is 51, expected 1 to 50"),
        ("--groups 65", "the number of groups is 65, expected 1 to 64"),
        ("--replicas 0", "the number of replicas is 0, expected 1 to 8"),
        ("--nodes 2", "the number of replicas is 3, the limit is the number of nodes, 2"),
        ("--zones 0", "the number of zones is 0, expected 1 to 8"),
        ("--zones 9", "the number of zones is 9, the limit is the number of nodes, 8"),
    ] {
        assert_eq!(placement(options), error(2, line));
    }
}
