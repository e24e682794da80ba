//! What can be wrong with a sweep. The caller names the flag.

use api::parameters::{COLUMNS_MAX, ROWS_MAX};

#[derive(Debug, thiserror::Error)]
pub enum Problem {
    #[error("line {0}: {1}")]
    Line(usize, Box<Problem>),
    #[error("expected {0}")]
    Form(&'static str),
    #[error("cannot read the file: {0}")]
    Read(#[from] std::io::Error),
    #[error("stdin is a terminal; pipe the values in, or name a file")]
    Terminal,
    #[error("-i or another flag also reads stdin; name a file here")]
    SharedStdin,
    #[error("the input is larger than {} MiB; send large data with --upload, and list its paths", .0 >> 20)]
    TooLarge(usize),
    #[error("this is a workbook (.xlsx, .xls, .ods) or an archive, not text; save it as \"CSV UTF-8\"")]
    Workbook,
    #[error(transparent)]
    Encoding(#[from] text_file::Error),
    #[error("there are no values, so the Job would have no tasks")]
    Empty,
    #[error("the header has no rows below it, so the Job would have no tasks")]
    OnlyHeader,
    #[error("the sweep has at least {0} tasks, but the limit is {ROWS_MAX}; use fewer values, or several Jobs")]
    TooManyTasks(u128),
    #[error("a sweep can have at most {COLUMNS_MAX} columns")]
    TooManyColumns,
    #[error("a quote is not closed at the end of its value; quote the whole value, and double each \" inside it")]
    Quote,
    #[error("a value is empty; if that is intended, write it in double quotes, as in 'NAME=\"\",a'")]
    EmptyValue,
    #[error("{0:?} looks cut off at a comma; put each such value in double quotes, as in 'NAME=\"[1,2]\",\"a,b\"'")]
    CutValue(String),
    #[error(
        "invalid range {0:?}: expected FIRST..LAST or FIRST..LAST..STEP with at most 18 digits each, such as 1..5. \
         Decimals need a step, as in 0.1..0.5..0.1. To pass it as text, write 'NAME={0:?}'"
    )]
    Range(String),
    #[error("{0:?} is not a variable name; use ASCII letters, digits and '_', and do not start with a digit")]
    Name(String),
    #[error("{0}. If this line is not the header, make the column names the first line")]
    Header(Box<Problem>),
    #[error("the name {0} is used twice; rename one")]
    RepeatedName(String),
    #[error("the variable {0} is reserved; choose another name")]
    Reserved(String),
    #[error("the parameter {0} is also set by -e or another flag; remove that, or rename the parameter")]
    AlsoSet(String),
    #[error("the header is repeated; remove this line, or add a line of column names if the table has none")]
    RepeatedHeader,
    #[error(
        "the number of fields is {found}, but {expected} in the header on line {header}; put values that contain \
         {delimiter:?} in double quotes, and remove titles and notes"
    )]
    Ragged { found: usize, expected: usize, header: usize, delimiter: char },
    #[error(
        "column {column} has a value, but no name in the header on line {header}; name or remove the column, or \
         remove line {header} if it is a title"
    )]
    Unnamed { column: usize, header: usize },
    #[error("task {0} of the sweep: {1}; send large data with --upload, and list its paths")]
    Row(usize, api::parameters::Error),
}

impl Problem {
    pub fn at(self, line: usize) -> Problem {
        Problem::Line(line, Box::new(self))
    }
}

/// Input as a message can quote it.
pub fn excerpt(text: &str) -> String {
    api::text::line(text, 100)
}
