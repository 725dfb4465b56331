//! The values that flow through a pipeline.

use crate::value::Value;

/// Go distinguishes a value from an interface that holds it. The difference affects only error
/// messages and `nil`.
#[derive(Clone, Debug)]
pub(super) struct Item {
    pub(super) value: Value,
    /// The value came out of a container of `interface {}`.
    pub(super) interface: bool,
}

impl Item {
    pub(super) fn new(value: impl Into<Value>) -> Item {
        Item { value: value.into(), interface: false }
    }

    /// An element of a container; `any` when the container holds `interface {}`.
    pub(super) fn element(value: &Value, any: bool) -> Item {
        Item { value: value.clone(), interface: any }
    }

    /// Go's invalid `reflect.Value`, the result of a missing map key.
    pub(super) fn invalid() -> Item {
        Item::new(Value::Nil)
    }

    pub(super) fn is_invalid(&self) -> bool {
        matches!(self.value, Value::Nil) && !self.interface
    }

    /// A nil pointer, or an interface holding nothing.
    pub(super) fn is_nil_pointer(&self) -> bool {
        match self.value {
            Value::Nil => self.interface,
            Value::NilPointer(_) => true,
            _ => false,
        }
    }

    /// Returns the type name for error messages.
    pub(super) fn static_type(&self) -> String {
        if self.interface { "interface {}".into() } else { self.value.type_name() }
    }
}
