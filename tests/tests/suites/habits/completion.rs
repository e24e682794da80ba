//! Shell completion.

use tests::process::Ran;

use super::{assert_has, bash};

/// What bash offers for the last word of the line.
fn offers(line: &str) -> Vec<String> {
    let script = r#"
        source <(raftsman completion bash)
        function=$(complete -p raftsman | sed -E 's/.* -F ([^ ]+) .*/\1/')
        IFS=, read -ra COMP_WORDS <<< "${LINE// /,},"
        COMP_CWORD=$((${#COMP_WORDS[@]} - 1))
        "$function" raftsman "${COMP_WORDS[-1]}" "${COMP_WORDS[-2]}"
        printf '%s\n' "${COMPREPLY[@]}""#;
    Ran::run(bash(script).env("LINE", line)).ok().lines().map(str::to_owned).collect()
}

#[test]
fn bash_completes_commands_flags_and_values() {
    let _turn = tests::turn::LIGHT.take();
    assert_eq!(offers("raftsman doc"), ["doctor"]);
    assert_eq!(offers("raftsman --names"), ["--namespace"]);
    assert_eq!(offers("raftsman -n etl nodes unc"), ["uncordon"]);
    assert_eq!(offers("raftsman job logs --since"), ["--since", "--since-time"]);
    assert_eq!(offers("raftsman job ls -o y"), ["yaml"]);
    assert!(!offers("raftsman ").contains(&"generate".to_owned()));
}

#[test]
fn other_shells_get_scripts_and_the_help_says_how_to_load_them() {
    for (shell, start) in [("zsh", "#compdef raftsman"), ("fish", "complete -c raftsman"), ("powershell", "Register-")]
    {
        let script = Ran::run(&mut bash(&format!("raftsman completion {shell}"))).ok();
        assert_has(&script, start);
        assert_has(&script, "since-time");
        assert_has(&Ran::run(&mut bash("raftsman completion --help")).ok(), &format!("raftsman completion {shell}"));
    }
    assert_has(&Ran::run(&mut bash("raftsman completion csh")).fails(2), "possible values: bash");
}
