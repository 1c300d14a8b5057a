//! What the descriptors say about the cost of each message.

use std::{collections::HashMap, sync::LazyLock};

use prost::Message as _;
use prost_types::{
    DescriptorProto, FileDescriptorSet,
    field_descriptor_proto::{Label, Type},
};

use crate::wire::DESCRIPTORS;

/// The memory of a field, about: that of a `String` or a `Vec`.
pub(super) const FIELD_BYTES: usize = 24;

pub(super) static SCHEMA: LazyLock<Schema> = LazyLock::new(Schema::read);

pub(super) struct Schema {
    pub(super) messages: Vec<Shape>,
    /// The places of the messages that servers receive, by their full names.
    requests: HashMap<String, usize>,
}

pub(super) struct Shape {
    pub(super) name: String,
    /// The memory of an empty message of this type.
    pub(super) bytes: usize,
    /// The lists and the messages in it. Other fields take no more than they do on the wire.
    pub(super) fields: Vec<Field>,
}

pub(super) struct Field {
    pub(super) number: u32,
    pub(super) name: String,
    pub(super) content: Content,
}

#[derive(Clone, Copy)]
pub(super) enum Content {
    /// The place of its type in [`Schema::messages`].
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
        let places: HashMap<&str, usize> = all.iter().enumerate().map(|(place, (name, _))| (&**name, place)).collect();
        let methods = files.iter().flat_map(|file| &file.service).flat_map(|service| &service.method);
        Schema {
            requests: methods.map(|method| (method.input_type().to_lowercase(), places[method.input_type()])).collect(),
            messages: all.iter().map(|(_, message)| Shape::of(message, &places)).collect(),
        }
    }

    /// Finds a generated type; `None` if it is only ever a reply. Names are compared in lower case, because prost changes `KV` to `Kv`.
    pub(super) fn request(&self, type_name: &str) -> Option<&Shape> {
        let mut path = type_name.rsplit("::");
        let name = path.next()?.to_lowercase();
        let package = match path.next()? {
            "wire" => "raftdeck.v1",
            module => module,
        };
        self.requests.get(&format!(".{package}.{name}")).map(|place| &self.messages[*place])
    }
}

fn collect<'a>(scope: &str, messages: &'a [DescriptorProto], all: &mut Vec<(String, &'a DescriptorProto)>) {
    for message in messages {
        let name = format!("{scope}.{}", message.name());
        collect(&name, &message.nested_type, all);
        all.push((name, message));
    }
}

impl Shape {
    fn of(message: &DescriptorProto, places: &HashMap<&str, usize>) -> Shape {
        let fields = message.field.iter().filter_map(|field| {
            let content = match (field.r#type(), field.label()) {
                (Type::Message, _) => Content::Message(places[field.type_name()]),
                (Type::String | Type::Bytes, Label::Repeated) => Content::Texts,
                (_, Label::Repeated) => Content::Numbers,
                _ => return None,
            };
            Some(Field { number: field.number().cast_unsigned(), name: field.name().to_owned(), content })
        });
        Shape { name: message.name().to_owned(), bytes: FIELD_BYTES * message.field.len(), fields: fields.collect() }
    }
}
