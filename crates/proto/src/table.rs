//! Both conversions of a struct from one table, for structs whose fields correspond one to one to those of a message.
//!
//! A row is `field: form`, or `field as wire_field: form` if the names differ. Fields are decoded in the order of the
//! rows. A table that omits a field of either type does not compile.
//!
//! | form | in the model | on the wire |
//! |---|---|---|
//! | `same` | any type | the same type |
//! | `newtype(T)`, `optional_newtype(T)` | `T`, `Option<T>` | the number in `T` |
//! | `parsed` | a name or a digest | its text |
//! | `value(W)` | an enum | a value of the enum `W` |
//! | `required`, `optional`, `list` | `T`, `Option<T>`, `Vec<T>` | messages |
//! | `with(encode, decode)` | any other | written as two closures; the first gets a reference, the second may use `?` |

/// Implements `From<&Model> for Wire` and `TryFrom<Wire> for Model` for each `Model as Wire { rows }`.
macro_rules! conversions {
    ($($model:path as $wire:path {
        $($field:ident $(as $renamed:ident)? : $form:ident $(($($argument:tt)*))?,)*
    })*) => {$(
        impl From<&$model> for $wire {
            fn from(value: &$model) -> Self {
                $(let $field = crate::table::encode!(value.$field, $form $(($($argument)*))?);)*
                Self { $($($renamed:)? $field),* }
            }
        }
        impl TryFrom<$wire> for $model {
            type Error = crate::error::DecodeError;
            fn try_from(wire: $wire) -> Result<Self, crate::error::DecodeError> {
                let $wire { $($($renamed:)? $field),* } = wire;
                Ok(Self {$(
                    $field: crate::table::decode!(
                        $field,
                        crate::table::wire_name!($field $($renamed)?),
                        $form $(($($argument)*))?
                    ),
                )*})
            }
        }
    )*};
}

macro_rules! encode {
    ($value:expr, same) => {
        Clone::clone(&$value)
    };
    ($value:expr, newtype($newtype:path)) => {
        $value.0
    };
    ($value:expr, optional_newtype($newtype:path)) => {
        $value.map(|inner| inner.0)
    };
    ($value:expr, parsed) => {
        $value.to_string()
    };
    ($value:expr, value($enumeration:ty)) => {
        <$enumeration>::from($value).into()
    };
    ($value:expr, required) => {
        Some((&$value).into())
    };
    ($value:expr, optional) => {
        $value.as_ref().map(Into::into)
    };
    ($value:expr, list) => {
        $value.iter().map(Into::into).collect()
    };
    ($value:expr, with(|$input:ident| $encoded:expr, $($decode:tt)*)) => {{
        let $input = &$value;
        $encoded
    }};
}

macro_rules! decode {
    ($wire:ident, $name:expr, same) => {
        $wire
    };
    ($wire:ident, $name:expr, newtype($newtype:path)) => {
        $newtype($wire)
    };
    ($wire:ident, $name:expr, optional_newtype($newtype:path)) => {
        $wire.map($newtype)
    };
    ($wire:ident, $name:expr, parsed) => {
        crate::field::parsed(&$wire, $name)?
    };
    ($wire:ident, $name:expr, value($enumeration:ty)) => {
        crate::field::value::<$enumeration, _>($wire, $name)?
    };
    ($wire:ident, $name:expr, required) => {
        crate::field::required($wire, $name)?
    };
    ($wire:ident, $name:expr, optional) => {
        crate::field::optional($wire, $name)?
    };
    ($wire:ident, $name:expr, list) => {
        crate::field::list($wire, $name)?
    };
    ($wire:ident, $name:expr, with(|$value:ident| $encoded:expr, |$input:ident| $decoded:expr $(,)?)) => {{
        let $input = $wire;
        $decoded
    }};
}

/// The name of a field in decoding errors.
macro_rules! wire_name {
    ($field:ident) => {
        stringify!($field)
    };
    ($field:ident $renamed:ident) => {
        stringify!($renamed)
    };
}

pub(crate) use {conversions, decode, encode, wire_name};
