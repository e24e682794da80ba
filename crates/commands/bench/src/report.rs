//! A benchmark's output: text for people, or one JSON object per line for programs.

use clap::{Args, ValueEnum};

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Format {
    Json,
}

#[derive(Clone, Copy, Debug, Args)]
pub struct Report {
    /// Print one JSON object per measurement, and the text to stderr
    #[arg(short, long, value_name = "FORMAT")]
    output: Option<Format>,
}

impl Report {
    pub fn text(self, line: &str) {
        match self.output {
            None => println!("{line}"),
            Some(Format::Json) => eprintln!("{line}"),
        }
    }

    /// The figures are not rounded, and each key names its unit.
    pub fn figures(self, figures: &serde_json::Value) {
        if let Some(Format::Json) = self.output {
            println!("{figures}");
        }
    }
}
