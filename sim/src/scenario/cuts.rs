//! The scenarios `cut+VOTERS+LINKS`, such as `cut+5+ab-cd`: all ways to cut links, except those that differ only in the names
//! of the followers. The leader is `a`. Among three voters, `ab` cuts only the direction from `a` to `b`.

use super::cells::format_case;
use super::write::build_step;

type Link = (usize, usize);

const NODES: [&str; 5] = ["a", "b", "c", "d", "e"];

pub fn names() -> Vec<String> {
    all_cuts().map(|(name, ..)| name).collect()
}

pub(super) fn generate(name: &str) -> Option<String> {
    name.strip_prefix("cut+")?;
    let (_, voters, cut) = all_cuts().find(|(own, ..)| own == name)?;
    let mut steps =
        vec![build_step("wait", &[("for", "0ms..1s")]), build_step("choose", &[("who", "leader"), ("as", NODES[0])])];
    for (index, node) in NODES.iter().enumerate().take(voters).skip(1) {
        steps.push(build_step("choose", &[("who", &format!("other:{}", NODES[..index].join(","))), ("as", node)]));
    }
    let reverse = cut.iter().filter(|_| !has_directions(voters)).map(|&(from, to)| (to, from));
    steps.extend(
        cut.iter()
            .copied()
            .chain(reverse)
            .map(|(from, to)| build_step("cut", &[("from", NODES[from]), ("to", NODES[to])])),
    );
    steps.push(build_step("expect-promises", &[]));
    Some(format_case(
        name,
        "A fully connected majority serves while these links are cut",
        &format!("nodes = {voters}"),
        steps,
    ))
}

fn has_directions(voters: usize) -> bool {
    voters == 3
}

fn all_cuts() -> impl Iterator<Item = (String, usize, Vec<Link>)> {
    [3, 5].into_iter().flat_map(|voters| {
        distinct_cuts(voters).into_iter().map(move |cut| {
            let links: Vec<String> = cut.iter().map(|&(from, to)| [NODES[from], NODES[to]].concat()).collect();
            (format!("cut+{voters}+{}", links.join("-")), voters, cut)
        })
    })
}

/// Returns each set of links that is the least one under all renamings of the followers.
fn distinct_cuts(voters: usize) -> Vec<Vec<Link>> {
    let normalize = |(from, to): Link| if has_directions(voters) { (from, to) } else { (from.min(to), from.max(to)) };
    let pairs = (0..voters).flat_map(|from| (0..voters).map(move |to| (from, to)));
    let links: Vec<Link> = pairs.filter(|&link| link.0 != link.1 && normalize(link) == link).collect();
    let mut renamings = vec![vec![0]];
    for node in 1..voters {
        let insert = |names: &Vec<usize>, at: usize| [&names[..at], &[node], &names[at..]].concat();
        renamings = renamings.iter().flat_map(|names| (1..=node).map(move |at| insert(names, at))).collect();
    }
    let is_least = |cut: &Vec<Link>| {
        renamings.iter().all(|names| {
            let mut renamed: Vec<Link> = cut.iter().map(|&(from, to)| normalize((names[from], names[to]))).collect();
            renamed.sort_unstable();
            *cut <= renamed
        })
    };
    let subset =
        |set: u32| links.iter().enumerate().filter(|(at, _)| set >> at & 1 == 1).map(|(_, link)| *link).collect();
    (1..1 << links.len()).map(subset).filter(is_least).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// By Burnside's lemma, there are 36 and 90 such graphs with one marked node. One of each has no cut.
    #[test]
    fn each_way_to_cut_links_is_listed_once() {
        assert_eq!([3, 5].map(|voters| distinct_cuts(voters).len()), [35, 89]);
        assert_eq!(crate::scenario::load_or_generate("cut+5+ab-cd", 1, None).unwrap().nodes, 5);
    }
}
