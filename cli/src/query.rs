//! Builds the paths and the query strings of API requests.

pub(crate) use swarm_engine_api::{Filters, percent_encode as escape};

/// Checks one value of `--filter`.
pub(crate) fn check_filter(text: &str) -> Result<String, String> {
    if text.is_empty() || text.contains('=') {
        Ok(text.to_owned())
    } else {
        Err("bad format of filter (expected name=value)".into())
    }
}

/// Adds a filter for the stack's namespace label.
pub(crate) fn with_stack_filter(mut filters: Filters, stack: &str) -> Filters {
    filters.add("label", &format!("{}={stack}", swarm_types::STACK_LABEL));
    filters
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_needs_an_equals_sign() {
        assert_eq!(check_filter("a=b"), Ok("a=b".into()));
        assert_eq!(check_filter("x"), Err("bad format of filter (expected name=value)".into()));
    }
}
