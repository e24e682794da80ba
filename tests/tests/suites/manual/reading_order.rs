//! A newcomer's first pages, in the order of their links: one shell, one working directory and one data directory.

use std::process::Command;

use tests::process::{Ran, binary};

use super::assert_none;
use super::examples::run_in_order;
use super::page::Page;
use super::readme::{self, README};

const QUICKSTART: &str = "docs/quickstart.md";
const TUTORIAL: &str = "docs/tutorials/first-script.md";
const GRPC_GUIDE: &str = "docs/guides/grpc.md";
pub const PAGES: [&str; 4] = [README, QUICKSTART, TUTORIAL, GRPC_GUIDE];
const START: &str = "start-a-cluster";

/// The shell's job `%1` is not the cluster, and the reader has installed nothing but Raftsman.
const READER: &str = r#"sleep 1000 &
kubectl() { echo "kubectl is not installed" >&2; return 127; }
grpcurl() { echo "grpcurl is not installed" >&2; return 127; }
jq() { echo "jq is not installed" >&2; return 127; }
in_terminal() {
  python3 -c 'import os, pty, sys; sys.exit(os.waitstatus_to_exitcode(pty.spawn(sys.argv[1:])))' "$@" \
    < <(while echo exit; do sleep 1; done)
}"#;

fn script(name: &str, text: &str) -> Page {
    Page::parse(name, &format!("```sh\n{text}\n```\n"))
}

fn section(path: &str, anchor: &str) -> Page {
    let mut page = Page::read(path);
    page.blocks.retain(|block| block.section == anchor);
    page
}

/// The examples of `job run --help`, as a narrow terminal shows them.
pub fn help_examples() -> Page {
    let help = Ran::run(Command::new(binary("raftsman")).args(["job", "run", "--help"]).env("COLUMNS", "80")).ok();
    let (_, examples) = help.split_once("\nExamples:\n").unwrap();
    let with_terminal =
        |line: &str| if line.contains(" -it ") { format!("in_terminal {line}") } else { line.to_owned() };
    let lines: Vec<String> = examples.lines().map(str::trim).map(with_terminal).collect();
    script("job run --help", &lines.join("\n"))
}

/// The README's `raftsman dev`, as printed. The build is linked to where make leaves it.
fn first_terminal() -> Page {
    let text = format!(
        r#"mkdir -p ~/.cache/raftsman/target
ln -s "$(dirname "$(command -v raftsman)")" ~/.cache/raftsman/target/debug
{dev} > ~/terminal 2>&1 &
terminal=$!
until grep -s ^ready ~/terminal; do kill -0 $terminal || {{ cat ~/terminal; false; }}; sleep 0.2; done"#,
        dev = readme::DEV
    );
    script("the README's first terminal", &text)
}

/// The command that the page's text gives for stopping the cluster.
fn stop(path: &str) -> Page {
    let page = Page::read(path);
    let (_, command) = page.spans.iter().find(|(_, code)| code.starts_with("kill ")).expect("a `kill` command");
    // An interactive shell forgets finished jobs at each prompt.
    script(path, &format!("jobs\n{command}\ntest $? = 0"))
}

/// The quickstart while the README's cluster still runs. Its own `raftsman dev` is refused, and must do no harm.
fn quickstart_on_a_running_cluster() -> Page {
    let mut page = Page::read(QUICKSTART);
    page.blocks.retain(|block| block.section != START || block.language == "sh");
    let optional = page.blocks.iter_mut().find(|block| block.text.starts_with("kubectl ")).unwrap();
    optional.text = optional.text.replace("kubectl ", "command kubectl ");
    page
}

#[test]
fn the_first_pages_and_the_help_examples_run_in_order() {
    assert_none(&run_in_order(&[
        script("the reader's shell", READER),
        first_terminal(),
        Page::read(README),
        quickstart_on_a_running_cluster(),
        script("Ctrl-C in the README's first terminal", "kill -INT $terminal\nwait $terminal"),
        section(QUICKSTART, START),
        Page::read(TUTORIAL),
        script("installing the gRPC guide's tools", "unset -f grpcurl jq"),
        Page::read(GRPC_GUIDE),
        help_examples(),
        script("the detached example", "raftsman job watch --all --timeout 2m"),
        stop(QUICKSTART),
    ]));
}

#[test]
fn the_help_examples_lead_with_upload_and_collect() {
    let examples = help_examples();
    let first = examples.blocks[0].text.lines().find(|line| line.starts_with("raftsman job run ")).unwrap();
    assert!(first.contains(" --upload ") && first.contains(" --collect "), "{first}");
    assert!(examples.blocks[0].text.contains(" --python "));
}
