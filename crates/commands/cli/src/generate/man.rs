//! Man pages in section 1, such as `raftsman-job-run.1`.

use std::io;
use std::path::Path;

use clap::Command;
use clap_mangen::Man;
use clap_mangen::roff::{Roff, bold, roman};

use super::text::{self, Block};
use super::{EXIT_CODES, EXIT_CODES_NOTE, full_name, tree, usage};

pub fn write_all(root: &Command, directory: &Path) -> io::Result<()> {
    std::fs::create_dir_all(directory)?;
    for command in tree(root) {
        // A date would make the build irreproducible, and an empty one would shift the fields after it.
        let man = Man::new(command.clone())
            .title(full_name(command).replace(' ', "-").to_uppercase())
            .date(" ")
            .source(concat!("Raftsman ", env!("CARGO_PKG_VERSION")))
            .manual("Raftsman Manual");
        std::fs::write(directory.join(man.get_filename()), page(&man, command)?)?;
    }
    Ok(())
}

fn page(man: &Man, command: &Command) -> io::Result<Vec<u8>> {
    let blocks = text::description(command);
    let examples_at = blocks.iter().position(|block| *block == Block::ExamplesHeading).unwrap_or(blocks.len());
    let (description, examples) = blocks.split_at(examples_at);
    let mut page = Vec::new();
    man.render_title(&mut page)?;
    man.render_name_section(&mut page)?;

    let mut roff = Roff::new();
    roff.control("SH", ["SYNOPSIS"]);
    for line in usage(command) {
        roff.text([bold(line)]).control("br", []);
    }
    section(&mut roff, "DESCRIPTION", description);
    roff.to_writer(&mut page)?;
    man.render_options_section(&mut page)?;
    if command.has_subcommands() {
        man.render_subcommands_section(&mut page)?;
    }

    let mut roff = Roff::new();
    section(&mut roff, "EXAMPLES", examples);
    let words: Vec<&str> = full_name(command).split(' ').collect();
    let parents: Vec<String> = (1..words.len()).rev().map(|end| format!("{}(1)", words[..end].join("-"))).collect();
    if parents.is_empty() {
        exit_status(&mut roff);
    } else {
        roff.control("SH", ["SEE ALSO"]).text([roman(parents.join(", "))]);
    }
    roff.to_writer(&mut page)?;
    Ok(page)
}

fn section(roff: &mut Roff, title: &str, blocks: &[Block]) {
    if !blocks.is_empty() {
        roff.control("SH", [title]);
    }
    for block in blocks {
        match block {
            Block::ExamplesHeading => {}
            Block::Paragraph(paragraph) => {
                roff.control("PP", []).text([roman(paragraph.as_str())]);
            }
            Block::Code(lines) => {
                roff.control("PP", []).control("RS", ["2"]).control("nf", []);
                for line in lines {
                    roff.text([roman(line.as_str())]);
                }
                roff.control("fi", []).control("RE", []);
            }
        }
    }
}

fn exit_status(roff: &mut Roff) {
    roff.control("SH", ["EXIT STATUS"]);
    for (code, meaning) in EXIT_CODES {
        roff.control("TP", []).text([bold(code)]).text([roman(meaning)]);
    }
    roff.control("PP", []).text([roman(EXIT_CODES_NOTE)]);
}
