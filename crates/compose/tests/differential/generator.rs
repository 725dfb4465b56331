//! Generates projects. Few names and values make the files collide often.
//!
//! The projects avoid four faults of Compose, which `tests/upstream/compose-*.sh` show: `!reset`
//! beside a merge key, one name in two files of an `extends` chain, an item that returns to an
//! earlier value, and a value that starts with a line feed and a space.

use crate::case::Case;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use std::collections::BTreeSet;
use swarm_compose::Dialect;

/// Each option has its alternatives between `|`. [`Generator::fill`] replaces the words between
/// `%`.
const OPTIONS: &[(&str, &str)] = &[
    ("environment", "%PAIRS%"),
    ("labels", "%PAIRS%"),
    ("sysctls", "%PAIRS%"),
    ("env_file", "a.env|[b.env]|[a.env, b.env]"),
    ("user", "'%TEXT%'"),
    ("tty", "true|false"),
    ("init", "true|false"),
    ("command", "%LINE%|[a, '%TEXT%']|[]"),
    ("entrypoint", "/a|[/b, c]|''"),
    ("dns", "10.0.0.1|[10.0.0.2, 10.0.0.1]|[]"),
    ("cap_add", "[CHOWN]|[KILL, CHOWN]"),
    ("extra_hosts", "['a:10.0.0.1']|{a: 10.0.0.2, b: 10.0.0.1}"),
    (
        "ports",
        "['80:80']|['53:53', '53:53/udp']|[90, '${U:-91}']|[{target: 80, published: 80}]|['80-81:80-81']",
    ),
    (
        "volumes",
        "['./a:/a']|['data:/a:ro', '~/b:/b']|[{type: bind, source: c, target: /b}]|['/d:/d', './e/../f:/a']|[/a]",
    ),
    (
        "secrets",
        "[key]|[{source: key, target: a, mode: 0440}]|[{source: other, target: a, mode: '${U:-440}'}]|[other, key]",
    ),
    ("configs", "[text]|[{source: text, target: /a, uid: '1'}]|[{source: text, mode: 288}]"),
    (
        "networks",
        "[front]|{front: {aliases: [a]}}|{front: {aliases: [b]}, default: null}|{front: {}}",
    ),
    ("healthcheck", "{test: a, retries: 2}|{test: [CMD, b]}|{interval: 5s, retries: 010}"),
    (
        "logging",
        "{driver: local, options: {a: b}}|{driver: syslog, options: {c: 1}}|{options: {a: '%TEXT%'}}",
    ),
    ("ulimits", "{nofile: 1_000}|{nofile: {soft: 1, hard: 2}, nproc: 3}"),
    (
        "deploy",
        "{replicas: 0, labels: %PAIRS%}|{replicas: 2, placement: {constraints: [a==b]}}|{placement: {constraints: [c==d]}}",
    ),
];
/// `docker stack` builds nothing.
const BUILD: (&str, &str) = ("build", "./a|{context: b, args: %PAIRS%}|{target: c, args: %PAIRS%}");
const OBJECTS: [&str; 4] = [
    "networks: {front: {}}|networks: {front: {labels: %PAIRS%}}|networks: {front: {internal: true}}",
    "volumes: {data: {}}|volumes: {data: {labels: %PAIRS%}}|volumes: {data: {driver: a}}",
    "secrets: {key: {file: a.env}, other: {external: true}}|secrets: {key: {file: ./b.env, name: a}, other: {external: true}}",
    "configs: {text: {file: a.env}}|configs: {text: {file: b.env, labels: {a: b}}}",
];
const TEXTS: &str = "|a|b|c d|$A|${A}x|$U|$$A|${U:-d}|${EMPTY:-d}|${EMPTY-d}|${A:?e}|${U:-p$$w}|${U:-${A}}|${U-$A}|${U:-a$}|${A:?a-b}";
const PLAIN_SCALARS: &str = "null|null|1|1.10|022|0x1F|1e3|1_000|yes|1:30";

/// Only `--compose` gives these texts a value.
const COMPOSE_TEXTS: &str =
    "$D|${D:-d}|${E-e}|${INNER:-none}|$COMPOSE_PROJECT_NAME|a$ $1|${A:-{a}b}";
const COMMAND_PARTS: &str = r#"b| | |#|b\n|\z|\ |"c \t;\""|''d\n&''|""|$$(e f)|`g h`| && | 2>|;"#;
/// The parts of a value in an env file.
const ENV_WORDS: &str = r"a|b c| |#|x #d|$A|${B}|$C|$D|${E:-e}|$U|$$|$ |a\n|\\|\$A|\z|\0101|é|=|:";

/// An even seed merges files, and an odd one uses `include` and `extends`. Every second pair has
/// `--compose`.
pub(crate) fn generate(seed: u64) -> Case {
    let has_flag = seed % 4 >= 2;
    let is_for_compose = has_flag || seed % 2 == 1;
    let mut generator = Generator {
        random: StdRng::seed_from_u64(seed),
        has_flag,
        is_for_compose,
        anchors: BTreeSet::new(),
        used: BTreeSet::new(),
    };
    let mut files = Vec::new();
    if seed % 2 == 1 {
        let include = "include: [s/c.yml]|include: [s/c.yml, t/d.yml]|include: [{path: [s/c.yml, t/d.yml]}]|include: ['${U:-s}/c.yml']";
        let options = "|include: [{path: s/c.yml, env_file: t/.env}]|include: [{path: s/c.yml, project_directory: t}]";
        let include = &format!("{include}{}", if has_flag { options } else { "" });
        let of_base = "|{file: ../t/base.yml, service: p}|{file: /DIR/t/base.yml, service: q}";
        files.push((
            "1.yml",
            generator.file(
                include,
                &[("a", "|{file: t/base.yml, service: q}"), ("b", "a|c|{service: a}"), ("d", "")],
            ),
        ));
        files.push((
            "s/c.yml",
            generator.file("||include: [../t/f.yml]", &[("c", of_base), ("d", "|c")]),
        ));
        files.push(("t/d.yml", generator.file("", &[("d", ""), ("e", of_base)])));
        files.push(("t/f.yml", generator.file("", &[("d", "")])));
        // Only Compose notices that two spellings of a path name one `env_file`, so this file has
        // its own.
        files.push((
            "t/base.yml",
            generator.file("", &[("p", ""), ("q", "p")]).replace(".env", ".base"),
        ));
    } else {
        let heads =
            if has_flag { "|version: '2.4'|version: '3'|name: shop|name: My.$A" } else { "" };
        for name in
            ["1.yml", "s/2.yml", "3.yml"].into_iter().take(generator.random.random_range(1..=3))
        {
            files.push((name, generator.file(heads, &[("a", ""), ("b", ""), ("c", "")])));
        }
    }
    for name in
        ["a.env", "b.env", "s/a.env", "s/b.env", "t/a.env", "t/b.env", "t/a.base", "t/b.base"]
    {
        let lines = if has_flag {
            generator.env_file("A|B|D|F|g.h")
        } else {
            generator.pick("A|A=|A=file|B=file|B=").to_owned()
        };
        files.push((name, format!("{lines}\nC={name}")));
    }
    if has_flag {
        files.extend(
            [(".env", "A|B|D|E"), ("s/.env", "D|E|INNER"), ("t/.env", "E|INNER")]
                .map(|(name, keys)| (name, generator.env_file(keys))),
        );
    }
    Case::new(Dialect::from_flag(has_flag), files)
}

struct Generator {
    random: StdRng,
    has_flag: bool,
    is_for_compose: bool,
    /// The anchors that the current file has defined.
    anchors: BTreeSet<&'static str>,
    /// The items that a project for Compose must not repeat.
    used: BTreeSet<String>,
}

impl Generator {
    /// Each service has the alternatives for its `extends`.
    fn file(&mut self, heads: &str, services: &[(&str, &str)]) -> String {
        self.anchors.clear();
        let shared = self.options(if self.is_for_compose { 0.0 } else { 0.1 }, 0.0);
        let mut text = format!(
            "{}\nx-{}: &base\n{shared}services:\n",
            self.pick(heads),
            self.random.random::<u32>()
        );
        for (name, extends) in services {
            let merge_key = self.pick("||    <<: *base\n|    <<: [{user: first}, *base]\n");
            text += &format!("  {name}:\n{merge_key}");
            text.extend(
                Some(self.pick(extends))
                    .filter(|base| !base.is_empty())
                    .map(|base| format!("    extends: {base}\n")),
            );
            text += &self.options(0.35, if merge_key.is_empty() { 0.1 } else { 0.0 });
        }
        text + &OBJECTS.map(|alternatives| self.fill(alternatives)).join("\n")
    }

    fn env_file(&mut self, keys: &str) -> String {
        let mut text = String::new();
        for _ in 0..4 {
            let value = String::from_iter(
                (0..self.random.random_range(0..4)).map(|_| self.pick(ENV_WORDS)),
            );
            let assignment = self
                .pick("|=%|=%| = %|: %|='%'|=\"%\"|=\"%\n\\\"'\" # c|= '%\\'\"' #c|=a\"%'")
                .replace('%', &value);
            text.extend([
                self.pick("||export |  |# it's\n"),
                self.pick(keys),
                assignment.as_str(),
                self.pick("\n|\n\n|\r\n"),
            ]);
        }
        text
    }

    fn options(&mut self, chance: f64, tag_chance: f64) -> String {
        let mut text = "    image: x\n".to_owned();
        for (key, alternatives) in OPTIONS.iter().chain(self.is_for_compose.then_some(&BUILD)) {
            if self.random.random_bool(chance) {
                let value = self.fill(alternatives);
                if self.is_for_compose
                    && ["volumes", "secrets", "configs"].contains(key)
                    && !self.used.insert(value.clone())
                {
                    continue;
                }
                let has_tag = value.starts_with(['[', '{'])
                    && !value.contains('&')
                    && self.random.random_bool(tag_chance);
                text += &format!(
                    "    {key}: {}{value}\n",
                    if has_tag { self.pick("!reset |!override ") } else { "" }
                );
            }
        }
        text
    }

    fn fill(&mut self, alternatives: &str) -> String {
        let parts = self.pick(alternatives).split('%').map(|part| match part {
            "PAIRS" => self.pairs(),
            "TEXT" if self.has_flag && self.random.random_bool(0.4) => {
                self.pick(COMPOSE_TEXTS).to_owned()
            }
            "TEXT" if self.is_for_compose && self.random.random_bool(0.1) => {
                self.pick("${A:+b}|${U+b}|${U:-${EMPTY:-c}}").to_owned()
            }
            "TEXT" => self.pick(TEXTS).to_owned(),
            "LINE" if self.has_flag => {
                format!("'a {}'", String::from_iter((0..5).map(|_| self.pick(COMMAND_PARTS))))
            }
            "LINE" => "a 'b c'".to_owned(),
            "PLAIN" => self.pick(PLAIN_SCALARS).to_owned(),
            _ => part.to_owned(),
        });
        parts.collect()
    }

    fn pairs(&mut self) -> String {
        let keys = self.pick("A|B|A B|B C|A C EMPTY").split(' ');
        if self.is_for_compose {
            return self.unique_pairs(keys);
        }
        if self.random.random_bool(0.3) {
            return format!(
                "[{}]",
                Vec::from_iter(keys.map(|key| self.fill(&format!("{key}|'{key}=%TEXT%'"))))
                    .join(", ")
            );
        }
        let entries =
            Vec::from_iter(keys.map(|key| format!("{key}: {}", self.fill("'%TEXT%'|%PLAIN%"))))
                .join(", ");
        let anchor = self.pick("e|f");
        match self.random.random_range(0..5) {
            0 if self.anchors.contains(anchor) => format!("*{anchor}"),
            1 if self.anchors.contains(anchor) => format!("{{<<: *{anchor}, {entries}}}"),
            2 => format!("{{{entries}}}"),
            _ => {
                self.anchors.insert(anchor);
                format!("&{anchor} {{{entries}}}")
            }
        }
    }

    fn unique_pairs<'a>(&mut self, keys: impl Iterator<Item = &'a str>) -> String {
        let is_list = self.random.random_bool(0.5);
        let entries = keys.map(|key| {
            let value = format!("{}.{}", self.fill("%TEXT%"), self.random.random::<u16>());
            match (self.random.random_bool(0.2) && self.used.insert(key.to_owned()), is_list) {
                (true, _) => key.to_owned(),
                (false, true) => format!("'{key}={value}'"),
                (false, false) => format!("{key}: '{value}'"),
            }
        });
        let entries = Vec::from_iter(entries).join(", ");
        if is_list { format!("[{entries}]") } else { format!("{{{entries}}}") }
    }

    fn pick<'a>(&mut self, alternatives: &'a str) -> &'a str {
        let alternatives = Vec::from_iter(alternatives.split('|'));
        alternatives[self.random.random_range(0..alternatives.len())]
    }
}
