//! A macro for request enums whose values have names on the wire and on the command line.

/// Declares an enum with `as_str` and `FromStr`. The name of the enum is followed by the `Subject` to use in parse
/// errors. Add new values at the end, because the log encodes them by position.
macro_rules! choice {
    ($(#[$doc:meta])* $name:ident, $what:ident { $($(#[$value_doc:meta])* $value:ident = $word:literal,)+ }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
        pub enum $name { $($(#[$value_doc])* $value,)+ }

        impl $name {
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$value => $word),+ }
            }
        }

        impl std::str::FromStr for $name {
            type Err = $crate::Invalid;

            fn from_str(word: &str) -> Result<Self, $crate::Invalid> {
                match word {
                    $($word => Ok(Self::$value),)+
                    _ => Err($crate::Invalid {
                        what: raftdeck_types::Subject::$what,
                        value: format!("{word:?}"),
                        limit: format!("the choices are {}", [$($word),+].join(", ")),
                    }),
                }
            }
        }
    };
}

pub(crate) use choice;
