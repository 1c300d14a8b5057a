//! The views of the console, and the panes of the cluster view.

use crate::lists::{self, declaration::List};

/// A full-screen view.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub(crate) enum View {
    #[default]
    Cluster,
    History,
    /// The votes and messages of one election.
    Election,
    Jobs,
    Queues,
    Log,
    Faults,
    /// Schedules, limits and workers.
    Flow,
    /// Locks, keys, watches and leases.
    Keys,
    /// Nodes, groups, users and the other administrative lists.
    Admin,
    /// Problems and error groups.
    Problems,
    /// One row of a list, with its details.
    Page,
}

impl View {
    /// All views except `Page`, in the order of their keys.
    pub(crate) const ALL: [View; 11] = [
        View::Cluster,
        View::History,
        View::Jobs,
        View::Queues,
        View::Log,
        View::Faults,
        View::Flow,
        View::Keys,
        View::Admin,
        View::Problems,
        View::Election,
    ];

    pub(crate) fn name(self) -> &'static str {
        self.into()
    }

    pub(crate) fn lists(self) -> impl Iterator<Item = &'static List> + Clone {
        lists::ALL.iter().copied().filter(move |list| list.view == self.name())
    }

    pub(crate) fn containing(list: &List) -> View {
        View::ALL.into_iter().find(|view| view.name() == list.view).unwrap_or(View::Admin)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Pane {
    #[default]
    Nodes,
    /// Only in the overview of a cluster without fault injection.
    Problems,
    Logs,
    Links,
    Events,
    /// Only in a cluster with several groups.
    Groups,
}

impl Pane {
    pub(crate) const ALL: [Pane; 6] =
        [Pane::Nodes, Pane::Problems, Pane::Logs, Pane::Links, Pane::Events, Pane::Groups];

    /// Returns the pane `by` places after this one, wrapping around.
    pub(crate) fn cycled(self, by: isize) -> Pane {
        Pane::ALL[(self as usize + Pane::ALL.len()).saturating_add_signed(by) % Pane::ALL.len()]
    }

    pub(crate) fn title(self) -> &'static str {
        match self {
            Pane::Nodes => "Nodes",
            Pane::Problems => "Problems",
            Pane::Logs => "Logs",
            Pane::Links => "Links",
            Pane::Events => "Events",
            Pane::Groups => "Groups",
        }
    }
}
