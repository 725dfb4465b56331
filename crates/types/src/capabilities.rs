//! Computes the lists of Linux capabilities to add and to drop, as the docker CLI does.

use std::collections::BTreeSet;

const ALL: &str = "ALL";
/// In an update, this value empties its list.
const RESET: &str = "RESET";

/// Returns the lists for a new service. Adding overrides dropping, and `ALL` overrides single
/// capabilities.
pub fn effective(add: &[String], drop: &[String]) -> (Vec<String>, Vec<String>) {
    let whole = |names: &[String]| {
        let mut set = normalized(names);
        set.remove(RESET);
        if set.contains(ALL) { BTreeSet::from([ALL.to_owned()]) } else { set }
    };

    let add = whole(add);
    let mut drop = whole(drop);
    drop.retain(|name| !add.contains(name));
    (add.into_iter().collect(), drop.into_iter().collect())
}

/// Applies an update to the lists of a service.
///
/// A capability is added, dropped or in neither list. Dropping an added capability, or adding a
/// dropped one, only removes it from its list. A second such update puts it on the other list.
pub fn apply_update(
    add: &mut Vec<String>,
    drop: &mut Vec<String>,
    to_add: &[String],
    to_drop: &[String],
) {
    let mut added = normalized(add);
    let mut dropped = normalized(drop);
    let mut to_add = normalized(to_add);
    let mut to_drop = normalized(to_drop);

    if to_add.remove(RESET) {
        added.clear();
    }
    if to_drop.remove(RESET) {
        dropped.clear();
    }

    for name in to_drop.difference(&to_add) {
        if !added.remove(name) {
            dropped.insert(name.clone());
        }
    }
    for name in to_add {
        if !dropped.remove(&name) {
            added.insert(name);
        }
    }

    *add = listed(added);
    *drop = listed(dropped);
}

fn listed(names: BTreeSet<String>) -> Vec<String> {
    if names.contains(ALL) { vec![ALL.to_owned()] } else { names.into_iter().collect() }
}

fn normalized(names: &[String]) -> BTreeSet<String> {
    names
        .iter()
        .map(|name| {
            let name = name.trim().to_uppercase();
            if name == ALL || name == RESET || name.starts_with("CAP_") {
                name
            } else {
                format!("CAP_{name}")
            }
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(names: &str) -> Vec<String> {
        names.split_whitespace().map(String::from).collect()
    }

    fn created(add: &str, drop: &str) -> (String, String) {
        let (add, drop) = effective(&texts(add), &texts(drop));
        (add.join(" "), drop.join(" "))
    }

    fn changed(add: &str, drop: &str, to_add: &str, to_drop: &str) -> (String, String) {
        let mut add = texts(add);
        let mut drop = texts(drop);
        apply_update(&mut add, &mut drop, &texts(to_add), &texts(to_drop));
        (add.join(" "), drop.join(" "))
    }

    fn lists(add: &str, drop: &str) -> (String, String) {
        (add.into(), drop.into())
    }

    #[test]
    fn adding_wins_over_dropping() {
        assert_eq!(
            created("net_admin CAP_SYS_TIME", "net_admin chown"),
            lists("CAP_NET_ADMIN CAP_SYS_TIME", "CAP_CHOWN")
        );
        assert_eq!(created("ALL chown", "ALL"), lists("ALL", ""));
        assert_eq!(created("chown", "ALL net_raw"), lists("CAP_CHOWN", "ALL"));
        assert_eq!(created("RESET", "RESET chown"), lists("", "CAP_CHOWN"));
    }

    #[test]
    fn an_update_first_cancels_the_opposite_entry() {
        assert_eq!(changed("", "CAP_A", "a", ""), lists("", ""));
        assert_eq!(changed("", "", "a", ""), lists("CAP_A", ""));
        assert_eq!(changed("CAP_A", "", "", "a"), lists("", ""));
        assert_eq!(changed("", "", "a", "a"), lists("CAP_A", ""));
        assert_eq!(changed("", "CAP_A", "a", "a"), lists("", ""));
        assert_eq!(changed("CAP_A CAP_B", "CAP_C", "RESET", ""), lists("", "CAP_C"));
        assert_eq!(changed("CAP_A", "CAP_C", "RESET d", "RESET e"), lists("CAP_D", "CAP_E"));
        assert_eq!(changed("CAP_A", "", "ALL", ""), lists("ALL", ""));
    }
}
