//! The loops that run while this server leads.

pub(crate) mod certificates;
pub(crate) mod image_copies;
pub(crate) mod notifications;
pub(crate) mod preview_expiry;
