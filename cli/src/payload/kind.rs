//! Tells secrets from configs in the code that they share.

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PayloadKind {
    Secret,
    Config,
}

impl PayloadKind {
    pub(super) fn path(self) -> &'static str {
        match self {
            Self::Secret => "/secrets",
            Self::Config => "/configs",
        }
    }
}
