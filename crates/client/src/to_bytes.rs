use std::borrow::Cow;

use bytes::Bytes;

/// A type that can be used as a key or a value: a string, bytes, or an integer, which is stored as
/// decimal digits.
///
/// Borrowed data is copied. Owned `Bytes`, `String` and `Vec<u8>` are not.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be used as a key or a value",
    label = "expected a string (`&str`, `String`), bytes (`&[u8]`, `Vec<u8>`, `Bytes`) or an integer"
)]
pub trait ToBytes {
    /// Returns a copy of the bytes to store.
    fn to_bytes(&self) -> Bytes;

    /// Returns the same bytes, without a copy where possible.
    fn into_bytes(self) -> Bytes
    where
        Self: Sized,
    {
        self.to_bytes()
    }
}

impl<T: ToBytes + ?Sized> ToBytes for &T {
    fn to_bytes(&self) -> Bytes {
        (**self).to_bytes()
    }
}

impl ToBytes for Bytes {
    fn to_bytes(&self) -> Bytes {
        self.clone()
    }
}

impl ToBytes for str {
    fn to_bytes(&self) -> Bytes {
        Bytes::copy_from_slice(self.as_bytes())
    }
}

impl ToBytes for [u8] {
    fn to_bytes(&self) -> Bytes {
        Bytes::copy_from_slice(self)
    }
}

impl<const N: usize> ToBytes for [u8; N] {
    fn to_bytes(&self) -> Bytes {
        Bytes::copy_from_slice(self)
    }
}

impl ToBytes for String {
    fn to_bytes(&self) -> Bytes {
        self.as_str().to_bytes()
    }

    fn into_bytes(self) -> Bytes {
        self.into()
    }
}

impl ToBytes for Vec<u8> {
    fn to_bytes(&self) -> Bytes {
        self.as_slice().to_bytes()
    }

    fn into_bytes(self) -> Bytes {
        self.into()
    }
}

impl<T: ToBytes + ToOwned + ?Sized> ToBytes for Cow<'_, T> {
    fn to_bytes(&self) -> Bytes {
        (**self).to_bytes()
    }
}

macro_rules! decimal {
    ($($number:ty)*) => {$(
        impl ToBytes for $number {
            fn to_bytes(&self) -> Bytes {
                self.to_string().into()
            }
        }
    )*};
}

decimal! { u8 u16 u32 u64 u128 usize i8 i16 i32 i64 i128 isize }
