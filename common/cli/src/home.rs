//! Expands `~` at the beginning of a path. Shells expand it only at the beginning of a word, and nothing expands it in a file.

use std::any::TypeId;
use std::env;
use std::path::{Component, Path, PathBuf};

use clap::builder::{PathBufValueParser, TypedValueParser as _};
use clap::{Arg, Command};

/// Lets every flag and argument that takes a path accept `~/...`.
pub(crate) fn extend(command: Command) -> Command {
    let takes_path = |arg: &Arg| arg.get_value_parser().type_id() == TypeId::of::<PathBuf>();
    let parser = PathBufValueParser::new().try_map(|path| expand(&path));
    let extended = command.mut_args(|arg| match takes_path(&arg) {
        true => arg.value_parser(parser.clone()),
        false => arg,
    });
    extended.mut_subcommands(extend)
}

/// The path, with the home directory in place of a `~` at its beginning.
///
/// # Errors
/// When the home directory is unknown, or the path names that of another user.
pub fn expand(path: &Path) -> Result<PathBuf, String> {
    expand_in(path, env::home_dir())
}

fn expand_in(path: &Path, home: Option<PathBuf>) -> Result<PathBuf, String> {
    let mut components = path.components();
    let first = match components.next() {
        Some(Component::Normal(first)) if first.as_encoded_bytes().starts_with(b"~") => first,
        _ => return Ok(path.to_owned()),
    };
    if first != "~" {
        let name = first.display();
        return Err(format!(
            "only ~/ stands for a home directory; write the whole path, or ./{name} for a file of that name"
        ));
    }
    let home = home.filter(|home| !home.as_os_str().is_empty());
    let home =
        home.ok_or("the home directory is unknown (HOME is not set); write the whole path")?;
    Ok(home.join(components))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_tilde_at_the_beginning_is_home() {
        let expand = |path: &str| expand_in(Path::new(path), Some("/home/me".into()));
        for (typed, meant) in [
            ("~/kv", "/home/me/kv"),
            ("~", "/home/me"),
            ("./~/kv", "./~/kv"),
            ("/data/~/kv", "/data/~/kv"),
            ("kv~", "kv~"),
        ] {
            assert_eq!(expand(typed), Ok(meant.into()), "{typed}");
        }
        let error = expand("~you/kv").unwrap_err();
        assert!(error.contains("./~you"), "{error}");
        let error = expand_in(Path::new("~/kv"), None).unwrap_err();
        assert!(error.contains("HOME"), "{error}");
    }
}
