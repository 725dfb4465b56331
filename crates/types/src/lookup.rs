//! The result of a question to a registry, an engine, a node or a manager.
//!
//! For example, a registry responds with 429 to the question whether it has an image. That says
//! nothing about the image. Taken for "no", it would turn a pulled image into a local build.
//!
//! Invariant: [`Lookup::Unknown`] changes nothing that runs or is stored. The caller keeps what it
//! has, or fails with the cause.

/// It has no conversion to an `Option`, so each caller decides what a failure means.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub enum Lookup<T, E = String> {
    Found(T),
    /// The other side has said that it lacks the object.
    Absent,
    /// The other side has failed, has refused, or is silent.
    Unknown(E),
}

impl<T, E> Lookup<T, E> {
    /// For a caller that fails with the cause.
    ///
    /// # Errors
    /// Returns the cause of [`Self::Unknown`].
    pub fn into_result(self) -> Result<Option<T>, E> {
        match self {
            Self::Found(value) => Ok(Some(value)),
            Self::Absent => Ok(None),
            Self::Unknown(cause) => Err(cause),
        }
    }
}

impl<T, E> From<Result<Option<T>, E>> for Lookup<T, E> {
    fn from(result: Result<Option<T>, E>) -> Self {
        match result {
            Ok(Some(value)) => Self::Found(value),
            Ok(None) => Self::Absent,
            Err(cause) => Self::Unknown(cause),
        }
    }
}
