//! Loads a stack file, converts it into specs and renders it, as `stack deploy` and `stack config`
//! do. No step may panic or hang.
#![cfg_attr(not(test), no_main)]

use swarm_compose::{LoadOptions, Source, load};

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let Ok(text) = swarm_text::decode(input) else { return };
    let options = LoadOptions {
        dialect: Default::default(),
        variables: &|name| (name == "SET").then(|| "1".to_owned()),
        // Every other YAML file has the same content, which exercises the cycles of `include` and
        // `extends`.
        read: &|path| {
            Ok(if path.extension().is_some_and(|extension| extension == "yml") {
                input.to_vec()
            } else {
                b"A=1\n".to_vec()
            })
        },
        interpolate: true,
        budget: swarm_compose::Budget::default(),
        profiles: &[],
    };
    if let Ok(project) =
        load(&[Source { name: "stack.yml".to_owned(), dir: "/stack".into(), text }], &options)
    {
        // An error is a correct result for an invalid file.
        let _ = project.stack("app", &options);
        let _ = project.to_yaml(&options);
    }
});
