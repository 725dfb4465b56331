//! Decodes JSON like Go's `encoding/json`, which Docker's clients rely on.
//!
//! `null` decodes to the zero value. Field names are case-insensitive unless one matches exactly.
//! Unknown fields are skipped. Unlike serde, the decoder never accepts an array for a struct.
//! Errors name the field.

use crate::key_case::rename_fields;
use serde::de::{
    self, DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, Expected,
    IntoDeserializer as _, MapAccess, SeqAccess, Unexpected, VariantAccess, Visitor,
};
use serde_json::{Map, Value};
use std::fmt;

/// Invalid JSON, or JSON that does not fit the type. The message imitates Go's.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DecodeError {
    reason: DecodeErrorKind,
    /// The path to the invalid field, innermost first.
    path: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum DecodeErrorKind {
    Syntax(String),
    /// JSON of another type, or a number out of bounds.
    Type {
        got: String,
        expected: String,
    },
    /// The target type rejected the value with this message.
    Value(String),
    MissingField(&'static str),
}

/// A field that has the right JSON type, but does not fit. Its path begins with the outermost name.
pub(crate) enum Misfit {
    MissingField(Vec<String>),
    RejectedValue(Vec<String>),
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.reason {
            DecodeErrorKind::Syntax(text) => write!(f, "invalid JSON: {text}"),
            DecodeErrorKind::Value(text) => f.write_str(text),
            DecodeErrorKind::MissingField(name) => write!(f, "missing field `{name}`"),
            DecodeErrorKind::Type { got, expected } if self.path.is_empty() => {
                write!(f, "invalid JSON: cannot unmarshal {got} into {expected}")
            }
            DecodeErrorKind::Type { got, expected } => {
                let outermost_first: Vec<&str> =
                    self.path.iter().rev().map(String::as_str).collect();
                let field = outermost_first.join(".");
                write!(
                    f,
                    "invalid JSON: cannot unmarshal {got} into field {field} of type {expected}"
                )
            }
        }
    }
}

impl std::error::Error for DecodeError {}

impl DecodeError {
    fn new(reason: DecodeErrorKind) -> Self {
        Self { reason, path: Vec::new() }
    }

    fn in_field(mut self, name: &str) -> Self {
        self.path.push(name.to_owned());
        self
    }

    pub(crate) fn misfit(&self) -> Option<Misfit> {
        let mut path: Vec<String> = self.path.iter().rev().cloned().collect();

        match self.reason {
            DecodeErrorKind::Value(_) => Some(Misfit::RejectedValue(path)),
            DecodeErrorKind::MissingField(name) => {
                path.push(name.to_owned());
                Some(Misfit::MissingField(path))
            }
            DecodeErrorKind::Syntax(_) | DecodeErrorKind::Type { .. } => None,
        }
    }
}

impl de::Error for DecodeError {
    fn custom<T: fmt::Display>(text: T) -> Self {
        Self::new(DecodeErrorKind::Value(text.to_string()))
    }

    fn missing_field(name: &'static str) -> Self {
        Self::new(DecodeErrorKind::MissingField(name))
    }

    fn invalid_type(got: Unexpected<'_>, expected: &dyn Expected) -> Self {
        Self::new(DecodeErrorKind::Type { got: go_type_name(got), expected: expected.to_string() })
    }

    fn invalid_value(got: Unexpected<'_>, expected: &dyn Expected) -> Self {
        Self::invalid_type(got, expected)
    }
}

/// Returns Go's name for a JSON type, with the value for numbers.
fn go_type_name(got: Unexpected<'_>) -> String {
    match got {
        Unexpected::Bool(_) => "bool".into(),
        Unexpected::Unsigned(n) => format!("number {n}"),
        Unexpected::Signed(n) => format!("number {n}"),
        Unexpected::Float(n) => format!("number {n}"),
        Unexpected::Str(_) => "string".into(),
        Unexpected::Seq => "array".into(),
        Unexpected::Map => "object".into(),
        other => other.to_string(),
    }
}

/// Decodes a JSON document. Empty input decodes like `null`.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    let value = if bytes.is_empty() { Value::Null } else { parse(bytes)? };
    decode_value(value)
}

/// Decodes parsed JSON.
pub fn decode_value<T: DeserializeOwned>(value: Value) -> Result<T, DecodeError> {
    T::deserialize(GoDeserializer(value))
}

/// Decodes a daemon's response, whose keys have the exact case. dockerd writes `null` for an empty
/// list or map.
pub fn decode_response<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    // Direct decoding is faster and almost always succeeds.
    if let Ok(decoded) = serde_json::from_slice(bytes) {
        return Ok(decoded);
    }

    let value = serde_json::from_slice(bytes)
        .map_err(|error| DecodeError::new(DecodeErrorKind::Syntax(error.to_string())))?;
    decode_value(value)
}

fn parse(bytes: &[u8]) -> Result<Value, DecodeError> {
    serde_json::from_slice(bytes).map_err(|error| {
        let text = if bytes.iter().all(u8::is_ascii_whitespace) {
            "got EOF while reading request body".to_owned()
        } else {
            error.to_string()
        };
        DecodeError::new(DecodeErrorKind::Syntax(text))
    })
}

struct GoDeserializer(Value);

fn unexpected(value: &Value) -> Unexpected<'_> {
    match value {
        Value::Null => Unexpected::Unit,
        Value::Bool(b) => Unexpected::Bool(*b),
        Value::Number(n) => match (n.as_u64(), n.as_i64()) {
            (Some(n), _) => Unexpected::Unsigned(n),
            (None, Some(n)) => Unexpected::Signed(n),
            (None, None) => Unexpected::Float(n.as_f64().unwrap_or(f64::NAN)),
        },
        Value::String(s) => Unexpected::Str(s),
        Value::Array(_) => Unexpected::Seq,
        Value::Object(_) => Unexpected::Map,
    }
}

fn mismatch<T>(value: &Value, expected: &dyn Expected) -> Result<T, DecodeError> {
    Err(de::Error::invalid_type(unexpected(value), expected))
}

/// Defines methods that decode `null` as the given zero value.
macro_rules! zero_for_null {
    ($($method:ident => $visit:ident($zero:expr)),+ $(,)?) => {
        $(fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
            if self.0.is_null() { visitor.$visit($zero) } else { self.deserialize_any(visitor) }
        })+
    };
}

impl<'de> Deserializer<'de> for GoDeserializer {
    type Error = DecodeError;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        match self.0 {
            Value::Null => visitor.visit_unit(),
            Value::Bool(b) => visitor.visit_bool(b),
            Value::Number(n) => match (n.as_u64(), n.as_i64(), n.as_f64()) {
                (Some(n), _, _) => visitor.visit_u64(n),
                (None, Some(n), _) => visitor.visit_i64(n),
                (None, None, n) => visitor.visit_f64(n.unwrap_or(f64::NAN)),
            },
            Value::String(s) => visitor.visit_string(s),
            Value::Array(items) => {
                visitor.visit_seq(ArrayAccess { items: items.into_iter(), index: 0 })
            }
            Value::Object(fields) => visitor.visit_map(ObjectAccess::new(fields, &[])),
        }
    }

    zero_for_null! {
        deserialize_bool => visit_bool(false),
        deserialize_i8 => visit_i64(0),
        deserialize_i16 => visit_i64(0),
        deserialize_i32 => visit_i64(0),
        deserialize_i64 => visit_i64(0),
        deserialize_u8 => visit_u64(0),
        deserialize_u16 => visit_u64(0),
        deserialize_u32 => visit_u64(0),
        deserialize_u64 => visit_u64(0),
        deserialize_f32 => visit_f64(0.0),
        deserialize_f64 => visit_f64(0.0),
        deserialize_char => visit_str(""),
        deserialize_str => visit_str(""),
        deserialize_string => visit_str(""),
        deserialize_bytes => visit_bytes(&[]),
        deserialize_byte_buf => visit_bytes(&[]),
        deserialize_seq => visit_seq(ArrayAccess { items: Vec::new().into_iter(), index: 0 }),
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        match self.0 {
            Value::Null => visitor.visit_map(ObjectAccess::new(Map::new(), &[])),
            Value::Object(fields) => visitor.visit_map(ObjectAccess::new(fields, &[])),
            other => mismatch(&other, &visitor),
        }
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        known: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, DecodeError> {
        match self.0 {
            Value::Null => visitor.visit_map(ObjectAccess::new(Map::new(), known)),
            Value::Object(fields) => visitor.visit_map(ObjectAccess::new(fields, known)),
            other => mismatch(&other, &visitor),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        if self.0.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, DecodeError> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, DecodeError> {
        let fields = match self.0 {
            Value::String(unit_variant) => {
                return visitor.visit_enum(unit_variant.into_deserializer());
            }
            Value::Object(fields) => fields,
            other => return mismatch(&other, &visitor),
        };

        // Go represents a tagged union as a struct of pointers with exactly one set.
        let pointers = ObjectAccess::new(fields, variants).fields;
        let mut set_pointers = pointers.filter(|(_, value)| !value.is_null());
        match (set_pointers.next(), set_pointers.next()) {
            (Some((variant, value)), None) => visitor.visit_enum(Variant { variant, value }),
            _ => {
                let choices = variants.join(" and ");
                Err(de::Error::custom(format!("exactly one of {choices} must be set")))
            }
        }
    }

    serde::forward_to_deserialize_any! {
        i128 u128 unit unit_struct tuple tuple_struct identifier ignored_any
    }
}

struct ArrayAccess {
    items: std::vec::IntoIter<Value>,
    index: usize,
}

impl<'de> SeqAccess<'de> for ArrayAccess {
    type Error = DecodeError;

    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, DecodeError> {
        let Some(item) = self.items.next() else { return Ok(None) };
        let index = self.index;
        self.index += 1;

        match seed.deserialize(GoDeserializer(item)) {
            Ok(element) => Ok(Some(element)),
            Err(error) => Err(error.in_field(&index.to_string())),
        }
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.items.len())
    }
}

struct ObjectAccess {
    fields: serde_json::map::IntoIter,
    /// The field whose name the visitor has read, and whose value it reads next.
    pending_field: Option<(String, Value)>,
}

impl ObjectAccess {
    fn new(mut fields: Map<String, Value>, known: &[&str]) -> Self {
        rename_fields(&mut fields, known);
        Self { fields: fields.into_iter(), pending_field: None }
    }
}

impl<'de> MapAccess<'de> for ObjectAccess {
    type Error = DecodeError;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, DecodeError> {
        let Some((name, value)) = self.fields.next() else { return Ok(None) };
        let key = seed.deserialize(GoDeserializer(Value::String(name.clone())))?;

        self.pending_field = Some((name, value));
        Ok(Some(key))
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(
        &mut self,
        seed: V,
    ) -> Result<V::Value, DecodeError> {
        let Some((name, value)) = self.pending_field.take() else {
            return Err(de::Error::custom("a value was requested before its name"));
        };

        seed.deserialize(GoDeserializer(value)).map_err(|error| error.in_field(&name))
    }
}

struct Variant {
    variant: String,
    value: Value,
}

impl<'de> EnumAccess<'de> for Variant {
    type Error = DecodeError;
    type Variant = GoDeserializer;

    fn variant_seed<V: DeserializeSeed<'de>>(
        self,
        seed: V,
    ) -> Result<(V::Value, GoDeserializer), DecodeError> {
        let variant = seed.deserialize(GoDeserializer(Value::String(self.variant)))?;
        Ok((variant, GoDeserializer(self.value)))
    }
}

impl<'de> VariantAccess<'de> for GoDeserializer {
    type Error = DecodeError;

    fn unit_variant(self) -> Result<(), DecodeError> {
        Ok(())
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(
        self,
        seed: T,
    ) -> Result<T::Value, DecodeError> {
        seed.deserialize(self)
    }

    fn tuple_variant<V: Visitor<'de>>(
        self,
        _len: usize,
        visitor: V,
    ) -> Result<V::Value, DecodeError> {
        self.deserialize_seq(visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, DecodeError> {
        self.deserialize_struct("", fields, visitor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_types::{GenericResource, NodeDescription, ServiceSpec, UpdateConfig};

    fn spec(text: &str) -> Result<ServiceSpec, String> {
        decode::<ServiceSpec>(text.as_bytes()).map_err(|e| e.to_string())
    }

    #[test]
    fn null_is_the_zero_value_everywhere() {
        let zero = Ok(ServiceSpec::default());
        for text in [
            "",
            "null",
            "{}",
            r#"{"Name":null,"Labels":null,"TaskTemplate":null,"Mode":null,"Networks":null}"#,
        ] {
            assert_eq!(spec(text), zero, "{text}");
        }

        let nested = spec(r#"{"Mode":{"Replicated":{"Replicas":null}},"Labels":{"a":null},"TaskTemplate":{"ForceUpdate":null}}"#).unwrap();
        assert_eq!(nested.mode.replicated.map(|r| r.replicas), Some(None));
        assert_eq!(nested.labels.get("a").map(String::as_str), Some(""));

        let ratio: UpdateConfig = decode(br#"{"MaxFailureRatio":null,"Monitor":null}"#).unwrap();
        assert_eq!(ratio, UpdateConfig::default());
    }

    #[test]
    fn field_names_ignore_case_but_an_exact_match_wins() {
        assert_eq!(spec(r#"{"name":"a"}"#).unwrap().name, "a");
        assert_eq!(spec(r#"{"NAME":"a","Name":"b","name":"c"}"#).unwrap().name, "b");
        assert_eq!(
            spec(r#"{"tasktemplate":{"containerspec":{"tty":true}}}"#)
                .unwrap()
                .task_template
                .container_spec
                .map(|c| c.tty),
            Some(true)
        );

        // Map keys stay case-sensitive.
        assert_eq!(spec(r#"{"Labels":{"Name":"x","name":"y"}}"#).unwrap().labels.len(), 2);
    }

    #[test]
    fn errors_name_the_field() {
        let cases = [
            (
                r#"{"Name":1}"#,
                "invalid JSON: cannot unmarshal number 1 into field Name of type a string",
            ),
            (r#"[]"#, "invalid JSON: cannot unmarshal array into struct ServiceSpec"),
            (r#""x""#, "invalid JSON: cannot unmarshal string into struct ServiceSpec"),
            (
                r#"{"TaskTemplate":[]}"#,
                "invalid JSON: cannot unmarshal array into field TaskTemplate of type struct TaskSpec",
            ),
            (
                r#"{"TaskTemplate":{"ContainerSpec":{"Env":["A=1",2]}}}"#,
                "invalid JSON: cannot unmarshal number 2 into field TaskTemplate.ContainerSpec.Env.1 of type a string",
            ),
            (
                r#"{"Mode":{"Replicated":{"Replicas":-1}}}"#,
                "invalid JSON: cannot unmarshal number -1 into field Mode.Replicated.Replicas of type u64",
            ),
            (
                r#"{"Mode":{"Replicated":{"Replicas":1.5}}}"#,
                "invalid JSON: cannot unmarshal number 1.5 into field Mode.Replicated.Replicas of type u64",
            ),
            (r#"{"EndpointSpec":{"Mode":"x"}}"#, "invalid resolution mode: \"x\""),
            (
                r#"{"TaskTemplate":{"RestartPolicy":{"Condition":"x"}}}"#,
                "invalid RestartCondition: \"x\"",
            ),
            (" \n", "invalid JSON: got EOF while reading request body"),
        ];

        for (text, error) in cases {
            assert_eq!(spec(text), Err(error.to_owned()), "{text}");
        }

        for broken in [
            "{",
            "{}}",
            "{} {}",
            "{\"a\":01}",
            "{'a':1}",
            "{\"Name\":\"\u{1}\"}",
            &"[".repeat(10_000),
            &"{\"a\":".repeat(10_000),
        ] {
            let error = spec(broken).expect_err("is no JSON");
            assert!(error.starts_with("invalid JSON: "), "{error}");
        }
        assert!(decode::<ServiceSpec>(b"{\"Name\":\"\xff\"}").is_err());
    }

    #[test]
    fn a_response_may_have_nulls_but_may_not_be_empty() {
        let text =
            br#"{"Hostname": "h", "Engine": {"Plugins": null, "Labels": null}, "Resources": null}"#;
        assert_eq!(
            decode_response(text),
            Ok(NodeDescription { hostname: "h".into(), ..NodeDescription::default() })
        );

        for bad in ["", r#"{"Hostname": 1}"#] {
            assert!(decode_response::<NodeDescription>(bad.as_bytes()).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_string_is_a_variant_without_data() {
        #[derive(Debug, PartialEq, serde::Deserialize)]
        enum Level {
            High,
        }
        assert_eq!(decode(br#""High""#), Ok(Level::High));
        assert!(decode::<Level>(br#""Low""#).is_err());
    }

    #[test]
    fn one_of_several_pointers_is_an_enum() {
        let one: GenericResource = decode(
            br#"{"DiscreteResourceSpec":{"Kind":"SSD","Value":3},"NamedResourceSpec":null}"#,
        )
        .unwrap();
        assert_eq!(one, GenericResource::Discrete { kind: "SSD".into(), value: 3 });

        for bad in [
            "{}",
            r#"{"DiscreteResourceSpec":{},"NamedResourceSpec":{}}"#,
            "3",
            r#""NamedResourceSpec""#,
            r#"{"Other":{}}"#,
        ] {
            assert!(decode::<GenericResource>(bad.as_bytes()).is_err(), "{bad}");
        }
    }
}
