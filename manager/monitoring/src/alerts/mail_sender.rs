//! Sends one mail over SMTP.

use super::{
    destination::InvalidDestination, http_sender::parse_login, mail_greeting::choose_client_id,
    payload::TITLE_BYTES_MAX,
};
use lettre::{
    AsyncSmtpTransport, AsyncTransport as _, Tokio1Executor,
    message::{Mailbox, header::ContentType},
    transport::smtp::authentication::Credentials,
};
use swarm_health::{Markup, Message};
use tower::BoxError;
use url::Url;

const BODY_BYTES_MAX: usize = 32 << 10;

type Transport = AsyncSmtpTransport<Tokio1Executor>;

pub(super) struct MailTarget {
    security: Security,
    host: String,
    port: u16,
    login: Option<Credentials>,
    from: Mailbox,
    to: Vec<Mailbox>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Security {
    /// The server must offer it.
    StartTls,
    Tls,
    None,
}

impl MailTarget {
    pub(super) fn parse(url: &Url) -> Result<Self, InvalidDestination> {
        let (security, default_port) = match url.scheme() {
            "smtp" => (Security::StartTls, 587),
            "smtps" => (Security::Tls, 465),
            "smtp+insecure" => (Security::None, 25),
            _ => return Err(InvalidDestination::Scheme),
        };
        let login = parse_login(url)?.map(|(user, password)| Credentials::new(user, password));
        if security == Security::None && login.is_some() {
            return Err(InvalidDestination::InsecureLogin);
        }

        let mut from = None;
        let mut to = Vec::new();
        // The decoding of a query turns the `+` of an address into a space.
        let parse = |address: &str| {
            address.replace(' ', "+").parse::<Mailbox>().map_err(|_| InvalidDestination::Mail)
        };
        for (name, value) in url.query_pairs() {
            match &*name {
                "from" => from = Some(parse(&value)?),
                "to" => to.extend(value.split(',').map(parse).collect::<Result<Vec<_>, _>>()?),
                _ => return Err(InvalidDestination::Mail),
            }
        }
        let from = from.ok_or(InvalidDestination::Mail)?;
        if to.is_empty() {
            return Err(InvalidDestination::Mail);
        }

        let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        Ok(Self { security, host, port: url.port().unwrap_or(default_port), login, from, to })
    }

    pub(super) async fn send(&self, message: &Message) -> Result<(), BoxError> {
        let hostname = nix::unistd::gethostname()?;
        self.send_from(&hostname.to_string_lossy(), message).await
    }

    pub(super) async fn send_from(
        &self,
        hostname: &str,
        message: &Message,
    ) -> Result<(), BoxError> {
        let mail = self.compose(message)?;
        let client_id = choose_client_id(hostname, (&self.host, self.port)).await?;

        let mut builder = match self.security {
            Security::StartTls => Transport::starttls_relay(&self.host)?,
            Security::Tls => Transport::relay(&self.host)?,
            Security::None => Transport::builder_dangerous(&self.host),
        };
        if let Some(login) = &self.login {
            builder = builder.credentials(login.clone());
        }
        let transport: Transport = builder.port(self.port).hello_name(client_id).build();

        // The message of lettre already includes its source.
        transport.send(mail).await.map(drop).map_err(|error| error.to_string().into())
    }

    /// Gmail refuses a mail without a valid `Message-ID`. lettre adds `Date` and `MIME-Version`.
    pub(super) fn compose(&self, message: &Message) -> Result<lettre::Message, BoxError> {
        let id = format!("<{:032x}@{}>", rand::random::<u128>(), self.from.email.domain());
        let mut mail = lettre::Message::builder()
            .from(self.from.clone())
            .subject(message.title.render(Markup::Header, TITLE_BYTES_MAX))
            .message_id(Some(id))
            .header(ContentType::TEXT_PLAIN);
        for to in &self.to {
            mail = mail.to(to.clone());
        }
        Ok(mail.body(message.text.render(Markup::Plain, BODY_BYTES_MAX))?)
    }
}
