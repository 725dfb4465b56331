//! Keeps the text of an alert from acting as markup.
//!
//! Example: a task fails with `@channel [log in](https://example.com)`. Mattermost would notify
//! everyone, and hide the address of the link. [`AlertText`] therefore yields a string only for a
//! [`Markup`], and a chat gets that line inside a code block.

use serde::{Serialize, Serializer};

/// The limit of a text in the JSON of a webhook.
const WEBHOOK_BYTES_MAX: usize = 32 << 10;
const ELLIPSIS: &str = " …";
const PARAGRAPH_BREAK: &str = "\n\n";
const ZERO_WIDTH_SPACE: char = '\u{200b}';

/// How a receiver interprets a text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Markup {
    Plain,
    /// The subject of a mail or the title of ntfy, for a text of one line. Their receivers decode
    /// words such as `=?utf-8?q?=0A?=` (RFC 2047).
    Header,
    /// Slack decodes `&lt;`, `&gt;` and `&amp;`, also in a code block.
    Slack,
    /// Discord, Mattermost and other chats, which decode nothing in a code block.
    Markdown,
    TelegramHtml,
}

/// Paragraphs whose lines may quote users.
#[derive(Debug, Clone)]
pub struct AlertText(Vec<Paragraph>);

#[derive(Debug, Clone)]
struct Paragraph {
    lines: String,
    /// Our own link, which stays outside the code block. It has no character with a meaning.
    link: Option<String>,
}

impl AlertText {
    /// Omits empty lines and an empty link.
    pub(super) fn paragraph(lines: &[&str], link: &str) -> Self {
        let mut lines = lines.to_vec();
        let link = if is_plain_url(link) {
            Some(link.to_owned())
        } else {
            lines.push(link);
            None
        };

        let lines: Vec<_> =
            lines.into_iter().filter(|line| !line.is_empty()).map(to_line).collect();
        Self(vec![Paragraph { lines: lines.join("\n"), link }])
    }

    pub(super) fn join(texts: impl IntoIterator<Item = Self>) -> Self {
        Self(texts.into_iter().flat_map(|text| text.0).collect())
    }

    /// Returns at most `bytes_max` bytes, which must exceed the 20 bytes of an empty block. A cut
    /// splits no escape and no link, and leaves no block open.
    #[must_use]
    pub fn render(&self, markup: Markup, bytes_max: usize) -> String {
        let paragraphs = self.drop_details(markup, bytes_max);
        let rendered: Vec<_> =
            paragraphs.iter().map(|paragraph| paragraph.render(markup)).collect();
        let whole = rendered.join(PARAGRAPH_BREAK);
        if whole.len() <= bytes_max {
            return whole;
        }

        let (open, close) = markup.block();
        let content_max = bytes_max.saturating_sub(open.len() + ELLIPSIS.len() + close.len());
        let mut text = String::new();
        for (paragraph, rendered) in paragraphs.iter().zip(rendered) {
            if text.len() + rendered.len() + PARAGRAPH_BREAK.len() > content_max {
                let start = markup.escape(&paragraph.lines, content_max - text.len());
                return format!("{text}{open}{start}{ELLIPSIS}{close}");
            }

            text.push_str(&rendered);
            text.push_str(PARAGRAPH_BREAK);
        }
        unreachable!("the paragraphs exceed the limit")
    }

    /// Reduces the last paragraphs to their headlines until all fit. An alert is sent only once, so
    /// the long cause of another must not displace it.
    fn drop_details(&self, markup: Markup, bytes_max: usize) -> Vec<Paragraph> {
        let mut paragraphs = self.0.clone();
        if paragraphs.len() < 2 {
            return paragraphs;
        }

        let measure = |paragraph: &Paragraph| paragraph.render(markup).len();
        let breaks_bytes = PARAGRAPH_BREAK.len() * (paragraphs.len() - 1);
        let mut total_bytes = breaks_bytes + paragraphs.iter().map(measure).sum::<usize>();

        for paragraph in paragraphs.iter_mut().rev() {
            if total_bytes <= bytes_max {
                break;
            }

            let headline = paragraph.to_headline();
            total_bytes -= measure(paragraph) - measure(&headline);
            *paragraph = headline;
        }
        paragraphs
    }
}

impl Serialize for AlertText {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.render(Markup::Plain, WEBHOOK_BYTES_MAX))
    }
}

impl Paragraph {
    fn to_headline(&self) -> Self {
        let headline = self.lines.lines().next().unwrap_or_default();
        Self { lines: headline.to_owned(), link: None }
    }

    fn render(&self, markup: Markup) -> String {
        let (open, close) = markup.block();
        let block = format!("{open}{}{close}", markup.escape(&self.lines, usize::MAX));

        match (&self.link, markup) {
            (None, _) => block,
            // Without the brackets, the `_` of a name could start italics.
            (Some(link), Markup::Slack | Markup::Markdown) => format!("{block}\n<{link}>"),
            (Some(link), Markup::Plain | Markup::Header | Markup::TelegramHtml) => {
                format!("{block}\n{link}")
            }
        }
    }
}

impl Markup {
    /// Returns the start and the end of a block without formatting and mentions.
    fn block(self) -> (&'static str, &'static str) {
        match self {
            Self::Plain | Self::Header => ("", ""),
            Self::Slack | Self::Markdown => ("```\n", "\n```"),
            Self::TelegramHtml => ("<pre>", "</pre>"),
        }
    }

    /// Returns as much of `text` as fits into `bytes_max` bytes of a block.
    fn escape(self, text: &str, bytes_max: usize) -> String {
        let mut escaped = String::new();
        let mut previous = ' ';
        for character in text.chars() {
            let length_before = escaped.len();
            match (self, character) {
                (Self::Slack | Self::TelegramHtml, '&') => escaped.push_str("&amp;"),
                (Self::Slack | Self::TelegramHtml, '<') => escaped.push_str("&lt;"),
                (Self::Slack | Self::TelegramHtml, '>') => escaped.push_str("&gt;"),
                // A code block has no escape for the backticks that end it.
                (Self::Slack | Self::Markdown, '`') if previous == '`' => escaped.push('\''),
                // Mattermost rewrites `<!here>` and `<URL|TEXT>` also in a code block.
                (Self::Markdown, '<') => escaped.push('‹'),
                // An unknown chat may look for mentions in a code block too.
                (Self::Markdown, '@') if !previous.is_ascii_alphanumeric() => {
                    escaped.extend(['@', ZERO_WIDTH_SPACE]);
                }
                (Self::Header, '?') if previous == '=' => escaped.extend([ZERO_WIDTH_SPACE, '?']),
                _ => escaped.push(character),
            }

            if escaped.len() > bytes_max {
                escaped.truncate(length_before);
                break;
            }
            previous = character;
        }
        escaped
    }
}

fn is_plain_url(link: &str) -> bool {
    link.starts_with("https://")
        && link.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.:/[]".contains(&byte))
}

/// Returns `text` as one line of at most `bytes_max` bytes, including the mark of a cut.
#[must_use]
pub fn to_short_line(text: &str, bytes_max: usize) -> String {
    AlertText::paragraph(&[text], "").render(Markup::Plain, bytes_max)
}

/// A line break could forge another alert, and a change of the direction could disguise a name.
fn to_line(text: &str) -> String {
    let is_separator = |c: char| matches!(c, '\u{2028}' | '\u{2029}');
    let sets_direction = |c: char| matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    text.replace(|c: char| c.is_control() || is_separator(c) || sets_direction(c), " ")
}
