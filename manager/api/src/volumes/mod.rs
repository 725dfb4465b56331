//! Serves the requests that reach the volumes on the nodes. All but the lists need an admin of the
//! cluster.

pub(crate) mod copies;
pub(crate) mod first_reports;
pub(crate) mod list;
pub(crate) mod project_survey;
pub(crate) mod records;
