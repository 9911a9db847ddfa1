//! Parses YAML to a JSON tree, and limits the size of expanded aliases.

use std::cell::Cell;
use std::fmt;

use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, Error, IgnoredAny, MapAccess, SeqAccess,
    VariantAccess, Visitor,
};
use serde_json::{Map, Value};

use crate::ComposeError;
use crate::error::Path;
use crate::tags;

/// Largest file. The parser needs up to 150 bytes of memory for one byte of text.
pub(crate) const MAX_FILE: usize = 512 << 10;
/// Memory for the tree of one file, in bytes. An alias counts as often as it is used.
const MAX_TREE: usize = 16 << 20;
/// Counted for each value besides its text.
const NODE: usize = 64;
/// Deepest nesting of brackets. The parser's time grows with the square of the depth.
const MAX_OPEN: usize = 1000;

/// Reads the first document of a file. Anchors, aliases and merge keys are resolved.
pub(crate) fn read(file: &str, text: &[u8]) -> Result<Map<String, Value>, ComposeError> {
    let fail = |reason: String, position| ComposeError {
        file: file.to_owned(),
        position,
        path: String::new(),
        reason,
    };
    if text.len() > MAX_FILE {
        let reason = format!("the file is too large: more than {} KiB", MAX_FILE >> 10);
        return Err(fail(reason, None));
    }
    if most_open(text) > MAX_OPEN {
        return Err(fail("brackets are nested too deeply".to_owned(), None));
    }
    let Some(document) = serde_yaml::Deserializer::from_slice(text).next() else {
        return Err(fail("the file is empty".to_owned(), None));
    };
    let budget = Cell::new(MAX_TREE);
    match (Tree { budget: &budget }).deserialize(document) {
        Ok(Value::Object(map)) => Ok(map),
        Ok(Value::Null) => Err(fail("the file is empty".to_owned(), None)),
        Ok(_) => Err(fail("the top level must be a mapping, such as services:".to_owned(), None)),
        Err(error) => {
            let position = error.location().map(|it| (it.line(), it.column()));
            Err(fail(error.to_string(), position))
        }
    }
}

/// Returns the deepest nesting of brackets. Brackets in strings count too.
fn most_open(text: &[u8]) -> usize {
    let mut open = 0_usize;
    let mut most = 0;
    for byte in text {
        match byte {
            b'[' | b'{' => open += 1,
            b']' | b'}' => open = open.saturating_sub(1),
            _ => {}
        }
        most = most.max(open);
    }
    most
}

/// Line and column of a key, or of the element of a list.
pub(crate) fn locate(text: &[u8], path: &Path) -> Option<(usize, usize)> {
    let keys = path.keys();
    if keys.is_empty() {
        return None;
    }
    let document = serde_yaml::Deserializer::from_slice(text).next()?;
    let error = Locate { keys: &keys }.deserialize(document).err()?;
    error.location().map(|it| (it.line(), it.column()))
}

#[derive(Clone, Copy)]
struct Tree<'a> {
    budget: &'a Cell<usize>,
}

impl Tree<'_> {
    fn spend<E: Error>(self, bytes: usize) -> Result<(), E> {
        let left = self.budget.get().checked_sub(bytes + NODE);
        self.budget.set(left.ok_or_else(|| E::custom("aliases expand to too much data"))?);
        Ok(())
    }

    fn merge<E: Error>(map: &mut Map<String, Value>, source: Value) -> Result<(), E> {
        match source {
            Value::Object(source) => {
                for (key, value) in source {
                    map.entry(key).or_insert(value);
                }
                Ok(())
            }
            Value::Array(sources) => {
                sources.into_iter().try_for_each(|source| Self::merge(map, source))
            }
            _ => Err(E::custom("a merge key (<<) needs a mapping or a list of mappings")),
        }
    }
}

impl<'de> DeserializeSeed<'de> for Tree<'_> {
    type Value = Value;
    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<Value, D::Error> {
        from.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Tree<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Value, E> {
        self.spend(0).map(|()| value.into())
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<Value, E> {
        self.spend(0).map(|()| value.into())
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<Value, E> {
        self.spend(0).map(|()| value.into())
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<Value, E> {
        self.spend(0).map(|()| value.into())
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<Value, E> {
        self.spend(value.len()).map(|()| value.into())
    }

    fn visit_unit<E: Error>(self) -> Result<Value, E> {
        self.spend(0).map(|()| Value::Null)
    }

    fn visit_none<E: Error>(self) -> Result<Value, E> {
        self.visit_unit()
    }

    fn visit_some<D: Deserializer<'de>>(self, from: D) -> Result<Value, D::Error> {
        from.deserialize_any(self)
    }

    fn visit_enum<A: EnumAccess<'de>>(self, from: A) -> Result<Value, A::Error> {
        let (tag, value) = from.variant::<String>()?;
        let value = value.newtype_variant_seed(self)?;
        tags::keep(&tag, value).ok_or_else(|| A::Error::custom(format!("unknown tag !{tag}")))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut from: A) -> Result<Value, A::Error> {
        self.spend::<A::Error>(0)?;
        let mut list = Vec::new();
        while let Some(value) = from.next_element_seed(self)? {
            list.push(value);
        }
        Ok(list.into())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut from: A) -> Result<Value, A::Error> {
        self.spend::<A::Error>(0)?;
        let mut map = Map::new();
        let mut merged = Vec::new();
        while let Some(key) = from.next_key::<String>()? {
            self.spend::<A::Error>(key.len())?;
            if map.contains_key(&key) {
                return Err(A::Error::custom(format!("{key:?} is set twice")));
            }
            let value = from.next_value_seed(self)?;
            if key == "<<" {
                merged.push(value);
            } else {
                map.insert(key, value);
            }
        }
        for source in merged {
            Self::merge::<A::Error>(&mut map, source)?;
        }
        Ok(map.into())
    }
}

/// Fails at the place of the last key: the parser adds the position to the error.
#[derive(Clone, Copy)]
struct Locate<'a> {
    keys: &'a [&'a str],
}

const HERE: &str = "here";

impl<'de> DeserializeSeed<'de> for Locate<'_> {
    type Value = ();
    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<(), D::Error> {
        from.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Locate<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(HERE)
    }

    fn visit_enum<A: EnumAccess<'de>>(self, from: A) -> Result<(), A::Error> {
        from.variant::<IgnoredAny>()?.1.newtype_variant_seed(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut from: A) -> Result<(), A::Error> {
        let Some((index, rest)) = self.keys.split_first() else {
            return Err(A::Error::custom(HERE));
        };
        let index = index.parse::<usize>().unwrap_or(usize::MAX);
        let mut at = 0;
        while at < index && from.next_element::<IgnoredAny>()?.is_some() {
            at += 1;
        }
        from.next_element_seed(Locate { keys: rest })?;
        while from.next_element::<IgnoredAny>()?.is_some() {}
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut from: A) -> Result<(), A::Error> {
        let Some((wanted, rest)) = self.keys.split_first() else {
            return Err(A::Error::custom(HERE));
        };
        let last = rest.is_empty();
        while let Some(found) = from.next_key_seed(Key { wanted, last })? {
            if found {
                from.next_value_seed(Locate { keys: rest })?;
            } else {
                from.next_value::<IgnoredAny>()?;
            }
        }
        Ok(())
    }
}

/// Compares a key with the wanted one. The last key of a path fails, which reports its position.
struct Key<'a> {
    wanted: &'a str,
    last: bool,
}

impl<'de> DeserializeSeed<'de> for Key<'_> {
    type Value = bool;
    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<bool, D::Error> {
        from.deserialize_str(self)
    }
}

impl Visitor<'_> for Key<'_> {
    type Value = bool;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a key")
    }

    fn visit_str<E: Error>(self, key: &str) -> Result<bool, E> {
        let found = key == self.wanted;
        if found && self.last { Err(E::custom(HERE)) } else { Ok(found) }
    }
}
