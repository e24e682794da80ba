//! The three flags as one list. Clap's derive macro would lose their order.

use clap::{Arg, ArgAction, ArgMatches, Command};

use crate::workload::heading;

/// The group of the flags that make an array.
pub const TASKS: &str = "tasks";

#[derive(Clone, Copy, Debug)]
pub enum Source {
    List,
    Lines,
    Table,
}

impl Source {
    const ALL: [Source; 3] = [Source::List, Source::Lines, Source::Table];

    pub fn flag(self) -> &'static str {
        match self {
            Source::List => "each",
            Source::Lines => "each-line",
            Source::Table => "each-row",
        }
    }

    fn arg(self) -> Arg {
        let arg = Arg::new(self.flag()).long(self.flag()).action(ArgAction::Append);
        let arg = arg.group(TASKS).conflicts_with("array").help_heading(heading::ARRAYS);
        match self {
            Source::List => arg.value_name("NAME=VALUES").help(
                "Run one task for each value, such as LR=0.1,0.01 or SEED=1..5. A task gets its value as a variable, and \
                 as '$(NAME)' in an argument. Repeat or mix the --each flags to run every combination",
            ),
            Source::Lines => arg.value_name("NAME=FILE").help("Run one task for each line of a file; - is stdin"),
            Source::Table => arg
                .value_name("FILE")
                .help("Run one task for each row of a CSV or TSV file, whose header names the variables; - is stdin"),
        }
    }
}

/// Each flag with its argument, in command-line order.
#[derive(Debug)]
pub struct SweepArgs(pub(super) Vec<(Source, String)>);

/// The same flags in `job retry`, where they give a corrected table.
#[derive(Debug)]
pub struct CorrectionArgs(pub SweepArgs);

impl CorrectionArgs {
    pub fn is_empty(&self) -> bool {
        self.0.0.is_empty()
    }
}

impl clap::Args for CorrectionArgs {
    fn augment_args(command: Command) -> Command {
        command.args(Source::ALL.map(|source| {
            let arg = Arg::new(source.flag()).long(source.flag()).action(ArgAction::Append).help_heading("Single tasks");
            match source {
                Source::List => arg.value_name("NAME=VALUES").help(
                    "Correct rows of a sweep: repeat all its --each flags, with the wrong values replaced. Tasks keep their \
                     indexes",
                ),
                Source::Lines => arg.value_name("NAME=FILE").help("Like --each, with the lines of a file"),
                Source::Table => arg.value_name("FILE").help("Like --each, with the rows of a CSV or TSV file"),
            }
        }))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl clap::FromArgMatches for CorrectionArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        SweepArgs::from_arg_matches(matches).map(CorrectionArgs)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.0.update_from_arg_matches(matches)
    }
}

impl clap::Args for SweepArgs {
    fn augment_args(command: Command) -> Command {
        command.group(clap::ArgGroup::new(TASKS).multiple(true)).args(Source::ALL.map(Source::arg))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl clap::FromArgMatches for SweepArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut by_position = std::collections::BTreeMap::new();
        for source in Source::ALL {
            let positions = matches.indices_of(source.flag()).into_iter().flatten();
            let arguments = matches.get_many::<String>(source.flag()).into_iter().flatten();
            by_position.extend(positions.zip(arguments.map(|argument| (source, argument.clone()))));
        }
        Ok(SweepArgs(by_position.into_values().collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|parsed| *self = parsed)
    }
}
