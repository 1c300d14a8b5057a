//! Finds the node that an operator names.

/// Finds a node by its name, or else by its number.
pub fn find_node<'a, T>(
    nodes: &'a [T],
    wanted: &str,
    name: impl Fn(&T) -> String,
    number: impl Fn(&T) -> Option<u64>,
) -> Result<&'a T, String> {
    let named = nodes.iter().find(|node| name(node) == wanted);
    let numbered = || wanted.parse().ok().and_then(|wanted| nodes.iter().find(|node| number(node) == Some(wanted)));
    named.or_else(numbered).ok_or_else(|| {
        let known: Vec<String> = nodes.iter().map(name).collect();
        format!("no node {wanted:?}: the cluster has {}", known.join(", "))
    })
}
