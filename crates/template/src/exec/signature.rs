//! The parameter types of built-in and registered functions.

use crate::function::Param;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Expected {
    /// Go's `reflect.Value`, which accepts any value.
    Reflected,
    Param(Param),
}

impl Expected {
    pub(super) fn go_type(self) -> &'static str {
        match self {
            Expected::Reflected => "reflect.Value",
            Expected::Param(param) => param.go_type(),
        }
    }

    pub(super) fn can_be_nil(self) -> bool {
        match self {
            Expected::Reflected => true,
            Expected::Param(param) => param.can_be_nil(),
        }
    }
}

/// The fixed parameters of a function and its variadic parameter.
pub(super) struct Signature<'f> {
    pub(super) fixed: &'f [Expected],
    pub(super) rest: Option<Expected>,
}

impl Signature<'_> {
    pub(super) fn expected(&self, index: usize) -> Expected {
        self.fixed.get(index).copied().or(self.rest).unwrap_or(Expected::Param(Param::Any))
    }
}
