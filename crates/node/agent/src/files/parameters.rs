//! A container's row of the table in its `envUpload`. The Pod keeps a copy of the row, so a restart needs no server.
//!
//! Everything here is blocking.

use std::fs::{self, File};
use std::io::BufReader;
use std::path::Path;

use api::parameters::{self, Row};

use super::error::Error;
use super::marker;

const ROW: &str = "row";

/// Copies the row of an index from an unpacked table, and completes `directory`.
pub fn save(table: &Path, index: usize, directory: &Path) -> Result<(), Error> {
    let name = parameters::file_of(index);
    let invalid = |problem| Error::Parameters(format!("index {index}: {problem}"));
    // A symlink would be resolved on the node.
    if !table.join(&name).symlink_metadata().is_ok_and(|about| about.is_file()) {
        return Err(invalid(format!("the upload has no regular file {name:?}")));
    }
    let row = parameters::row(BufReader::new(File::open(table.join(&name))?), index);
    let line = row.and_then(|row| parameters::encode_row(&row)).map_err(|error| match error {
        parameters::Error::Io(error) => Error::Io(error),
        error => invalid(format!("{error} ({name}, line {})", index % parameters::ROWS_PER_FILE + 1)),
    })?;
    fs::write(directory.join(ROW), line)?;
    Ok(marker::write(directory)?)
}

pub fn load(directory: &Path) -> Result<Row, parameters::Error> {
    parameters::row(BufReader::new(File::open(directory.join(ROW))?), 0)
}
