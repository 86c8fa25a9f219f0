//! The fields of Kubernetes' built-in types. `tests/kubernetes/schema` generates `schema.txt`, a line for each message:
//!
//! ```text
//!   line   := API version "." type (" " field)*
//!   field  := number ":" name in JSON ":" shape "?"?      no name: JSON inlines it; "?": JSON omits its zero value
//!   shape  := "[]" shape | "{}" shape | a message | a word that `named` knows      a list; a map with string keys
//! ```

use std::collections::BTreeMap;
use std::sync::LazyLock;

/// The known fields of a message.
pub(super) type Schema = &'static [Field];

#[derive(Clone, Copy)]
pub(super) struct Field {
    pub number: u32,
    /// Empty if its members belong to the enclosing object.
    pub name: &'static str,
    pub count: Count,
    pub shape: Shape,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Count {
    One,
    /// Kubernetes writes it to protobuf even if it is not set.
    OneUnlessZero,
    List,
    /// Entries with the key in field 1 and the value in field 2.
    Map,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Shape {
    Text,
    Bytes,
    Bool,
    Integer,
    /// Seconds since 1970 in field 1, and nanoseconds in field 2. JSON has so many digits of them.
    Time(usize),
    /// A string in field 1.
    Quantity,
    /// An integer in field 2, or a string in field 3 if field 1 is 1.
    IntOrString,
    /// JSON text in field 1.
    Json,
    /// A list of strings in field 1.
    Strings,
    Message(&'static str),
}

/// What every object has, also one of an unknown kind.
pub(super) const OBJECT: Schema = &[Field {
    number: 1,
    name: "metadata",
    count: Count::One,
    shape: Shape::Message("meta.ObjectMeta"),
}];

static MESSAGES: LazyLock<BTreeMap<&str, Vec<Field>>> = LazyLock::new(|| {
    let message = |line: &'static str| {
        let mut words = line.split(' ');
        Some((words.next()?, words.filter_map(field).collect()))
    };
    include_str!("schema.txt")
        .lines()
        .skip(1)
        .filter_map(message)
        .collect()
});

/// The fields of a message such as `apps/v1.Deployment`.
pub(super) fn of(message: &str) -> Option<Schema> {
    MESSAGES.get(message).map(Vec::as_slice)
}

fn field(text: &'static str) -> Option<Field> {
    let mut parts = text.trim_end_matches('?').split(':');
    let (number, name, shape) = (parts.next()?.parse().ok()?, parts.next()?, parts.next()?);
    let (count, shape) = match shape.split_at_checked(2)? {
        ("[]", item) => (Count::List, item),
        ("{}", item) => (Count::Map, item),
        _ if text.ends_with('?') => (Count::OneUnlessZero, shape),
        _ => (Count::One, shape),
    };
    Some(Field {
        number,
        name,
        count,
        shape: named(shape),
    })
}

fn named(shape: &'static str) -> Shape {
    match shape {
        "string" => Shape::Text,
        "bytes" => Shape::Bytes,
        "bool" => Shape::Bool,
        "int" => Shape::Integer,
        "time" => Shape::Time(0),
        "microtime" => Shape::Time(6),
        "quantity" => Shape::Quantity,
        "intorstring" => Shape::IntOrString,
        "json" => Shape::Json,
        "strings" => Shape::Strings,
        message => Shape::Message(message),
    }
}
