//! The sites of a run. Each site is a cluster of its own. Most scenarios have only the site `main`.

use std::fmt;
use std::ops::Range;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Site {
    /// The site that has the clients' data first.
    Main,
    /// The site for disaster recovery.
    Dr,
    /// A second secondary, which only the free operator uses.
    Dr2,
}

impl Site {
    /// The sites that the steps of the runbook know.
    pub const ALL: [Site; 2] = [Site::Main, Site::Dr];

    /// Returns the site with this name in scenarios and traces.
    pub fn from_name(name: &str) -> Option<Site> {
        Site::ALL.into_iter().chain([Site::Dr2]).find(|site| site.name() == name)
    }

    pub fn name(self) -> &'static str {
        match self {
            Site::Main => "main",
            Site::Dr => "dr",
            Site::Dr2 => "dr2",
        }
    }

    pub fn other(self) -> Site {
        match self {
            Site::Main => Site::Dr,
            Site::Dr | Site::Dr2 => Site::Main,
        }
    }
}

impl fmt::Display for Site {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Number of nodes at each site. Node numbers run through all sites, those of `main` first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SiteLayout {
    pub main: usize,
    /// 0 if there is no second site.
    pub dr: usize,
    /// 0 if there is no third site.
    pub dr2: usize,
}

impl SiteLayout {
    pub fn single(nodes: usize) -> SiteLayout {
        SiteLayout { main: nodes, dr: 0, dr2: 0 }
    }

    /// Returns whether there are two sites or more.
    pub fn is_multi_site(self) -> bool {
        self.dr > 0
    }

    /// Returns the sites that have nodes.
    pub fn all(self) -> impl Iterator<Item = Site> {
        [Site::Main, Site::Dr, Site::Dr2].into_iter().filter(move |site| !self.nodes(*site).is_empty())
    }

    /// Returns the number of nodes at all sites together.
    pub fn node_count(self) -> usize {
        self.main + self.dr + self.dr2
    }

    pub fn nodes(self, site: Site) -> Range<usize> {
        match site {
            Site::Main => 0..self.main,
            Site::Dr => self.main..self.main + self.dr,
            Site::Dr2 => self.main + self.dr..self.node_count(),
        }
    }

    pub fn site_of(self, node: usize) -> Site {
        self.all().find(|site| self.nodes(*site).contains(&node)).unwrap_or(Site::Main)
    }

    /// Returns the site of the node with this name (`n4`). All other names count as `main`.
    pub fn site_of_name(self, name: &str) -> Site {
        let number = name.strip_prefix('n').and_then(|number| number.parse::<usize>().ok());
        number.and_then(|number| number.checked_sub(1)).map_or(Site::Main, |node| self.site_of(node))
    }
}

/// Returns the name of a node, which is also its `node_id`.
pub fn node_name(node: usize) -> String {
    format!("n{}", node + 1)
}
