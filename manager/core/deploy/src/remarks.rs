//! Collects the notes or the warnings of a plan, so that a text of several services takes one line.

#[derive(Debug, Default)]
pub struct Remarks {
    /// In the order of their first mention.
    entries: Vec<Remark>,
}

#[derive(Debug)]
struct Remark {
    /// Empty if the text names its own subject.
    services: Vec<String>,
    text: String,
}

impl Remarks {
    /// Adds a text that names its subject.
    pub fn push(&mut self, text: String) {
        self.entries.push(Remark { services: Vec::new(), text });
    }

    /// Adds a text about `service`, which other services may share.
    pub fn push_for(&mut self, service: &str, text: String) {
        let mut entries = self.entries.iter_mut();
        let Some(shared) = entries.find(|entry| !entry.services.is_empty() && entry.text == text)
        else {
            self.entries.push(Remark { services: vec![service.to_owned()], text });
            return;
        };

        if !shared.services.iter().any(|name| name == service) {
            shared.services.push(service.to_owned());
        }
    }

    #[must_use]
    pub fn to_lines(&self) -> Vec<String> {
        let lines =
            self.entries.iter().map(|Remark { services, text }| match services.as_slice() {
                [] => text.clone(),
                [service] => format!("service {service}: {text}"),
                _ => format!("services {}: {text}", services.join(", ")),
            });
        lines.collect()
    }
}

impl Extend<String> for Remarks {
    fn extend<T: IntoIterator<Item = String>>(&mut self, texts: T) {
        for text in texts {
            self.push(text);
        }
    }
}
