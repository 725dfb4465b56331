//! The files of one project in a temporary folder.

use crate::fields::{Fields, parse_fields};
use std::fs;
use std::path::Path;
use swarm_compose::{Dialect, LoadOptions, ReadError, Source, find_files, load_from};
use tempfile::TempDir;

/// The whole environment of the loader and of the tools.
pub(crate) const SHELL: [(&str, &str); 3] = [("A", "shell"), ("EMPTY", ""), ("HOME", "/home/a")];

pub(crate) struct Case {
    pub(crate) dialect: Dialect,
    pub(crate) dir: TempDir,
    /// The files with a digit in their name, which the command line lists. Without one, the files
    /// are searched.
    pub(crate) sources: Vec<Source>,
    /// The files in the format of `cases.txt`.
    pub(crate) listing: String,
}

impl Case {
    pub(crate) fn new<'a>(
        dialect: Dialect,
        files: impl IntoIterator<Item = (&'a str, String)>,
    ) -> Self {
        let mut case = Self {
            dialect,
            dir: TempDir::new().expect("the temp folder is writable"),
            sources: Vec::new(),
            listing: String::new(),
        };
        for (name, text) in files {
            let path = case.dir.path().join(name);
            let dir = path.parent().expect("the file is in a folder").to_owned();
            case.listing += &format!("-- {name}\n{text}\n");
            let text = text.replace("/DIR", &case.dir.path().to_string_lossy());
            fs::create_dir_all(&dir)
                .and_then(|()| fs::write(&path, &text))
                .expect("the temp folder is writable");
            case.sources.extend(name.contains(char::is_numeric).then(|| Source {
                name: name.to_owned(),
                dir,
                text,
            }));
        }
        case
    }

    /// Returns the output of `swarm stack config`, and the warnings of the loader.
    pub(crate) fn load(&self, dialect: Dialect) -> Result<(Fields, Vec<String>), String> {
        let variables = &|name: &str| {
            SHELL.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).to_owned())
        };
        let read = &|path: &Path| {
            fs::read(path)
                .map_err(|error| ReadError { kind: error.kind(), reason: error.to_string() })
        };
        let options = LoadOptions {
            dialect,
            variables,
            read,
            interpolate: true,
            profiles: &[],
            budget: Default::default(),
        };
        let working_dir = self.sources.is_empty().then(|| self.dir.path());
        let mut sources = self.sources.clone();
        for path in
            working_dir.iter().flat_map(|dir| find_files(dir, &options).expect("the .env is valid"))
        {
            let text = fs::read_to_string(&path).expect("the file exists");
            sources.push(Source {
                name: path.display().to_string(),
                dir: path.parent().expect("it is a file").to_owned(),
                text,
            });
        }
        let project =
            load_from(working_dir, None, &sources, &options).map_err(|error| error.to_string())?;
        let text = project.to_yaml(&options).map_err(|error| error.to_string())?;
        Ok((
            parse_fields(&self.hide_dir(&text).replace("$$", "$")),
            project.warnings().iter().map(|text| self.hide_dir(text)).collect(),
        ))
    }

    pub(crate) fn hide_dir(&self, text: &str) -> String {
        text.replace(&*self.dir.path().to_string_lossy(), "/DIR")
    }
}
