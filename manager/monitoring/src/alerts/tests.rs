//! Reads what each channel sends as its receiver would.

use super::{
    destination::{Destination, Target},
    mail_sender::MailTarget,
};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use serde_json::{Value, json};
use swarm_health::Message;
use swarm_types::alerts::{Alert, ChannelUrl};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpListener,
};

const ORIGIN: &str = "https://swarm.example.com";
const PATH: &str = "/ui/services/shop_web_";
const SLACK: &str = "https://hooks.slack.com/services/a";
const MATTERMOST: &str = "slack+https://chat.example.com/hooks/a";
const UNPREFIXED_MATTERMOST: &str = "https://chat.example.com/hooks/7r2k1xq0c9d8m4y6b3n5h1j0pa";
const DISCORD: &str = "https://discord.com/api/webhooks/1/a";
const TELEGRAM: &str = "https://api.telegram.org/bot1:a/sendMessage?chat_id=-5";
const NTFY: &str = "https://ntfy.sh/topic";
const WEBHOOK: &str = "https://example.com/hooks/deploy";
const MAIL_QUERY: &str = "from=swarm@example.com&to=ops@example.com";

/// Pieces of text that mean something to a receiver, separated by commas.
const FRAGMENTS: &str = "@channel,@here,<!channel>,<@U1>,<https://evil.test|docs>,\
    [docs](https://evil.test),![a](https://evil.test/a.png),`,``,```,~~~,</pre>,<b>,&,&amp;,&lt;,\
    <,>,*,_,\\,\",# ,\n,\r\n,\n```\n,\r\nBcc: x@evil.test,\r\n.\r\n,\0,\u{1b}[2J,\u{85},\u{2028},\
    \u{202e},=?utf-8?q?=0A?=,=,?, ,word,ü,語,🙂";

fn draw_text(random: &mut StdRng) -> String {
    let fragments: Vec<_> = FRAGMENTS.split(',').collect();
    let count_max = [4, 40, 400][random.random_range(0..3)];
    let count = random.random_range(1..count_max);
    (0..count).map(|_| fragments[random.random_range(0..fragments.len())]).collect()
}

fn draw_message(seed: u64) -> Message {
    let mut random = StdRng::seed_from_u64(seed);
    let mut alerts = Vec::new();
    for _ in 0..random.random_range(1..6) {
        alerts.push(Alert {
            title: draw_text(&mut random),
            cause: draw_text(&mut random),
            advice: draw_text(&mut random),
            path: PATH.to_owned(),
            ..Alert::default()
        });
    }
    Message::new(None, Some(ORIGIN), alerts)
}

fn encode(url: &str, message: &Message) -> Value {
    match Destination::parse(&ChannelUrl(url.into()), false).unwrap().target {
        Target::Http { receiver, .. } => receiver.encode(message).unwrap(),
        Target::Mail(_) => panic!("{url} is for mail"),
    }
}

/// Returns the contents of the blocks. Outside them, only our own link may occur.
fn read_blocks<'a>(text: &'a str, open: &str, close: &str, link: &str) -> Vec<&'a str> {
    let mut blocks = Vec::new();
    let mut rest = text;
    loop {
        let inside = rest.strip_prefix(open).unwrap_or_else(|| panic!("no block at {rest:?}"));
        let (block, after) = inside.split_once(close).expect("the block ends");
        blocks.push(block);

        let after = after.strip_prefix(link).unwrap_or(after);
        if after.is_empty() {
            return blocks;
        }
        rest = after.strip_prefix("\n\n").unwrap_or_else(|| panic!("outside a block: {after:?}"));
    }
}

fn has_only_whole_entities(block: &str) -> bool {
    let rest = block.replace("&lt;", "").replace("&gt;", "").replace("&amp;", "");
    !rest.contains(['<', '>', '&'])
}

fn has_no_mention(block: &str) -> bool {
    let mut words = block.split(|c: char| !c.is_ascii_alphanumeric() && c != '@');
    !block.contains('<') && !words.any(|word| word.starts_with('@') && word.len() > 1)
}

/// A paragraph has at most a headline, a cause, advice and a link.
fn has_only_our_lines(text: &str) -> bool {
    let is_hidden = |c: char| (c.is_control() && c != '\n') || "\u{2028}\u{202e}".contains(c);
    !text.contains(is_hidden) && text.split("\n\n").all(|paragraph| paragraph.lines().count() <= 4)
}

#[test]
fn no_text_leaves_its_block_in_any_chat() {
    let fence = ("```\n", "\n```", format!("\n<{ORIGIN}{PATH}>"));
    let pre = ("<pre>", "</pre>", format!("\n{ORIGIN}{PATH}"));
    let chats = [
        (SLACK, "text", 3000, &fence, has_only_whole_entities as fn(&str) -> bool),
        (MATTERMOST, "text", 3000, &fence, has_no_mention),
        (UNPREFIXED_MATTERMOST, "Text", 3000, &fence, has_no_mention),
        (&format!("{UNPREFIXED_MATTERMOST}/"), "Text", 3000, &fence, has_no_mention),
        (DISCORD, "content", 2000, &fence, has_no_mention),
        (TELEGRAM, "text", 4096, &pre, has_only_whole_entities),
    ];

    for seed in 0..100 {
        let message = draw_message(seed);
        for (url, field, bytes_max, (open, close, link), is_inert) in chats {
            let body = encode(url, &message);

            let text = body[field].as_str().unwrap();
            assert!(text.len() <= bytes_max, "seed {seed}, {url}: {text:?}");
            for block in read_blocks(text, open, close, link) {
                let ends_fence = url != TELEGRAM && block.contains("``");
                assert!(
                    is_inert(block) && has_only_our_lines(block) && !ends_fence,
                    "seed {seed}, {url}: {block:?}"
                );
            }
        }
    }
}

#[test]
fn no_text_adds_a_line_or_an_encoded_word_to_a_plain_channel() {
    let url = format!("smtp://example.com?{MAIL_QUERY}").parse().unwrap();
    let mail_target = MailTarget::parse(&url).unwrap();

    for seed in 0..100 {
        let message = draw_message(seed);
        let (ntfy, webhook) = (encode(NTFY, &message), encode(WEBHOOK, &message));
        let mail = mail_target.compose(&message).unwrap();

        for title in [ntfy["title"].as_str().unwrap(), mail.headers().get_raw("Subject").unwrap()] {
            let is_one_line = has_only_our_lines(title) && !title.contains('\n');
            assert!(is_one_line && !title.contains("=?"), "seed {seed}: {title:?}");
            assert!(title.len() <= 200, "seed {seed}: {title:?}");
        }
        for text in [&ntfy["message"], &webhook["Title"], &webhook["Text"]] {
            assert!(has_only_our_lines(text.as_str().unwrap()), "seed {seed}: {text}");
        }
        assert!(ntfy["message"].as_str().unwrap().len() < 4096, "seed {seed}");
        assert!(ntfy.to_string().len() < 8192, "seed {seed}");

        let formatted = String::from_utf8(mail.formatted()).unwrap();
        let (head, _) = formatted.split_once("\r\n\r\n").unwrap();
        let field_count = head.lines().filter(|line| !line.starts_with(' ')).count();
        assert_eq!(field_count, 8, "seed {seed}: {head}");
        assert!(formatted.lines().all(|line| line.len() <= 998), "seed {seed}");
    }
}

#[test]
fn a_chat_shows_an_ordinary_alert_whole_and_without_a_preview() {
    let alert = Alert {
        title: "web is down".into(),
        cause: "app@sha256:1 says <nil>".into(),
        advice: "Run `a && b`.".into(),
        path: "/ui/".into(),
        ..Alert::default()
    };
    let message = Message::new(None, Some(ORIGIN), vec![alert]);

    let [slack, mattermost, discord, telegram] =
        [SLACK, MATTERMOST, DISCORD, TELEGRAM].map(|url| encode(url, &message));

    let escaped = "Warning: web is down\napp@sha256:1 says &lt;nil&gt;\nRun `a &amp;&amp; b`.";
    let markdown = "Warning: web is down\napp@sha256:1 says ‹nil>\nRun `a && b`.";
    assert_eq!(slack["text"], format!("```\n{escaped}\n```\n<{ORIGIN}/ui/>"));
    assert_eq!(mattermost["text"], format!("```\n{markdown}\n```\n<{ORIGIN}/ui/>"));
    assert_eq!(discord["content"], mattermost["text"]);
    assert_eq!(telegram["text"], format!("<pre>{escaped}</pre>\n{ORIGIN}/ui/"));
    assert_eq!(telegram["parse_mode"], "HTML");
    assert_eq!([&slack["unfurl_links"], &slack["unfurl_media"]], [&json!(false); 2]);
    assert_eq!(discord["flags"], 4);
    assert_eq!(discord["allowed_mentions"], json!({"parse": []}));
    assert_eq!(telegram["link_preview_options"], json!({"is_disabled": true}));
}

#[test]
fn long_causes_push_no_alert_out_of_a_message() {
    let titles = ["a is down", "b is down", "shop is down"];
    let alerts = titles.map(|title| Alert {
        title: title.into(),
        cause: "x".repeat(1000),
        ..Alert::default()
    });
    let message = Message::new(None, Some(ORIGIN), alerts.into());

    let body = encode(DISCORD, &message);

    let text = body["content"].as_str().unwrap();
    assert!(titles.iter().all(|title| text.contains(title)), "{text}");
    assert!(text.contains(&"x".repeat(1000)), "the first cause fits: {text}");
}

/// Accepts one mail, and returns the lines of the client.
async fn receive_mail(listener: &TcpListener) -> Vec<String> {
    let (reader, mut writer) = listener.accept().await.unwrap().0.into_split();
    let mut lines = BufReader::new(reader).lines();
    writer.write_all(b"220 ready\r\n").await.unwrap();

    let mut received = Vec::new();
    let mut is_in_data = false;
    while let Some(line) = lines.next_line().await.unwrap() {
        let reply = match line.as_str() {
            "DATA" => "354 go on\r\n",
            "." => "250 stored\r\n",
            _ if is_in_data => "",
            _ => "250 ok\r\n",
        };
        writer.write_all(reply.as_bytes()).await.unwrap();

        is_in_data = line == "DATA" || (is_in_data && line != ".");
        received.push(line);
    }
    received
}

#[tokio::test]
async fn a_mail_has_a_true_greeting_and_the_headers_that_relays_require() {
    let listener = TcpListener::bind("[::1]:0").await.unwrap();
    let url = format!("smtp+insecure://{}?{MAIL_QUERY}", listener.local_addr().unwrap());
    let target = MailTarget::parse(&url.parse().unwrap()).unwrap();
    let message = Message::test(None, "mail");

    for (hostname, greeting) in [
        ("h1.example.com", "EHLO h1.example.com"),
        ("h1", "EHLO [IPv6:::1]"),
        ("localhost.localdomain", "EHLO [IPv6:::1]"),
        ("10.0.0.5", "EHLO [IPv6:::1]"),
        ("h 1.example.com\r\nQUIT", "EHLO [IPv6:::1]"),
    ] {
        let (result, lines) =
            tokio::join!(target.send_from(hostname, &message), receive_mail(&listener));

        result.unwrap();
        assert_eq!(lines[0], greeting);
        for field in ["Date:", "From:", "To:", "Message-ID:", "MIME-Version:", "Content-Type:"] {
            assert!(lines.iter().any(|line| line.starts_with(field)), "{field} in {lines:?}");
        }
    }
}
