//! Reads the URL of a channel, and sends a message in the form that its receiver takes.

use super::{http_sender::HttpTarget, mail_sender::MailTarget, payload::Receiver};
use futures_util::future::BoxFuture;
use std::time::Duration;
use swarm_health::{Message, to_short_line};
use swarm_state::AlertChannel;
use swarm_types::alerts::{ChannelKind, ChannelUrl};
use url::Url;

/// Shorter than the timeout of an API request, so that `swarm alert test` reports it.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(15);
const URL_BYTES_MAX: usize = 2000;
const ERROR_BYTES_MAX: usize = 300;
const MATTERMOST_ID_BYTES: usize = 26;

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
    pub(super) target: Target,
}

pub(super) enum Target {
    Http { target: HttpTarget, receiver: Receiver },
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

        result.map_err(|reason| {
            let line = format!("the delivery to {} failed: {reason}", destination.host);
            to_short_line(&line, ERROR_BYTES_MAX)
        })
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

        let receiver = match kind {
            ChannelKind::Webhook if is_mattermost_hook(&url) => Receiver::MattermostWebhook,
            ChannelKind::Webhook => Receiver::Webhook,
            ChannelKind::Slack if kind_of_host(&host) == ChannelKind::Slack => Receiver::Slack,
            ChannelKind::Slack => Receiver::SlackCompatible,
            ChannelKind::Discord => Receiver::Discord,
            ChannelKind::Telegram => Receiver::Telegram {
                chat: take_chat(&mut url).ok_or(InvalidDestination::Telegram)?,
            },
            ChannelKind::Ntfy => {
                Receiver::Ntfy { topic: take_topic(&mut url).ok_or(InvalidDestination::Topic)? }
            }
            ChannelKind::Heartbeat => Receiver::Heartbeat,
            ChannelKind::Mail => unreachable!("no URL of HTTP is for mail"),
        };
        Ok(Self { kind, host, target: Target::Http { target: HttpTarget::parse(&url)?, receiver } })
    }

    async fn send(&self, message: &Message) -> Result<(), tower::BoxError> {
        match &self.target {
            Target::Http { target, receiver } => target.send(receiver.encode(message)).await,
            Target::Mail(target) => target.send(message).await,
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

fn is_mattermost_hook(url: &Url) -> bool {
    let Some((_, id)) = url.path().trim_end_matches('/').rsplit_once("/hooks/") else {
        return false;
    };
    id.len() == MATTERMOST_ID_BYTES
        && id.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit())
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

#[cfg(test)]
mod tests {
    use super::*;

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
}
