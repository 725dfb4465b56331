//! Reads the target of a rollback from its description, such as "rollback to 3". Releases up to 0.3
//! store only that text.

use crate::Object;
use std::sync::Arc;
use swarm_types::deploy::Revision;

pub(crate) fn add_rollback_targets(object: &mut Object) {
    match object {
        Object::Service(service) if service.revision.restores.is_none() => {
            if let Some(number) = parse_target(&service.revision.description) {
                Arc::make_mut(service).revision.restores = Some(number);
            }
        }
        Object::ServiceHistory(history) => {
            let revisions = &mut Arc::make_mut(history).revisions;
            revisions.iter_mut().for_each(|revision| add_target(&mut revision.api));
        }
        Object::Stack(stack) => {
            let entries = &mut Arc::make_mut(stack).revisions;
            entries.iter_mut().for_each(|entry| add_target(&mut entry.api));
        }
        _ => {}
    }
}

fn add_target(revision: &mut Revision) {
    revision.restores = revision.restores.or_else(|| parse_target(&revision.description));
}

fn parse_target(description: &str) -> Option<u64> {
    description.strip_prefix("rollback to ")?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_description_names_the_target_unless_one_is_stored() {
        for (description, restores, expected) in [
            ("rollback to 3", None, Some(3)),
            ("rollback to 3", Some(1), Some(1)),
            ("changed web", None, None),
        ] {
            let description = description.to_owned();
            let mut revision = Revision { description, restores, ..Revision::default() };

            add_target(&mut revision);

            assert_eq!(revision.restores, expected);
        }
    }
}
