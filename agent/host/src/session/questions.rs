//! Finds the handler of a manager's question. [`swarm_protocol::questions`] says how to add one.

use futures_util::{FutureExt as _, future::BoxFuture};
use std::collections::BTreeMap;
use swarm_protocol::{
    CodecError,
    questions::{EncodedQuestion, EncodedValue, Question},
};

type PendingResponse = BoxFuture<'static, EncodedValue>;
type Handler = Box<dyn Fn(&EncodedValue) -> Result<PendingResponse, CodecError> + Send + Sync>;

/// The handlers of this agent, by the name of their question.
#[derive(Default)]
pub struct QuestionHandlers(BTreeMap<&'static str, Handler>);

impl QuestionHandlers {
    /// Adds a handler. Its future runs beside the session, so it may be slow.
    ///
    /// # Panics
    /// If a question with this name has a handler.
    #[must_use]
    pub fn with<Q, F>(mut self, handle: impl Fn(Q::Request) -> F + Send + Sync + 'static) -> Self
    where
        Q: Question,
        F: Future<Output = Q::Response> + Send + 'static,
    {
        let handler: Handler = Box::new(move |request| {
            let pending = handle(request.decode()?);
            Ok(pending.map(|response| EncodedValue::new(&response)).boxed())
        });

        let previous = self.0.insert(Q::NAME, handler);
        assert!(previous.is_none(), "two questions are named {}", Q::NAME);
        self
    }

    /// Returns `None` for a question of a newer release.
    pub(super) fn start(&self, question: &EncodedQuestion) -> Option<PendingResponse> {
        let handler = self.0.get(question.name.as_str())?;

        match handler(&question.request) {
            Ok(pending) => Some(pending),
            Err(error) => {
                tracing::warn!(question.name, %error, "could not read a question of a manager");
                None
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    enum Double {}

    impl Question for Double {
        const NAME: &str = "double";
        type Request = u32;
        type Response = u32;
    }

    fn handlers() -> QuestionHandlers {
        QuestionHandlers::default().with::<Double, _>(|number| async move { 2 * number })
    }

    #[tokio::test]
    async fn a_question_reaches_its_handler() {
        let question = EncodedQuestion::new::<Double>(&21);

        let response = handlers().start(&question).unwrap().await;

        assert_eq!(response.decode::<u32>().unwrap(), 42);
    }

    #[test]
    fn an_unknown_or_unreadable_question_starts_no_handler() {
        let unknown = EncodedQuestion { name: "triple".into(), request: EncodedValue::new(&21) };
        let unreadable =
            EncodedQuestion { name: "double".into(), request: EncodedValue::new(&"x") };

        assert!(handlers().start(&unknown).is_none());
        assert!(handlers().start(&unreadable).is_none());
    }
}
