//! The list of commands in `raftsman --help`, grouped by who uses them. clap has headings only for flags.

use clap::Command;

/// Each visible command, in the order of the help, the man page and the CLI reference.
const GROUPS: [(&str, &[&str]); 5] = [
    ("For Job authors", &["dev", "job", "cron", "files", "volume", "queue", "usage", "ui", "login", "logout"]),
    (
        "For cluster operators",
        &[
            "doctor",
            "server",
            "agent",
            "status",
            "node",
            "image",
            "storage-class",
            "webhook",
            "member",
            "snapshot",
            "retirement",
        ],
    ),
    (
        "For security administrators",
        &["user", "token", "credential", "join-token", "certificate", "pki", "key", "recovery-key", "encryption"],
    ),
    ("For operators of separate components", &["store", "apiserver", "controllers", "scheduler"]),
    ("For everyone", &["bench", "completion", "version"]),
];

/// The visible commands of `root`, group by group.
pub fn listed(root: &Command) -> impl Iterator<Item = &Command> {
    GROUPS.iter().flat_map(|(_, names)| *names).filter_map(|name| root.find_subcommand(name))
}

/// clap's help for `top` with the commands of `root`, and a heading above the first command of each group.
///
/// A heading is indented by one space and has no blank line above it, so scripts still find every command in one block under
/// `Commands:`.
pub fn grouped(top: Command, root: &Command) -> String {
    let entry = |command: &Command| {
        Command::new(command.get_name().to_owned())
            .about(about(command))
            .visible_aliases(command.get_visible_aliases().map(str::to_owned))
    };
    let header = *top.get_styles().get_header();
    let literal = *top.get_styles().get_literal();
    let help = top.subcommands(listed(root).map(entry)).render_help().ansi().to_string();
    GROUPS.iter().fold(help, |help, (heading, names)| {
        let first = format!("\n  {literal}{}{literal:#} ", names[0]);
        help.replacen(&first, &format!("\n {header}{heading}:{header:#}{first}"), 1)
    })
}

/// The help of a built `root`, in which only the commands of the first group have descriptions.
pub fn abridged(root: Command) -> String {
    let [(first_heading, described), others @ ..] = GROUPS;
    let header = *root.get_styles().get_header();
    let literal = *root.get_styles().get_literal();
    let mut root = root.mut_subcommands(|command| {
        let position = described.iter().position(|name| *name == command.get_name());
        let about = about(&command);
        command.about(about).visible_alias(None).hide(position.is_none()).display_order(position.unwrap_or_default())
    });
    let heading = |text: &str| format!(" {header}{text}:{header:#}\n");
    let mut names = String::new();
    for (title, commands) in others {
        names += &format!("{}  {literal}{}{literal:#}\n", heading(title), commands.join(" "));
    }
    let commands = format!("{header}Commands:{header:#}\n");
    let options = format!("\n{header}Options:");
    let help = root.render_help().ansi().to_string();
    let help = help.replacen(&commands, &format!("{commands}{}", heading(first_heading)), 1);
    help.replacen(&options, &format!("{names}{options}"), 1)
}

fn about(command: &Command) -> String {
    let note = if admin::linux_package::is_needed_by(command) { " (Linux package)" } else { "" };
    format!("{}{note}", command.get_about().cloned().unwrap_or_default())
}
