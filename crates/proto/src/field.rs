//! Functions that decode a field according to its type. Each adds the name of the field to its error.

use std::{ops::RangeInclusive, str::FromStr};

use model::{FeatureLevel, RevisionHash, Slot};
use prost::UnknownEnumValue;

use crate::error::{DecodeError, Problem, Within};

/// Decodes a required message.
pub(crate) fn required<W, M>(wire: Option<W>, field: &str) -> Result<M, DecodeError>
where
    M: TryFrom<W, Error = DecodeError>,
{
    wire.ok_or(Problem::Missing).within(field)?.try_into().within(field)
}

/// Decodes an optional message.
pub(crate) fn optional<W, M>(wire: Option<W>, field: &str) -> Result<Option<M>, DecodeError>
where
    M: TryFrom<W, Error = DecodeError>,
{
    wire.map(|wire| wire.try_into().within(field)).transpose()
}

/// Decodes a list of messages.
pub(crate) fn list<W, M>(wire: Vec<W>, field: &str) -> Result<Vec<M>, DecodeError>
where
    M: TryFrom<W, Error = DecodeError>,
{
    let element = |(index, wire): (usize, W)| M::try_from(wire).within_element(index).within(field);
    wire.into_iter().enumerate().map(element).collect()
}

/// Returns the variant of a oneof.
pub(crate) fn kind<T>(wire: Option<T>, field: &str) -> Result<T, DecodeError> {
    wire.ok_or(Problem::UnknownKind).within(field)
}

/// Parses a name or a digest.
pub(crate) fn parsed<M>(text: &str, field: &str) -> Result<M, DecodeError>
where
    M: FromStr,
    M::Err: Into<DecodeError>,
{
    text.parse::<M>().within(field)
}

/// Parses a list of names or digests.
pub(crate) fn each_parsed<M>(texts: &[String], field: &str) -> Result<Vec<M>, DecodeError>
where
    M: FromStr,
    M::Err: Into<DecodeError>,
{
    texts.iter().map(|text| parsed(text, field)).collect()
}

/// Decodes a number of a type that protobuf does not have, such as a port.
pub(crate) fn ranged<T: TryFrom<u32>>(
    value: u32,
    range: RangeInclusive<u32>,
    field: &str,
) -> Result<T, DecodeError> {
    let out_of_range = || Problem::OutOfRange {
        value: u64::from(value),
        min: u64::from(*range.start()),
        max: u64::from(*range.end()),
    };
    let inside = if range.contains(&value) { T::try_from(value).ok() } else { None };
    inside.ok_or_else(out_of_range).within(field)
}

pub(crate) fn port(value: u32, field: &str) -> Result<u16, DecodeError> {
    ranged(value, 1..=65_535, field)
}

pub(crate) fn slot(value: u32) -> Result<Slot, DecodeError> {
    let out_of_range = Problem::OutOfRange { value: 0, min: 1, max: u64::from(u32::MAX) };
    Slot::new(value).ok_or(out_of_range).within("slot")
}

/// Decodes a stored feature level. Levels that peers report may be 0: see [`FeatureLevel::from_wire`].
pub(crate) fn level(number: u32) -> Result<FeatureLevel, DecodeError> {
    ranged(number, 1..=u32::MAX, "level").map(FeatureLevel)
}

pub(crate) fn hash(bytes: &[u8]) -> Result<RevisionHash, DecodeError> {
    let length = |_| Problem::Length { found: bytes.len(), expected: 32 };
    <[u8; 32]>::try_from(bytes).map(RevisionHash).map_err(length).within("hash")
}

/// Decodes an enum value.
pub(crate) fn value<W, M>(number: i32, field: &str) -> Result<M, DecodeError>
where
    W: TryFrom<i32, Error = UnknownEnumValue>,
    M: TryFrom<W, Error = DecodeError>,
{
    let wire = W::try_from(number).map_err(|UnknownEnumValue(number)| Problem::UnknownValue(number));
    M::try_from(wire.within(field)?).within(field)
}

/// Implements both conversions for enums whose variants have the same names in `model` and on the wire. The wire value 0
/// is `Unspecified`, which is an error, unless the list begins with `zero is the default:`.
macro_rules! same_variants {
    (zero is the default: $($name:ident $variants:tt)*) => {
        $(crate::field::same_variants!(@ $name $variants);)*
    };
    ($($name:ident $variants:tt)*) => {
        $(crate::field::same_variants!(@ $name $variants Unspecified);)*
    };
    (@ $name:ident { $($variant:ident),* } $($missing:ident)?) => {
        impl From<model::$name> for crate::v1::$name {
            fn from(value: model::$name) -> Self {
                match value {
                    $(model::$name::$variant => crate::v1::$name::$variant,)*
                }
            }
        }
        impl TryFrom<crate::v1::$name> for model::$name {
            type Error = crate::error::DecodeError;
            fn try_from(wire: crate::v1::$name) -> Result<Self, Self::Error> {
                match wire {
                    $(crate::v1::$name::$missing => Err(crate::error::Problem::Missing.into()),)?
                    $(crate::v1::$name::$variant => Ok(model::$name::$variant),)*
                }
            }
        }
    };
}
pub(crate) use same_variants;
