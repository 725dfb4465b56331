//! Calls functions and methods: counts, checks and converts their arguments.

use super::builtin::Builtin;
use super::eval::PipedValue;
use super::item::Item;
use super::signature::{ParamType, Signature};
use super::walk::{ExecResult, Location, Renderer};
use crate::function::{Function, FunctionError, Param};
use crate::lang::Operand;
use crate::value::Value;

impl<'t> Renderer<'t> {
    /// Calls the function `name`. An error of the function itself is reported at `at`.
    pub(super) fn call_named(
        &mut self,
        dot: &Item,
        name: &str,
        operand: &'t Operand,
        at: Location<'t>,
        arguments: &'t [Operand],
        last: PipedValue,
    ) -> ExecResult<Item> {
        self.at(Location::Operand(operand));
        if let Some(function) = self.template.functions.get(name) {
            let function = function.clone();
            return self.call(dot, &function, name, at, arguments, last);
        }

        let Some(builtin) = Builtin::named(name) else {
            return self.fail(format!("{} is not a defined function", crate::gofmt::quote(name)));
        };
        self.call_builtin(dot, builtin, name, at, arguments, last)
    }

    /// Calls a registered function or a method.
    pub(super) fn call(
        &mut self,
        dot: &Item,
        function: &Function,
        name: &str,
        at: Location<'t>,
        arguments: &'t [Operand],
        last: PipedValue,
    ) -> ExecResult<Item> {
        let fixed: Vec<ParamType> = function.params.iter().copied().map(ParamType::Param).collect();
        let signature = Signature { fixed: &fixed, rest: function.variadic.map(ParamType::Param) };
        let items = self.arguments(dot, &signature, name, arguments, last)?;

        let values: Vec<Value> = items.into_iter().map(|item| item.value).collect();
        let result = function.call(&values);
        self.check_result(result.map(Item::new), name, at)
    }

    fn call_builtin(
        &mut self,
        dot: &Item,
        builtin: Builtin,
        name: &str,
        at: Location<'t>,
        arguments: &'t [Operand],
        last: PipedValue,
    ) -> ExecResult<Item> {
        let signature = builtin.signature();
        if let Some(decisive) = builtin.short_circuit() {
            self.check_arity(&signature, name, arguments.len(), last.is_some())?;
            return self.short_circuit(dot, decisive, arguments, last);
        }

        let callee = match arguments.first() {
            Some(operand) => operand.to_string(),
            None => last.as_ref().map_or_else(String::new, |item| item.value.type_name()),
        };
        let items = self.arguments(dot, &signature, name, arguments, last)?;
        let result = builtin.run(&items, &callee, self.template.limits.bytes_max);
        self.check_result(result, name, at)
    }

    fn check_result(
        &mut self,
        result: Result<Item, FunctionError>,
        name: &str,
        at: Location<'t>,
    ) -> ExecResult<Item> {
        match result {
            Ok(item) => {
                let bytes = item.value.as_text().map_or(0, |text| text.len());
                self.check_size(bytes)?;
                Ok(item)
            }
            Err(error) => {
                self.at(at);
                self.fail(format!("error calling {name}: {error}"))
            }
        }
    }

    /// `and` and `or` stop at the first argument whose truth is `decisive`.
    fn short_circuit(
        &mut self,
        dot: &Item,
        decisive: bool,
        arguments: &'t [Operand],
        last: PipedValue,
    ) -> ExecResult<Item> {
        let mut item = Item::invalid();
        for operand in arguments {
            item = self.argument(dot, ParamType::Reflected, operand)?;
            if item.value.is_true() == decisive {
                return Ok(item);
            }
        }
        Ok(last.unwrap_or(item))
    }

    fn check_arity(
        &self,
        signature: &Signature<'_>,
        name: &str,
        given: usize,
        last: bool,
    ) -> ExecResult<()> {
        let total = given + usize::from(last);
        let required = signature.fixed.len();
        match signature.rest {
            Some(_) if total < required => self.fail(format!(
                "wrong number of args for {name}: want at least {required} got {given}"
            )),
            None if total != required => {
                self.fail(format!("wrong number of args for {name}: want {required} got {total}"))
            }
            _ => Ok(()),
        }
    }

    fn arguments(
        &mut self,
        dot: &Item,
        signature: &Signature<'_>,
        name: &str,
        arguments: &'t [Operand],
        last: PipedValue,
    ) -> ExecResult<Vec<Item>> {
        self.step()?;
        self.check_arity(signature, name, arguments.len(), last.is_some())?;

        let mut items = Vec::with_capacity(arguments.len() + 1);
        for (i, operand) in arguments.iter().enumerate() {
            items.push(self.argument(dot, signature.expected(i), operand)?);
        }
        if let Some(last) = last {
            let expected = signature.expected(arguments.len());
            items.push(self.validate(last, expected)?);
        }
        Ok(items)
    }

    fn argument(
        &mut self,
        dot: &Item,
        expected: ParamType,
        operand: &'t Operand,
    ) -> ExecResult<Item> {
        self.at(Location::Operand(operand));

        let item = match operand {
            Operand::Dot { .. } => dot.clone(),
            Operand::Nil { .. } => {
                if !expected.can_be_nil() {
                    return self.fail(format!("cannot assign nil to {}", expected.go_type()));
                }
                return Ok(Item::invalid());
            }
            Operand::Field { .. } | Operand::Variable { .. } | Operand::Chain { .. } => {
                self.chain(dot, operand, &[], None)?
            }
            Operand::Pipe(pipe) => self.nested(|s| s.pipeline(dot, pipe))?,
            Operand::Identifier { name, .. } => {
                self.call_named(dot, name, operand, Location::Operand(operand), &[], None)?
            }
            _ => return self.literal(expected, operand),
        };

        self.validate(item, expected)
    }

    /// Converts a literal argument to the parameter's type.
    fn literal(&mut self, expected: ParamType, operand: &'t Operand) -> ExecResult<Item> {
        let wrong = |what: &str| format!("expected {what}; found {operand}");
        match (expected, operand) {
            (ParamType::Param(Param::Strings), _) => {
                self.fail(format!("can't handle {operand} for arg of type []string"))
            }
            (ParamType::Param(Param::String), Operand::Text { text, .. }) => {
                Ok(Item::new(text.as_str()))
            }
            (ParamType::Param(Param::String), _) => self.fail(wrong("string")),
            (ParamType::Param(Param::Int), Operand::Number { number, .. }) => match number.int {
                Some(int) => Ok(Item::new(int)),
                None => self.fail(wrong("integer")),
            },
            (ParamType::Param(Param::Int), _) => self.fail(wrong("integer")),
            (_, Operand::Number { number, .. }) => self.ideal_constant(operand, number),
            (_, Operand::Text { text, .. }) => Ok(Item::new(text.as_str())),
            (_, Operand::Bool { value, .. }) => Ok(Item::new(*value)),
            _ => unreachable!("all other operands are handled by argument()"),
        }
    }

    /// Checks that a computed value can be passed as `expected`.
    fn validate(&self, item: Item, expected: ParamType) -> ExecResult<Item> {
        if item.is_invalid() {
            if expected.can_be_nil() {
                return Ok(item);
            }
            return self.fail(format!("invalid value; expected {}", expected.go_type()));
        }

        let fits = match (expected, &item.value) {
            (ParamType::Reflected | ParamType::Param(Param::Any), _)
            | (ParamType::Param(Param::String), Value::String(_))
            | (ParamType::Param(Param::Int), Value::Int(_)) => true,
            (ParamType::Param(Param::Strings), Value::List(list)) => &*list.type_name == "[]string",
            _ => false,
        };
        if fits {
            return Ok(item);
        }

        let type_name = match item.value {
            Value::Nil => item.static_type(),
            ref value => value.type_name(),
        };
        self.fail(format!("wrong type for value; expected {}; got {type_name}", expected.go_type()))
    }
}
