//! Tests that a plan has a note once, and a warning while its cause lasts.

use super::*;

fn plan(fixture: &Fixture, file: &str) -> (StackSpec, ProjectPlan) {
    let mut stack = fixture.parse(LAPTOP, file);
    let names = stack.services.iter().map(|service| service.spec.name.clone());
    stack.project.as_mut().expect("a project").without_restart.extend(names);

    let plan = plan_project(&fixture.view, "shop", &mut stack, &fixture.surveys);
    assert!(plan.errors.is_empty(), "{plan:#?}");
    (stack, plan)
}

#[test]
fn an_unchanged_project_gets_no_note() {
    for (data, file) in [
        (&[][..], ";"),
        (&[], "./db"),
        (&[], "/var/run/docker.sock"),
        (&[(3, "/srv")], "/srv"),
        (&[(3, "app_data")], "data"),
    ] {
        let mut fixture = Fixture::with_data(data);
        let (stack, first) = plan(&fixture, file);
        fixture.store(&stack);
        fixture.apply(first.changes);

        let (_, second) = plan(&fixture, file);

        assert_ne!(first.notes.to_lines(), [""; 0], "{file}");
        assert_eq!(second.notes.to_lines(), [""; 0], "{file}");
    }
}

#[test]
fn a_note_names_together_the_services_for_which_it_becomes_true() {
    let mut fixture = Fixture::with_data(&[]);
    let (stack, _) = plan(&fixture, "");
    fixture.store(&stack);

    let notes = plan(&fixture, ";;").1.notes.to_lines();

    assert_eq!(notes.len(), 2, "{notes:?}");
    assert!(notes.iter().all(|note| note.starts_with("services shop_s1, shop_s2: ")), "{notes:?}");
}

#[test]
fn a_service_that_joins_a_project_gets_its_notes() {
    let mut fixture = Fixture::with_data(&[]);
    let mut plain = fixture.parse(LAPTOP, "");
    plain.services[0].spec.labels.remove(COMPOSE_LABEL);
    fixture.store(&plain);

    let notes = plan(&fixture, "").1.notes.to_lines().concat();

    assert!(notes.contains("a failed task restarts"), "{notes}");
}

#[test]
fn a_warning_stays_apart_from_the_notes_while_its_cause_lasts() {
    let mut fixture = Fixture::with_data(&[]);
    let (stack, _) = plan(&fixture, "data");
    fixture.store(&stack);
    fixture.survey(3).sources.insert("app_data".to_owned(), SourceContent::Filled);

    let (_, again) = plan(&fixture, "data");

    let warning = "volume data: stays shop_data, although app_data has data too";
    assert!(again.warnings.to_lines().concat().contains(warning), "{again:#?}");
    assert_eq!(again.notes.to_lines(), [""; 0]);
}
