//! Evaluates pipelines, commands and field chains.

use super::item::Item;
use super::walk::{ExecResult, Location, Renderer};
use crate::function::Function;
use crate::lang::{Command, NumberLiteral, Operand, Pipe};
use crate::value::Value;

use super::template::MissingKey;

/// The result of the previous pipeline stage, which becomes the last argument of a command.
pub(super) type PipedValue = Option<Item>;

impl<'t> Renderer<'t> {
    /// Returns the value of the last command, and declares or assigns the pipeline's variables.
    pub(super) fn pipeline(&mut self, dot: &Item, pipe: &'t Pipe) -> ExecResult<Item> {
        self.step()?;
        self.at(Location::Pipe(pipe));

        let mut last: PipedValue = None;
        for command in &pipe.commands {
            let mut item = self.command(dot, command, last.take())?;
            item.interface = false; // Later stages see the dynamic type.
            last = Some(item);
        }

        let item = last.unwrap_or_else(Item::invalid);
        for name in &pipe.variables {
            if pipe.assigns {
                self.assign(name, item.clone())?;
            } else {
                self.declare(name, item.clone());
            }
        }
        Ok(item)
    }

    fn command(&mut self, dot: &Item, command: &'t Command, last: PipedValue) -> ExecResult<Item> {
        let words = &command.words;
        let first = &words[0];
        match first {
            Operand::Identifier { name, .. } => {
                return self.call_named(
                    dot,
                    name,
                    first,
                    Location::Command(command),
                    &words[1..],
                    last,
                );
            }
            Operand::Pipe(pipe) => {
                self.reject_arguments(first, words, &last)?;
                return self.nested(|s| s.pipeline(dot, pipe));
            }
            Operand::Field { .. } | Operand::Variable { .. } | Operand::Chain { .. } => {
                return self.chain(dot, first, words, last);
            }
            _ => {}
        }

        self.at(Location::Operand(first));
        self.reject_arguments(first, words, &last)?;
        match first {
            Operand::Nil { .. } => self.fail("nil is not a command"),
            Operand::Number { number, .. } => self.ideal_constant(first, number),
            Operand::Dot { .. } => Ok(dot.clone()),
            Operand::Bool { value, .. } => Ok(Item::new(*value)),
            Operand::Text { text, .. } => Ok(Item::new(text.as_str())),
            _ => unreachable!("all other operands are handled above"),
        }
    }

    /// Evaluates a field, variable or chain operand. `words` and `last` are the arguments of its
    /// last name.
    pub(super) fn chain(
        &mut self,
        dot: &Item,
        operand: &'t Operand,
        words: &'t [Operand],
        last: PipedValue,
    ) -> ExecResult<Item> {
        self.at(Location::Operand(operand));
        let (mut receiver, names) = match operand {
            Operand::Field { names, .. } => (dot.clone(), names.as_slice()),
            Operand::Variable { names, .. } => {
                let receiver = self.variable(&names[0])?;
                if names.len() == 1 {
                    self.reject_arguments(operand, words, &last)?;
                    return Ok(receiver);
                }
                (receiver, &names[1..])
            }
            Operand::Chain { inner, names, .. } => {
                let receiver = match &**inner {
                    Operand::Pipe(pipe) => self.nested(|s| s.pipeline(dot, pipe))?,
                    Operand::Identifier { name, .. } => {
                        self.call_named(dot, name, inner, Location::Operand(inner), &[], None)?
                    }
                    inner => {
                        return self.fail(format!("indirection through {inner} in {operand}"));
                    }
                };
                (receiver, names.as_slice())
            }
            _ => unreachable!("only called for operands with names"),
        };

        let (last_name, path) = names.split_last().expect("the parser gives every chain a name");
        for name in path {
            receiver = self.field(dot, name, operand, &[], None, &receiver)?;
        }
        self.field(dot, last_name, operand, words, last, &receiver)
    }

    fn reject_arguments(
        &self,
        operand: &Operand,
        words: &[Operand],
        last: &PipedValue,
    ) -> ExecResult<()> {
        if words.len() > 1 || last.is_some() {
            return self.fail(format!("can't give argument to non-function {operand}"));
        }
        Ok(())
    }

    /// Evaluates the field, map entry or method `name` of `receiver`.
    fn field(
        &mut self,
        dot: &Item,
        name: &str,
        operand: &'t Operand,
        words: &'t [Operand],
        last: PipedValue,
        receiver: &Item,
    ) -> ExecResult<Item> {
        self.step()?;
        if receiver.is_invalid() {
            if self.template.missing_key == MissingKey::Error {
                return self
                    .fail(format!("nil data; no entry for key {}", crate::gofmt::quote(name)));
            }
            return Ok(Item::invalid());
        }

        let arguments = words.get(1..).unwrap_or(&[]);
        if let Some(method) = method(&receiver.value, name) {
            return self.call(dot, &method, name, Location::Operand(operand), arguments, last);
        }

        let has_arguments = !arguments.is_empty() || last.is_some();
        let type_name = receiver.static_type();
        match &receiver.value {
            Value::Struct(object) => {
                if let Some(value) = object.get(name) {
                    if has_arguments {
                        return self.fail(format!(
                            "{name} has arguments but cannot be invoked as function"
                        ));
                    }
                    // A nil in a struct is a nil interface field, not an absent one.
                    return Ok(Item::element(value, matches!(value, Value::Nil)));
                }
            }
            Value::Map(map) => {
                if has_arguments {
                    return self.fail(format!("{name} is not a method but has arguments"));
                }

                let any = map.holds_interfaces();
                if let Some(value) = map.entries.get(name) {
                    return Ok(Item::element(value, any));
                }
                return match self.template.missing_key {
                    MissingKey::Default => Ok(Item::invalid()),
                    MissingKey::Error => {
                        self.fail(format!("map has no entry for key {}", crate::gofmt::quote(name)))
                    }
                };
            }
            Value::NilPointer(nil) if nil.fields.iter().any(|field| &**field == name) => {
                return self.fail(format!("nil pointer evaluating {type_name}.{name}"));
            }
            Value::Nil => {
                return self.fail(format!("nil pointer evaluating {type_name}.{name}"));
            }
            _ => {}
        }

        self.fail(format!("can't evaluate field {name} in type {type_name}"))
    }

    /// Gives an untyped numeric constant its default type.
    pub(super) fn ideal_constant(
        &mut self,
        operand: &'t Operand,
        number: &NumberLiteral,
    ) -> ExecResult<Item> {
        self.at(Location::Operand(operand));
        if let Some((re, im)) = number.complex {
            return Ok(Item::new(Value::Complex(re, im)));
        }

        let text = &number.text;
        let is_hex_int = text.len() > 2
            && text.get(..2).is_some_and(|prefix| prefix.eq_ignore_ascii_case("0x"))
            && !text.contains(['p', 'P']);
        let looks_like_float =
            !is_hex_int && !text.starts_with('\'') && text.contains(['.', 'e', 'E', 'p', 'P']);
        match (number.float, number.int) {
            (Some(float), _) if looks_like_float => Ok(Item::new(float)),
            (_, Some(int)) => Ok(Item::new(int)),
            _ => self.fail(format!("{text} overflows int")),
        }
    }
}

/// The method `name` of a value, if its type has one.
fn method(value: &Value, name: &str) -> Option<Function> {
    let string_method = |text: Option<&str>| match text {
        Some(text) if name == "String" => Some(Function::constant(text)),
        _ => None,
    };

    match value {
        Value::Struct(object) => {
            object.find_method(name).cloned().or_else(|| string_method(object.text()))
        }
        Value::Map(map) => map.methods.get(name).cloned(),
        Value::Named(named) => {
            named.methods.get(name).cloned().or_else(|| string_method(named.text.as_deref()))
        }
        Value::Number(text) => number_method(text, name),
        _ => None,
    }
}

/// The methods of `json.Number`.
fn number_method(text: &str, name: &str) -> Option<Function> {
    let text = text.to_string();
    let syntax = |what: &str, text: &str| {
        crate::function::FunctionError::new(format!(
            "strconv.{what}: parsing {}: invalid syntax",
            crate::gofmt::quote(text)
        ))
    };

    Some(match name {
        "String" => Function::constant(text),
        "Int64" => Function::new(&[], move |_| {
            text.parse().map(Value::int64).map_err(|_| syntax("ParseInt", &text))
        }),
        "Float64" => Function::new(&[], move |_| {
            text.parse().map(Value::Float).map_err(|_| syntax("ParseFloat", &text))
        }),
        _ => return None,
    })
}
