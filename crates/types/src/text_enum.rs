//! Generates enums that the API writes as lower-case strings. Parsing ignores case, as in Docker.
//! An empty string deserializes as the default.

/// A string that matches no variant. The message is Docker's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.text())]
pub struct InvalidWord {
    /// The enum's name in Docker's message, such as `Role`, or a whole prefix that starts with
    /// `unrecognized`.
    pub kind: &'static str,
    pub word: String,
}

impl InvalidWord {
    fn text(&self) -> String {
        let Self { kind, word } = self;
        if kind.starts_with("unrecognized ") {
            format!("{kind} {word}")
        } else {
            format!("invalid {kind}: {word:?}")
        }
    }
}

macro_rules! text_enum {
    ($(#[$doc:meta])* $name:ident as $kind:literal { $($(#[$vdoc:meta])* $variant:ident = $word:literal),+ $(,)? }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum $name { $($(#[$vdoc])* $variant),+ }

        impl $name {
            /// Every value, in order.
            pub const ALL: &'static [Self] = &[$(Self::$variant),+];
            #[must_use]
            pub fn as_str(self) -> &'static str { match self { $(Self::$variant => $word),+ } }
        }
        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result { f.pad(self.as_str()) }
        }
        impl std::str::FromStr for $name {
            type Err = $crate::InvalidWord;
            fn from_str(word: &str) -> Result<Self, $crate::InvalidWord> {
                $(if word.eq_ignore_ascii_case($word) { return Ok(Self::$variant); })+
                Err($crate::InvalidWord { kind: $kind, word: word.to_owned() })
            }
        }
        $crate::schema::inline_schema!($name: {"type": "string", "enum": Self::ALL});
        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, s: S) -> Result<S::Ok, S::Error> { s.serialize_str(self.as_str()) }
        }
        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
                $crate::parse_text::deserialize(d, |word| if word.is_empty() { Ok(Self::default()) } else { word.parse() })
            }
        }
    };
}
pub(crate) use text_enum;
