//! Decides whether a checkout is older than the commit that runs, so that a late job does not revert a site.
//!
//! The history decides where the checkout knows both commits. Otherwise their times do: runners often clone one commit.

use model::Timestamp;

/// The position of the running commit in the history of a checkout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    /// The commit of the checkout, or one of its ancestors.
    Ancestor,
    Descendant,
    /// A commit of another branch.
    Beside,
    /// The whole history of the checkout lacks it.
    Missing,
    /// A shallow clone lacks it.
    BeyondClone,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    Newer,
    Older,
    /// The checkout is not known to be older, but may lack the changes that run.
    Unrelated,
    /// Both commits have the same time, and the checkout lacks their history.
    Undecided,
}

/// Compares the commit of a checkout with the running one. The times are those of their committers.
pub fn order(relation: Relation, own: Timestamp, running: Option<Timestamp>) -> Order {
    match relation {
        Relation::Ancestor => Order::Newer,
        Relation::Descendant => Order::Older,
        Relation::Beside | Relation::BeyondClone if running > Some(own) => Order::Older,
        // A rebase gives several commits one time, and this one is no ancestor.
        Relation::Missing if running >= Some(own) => Order::Older,
        Relation::BeyondClone if running == Some(own) => Order::Undecided,
        Relation::Beside => Order::Newer,
        Relation::Missing | Relation::BeyondClone => Order::Unrelated,
    }
}
