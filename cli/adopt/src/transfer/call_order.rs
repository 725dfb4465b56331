//! Orders the services of a group by their calls. A wrong order costs requests during a move, and
//! no data.

use std::collections::BTreeSet;

/// Returns a rank for each service. A caller ranks below the services that it calls, and the
/// services of a cycle share a rank.
///
/// `entrances` publish ports. Such a service is often a proxy with its targets in its image, so it
/// counts as a caller of the others.
pub(super) fn rank_services(
    count: usize,
    calls: impl Fn(usize, usize) -> bool,
    entrances: &[usize],
) -> Vec<usize> {
    let all = || 0..count;
    let mut callers: Vec<BTreeSet<usize>> =
        all().map(|callee| all().filter(|caller| calls(*caller, callee)).collect()).collect();
    close_transitively(&mut callers);

    for callee in all().filter(|index| !entrances.contains(index)) {
        let calls_entrance = entrances.iter().any(|entrance| callers[*entrance].contains(&callee));
        if !calls_entrance {
            callers[callee].extend(entrances);
        }
    }
    close_transitively(&mut callers);

    // Each round settles one more level, and no chain of calls is longer than `count`.
    let mut ranks = vec![0; count];
    for _ in all() {
        for callee in all() {
            let outside_cycle =
                callers[callee].iter().filter(|caller| !callers[**caller].contains(&callee));
            ranks[callee] = outside_cycle.map(|caller| ranks[*caller] + 1).max().unwrap_or(0);
        }
    }

    ranks
}

fn close_transitively(callers: &mut [BTreeSet<usize>]) {
    for middle in 0..callers.len() {
        let indirect = callers[middle].clone();
        for direct in callers.iter_mut().filter(|direct| direct.contains(&middle)) {
            direct.extend(&indirect);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rank(calls: &[(usize, usize)], entrances: &[usize]) -> Vec<usize> {
        rank_services(3, |caller, callee| calls.contains(&(caller, callee)), entrances)
    }

    #[test]
    fn a_caller_ranks_below_its_callees() {
        assert_eq!(rank(&[(1, 2), (2, 0)], &[]), [2, 0, 1]);
    }

    #[test]
    fn a_cycle_shares_a_rank() {
        assert_eq!(rank(&[(0, 1), (1, 0), (1, 2)], &[]), [0, 0, 1]);
    }

    #[test]
    fn a_service_with_a_port_calls_all_but_its_callers() {
        assert_eq!(rank(&[(2, 1)], &[1]), [2, 1, 0]);
    }
}
