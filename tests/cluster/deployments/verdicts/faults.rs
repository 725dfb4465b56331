//! The broken programs and files, as flags and as a stack file.

use serde_json::json;
use swarm_testkit::WEB_1;

/// The published port of each site leads to this one.
const TARGET_PORT: u16 = 81;

/// Lets a task start while those of the other waiting cases start too, also on two busy cores. It then
/// waits for its port until the command explains that.
pub(super) const SHORT_TIMEOUT: &str = "100s";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    WrongPort,
    Crash,
    /// The program runs, and never listens.
    Hang,
    MissingImage,
    MissingSecret,
    NoNode,
}

/// When the cluster knows that a release is broken.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Detection {
    /// The manager refuses the request, and changes nothing.
    Refusal,
    FailedTasks,
    /// The port may still open, or a node may join.
    Timeout,
}

/// One version of a site with a single replica.
pub(super) struct Release {
    image: &'static str,
    entrypoint: &'static str,
    listening_port: u16,
    secret: Option<String>,
    constraint: Option<&'static str>,
    /// The flags shorten the time in which a task must become ready.
    is_impatient: bool,
}

impl Fault {
    pub(super) const ALL: [Self; 6] = [
        Self::WrongPort,
        Self::Crash,
        Self::Hang,
        Self::MissingImage,
        Self::MissingSecret,
        Self::NoNode,
    ];

    /// `secret` is the name of the secret that is missing.
    pub(super) fn release(self, secret: &str) -> Release {
        let working =
            Release { is_impatient: self.detection() == Detection::Timeout, ..Release::WORKING };
        match self {
            Self::WrongPort => Release { listening_port: 80, ..working },
            Self::Crash => Release { entrypoint: "exit-after", ..working },
            Self::Hang => Release { entrypoint: "rest", ..working },
            Self::MissingImage => Release { image: "localhost:1/nothing:1", ..working },
            Self::MissingSecret => Release { secret: Some(secret.to_owned()), ..working },
            Self::NoNode => Release { constraint: Some("node.hostname==nowhere"), ..working },
        }
    }

    pub(super) fn detection(self) -> Detection {
        match self {
            Self::MissingSecret => Detection::Refusal,
            Self::Crash | Self::MissingImage => Detection::FailedTasks,
            Self::WrongPort | Self::Hang | Self::NoNode => Detection::Timeout,
        }
    }

    /// Returns what the command, the doctor and the web UI say about a task that runs and is not
    /// ready. Returns `None` if no task stays running.
    pub(super) fn explanation(self) -> Option<&'static str> {
        match self {
            Self::WrongPort => Some("listens on 80, not on 81"),
            Self::Hang => Some("listens on no port, not on 81"),
            Self::Crash | Self::MissingImage | Self::MissingSecret | Self::NoNode => None,
        }
    }
}

impl Release {
    pub(super) const WORKING: Self = Self {
        image: WEB_1,
        entrypoint: "web",
        listening_port: TARGET_PORT,
        secret: None,
        constraint: None,
        is_impatient: false,
    };

    pub(super) fn create_command(&self, service: &str, port: u16) -> String {
        let flags = self.format_flags("");
        format!(
            "service create {flags} --name {service} --publish {port}:{TARGET_PORT} {}",
            self.image
        )
    }

    pub(super) fn update_command(&self, service: &str) -> String {
        format!("service update {} --image {} {service}", self.format_flags("-add"), self.image)
    }

    /// `suffix` follows the name of each flag for a list.
    fn format_flags(&self, suffix: &str) -> String {
        let mut flags = vec![
            format!("--no-resolve-image --entrypoint {}", self.entrypoint),
            format!("--env{suffix} PORT={}", self.listening_port),
        ];
        flags.extend(self.secret.iter().map(|name| format!("--secret{suffix} {name}")));
        flags.extend(self.constraint.map(|rule| format!("--constraint{suffix} {rule}")));
        if self.is_impatient {
            flags.push(format!("--label{suffix} swarm.ready.timeout={SHORT_TIMEOUT}"));
            flags.push("--stop-grace-period 1s".to_owned());
        }
        flags.join(" ")
    }

    /// Returns a file with the service `web`.
    pub(super) fn stack_file(&self, port: u16) -> String {
        let mut file = json!({"services": {"web": {
            "image": self.image,
            "entrypoint": self.entrypoint,
            "stop_grace_period": "1s",
            "environment": [format!("PORT={}", self.listening_port)],
            "ports": [format!("{port}:{TARGET_PORT}")],
        }}});

        if let Some(name) = &self.secret {
            file["secrets"] = json!({"key": {"external": true, "name": name}});
            file["services"]["web"]["secrets"] = json!(["key"]);
        }
        if let Some(rule) = self.constraint {
            file["services"]["web"]["deploy"] = json!({"placement": {"constraints": [rule]}});
        }
        file.to_string()
    }
}
