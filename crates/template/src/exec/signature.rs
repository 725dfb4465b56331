//! The parameter types of built-in and registered functions.

use crate::function::Param;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ParamType {
    /// Go's `reflect.Value`, which accepts any value.
    Reflected,
    Param(Param),
}

impl ParamType {
    pub(super) fn go_type(self) -> &'static str {
        match self {
            ParamType::Reflected => "reflect.Value",
            ParamType::Param(param) => param.go_type(),
        }
    }

    pub(super) fn can_be_nil(self) -> bool {
        match self {
            ParamType::Reflected => true,
            ParamType::Param(param) => param.can_be_nil(),
        }
    }
}

/// The fixed parameters of a function and its variadic parameter.
pub(super) struct Signature<'f> {
    pub(super) fixed: &'f [ParamType],
    pub(super) rest: Option<ParamType>,
}

impl Signature<'_> {
    pub(super) fn expected(&self, index: usize) -> ParamType {
        self.fixed.get(index).copied().or(self.rest).unwrap_or(ParamType::Param(Param::Any))
    }
}
