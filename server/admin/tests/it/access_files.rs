//! The commands `certificates` and `user` on files that exist already.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

fn directory(name: &str) -> PathBuf {
    let path = Path::new(env!("CARGO_TARGET_TMPDIR"))
        .join("access_files")
        .join(name);
    let _ = fs::remove_dir_all(&path);
    fs::create_dir_all(&path).unwrap();
    path
}

/// The program's output, or its complaint.
fn admin(directory: &Path, line: &str) -> Result<String, String> {
    let mut command = Command::new(env!("CARGO_BIN_EXE_batchkv-admin"));
    let output = command
        .current_dir(directory)
        .args(line.split(' '))
        .output()
        .unwrap();
    match output.status.success() {
        true => Ok(String::from_utf8(output.stdout).unwrap()),
        false => Err(String::from_utf8(output.stderr).unwrap()),
    }
}

fn contents(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    paths
        .map(|path| (path.clone(), fs::read(path).unwrap()))
        .collect()
}

#[test]
fn certificates_change_nothing_unless_the_files_are_their_own_and_consistent() {
    let foreign = directory("foreign");
    admin(&foreign, "certificates . --hosts kv1").unwrap();
    for (removed, replaced, hosts, reason) in [
        ("ca.key", "", "kv1", "ca.key is missing"),
        ("ca.pem", "", "kv1", "ca.pem is missing"),
        ("ca.key ca.pem", "", "kv2", "kv1.pem has an authority"),
        ("", "ca.key", "kv1", "ca.pem is no authority"),
        ("", "kv1.pem kv1.key", "kv2,kv1", "kv1.pem is not from"),
        ("", "kv1.key", "kv1", "kv1.key is not the key"),
        ("kv1.pem", "", "kv1", "kv1.key is not the key"),
        ("", "", "kv1,ca", "name a host"),
        ("", "", "kv1,kv1+kv2", "an earlier host"),
    ] {
        let keys = directory("refused");
        admin(&keys, "certificates . --hosts kv1").unwrap();
        for name in removed.split_whitespace() {
            fs::remove_file(keys.join(name)).unwrap();
        }
        for name in replaced.split_whitespace() {
            fs::copy(foreign.join(name), keys.join(name)).unwrap();
        }
        let before = contents(&keys);
        let error = admin(&keys, &format!("certificates . --hosts {hosts}")).unwrap_err();
        assert!(error.contains(reason), "{error}");
        assert!(contents(&keys) == before, "{error}");
    }
}

#[test]
fn renewal_replaces_only_the_files_of_the_named_hosts() {
    let keys = directory("renewed");
    admin(&keys, "certificates . --hosts kv1:1,kv1:2,kv2").unwrap();
    let key = fs::read_to_string(keys.join("ca.key")).unwrap();
    fs::write(
        keys.join("ca.key"),
        format!("\u{FEFF}{}", key.replace('\n', "\r")),
    )
    .unwrap();
    fs::write(
        keys.join("admin.toml"),
        "hosts = ['kv2:8080']\ntls-ca = 'absent'\ndays = 7",
    )
    .unwrap();
    let before = contents(&keys);
    let said = admin(&keys, "--config admin.toml --hosts kv1 certificates .").unwrap();
    assert_eq!(said, "./kv1.pem: for kv1, 7 days\n");
    let mut changed = contents(&keys);
    changed.retain(|path, content| before.get(path) != Some(content));
    assert!(
        changed
            .into_keys()
            .eq(["kv1.key", "kv1.pem"].map(|name| keys.join(name)))
    );
}

#[test]
fn users_are_added_and_removed_however_the_file_was_saved() {
    let files = directory("users");
    let path = files.join("real");
    symlink("real", files.join("users")).unwrap();
    let text = format!("# al is first\nal {} read", "0".repeat(64));
    let utf_16 = format!("\u{FEFF}{text}\r\n");
    for saved in [
        text.clone().into_bytes(),
        text.replace('\n', "\r").into_bytes(),
        utf_16.encode_utf16().flat_map(u16::to_le_bytes).collect(),
    ] {
        fs::write(&path, saved).unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o640)).unwrap();
        let user = |words: &str| admin(&files, &format!("user {words} --file users"));
        user("add alice metrics").unwrap();
        assert!(user("add alice read").unwrap_err().contains("already"));
        assert_eq!(user("list").unwrap(), "al read\nalice metrics\n");
        user("remove al").unwrap();
        assert!(user("remove al").unwrap_err().contains("no user 'al'"));
        assert!(
            fs::read_to_string(&path)
                .unwrap()
                .starts_with("# al is first\nalice ")
        );
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o640);
    }
}
