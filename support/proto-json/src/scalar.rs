//! Encodes the strings, numbers and booleans of a request as protobuf.

use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use base64::{Engine as _, alphabet};
use prost::encoding::{WireType, encode_key, encode_varint};
use prost_reflect::{FieldDescriptor, Kind};
use serde::de::{Error, Unexpected, Visitor};
use std::fmt;

const BASE64: GeneralPurposeConfig = GeneralPurposeConfig::new()
    .with_decode_allow_trailing_bits(true)
    .with_decode_padding_mode(DecodePaddingMode::Indifferent);
static STANDARD: GeneralPurpose = GeneralPurpose::new(&alphabet::STANDARD, BASE64);
static URL_SAFE: GeneralPurpose = GeneralPurpose::new(&alphabet::URL_SAFE, BASE64);

/// Appends one value of a field that is no message. It knows only the types that requests have.
pub(crate) struct Scalar<'a>(pub(crate) &'a FieldDescriptor, pub(crate) &'a mut Vec<u8>);

impl Visitor<'_> for Scalar<'_> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.kind() {
            Kind::Bytes => formatter.write_str("a string in base64"),
            Kind::Enum(kind) => {
                let names = Vec::from_iter(kind.values().map(|it| it.name().to_owned()));
                write!(formatter, "one of {}", names.join(", "))
            }
            kind => write!(formatter, "the type {kind:?}"),
        }?;
        write!(formatter, " in the field {}", self.0.name())
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<(), E> {
        if self.0.kind() != Kind::Bool {
            return Err(E::invalid_type(Unexpected::Bool(value), &self));
        }
        self.put(WireType::Varint, value.into(), &[]);
        Ok(())
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<(), E> {
        self.integer(Some(value.into()), Unexpected::Signed(value))
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<(), E> {
        self.integer(Some(value.into()), Unexpected::Unsigned(value))
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<(), E> {
        self.integer((value.fract() == 0.0).then_some(value as i128), Unexpected::Float(value))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<(), E> {
        let bytes = match self.0.kind() {
            Kind::String => text.into(),
            Kind::Bytes => decode_base64(text).map_err(|error| {
                E::custom(format_args!("invalid base64 in the field {}: {error}", self.0.name()))
            })?,
            Kind::Enum(kind) => {
                let number = kind.get_value_by_name(text).map(|it| it.number().into());
                return self.integer(number, Unexpected::Str(text));
            }
            _ => return self.integer(text.parse().ok(), Unexpected::Str(text)),
        };
        self.put(WireType::LengthDelimited, bytes.len() as u64, &bytes);
        Ok(())
    }
}

impl Scalar<'_> {
    fn integer<E: Error>(self, value: Option<i128>, given: Unexpected<'_>) -> Result<(), E> {
        let range = match self.0.kind() {
            Kind::Int32 | Kind::Enum(_) => i128::from(i32::MIN)..=i32::MAX.into(),
            Kind::Int64 => i64::MIN.into()..=i64::MAX.into(),
            Kind::Uint32 => 0..=u32::MAX.into(),
            Kind::Uint64 => 0..=u64::MAX.into(),
            _ => return Err(E::invalid_type(given, &self)),
        };
        let value = value.filter(|it| range.contains(it));
        let value = value.ok_or_else(|| E::invalid_value(given, &self))?;
        self.put(WireType::Varint, value as u64, &[]);
        Ok(())
    }

    /// Appends a number, or a length and its bytes. Omits a default, as protobuf's encoders do.
    fn put(self, wire_type: WireType, number: u64, bytes: &[u8]) {
        let Scalar(field, protobuf) = self;
        if number != 0 || field.is_list() || field.supports_presence() {
            encode_key(field.number(), wire_type, protobuf);
            encode_varint(number, protobuf);
            protobuf.extend_from_slice(bytes);
        }
    }
}

/// Decodes either alphabet, with or without padding, and with the line breaks of Ruby and Python.
fn decode_base64(text: &str) -> Result<Vec<u8>, base64::DecodeError> {
    STANDARD.decode(text).or_else(|_| {
        let text = text.replace(['\r', '\n'], "");
        if text.contains(['-', '_']) { &URL_SAFE } else { &STANDARD }.decode(text)
    })
}
