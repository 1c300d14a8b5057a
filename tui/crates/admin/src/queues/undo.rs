//! Builds the command that undoes a change to a queue or a worker.

use crate::command::words;

/// Returns the words of a command that takes one name, making sure that the name is not parsed as an option.
pub(crate) fn command_words(verb: &str, name: &str, options: &[String]) -> Vec<String> {
    let options = Vec::from_iter(options.iter().map(String::as_str));
    [vec![verb.to_owned()], words::arguments(&[name], &options)].concat()
}
