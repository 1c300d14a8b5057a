//! What programs and scripts use: commands, JSON fields, messages and settings. They may be added to, but none may disappear.

use std::{collections::BTreeSet, fs};

use clap::CommandFactory as _;
use prost::Message as _;
use prost_types::{DescriptorProto, EnumDescriptorProto, FileDescriptorSet, field_descriptor_proto::Label};
use raftdeck::args::Cli;
use raftdeck_shared::{cluster::ClusterFile, wire::DESCRIPTORS};
use raftdeck_test_support::{
    cluster::Cluster,
    released::{assert_includes, assert_kept, documented_json, files},
};
use serde_json::Value;

/// Adds each way to spell a command and its arguments that the help shows, and with it the manual.
fn add_command(path: &str, command: &clap::Command, lines: &mut BTreeSet<String>) {
    lines.insert(path.to_owned());
    // A global option is listed once, with the program.
    let own = command.get_arguments().filter(|argument| !argument.is_global_set() || !path.contains(' '));
    for argument in own.filter(|argument| !argument.is_hide_set()) {
        let longs = argument.get_long().into_iter().chain(argument.get_visible_aliases().unwrap_or_default());
        let shorts = argument.get_short().into_iter().chain(argument.get_visible_short_aliases().unwrap_or_default());
        let mut names: Vec<String> = longs.map(|long| format!("--{long}")).collect();
        names.extend(shorts.map(|short| format!("-{short}")));
        names.extend(argument.get_index().map(|index| format!("<{index}>")));
        names.extend(argument.get_env().map(|variable| format!("${}", variable.display())));
        let count = argument.get_num_args().unwrap();
        for name in names {
            let mut add = |what: &str| lines.insert(format!("{path} {name}{what}"));
            if argument.is_global_set() {
                add(" is global");
            }
            if count.min_values() == 0 {
                add("");
            }
            if count.takes_values() {
                add(" VALUE");
            }
            if count.max_values() > 1 || matches!(argument.get_action(), clap::ArgAction::Append) {
                add(" may be repeated");
            }
            if !argument.is_required_set() && count.takes_values() {
                add(" may be left out");
            }
            for value in argument.get_possible_values().iter().flat_map(|value| value.get_name_and_aliases()) {
                add(&format!(" {value}"));
            }
        }
    }
    for verb in command.get_subcommands() {
        for name in [verb.get_name()].into_iter().chain(verb.get_visible_aliases()) {
            add_command(&format!("{path} {name}"), verb, lines);
        }
    }
}

#[test]
fn no_command_flag_or_value_disappears() {
    let mut lines = BTreeSet::new();
    for (name, command) in [("raftdeck", Cli::command()), ("raftdeck-node", raftdeck_node::process::cli::parser())] {
        let mut command = command.disable_help_flag(true).disable_help_subcommand(true);
        command.build();
        add_command(name, &command, &mut lines);
    }
    assert_kept("commands.txt", &lines);
}

/// `real/json.rs` shows that the documented fields are printed, and with these types.
#[test]
fn no_json_field_disappears_or_gets_another_type() {
    let mut lines = BTreeSet::new();
    for (command, fields) in documented_json() {
        for (field, kinds) in fields {
            lines.insert(format!("{command} {field} is {}", kinds.trim_end_matches(", optional")));
            if !kinds.contains("optional") {
                lines.insert(format!("{command} {field} is always there"));
            }
        }
    }
    assert_kept("json.txt", &lines);
}

fn add_types(path: &str, messages: &[DescriptorProto], enums: &[EnumDescriptorProto], lines: &mut BTreeSet<String>) {
    for message in messages {
        let path = format!("{path}.{}", message.name());
        for field in &message.field {
            let repeated = if field.label() == Label::Repeated { "repeated " } else { "" };
            let kind = field.type_name.as_deref().unwrap_or(field.r#type().as_str_name());
            lines.insert(format!("{path}.{} = {}: {repeated}{kind}", field.name(), field.number()));
        }
        add_types(&path, &message.nested_type, &message.enum_type, lines);
    }
    for values in enums {
        let path = format!("{path}.{}", values.name());
        lines.extend(values.value.iter().map(|value| format!("{path}.{} = {}", value.name(), value.number())));
    }
}

#[test]
fn no_call_or_field_of_the_wire_disappears_or_changes() {
    let mut lines = BTreeSet::new();
    for file in FileDescriptorSet::decode(DESCRIPTORS.as_slice()).unwrap().file {
        add_types(file.package(), &file.message_type, &file.enum_type, &mut lines);
        for (service, method) in file.service.iter().flat_map(|s| s.method.iter().map(move |method| (s, method))) {
            let stream = |is: bool| if is { "stream " } else { "" };
            let request = format!("{}{}", stream(method.client_streaming()), method.input_type());
            let reply = format!("{}{}", stream(method.server_streaming()), method.output_type());
            lines.insert(format!("{}.{}/{}: {request} -> {reply}", file.package(), service.name(), method.name()));
        }
    }
    assert_kept("wire.txt", &lines);
}

#[test]
fn every_setting_of_a_cluster_file_is_still_read() {
    for file in files("cluster.toml") {
        let mut written: Value = toml::from_str(&fs::read_to_string(&file).unwrap()).unwrap();
        // The file must load with these settings, but nothing keeps their values.
        written["groups"].as_object_mut().unwrap().remove("sessions_need_group");
        written["executor"].as_object_mut().unwrap().remove("output_bytes_max");
        let read = serde_json::to_value(ClusterFile::load(&file).unwrap()).unwrap();
        assert_includes(&read, &written, &file.display().to_string());
    }
}

#[test]
fn every_setting_of_the_console_is_still_accepted() {
    for file in files("console.toml") {
        let bindings = Cluster::call_elsewhere(&["bindings", "--json", "--config", file.to_str().unwrap()]).json();
        let kill = bindings["keys"].as_array().unwrap().iter().find(|binding| binding["name"] == "kill").unwrap();
        assert_eq!(kill["keys"][0], "f9");
    }
}
