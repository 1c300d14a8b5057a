//! Extracts the names that a query mentions, so that typos can be found.

use super::{
    NameField, Pattern, Query, Test, TextField,
    syntax::{Field, name_of},
};

#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NameKind {
    Queue,
    Handler,
    Batch,
    Worker,
    /// A substring of a worker's name, in lower case.
    PartOfWorker,
}

#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mention {
    pub kind: NameKind,
    pub name: String,
}

impl Mention {
    /// Returns a query for all jobs with this name.
    #[must_use]
    pub fn jobs(&self) -> Query {
        let all = Query::default();
        match self.kind {
            NameKind::Queue => all.in_queues([self.name.as_str()]),
            NameKind::Handler => all.of_handler(&self.name),
            NameKind::Batch => all.of_batch(&self.name),
            NameKind::Worker => all.held_by(&self.name),
            NameKind::PartOfWorker => all.with_text(TextField::Worker, &self.name),
        }
    }
}

impl Query {
    /// Returns the exact names in the query. Includes negated conditions, where a typo selects too many jobs.
    #[doc(hidden)]
    #[must_use]
    pub fn mentions(&self) -> Vec<Mention> {
        self.terms.iter().flat_map(|term| term.test.mentions()).collect()
    }

    /// Returns the exact names in the negated conditions, except those of workers and errors.
    #[doc(hidden)]
    #[must_use]
    pub fn exclusions(&self) -> Vec<Exclusion> {
        let mut exclusions = Vec::new();
        for term in self.terms.iter().filter(|term| term.is_negated) {
            let Test::Name(field, patterns) = &term.test else { continue };
            if matches!(field, NameField::Holder | NameField::Cause) {
                continue;
            }
            for pattern in patterns {
                if let Pattern::Exact(name) = pattern {
                    let jobs = Query::default().with_test(Test::Name(*field, vec![pattern.clone()]));
                    exclusions.push(Exclusion { field: name_of(Field::Name(*field)), name: name.clone(), jobs });
                }
            }
        }
        exclusions
    }
}

/// A name that a query excludes.
#[doc(hidden)]
#[derive(Clone, Debug)]
pub struct Exclusion {
    /// The field as a query spells it, such as `queue`.
    pub field: &'static str,
    pub name: String,
    /// Selects the jobs that have the name.
    pub jobs: Query,
}

impl Test {
    fn mentions(&self) -> Vec<Mention> {
        match self {
            Test::Name(NameField::Queue, patterns) => exact_names(NameKind::Queue, patterns),
            Test::Name(NameField::Handler, patterns) => exact_names(NameKind::Handler, patterns),
            Test::Name(NameField::Batch, patterns) => exact_names(NameKind::Batch, patterns),
            Test::Name(NameField::Holder, patterns) => exact_names(NameKind::Worker, patterns),
            Test::Text(TextField::Worker, part) => vec![Mention { kind: NameKind::PartOfWorker, name: part.clone() }],
            _ => Vec::new(),
        }
    }
}

fn exact_names(kind: NameKind, patterns: &[Pattern]) -> Vec<Mention> {
    let mention = |pattern: &Pattern| match pattern {
        Pattern::Exact(name) => Some(Mention { kind, name: name.clone() }),
        Pattern::Glob(_) => None,
    };
    patterns.iter().filter_map(mention).collect()
}
