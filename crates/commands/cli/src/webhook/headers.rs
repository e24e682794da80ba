//! The syntax of `--header` and `--header-file`. The server validates names and values. No error repeats the input.

use exit_code::Failure;
use proto::raftsman_v1::WebhookHeader;

const EXPECTED: &str = "expected `Name: value`";

pub fn from_flags(flags: &[String]) -> Result<Vec<WebhookHeader>, Failure> {
    let invalid = || Failure::Usage(format!("invalid --header: {EXPECTED}, in quotes"));
    flags.iter().map(|text| parse(text).ok_or_else(invalid)).collect()
}

/// One header in each line, except in empty lines and those that start with `#`.
pub fn from_file(text: &str) -> Result<Vec<WebhookHeader>, Failure> {
    let unusable = |problem: String| Failure::Usage(format!("cannot use the file of --header-file: {problem}"));
    let text = text.replace("\r\n", "\n");
    let lines = (1..).zip(text.split(['\n', '\r']).map(str::trim));
    let lines = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    let headers = lines.map(|(number, line)| parse(line).ok_or_else(|| unusable(format!("line {number}: {EXPECTED}"))));
    let headers: Vec<_> = headers.collect::<Result<_, _>>()?;
    if headers.is_empty() { Err(unusable("it has only comments".to_owned())) } else { Ok(headers) }
}

fn parse(text: &str) -> Option<WebhookHeader> {
    let (name, value) = text.split_once(':').map(|(name, value)| (name.trim(), value.trim()))?;
    let is_header = !name.is_empty() && !name.contains(char::is_whitespace) && !value.is_empty();
    // A URL is not a header named `https`.
    (is_header && !text.contains(&format!("{name}://")))
        .then(|| WebhookHeader { name: name.to_owned(), value: value.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_may_have_comments_blanks_and_any_line_ending() {
        for end in ["\n", "\r\n", "\r"] {
            let text =
                ["", "# Pager", "Authorization: Basic a:b#c ", " \t", "  X-Source :https://example.com"].join(end);
            let headers = from_file(&text).unwrap();
            let pairs: Vec<_> = headers.iter().map(|header| (&*header.name, &*header.value)).collect();
            assert_eq!(pairs, [("Authorization", "Basic a:b#c"), ("X-Source", "https://example.com")]);
        }
    }

    #[test]
    fn an_error_names_the_line_and_not_its_text() {
        for line in ["s3cret", "X-Key=s3cret", "s3cret:", ": s3cret", "Bearer s3cret: 1", "https://example.com/s3cret"]
        {
            let error = from_file(&format!("\r\nA: b\r\n{line}\r\n")).unwrap_err().to_string();
            assert!(error.contains("line 3") && !error.contains("s3cret"), "{error}");
            assert!(!from_flags(&[line.to_owned()]).unwrap_err().to_string().contains("s3cret"));
        }
        assert!(from_file("# A: b\n").is_err());
    }
}
