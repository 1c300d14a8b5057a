//! The five sections in the navigation bar, and the tabs of each.

use super::{Model, bindings::Action, view::View};

#[derive(Debug, PartialEq)]
pub(crate) struct Section {
    pub(crate) title: &'static str,
    /// What the bar adds to the title if it has room.
    pub(crate) more: &'static str,
    /// The name of the key binding that opens the section's first tab.
    pub(crate) binding: &'static str,
    pub(crate) tabs: &'static [Tab],
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Tab {
    View(View),
    /// The cluster view in its picture layout, which is meant for demonstrations.
    Picture,
}

pub(crate) static SECTIONS: [Section; 5] = [
    Section {
        title: "Overview",
        more: "",
        binding: "cluster",
        tabs: &[Tab::View(View::Cluster), Tab::View(View::Problems), Tab::View(View::Log), Tab::View(View::Admin)],
    },
    Section { title: "Raft", more: "", binding: "raft-tabs", tabs: &[Tab::Picture, Tab::View(View::Faults)] },
    Section {
        title: "History",
        more: "",
        binding: "history",
        tabs: &[Tab::View(View::History), Tab::View(View::Election)],
    },
    Section { title: "Jobs", more: "", binding: "jobs", tabs: &[Tab::View(View::Jobs)] },
    Section {
        title: "Queues",
        more: ", keys",
        binding: "queues",
        tabs: &[Tab::View(View::Queues), Tab::View(View::Flow), Tab::View(View::Keys)],
    },
];

impl Tab {
    /// Returns the name of the key binding that opens this tab.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Tab::View(view) => view.name(),
            Tab::Picture => "picture",
        }
    }

    pub(crate) fn label(self) -> &'static str {
        match self {
            Tab::View(View::Cluster) => "overview",
            Tab::View(View::Log) => "node log",
            Tab::View(View::Keys) => "keys and locks",
            Tab::View(View::History) => "timeline",
            Tab::View(View::Election) => "elections",
            Tab::View(View::Flow) => "schedules, limits and workers",
            _ => self.name(),
        }
    }

    pub(crate) fn action(self) -> Action {
        match self {
            Tab::View(view) => Action::Go(view),
            Tab::Picture => Action::Picture,
        }
    }

    /// Returns the tab after this one in its section, wrapping around.
    pub(crate) fn next(self) -> Tab {
        let tabs = self.section().tabs;
        let index = tabs.iter().position(|tab| *tab == self).unwrap_or_default();
        tabs[(index + 1) % tabs.len()]
    }

    pub(crate) fn section(self) -> &'static Section {
        SECTIONS.iter().find(|section| section.tabs.contains(&self)).unwrap_or(&SECTIONS[0])
    }
}

impl Model {
    /// Returns the open tab. A row's details page belongs to the tab of the row's list.
    pub(crate) fn tab(&self) -> Tab {
        match self.view {
            View::Cluster if self.is_picture_layout() => Tab::Picture,
            View::Page => Tab::View(self.list().map_or(View::Page, View::containing)),
            view => Tab::View(view),
        }
    }

    pub(crate) fn is_overview(&self) -> bool {
        self.tab() == Tab::View(View::Cluster)
    }
}
