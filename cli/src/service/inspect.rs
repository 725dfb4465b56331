//! `service inspect`: prints services with the daemon's defaults filled in.

use super::pretty;
use crate::cli::Session;
use crate::error::{Failure, Outcome};
use crate::inspect::{Form, InspectFlags, Inspection};
use crate::lenient_json;
use crate::output::print;
use crate::query::escape;
use swarm_template::ObjectKind;
use swarm_types::{Network, Service, Timestamp};

pub(super) async fn inspect(flags: &InspectFlags, services: &[String], session: &Session) -> Outcome {
    let pretty = flags.pretty.unwrap_or_default();
    let format = match flags.format.as_deref().filter(|format| !format.is_empty()) {
        Some(_) if pretty => {
            return Err("--format is incompatible with human friendly format".into());
        }
        Some(format) => format,
        None if pretty => "pretty",
        None => &session.config.service_inspect_format,
    };
    let form = Form::parse(format)?;
    if matches!(form, Form::Pretty) {
        let now = Timestamp::from_system(std::time::SystemTime::now());
        let mut text = String::new();
        for word in services {
            let json = read(word, session).await?;
            let mut service: Service = lenient_json::read_text(json.as_bytes()).map_err(|e| Failure::new(e.to_string()))?;
            name_networks(&mut service, session).await?;
            text.push_str(&pretty::pretty(&service, now));
            text.push('\n');
        }
        return print(&text);
    }
    let mut inspection = Inspection::new(form);
    for word in services {
        inspection.take(ObjectKind::Service, read(word, session).await);
    }
    inspection.finish()
}

/// Replaces the ids of existing networks with their names.
async fn name_networks(service: &mut Service, session: &Session) -> Outcome {
    let used = &mut service.spec.task_template.networks;
    if used.is_empty() {
        return Ok(());
    }
    let all: Vec<Network> = session.api.get("/networks").await?;
    for attachment in used {
        if let Some(network) = all.iter().find(|network| network.id == attachment.target) {
            attachment.target.clone_from(&network.name);
        }
    }
    Ok(())
}

async fn read(word: &str, session: &Session) -> Outcome<String> {
    let path = format!("/services/{}?insertDefaults=true", escape(word));
    match session.api.find_text(&path).await? {
        Some(json) => Ok(json),
        None => Err(Failure::new(format!("no such service: {word}"))),
    }
}
