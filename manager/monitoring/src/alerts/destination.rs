//! Reads the URL of a channel, and sends a message in the form that its receiver takes.

use super::{http_sender::HttpTarget, mail_sender::MailTarget};
use futures_util::future::BoxFuture;
use serde_json::{Value, json};
use std::time::Duration;
use swarm_health::{Message, cut_text};
use swarm_state::AlertChannel;
use swarm_types::alerts::{ChannelKind, ChannelUrl};
use url::Url;

/// Shorter than the timeout of an API request, so that `swarm alert test` reports it.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(15);
const URL_BYTES_MAX: usize = 2000;
const ERROR_BYTES_MAX: usize = 300;
/// The receivers count characters, except ntfy, which refuses a message of 4,096 bytes and limits
/// the JSON around it.
const SLACK_BYTES_MAX: usize = 3000;
const DISCORD_BYTES_MAX: usize = 2000;
const TELEGRAM_BYTES_MAX: usize = 4096;
const NTFY_BYTES_MAX: usize = 3500;
const TITLE_BYTES_MAX: usize = 200;

/// No message repeats the URL.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidDestination {
    #[error(
        "the URL is malformed or longer than {URL_BYTES_MAX} bytes; write special characters of a \
         password as %XX"
    )]
    Syntax,
    #[error(
        "the URL must begin with https://, http://, smtp:// or smtps://; slack+, discord+, \
         telegram+ or ntfy+ may precede http"
    )]
    Scheme,
    #[error(
        "the URL for Telegram has the form \
         https://api.telegram.org/botTOKEN/sendMessage?chat_id=CHAT"
    )]
    Telegram,
    #[error("the URL for ntfy ends with the topic, as in ntfy+https://HOST/TOPIC")]
    Topic,
    #[error(
        "the URL for mail has the form \
         smtp://USER:PASSWORD@HOST:PORT?from=ADDRESS&to=ADDRESS,ADDRESS"
    )]
    Mail,
    #[error("smtp+insecure:// sends plain text, so it takes no login; use smtp:// or smtps://")]
    InsecureLogin,
    #[error("a heartbeat needs a plain http:// or https:// URL")]
    Heartbeat,
}

pub struct Destination {
    pub kind: ChannelKind,
    pub host: String,
    target: Target,
}

enum Target {
    /// `recipient` is the chat of Telegram or the topic of ntfy.
    Http {
        target: HttpTarget,
        recipient: String,
    },
    Mail(MailTarget),
}

/// Returns the reason of a failure as one line for the operator.
pub fn deliver<'a>(
    channel: &'a AlertChannel,
    message: &'a Message,
) -> BoxFuture<'a, Result<(), String>> {
    Box::pin(async move {
        let destination =
            Destination::parse(&channel.url, channel.api.kind == ChannelKind::Heartbeat)
                .map_err(|error| error.to_string())?;

        let result = match tokio::time::timeout(DELIVERY_TIMEOUT, destination.send(message)).await {
            Ok(result) => result.map_err(|error| crate::chain(&*error)),
            Err(_) => Err(format!("no response within {} s", DELIVERY_TIMEOUT.as_secs())),
        };

        let describe = |reason: String| {
            format!(
                "the delivery to {} failed: {}",
                destination.host,
                reason.replace(char::is_control, " ")
            )
        };
        result.map_err(|reason| cut_text(&describe(reason), ERROR_BYTES_MAX))
    })
}

impl Destination {
    pub fn parse(
        ChannelUrl(text): &ChannelUrl,
        is_heartbeat: bool,
    ) -> Result<Self, InvalidDestination> {
        if text.len() > URL_BYTES_MAX {
            return Err(InvalidDestination::Syntax);
        }

        let prefixed =
            [ChannelKind::Slack, ChannelKind::Discord, ChannelKind::Telegram, ChannelKind::Ntfy]
                .into_iter()
                .find_map(|kind| {
                    Some((kind, text.strip_prefix(kind.as_str())?.strip_prefix('+')?))
                });
        let plain = prefixed.map_or(text.as_str(), |(_, rest)| rest);
        let mut url = Url::parse(plain).map_err(|_| InvalidDestination::Syntax)?;
        let host = url.host_str().ok_or(InvalidDestination::Scheme)?.to_owned();

        let kind = match (url.scheme(), prefixed) {
            ("http" | "https", None) if is_heartbeat => ChannelKind::Heartbeat,
            _ if is_heartbeat => return Err(InvalidDestination::Heartbeat),
            ("http" | "https", Some((kind, _))) => kind,
            ("http" | "https", None) => kind_of_host(&host),
            (_, None) => {
                return Ok(Self {
                    kind: ChannelKind::Mail,
                    host,
                    target: Target::Mail(MailTarget::parse(&url)?),
                });
            }
            (_, Some(_)) => return Err(InvalidDestination::Scheme),
        };

        let recipient = match kind {
            ChannelKind::Telegram => take_chat(&mut url).ok_or(InvalidDestination::Telegram)?,
            ChannelKind::Ntfy => take_topic(&mut url).ok_or(InvalidDestination::Topic)?,
            _ => String::new(),
        };
        Ok(Self {
            kind,
            host,
            target: Target::Http { target: HttpTarget::parse(&url)?, recipient },
        })
    }

    async fn send(&self, message: &Message) -> Result<(), tower::BoxError> {
        match &self.target {
            Target::Http { target, recipient } => {
                target.send(encode(self.kind, recipient, message)).await
            }
            Target::Mail(target) => {
                target.send(&cut_text(&message.title, TITLE_BYTES_MAX), &message.text).await
            }
        }
    }
}

/// These services refuse the JSON of a webhook, so their URLs need no prefix.
fn kind_of_host(host: &str) -> ChannelKind {
    match host {
        "hooks.slack.com" => ChannelKind::Slack,
        "discord.com" | "discordapp.com" => ChannelKind::Discord,
        "api.telegram.org" => ChannelKind::Telegram,
        "ntfy.sh" => ChannelKind::Ntfy,
        _ => ChannelKind::Webhook,
    }
}

fn take_chat(url: &mut Url) -> Option<String> {
    let [(name, chat)] = <[_; 1]>::try_from(Vec::from_iter(url.query_pairs().into_owned())).ok()?;
    url.set_query(None);

    let is_valid = name == "chat_id" && !chat.is_empty() && url.path().ends_with("/sendMessage");
    is_valid.then_some(chat)
}

/// ntfy takes JSON only at its root.
fn take_topic(url: &mut Url) -> Option<String> {
    let (root, topic) = url
        .path()
        .rsplit_once('/')
        .map(|(parent, topic)| (format!("{parent}/"), topic.to_owned()))?;
    url.set_path(&root);
    (!topic.is_empty()).then_some(topic)
}

/// The error of a task is untrusted, so it must neither mention people nor hide a link. Returns
/// `None` for a request without a body.
fn encode(kind: ChannelKind, recipient: &str, message: &Message) -> Option<Value> {
    let text = message.to_chat_text();
    Some(match kind {
        ChannelKind::Webhook => json!(message),
        ChannelKind::Slack => {
            let escaped = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
            json!({"text": cut_text(&escaped, SLACK_BYTES_MAX)})
        }
        ChannelKind::Discord => {
            let content = cut_text(&text.replace("](", "] ("), DISCORD_BYTES_MAX);
            json!({"content": content, "allowed_mentions": {"parse": []}})
        }
        ChannelKind::Telegram => {
            json!({"chat_id": recipient, "text": cut_text(&text, TELEGRAM_BYTES_MAX)})
        }
        ChannelKind::Ntfy => json!({
            "topic": recipient,
            "title": cut_text(&message.title, TITLE_BYTES_MAX),
            "message": cut_text(&message.text, NTFY_BYTES_MAX),
            "priority": if message.has_firing_error() { 4 } else { 3 },
        }),
        ChannelKind::Heartbeat | ChannelKind::Mail => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_types::alerts::Alert;

    #[test]
    fn the_prefix_or_the_host_selects_the_kind() {
        use {ChannelKind::*, InvalidDestination as Invalid};
        for (url, expected) in [
            ("http://[::1]:8080/hook?token=a", Ok(Webhook)),
            ("https://hooks.slack.com/services/a", Ok(Slack)),
            ("slack+https://chat.example.com/hooks/a", Ok(Slack)),
            ("https://discord.com/api/webhooks/1/a", Ok(Discord)),
            ("https://api.telegram.org/bot1:a/sendMessage?chat_id=-5", Ok(Telegram)),
            ("https://api.telegram.org/bot1:a/sendMessage", Err(Invalid::Telegram)),
            ("https://ntfy.sh/topic", Ok(Ntfy)),
            ("ntfy+https://example.com", Err(Invalid::Topic)),
            (
                "smtps://me:a%40b@example.com?from=a@example.com&to=b+c@example.com,d@example.com",
                Ok(Mail),
            ),
            ("smtp://example.com?from=a@example.com", Err(Invalid::Mail)),
            ("smtp://example.com?from=a@example.com&to=b@example.com&tls=off", Err(Invalid::Mail)),
            (
                "smtp+insecure://me:a@example.com?from=a@example.com&to=b@example.com",
                Err(Invalid::InsecureLogin),
            ),
            ("slack+smtp://example.com", Err(Invalid::Scheme)),
            ("ftp://example.com", Err(Invalid::Scheme)),
            ("file:///etc/passwd", Err(Invalid::Scheme)),
            ("example.com", Err(Invalid::Syntax)),
        ] {
            assert_eq!(
                Destination::parse(&ChannelUrl(url.into()), false)
                    .map(|destination| destination.kind),
                expected,
                "{url}"
            );
        }
    }

    #[test]
    fn a_long_error_fits_each_chat_and_mentions_no_one() {
        let alert = Alert {
            cause: format!("<!channel> [a](b) {}", "ü&".repeat(3000)),
            ..Alert::default()
        };
        let message = Message::new(None, None, vec![alert]);
        for (kind, field, bytes_max, start) in [
            (ChannelKind::Slack, "text", 3000, "&lt;!channel&gt;"),
            (ChannelKind::Discord, "content", 2000, "[a] (b)"),
            (ChannelKind::Telegram, "text", 4096, "<!channel>"),
        ] {
            let body = encode(kind, "1", &message).unwrap();
            let text = body[field].as_str().unwrap();
            assert!(
                text.len() <= bytes_max && text.contains(start) && text.ends_with('…'),
                "{kind}: {text}"
            );
        }
    }
}
