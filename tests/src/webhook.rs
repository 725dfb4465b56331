//! Receives alerts outside the hosts.

use anyhow::{Context as _, Result};
use serde_json::Value;
use std::{
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::{TcpListener, TcpStream},
    sync::{Arc, Mutex},
    thread,
    time::{Duration, Instant},
};
use swarm_testkit::Testbed;

pub struct Webhook {
    pub url: String,
    /// Oldest first.
    alerts: Arc<Mutex<Vec<(Instant, Value)>>>,
}

impl Webhook {
    /// Serves until the process of the scenario ends.
    pub fn start(testbed: &Testbed) -> Result<Self> {
        let listener =
            testbed.run_outside(|| Ok(TcpListener::bind((testbed.outside_address(), 0))?))?;
        let webhook = Self {
            url: format!("http://{}/alerts", listener.local_addr()?),
            alerts: Arc::default(),
        };
        let alerts = Arc::clone(&webhook.alerts);
        thread::spawn(move || {
            for stream in listener.incoming() {
                match stream.map_err(Into::into).and_then(receive) {
                    Ok(received) => alerts
                        .lock()
                        .expect("no thread panics")
                        .extend(received.into_iter().map(|alert| (Instant::now(), alert))),
                    Err(error) => println!("the webhook has lost a request: {error:#}"),
                }
            }
        });
        Ok(webhook)
    }

    /// Returns each alert with the time of its arrival, oldest first.
    pub fn alerts(&self) -> Vec<(Instant, Value)> {
        self.alerts.lock().expect("no thread panics").clone()
    }

    /// Returns null if no alert had the key.
    pub fn last_state(&self, key: &Value) -> Value {
        let alerts = self.alerts.lock().expect("no thread panics");
        alerts
            .iter()
            .rfind(|(_, alert)| alert["Key"] == *key)
            .map(|(_, alert)| alert["State"].clone())
            .unwrap_or_default()
    }
}

fn receive(stream: TcpStream) -> Result<Vec<Value>> {
    // A sender that loses its power never closes the connection.
    stream.set_read_timeout(Some(Duration::from_secs(5)))?;
    let mut reader = BufReader::new(stream);
    let mut length = None;
    for line in reader.by_ref().lines() {
        match line?.to_lowercase().as_str() {
            "" => break,
            line => {
                length = length
                    .or(line.strip_prefix("content-length: ").and_then(|text| text.parse().ok()))
            }
        }
    }
    let mut message: Value = serde_json::from_reader(
        reader.by_ref().take(length.context("the request has no length")?),
    )?;
    reader.get_mut().write_all(b"HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n")?;
    Ok(serde_json::from_value(message["Alerts"].take())?)
}
