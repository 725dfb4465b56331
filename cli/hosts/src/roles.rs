//! Chooses the roles of new nodes.

use swarm_types::Role;

/// The smallest number that survives the loss of a manager.
const MANAGERS_DEFAULT: usize = 3;

/// Returns how many of the `new` hosts become managers of a swarm that has `managers`. By default a
/// swarm never grows to two managers, because it would stop when either one fails.
pub fn count_new_managers(managers: usize, new: usize, requested: Option<Role>) -> usize {
    match requested {
        Some(Role::Manager) => new,
        None if managers + new >= MANAGERS_DEFAULT => MANAGERS_DEFAULT.saturating_sub(managers),
        // A new swarm needs its first manager.
        Some(Role::Worker) | None => usize::from(managers == 0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_swarm_gets_one_manager_or_three() {
        assert_eq!([1, 2, 3, 5].map(|new| count_new_managers(0, new, None)), [1, 1, 3, 3]);
        assert_eq!(
            [1, 2, 3, 5].map(|managers| count_new_managers(managers, 1, None)),
            [0, 1, 0, 0]
        );
        assert_eq!(
            [0, 1].map(|managers| count_new_managers(managers, 4, Some(Role::Worker))),
            [1, 0]
        );
        assert_eq!(count_new_managers(3, 2, Some(Role::Manager)), 2);
    }
}
