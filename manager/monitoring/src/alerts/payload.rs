//! Encodes a message as the JSON that each receiver takes. No chat fetches a preview of a link,
//! because the author of a task may have chosen it.

use serde_json::{Value, json};
use swarm_health::{Markup, Message};

/// The receivers count characters, except ntfy, which refuses a message of 4,096 bytes and limits
/// the JSON around it. Slack's limit also keeps Mattermost from splitting a code block.
const SLACK_BYTES_MAX: usize = 3000;
const DISCORD_BYTES_MAX: usize = 2000;
const TELEGRAM_BYTES_MAX: usize = 4096;
const NTFY_BYTES_MAX: usize = 3500;
pub(super) const TITLE_BYTES_MAX: usize = 200;
const DISCORD_SUPPRESS_EMBEDS: u32 = 1 << 2;

/// The program behind the URL of a channel.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Receiver {
    Webhook,
    /// Mattermost without the prefix `slack+`. It ignores the case of a key, so it posts the `Text`
    /// of a webhook.
    MattermostWebhook,
    Slack,
    /// Another chat that takes Slack's JSON.
    SlackCompatible,
    Discord,
    Telegram {
        chat: String,
    },
    Ntfy {
        topic: String,
    },
    Heartbeat,
}

impl Receiver {
    /// Returns `None` for a request without a body.
    pub(super) fn encode(&self, message: &Message) -> Option<Value> {
        let chat_text = |markup, bytes_max| message.to_chat_text().render(markup, bytes_max);
        let slack_body = |markup| {
            let text = chat_text(markup, SLACK_BYTES_MAX);
            json!({"text": text, "unfurl_links": false, "unfurl_media": false})
        };

        Some(match self {
            Self::Webhook => json!(message),
            Self::MattermostWebhook => {
                let mut body = json!(message);
                body["Text"] = chat_text(Markup::Markdown, SLACK_BYTES_MAX).into();
                body
            }
            Self::Slack => slack_body(Markup::Slack),
            Self::SlackCompatible => slack_body(Markup::Markdown),
            Self::Discord => json!({
                "content": chat_text(Markup::Markdown, DISCORD_BYTES_MAX),
                "allowed_mentions": {"parse": []},
                "flags": DISCORD_SUPPRESS_EMBEDS,
            }),
            Self::Telegram { chat } => json!({
                "chat_id": chat,
                "text": chat_text(Markup::TelegramHtml, TELEGRAM_BYTES_MAX),
                "parse_mode": "HTML",
                "link_preview_options": {"is_disabled": true},
            }),
            Self::Ntfy { topic } => json!({
                "topic": topic,
                "title": message.title.render(Markup::Header, TITLE_BYTES_MAX),
                "message": message.text.render(Markup::Plain, NTFY_BYTES_MAX),
                "priority": if message.has_firing_error() { 4 } else { 3 },
            }),
            Self::Heartbeat => return None,
        })
    }
}
