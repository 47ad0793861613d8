//! Serializes objects with the key names of manifests, such as `policy` instead of `protect`, and with `auto` instead
//! of a size of zero. Without this module, serde writes the stored forms.

use serde::ser::{
    SerializeMap, SerializeSeq, SerializeStruct, SerializeStructVariant, SerializeTuple,
    SerializeTupleStruct, SerializeTupleVariant,
};
use serde::{Serialize, Serializer};

use crate::spec::AUTO;
use crate::strict::manifest_key;

/// Wrapper of a value. It is serialized with the key names of manifests, and so are all values inside it.
#[derive(Debug, Clone, Copy)]
pub struct ManifestForm<'a, T: ?Sized>(pub &'a T);

impl<T: Serialize + ?Sized> Serialize for ManifestForm<'_, T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.serialize(Renaming { inner: serializer, owner: "" })
    }
}

/// A serializer that renames the keys of structs and passes everything else on to `inner`. Also the serializer of a
/// part, such as `SerializeStruct`.
struct Renaming<S> {
    inner: S,
    /// Name of the struct whose fields are written. Empty for other values.
    owner: &'static str,
}

/// Implements the methods for simple values, which are passed on unchanged.
macro_rules! pass_on {
    ($($method:ident($($value:ident: $type:ty),*);)+) => {
        $(fn $method(self, $($value: $type),*) -> Result<S::Ok, S::Error> {
            self.inner.$method($($value),*)
        })+
    };
}

/// Implements the methods that begin a list, a map or a struct. `$owner` is the name of the struct whose keys are
/// renamed.
macro_rules! begin {
    ($($method:ident($($value:ident: $type:ty),*) -> $part:ident, $owner:expr;)+) => {
        $(fn $method(self, $($value: $type),*) -> Result<Self::$part, S::Error> {
            Ok(Renaming { inner: self.inner.$method($($value),*)?, owner: $owner })
        })+
    };
}

impl<S: Serializer> Serializer for Renaming<S> {
    type Ok = S::Ok;
    type Error = S::Error;
    type SerializeSeq = Renaming<S::SerializeSeq>;
    type SerializeTuple = Renaming<S::SerializeTuple>;
    type SerializeTupleStruct = Renaming<S::SerializeTupleStruct>;
    type SerializeTupleVariant = Renaming<S::SerializeTupleVariant>;
    type SerializeMap = Renaming<S::SerializeMap>;
    type SerializeStruct = Renaming<S::SerializeStruct>;
    type SerializeStructVariant = Renaming<S::SerializeStructVariant>;

    pass_on! {
        serialize_bool(value: bool);
        serialize_i8(value: i8);
        serialize_i16(value: i16);
        serialize_i32(value: i32);
        serialize_i64(value: i64);
        serialize_i128(value: i128);
        serialize_u8(value: u8);
        serialize_u16(value: u16);
        serialize_u32(value: u32);
        serialize_u64(value: u64);
        serialize_u128(value: u128);
        serialize_f32(value: f32);
        serialize_f64(value: f64);
        serialize_char(value: char);
        serialize_str(value: &str);
        serialize_bytes(value: &[u8]);
        serialize_none();
        serialize_unit();
        serialize_unit_struct(name: &'static str);
        serialize_unit_variant(name: &'static str, index: u32, variant: &'static str);
    }

    begin! {
        serialize_seq(len: Option<usize>) -> SerializeSeq, "";
        serialize_tuple(len: usize) -> SerializeTuple, "";
        serialize_tuple_struct(name: &'static str, len: usize) -> SerializeTupleStruct, "";
        serialize_tuple_variant(name: &'static str, index: u32, variant: &'static str, len: usize)
            -> SerializeTupleVariant, "";
        serialize_map(len: Option<usize>) -> SerializeMap, "";
        serialize_struct(name: &'static str, len: usize) -> SerializeStruct, name;
        serialize_struct_variant(name: &'static str, index: u32, variant: &'static str, len: usize)
            -> SerializeStructVariant, "";
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<S::Ok, S::Error> {
        self.inner.serialize_some(&ManifestForm(value))
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        name: &'static str,
        value: &T,
    ) -> Result<S::Ok, S::Error> {
        match name {
            AUTO => self.inner.serialize_str(AUTO),
            _ => self.inner.serialize_newtype_struct(name, &ManifestForm(value)),
        }
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        name: &'static str,
        index: u32,
        variant: &'static str,
        value: &T,
    ) -> Result<S::Ok, S::Error> {
        self.inner.serialize_newtype_variant(name, index, variant, &ManifestForm(value))
    }

    fn is_human_readable(&self) -> bool {
        self.inner.is_human_readable()
    }
}

/// Implements the traits that write the items of lists and the fields of structs. With `key`, the field is renamed.
macro_rules! parts {
    ($($part:ident: $method:ident($($key:ident)?);)+) => {
        $(impl<S: $part> $part for Renaming<S> {
            type Ok = S::Ok;
            type Error = S::Error;

            fn $method<T: Serialize + ?Sized>(
                &mut self,
                $($key: &'static str,)?
                value: &T,
            ) -> Result<(), S::Error> {
                self.inner.$method($(manifest_key(self.owner, $key),)? &ManifestForm(value))
            }

            fn end(self) -> Result<S::Ok, S::Error> {
                self.inner.end()
            }
        })+
    };
}

parts! {
    SerializeSeq: serialize_element();
    SerializeTuple: serialize_element();
    SerializeTupleStruct: serialize_field();
    SerializeTupleVariant: serialize_field();
    SerializeStruct: serialize_field(key);
    SerializeStructVariant: serialize_field(key);
}

impl<S: SerializeMap> SerializeMap for Renaming<S> {
    type Ok = S::Ok;
    type Error = S::Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), S::Error> {
        self.inner.serialize_key(key)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), S::Error> {
        self.inner.serialize_value(&ManifestForm(value))
    }

    fn end(self) -> Result<S::Ok, S::Error> {
        self.inner.end()
    }
}
