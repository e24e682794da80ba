use super::*;

/// The daemon's matches and the warnings, for a file and a command line.
fn layered(text: impl AsRef<[u8]>, args: &[&str]) -> Result<(ArgMatches, Vec<String>), String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, text).unwrap();
    let command = path::expand_in(commands::command());
    let line = [&["raftsman"], args].concat();
    let given = command.clone().ignore_errors(true).get_matches_from(&line);
    let (command, warnings) = with_file(command, args[0], given.subcommand().unwrap().1, file.path())
        .map_err(|failure| failure.to_string())?;
    Ok((command.try_get_matches_from(line).unwrap().remove_subcommand().unwrap().1, warnings))
}

#[test]
fn the_file_lies_between_flag_and_default() {
    let file = "\u{feff}agent.max-pods = 1_0\r\nmax-pods = 5\r\nserver = [\"a\", \"b,c\"]\r\nnodes = 0x10";
    let (matches, warnings) = layered(file, &["agent"]).unwrap();
    assert_eq!((matches.get_one("max_pods"), matches.get_one("nodes")), (Some(&10_u32), Some(&16_u32)));
    assert_eq!(matches.get_many::<String>("server").unwrap().count(), 3);
    assert!(warnings.is_empty(), "{warnings:?}");
    let (matches, _) = layered(file, &["agent", "--max-pods", "9"]).unwrap();
    assert_eq!(matches.get_one("max_pods"), Some(&9_u32));
    assert!(layered("[apiserver]\ninsecure = true", &["apiserver"]).unwrap().0.get_flag("insecure"));
}

#[test]
fn the_file_may_come_from_any_editor() {
    let mut forms = text_file::samples::saved_forms("[agent]\nmax-pods = 5\n");
    forms.push(b"max-pods = 5 # caf\xe9\n".to_vec());
    for bytes in forms {
        assert_eq!(layered(bytes, &["agent"]).unwrap().0.get_one("max_pods"), Some(&5_u32));
    }
}

#[test]
fn keys_for_other_daemons_cause_warnings() {
    let (matches, warnings) = layered("pki-dir = \"p\"\n[agent]\nmax-pods = 5", &["dev"]).unwrap();
    assert_eq!(matches.get_one("max_pods"), Some(&110_u32));
    assert_eq!(warnings.len(), 2, "{warnings:?}");
    assert!(warnings[0].contains("line 1: pki-dir is ignored: it is a setting of server"), "{warnings:?}");
    assert!(warnings[1].contains("line 3: max-pods is ignored: [agent] applies only to"), "{warnings:?}");
}

#[test]
fn an_agent_does_not_take_the_metrics_port_of_a_server() {
    let address = |file: &str| layered(file, &["agent"]).unwrap().0.remove_one::<String>("listen_metrics");
    assert_eq!(address("listen-metrics = ':1'\nmax-pods = 5").as_deref(), Some(":1"));
    assert_eq!(address("listen-metrics = ':1'\npki-dir = 'p'"), None);
    assert_eq!(address("listen-metrics = ':1'\n[server]\nname = 'a'"), None);
    assert_eq!(address("listen-metrics = ':1'\nname = 'a'\n[agent]\nlisten-metrics = ':2'").as_deref(), Some(":2"));
}

#[test]
fn errors_name_the_line() {
    let cases: [(&[u8], &str); 14] = [
        (b"name = \"a\"\ninsecure = true\ninsecure = false", "line 3: duplicate key"),
        (b"\n[agent]\nmax-pod = 1", "line 3: unknown setting \"max-pod\""),
        (b"\nmax_pods = 1", "line 2: unknown setting \"max_pods\""),
        (b"json = true", "line 1: unknown setting \"json\""),
        (b"config = \"other\"", "line 1: unknown setting \"config\""),
        (b"\n[agnet]", "line 2: unknown section [agnet]"),
        (b"[version]\njson = true", "line 1: unknown section [version]"),
        (b"[server.more]\na = 1", "line 1: more must be a string"),
        (b"\nname = 1.5", "line 2: name must be a string"),
        (b"\nname = [\"a\", \"b\"]", "line 2: name takes one value"),
        (b"\ninsecure = \"yes\"", "line 2: invalid value \"yes\" for insecure: expected one of true, false"),
        (b"log-format = \"xml\"", "line 1: invalid value \"xml\" for log-format: expected one of text, json"),
        (b"data-dir = \"$HOME/data\"", "line 1: invalid value \"$HOME/data\" for data-dir: ~USER and $VARIABLE"),
        (b"\nname = \"\xe9\"", "line 2: the text is not valid UTF-8"),
    ];
    for (text, expected) in cases {
        let error = layered(text, &["server"]).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_restore_takes_the_settings_of_the_server() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "init = true\ndata-dir = '/data'\n[server]\nfiles = 's3://bucket/files'").unwrap();
    let paths = |flags: &[&str]| {
        let line = [&["raftsman", "snapshot", "restore", "backup.snap"], flags].concat();
        let args: Vec<OsString> = line.into_iter().map(OsString::from).collect();
        let command = with_server_file(path::expand_in(commands::command()), &args, file.path()).unwrap();
        let matches = command.try_get_matches_from(args).unwrap();
        let restore = matches.subcommand().unwrap().1.subcommand().unwrap().1;
        ["data_dir", "files"].map(|id| restore.get_one::<PathBuf>(id).map(|path| path.display().to_string()))
    };
    let some = |path: &str| Some(path.to_owned());
    assert_eq!(paths(&[]), [some("/data"), some("s3://bucket/files")]);
    assert_eq!(paths(&["--data-dir=/other"]), [some("/other"), None], "the installed file is another server's");
    let config = format!("--config={}", file.path().display());
    assert_eq!(paths(&["--data-dir=/other", &config]), [some("/other"), some("s3://bucket/files")]);
}

#[test]
fn the_real_command_line_is_sound() {
    path::expand_in(commands::command()).debug_assert();
}

#[test]
fn the_installed_files_name_the_daemons_and_their_settings() {
    let directory = tempfile::tempdir().unwrap();
    let parse = |line| super::parse(line)?.needs();
    let found = || admin::installed_daemons(directory.path(), directory.path(), &parse).unwrap();
    let server = "name = 'a'\ndata-dir = '/s'\ninitial-cluster = ['a=https://10.0.0.1:2390']";
    std::fs::write(directory.path().join("server.toml"), server).unwrap();
    std::fs::write(directory.path().join("agent.toml"), "data-dir = '/a'\nkubeconfig = '/k'").unwrap();
    assert!(found().is_empty(), "no unit is enabled");
    for unit in ["raftsman-server.service", "raftsman-agent.service"] {
        std::fs::write(directory.path().join(unit), "").unwrap();
    }
    let [server, agent] = &found()[..] else { panic!("two files") };
    let addresses: Vec<&str> = server.needs.listeners.iter().map(|listener| listener.address.as_str()).collect();
    assert_eq!(addresses, ["0.0.0.0:6443", "0.0.0.0:2379", "0.0.0.0:2390"]);
    assert_eq!((server.needs.store_quota, &server.needs.node), (Some(0), &None));
    assert_eq!((agent.needs.data_dir.as_path(), agent.needs.store_quota), (std::path::Path::new("/a"), None));
    for target in [server, agent] {
        assert_eq!(admin::infer_daemon(target.config.as_deref(), &[], &parse).unwrap().role, target.role);
    }
}
