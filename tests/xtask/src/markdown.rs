//! Reads the links and the anchors of a Markdown page, as GitHub renders it.

use pulldown_cmark::{Event, LinkType, Options, Parser, Tag, TagEnd};
use std::collections::BTreeSet;

pub(crate) struct Page {
    /// Includes images, but no links in raw HTML.
    pub(crate) links: Vec<Link>,
    /// One for each heading, without the `#`.
    pub(crate) anchors: BTreeSet<String>,
}

pub(crate) struct Link {
    /// Counts from one.
    pub(crate) line: usize,
    pub(crate) target: String,
}

impl Page {
    pub(crate) fn parse(text: &str) -> Self {
        let options =
            Options::ENABLE_TABLES | Options::ENABLE_FOOTNOTES | Options::ENABLE_STRIKETHROUGH;

        let mut page = Self { links: Vec::new(), anchors: BTreeSet::new() };
        let mut open_heading: Option<String> = None;
        for (event, range) in Parser::new_ext(text, options).into_offset_iter() {
            match event {
                // The parser gives `<ops@example.com>` no scheme, so it would pass for a path.
                Event::Start(Tag::Link { link_type: LinkType::Email, .. }) => {}
                Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
                    let line = text[..range.start].matches('\n').count() + 1;
                    page.links.push(Link { line, target: dest_url.into_string() });
                }
                Event::Start(Tag::Heading { .. }) => open_heading = Some(String::new()),
                Event::Text(words) | Event::Code(words) => {
                    if let Some(heading) = &mut open_heading {
                        heading.push_str(&words);
                    }
                }
                Event::End(TagEnd::Heading(_)) => {
                    if let Some(heading) = open_heading.take() {
                        page.add_anchor(&heading);
                    }
                }
                _ => {}
            }
        }
        page
    }

    /// Follows GitHub: lower case, no punctuation but `-` and `_`, a hyphen for each space, and a
    /// number after an anchor that the page already has.
    fn add_anchor(&mut self, heading: &str) {
        let mut name = heading.to_lowercase().replace(' ', "-");
        name.retain(is_anchor_character);

        let mut anchor = name.clone();
        let mut repeats = 0;
        while self.anchors.contains(&anchor) {
            repeats += 1;
            anchor = format!("{name}-{repeats}");
        }
        self.anchors.insert(anchor);
    }
}

pub(crate) fn is_anchor_character(character: char) -> bool {
    character.is_alphanumeric() || character == '-' || character == '_'
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_heading_gets_the_anchor_that_github_gives_it() {
        let cases = [
            ("# Back up a volume", "back-up-a-volume"),
            ("## One `service create`, step by step", "one-service-create-step-by-step"),
            ("## `swarm.pre_stop` and `--force`", "swarmpre_stop-and---force"),
            ("## A *host's* [Größe](sizes.md)", "a-hosts-größe"),
            ("## Old → new", "old--new"),
            ("Underlined\n---", "underlined"),
        ];

        for (text, anchor) in cases {
            assert_eq!(Vec::from_iter(Page::parse(text).anchors), [anchor], "{text}");
        }
    }

    #[test]
    fn a_repeated_heading_gets_the_next_free_number() {
        let page = Page::parse("# Step\n# Step 1\n# Step\n# Step\n");

        assert_eq!(Vec::from_iter(page.anchors), ["step", "step-1", "step-2", "step-3"]);
    }

    #[test]
    fn code_has_neither_links_nor_headings() {
        let page = Page::parse("`[a](a.md)`\n\n```sh\n# comment\n[b](b.md)\n```\n");

        assert!(page.links.is_empty());
        assert!(page.anchors.is_empty());
    }

    #[test]
    fn each_kind_of_link_is_found_with_its_line() {
        let lines = [
            "[inline](a.md) <ops@example.com>",
            "![image](b.png) [reference][c]",
            "",
            "| Table |",
            "|---|",
            "| [cell](d.md#e) |",
            "",
            "[c]: c.md",
        ];

        let page = Page::parse(&lines.join("\n"));

        let links = Vec::from_iter(page.links.iter().map(|link| (link.line, link.target.as_str())));
        assert_eq!(links, [(1, "a.md"), (2, "b.png"), (2, "c.md"), (6, "d.md#e")]);
    }
}
