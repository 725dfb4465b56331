//! Binds the id of an exec to its task and to the client that created it. Every manager can verify
//! the id without a table.

use super::task_container::ENGINE_ID_CHARS;
use aws_lc_rs::hmac;
use subtle::ConstantTimeEq as _;
use swarm_protocol::Subject;
use swarm_types::TaskId;

const TAG_BYTES: usize = 16;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct ExecId<'a> {
    pub(super) engine_id: &'a str,
    pub(super) task: TaskId,
}

impl<'a> ExecId<'a> {
    /// Some clients accept only hexadecimal ids.
    pub(super) fn sign(&self, secret: &str, subject: Subject) -> String {
        let Self { engine_id, task } = self;
        let key = hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
        let tag =
            hmac::sign(&key, format!("exec {engine_id} {task} {}", subject.to_header()).as_bytes());

        let tag = hex::encode(&tag.as_ref()[..TAG_BYTES]);
        format!("{engine_id}{tag}{}", hex::encode(task.as_str()))
    }

    pub(super) fn verify(text: &'a str, secret: &str, subject: Subject) -> Option<Self> {
        let task_digits = text.get(ENGINE_ID_CHARS + 2 * TAG_BYTES..)?;
        let task = String::from_utf8(hex::decode(task_digits).ok()?).ok()?;
        let id = Self { engine_id: text.get(..ENGINE_ID_CHARS)?, task: TaskId::parse(&task).ok()? };

        let expected = id.sign(secret, subject);
        let is_authentic = bool::from(expected.as_bytes().ct_eq(text.as_bytes()));
        is_authentic.then_some(id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_works_only_unchanged_and_for_its_creator() {
        let [task, creator, other] = [1, 2, 3].map(|byte| TaskId::from_random([byte; 16]));
        let id = ExecId { engine_id: &"a".repeat(ENGINE_ID_CHARS), task };
        let text = id.sign("secret", Subject::Task(creator));
        assert_eq!(ExecId::verify(&text, "secret", Subject::Task(creator)), Some(id));
        assert_eq!(ExecId::verify(&text, "secret", Subject::Task(other)), None);
        assert_eq!(ExecId::verify(&text, "another", Subject::Task(creator)), None);
        for at in 0..text.len() {
            let changed = format!(
                "{}{}{}",
                &text[..at],
                if &text[at..=at] == "3" { '6' } else { '3' },
                &text[at + 1..]
            );
            for invalid in [&changed, &text[..at]] {
                assert_eq!(
                    ExecId::verify(invalid, "secret", Subject::Task(creator)),
                    None,
                    "{invalid}"
                );
            }
        }
    }
}
