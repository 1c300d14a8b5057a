//! Derives the memory cost of each message type from the protobuf descriptors.

use std::{collections::HashMap, sync::LazyLock};

use prost::Message as _;
use prost_types::{
    DescriptorProto, FileDescriptorSet,
    field_descriptor_proto::{Label, Type},
};

use crate::wire::DESCRIPTORS;

/// The approximate memory per field: the size of a `String` or `Vec`.
pub(super) const FIELD_BYTES: usize = 24;

pub(super) static SCHEMA: LazyLock<Schema> = LazyLock::new(Schema::read);

pub(super) struct Schema {
    pub(super) messages: Vec<Shape>,
    /// Maps the full name of each request type to its index in `messages`.
    requests: HashMap<String, usize>,
}

/// What we need to know about a message type to estimate its decoded size.
pub(super) struct Shape {
    pub(super) name: String,
    /// The memory taken by an empty message of this type.
    pub(super) bytes: usize,
    /// The list and message fields. Other fields take no more memory than they do on the wire.
    pub(super) fields: Vec<Field>,
}

pub(super) struct Field {
    pub(super) number: u32,
    pub(super) name: String,
    pub(super) content: Content,
}

#[derive(Clone, Copy)]
pub(super) enum Content {
    /// Holds the index of the field's type in [`Schema::messages`].
    Message(usize),
    Texts,
    Numbers,
}

impl Schema {
    fn read() -> Schema {
        let files =
            FileDescriptorSet::decode(DESCRIPTORS.as_slice()).expect("the descriptors of proto/ are valid").file;
        let mut all = Vec::new();
        for file in &files {
            collect(&format!(".{}", file.package()), &file.message_type, &mut all);
        }
        let indexes: HashMap<&str, usize> = all.iter().enumerate().map(|(index, (name, _))| (&**name, index)).collect();
        let methods = files.iter().flat_map(|file| &file.service).flat_map(|service| &service.method);
        Schema {
            requests: methods
                .map(|method| (method.input_type().to_lowercase(), indexes[method.input_type()]))
                .collect(),
            messages: all.iter().map(|(_, message)| Shape::of(message, &indexes)).collect(),
        }
    }

    /// Looks up a generated type, or returns `None` if it is not a request. Ignores case, since prost turns `KV` into
    /// `Kv`.
    pub(super) fn request(&self, type_name: &str) -> Option<&Shape> {
        let mut path = type_name.rsplit("::");
        let name = path.next()?.to_lowercase();
        let package = match path.next()? {
            "wire" => "raftdeck.v1",
            module => module,
        };
        self.requests.get(&format!(".{package}.{name}")).map(|index| &self.messages[*index])
    }
}

/// Adds these message types and their nested types to `all`, each under its full name.
fn collect<'a>(scope: &str, messages: &'a [DescriptorProto], all: &mut Vec<(String, &'a DescriptorProto)>) {
    for message in messages {
        let name = format!("{scope}.{}", message.name());
        collect(&name, &message.nested_type, all);
        all.push((name, message));
    }
}

impl Shape {
    fn of(message: &DescriptorProto, indexes: &HashMap<&str, usize>) -> Shape {
        let fields = message.field.iter().filter_map(|field| {
            let content = match (field.r#type(), field.label()) {
                (Type::Message, _) => Content::Message(indexes[field.type_name()]),
                (Type::String | Type::Bytes, Label::Repeated) => Content::Texts,
                (_, Label::Repeated) => Content::Numbers,
                _ => return None,
            };
            Some(Field { number: field.number().cast_unsigned(), name: field.name().to_owned(), content })
        });
        Shape { name: message.name().to_owned(), bytes: FIELD_BYTES * message.field.len(), fields: fields.collect() }
    }
}
