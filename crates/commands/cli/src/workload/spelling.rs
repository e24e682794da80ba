//! Translates values as Slurm and Docker write them, for the hint in an error.

/// `4Gi` for `4GB` or `4g`. A bare number means MiB, as in Slurm.
pub fn size(text: &str) -> Option<String> {
    let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len()));
    number.parse::<f64>().ok().filter(|number| *number > 0.0)?;
    let prefix = match unit.trim().to_ascii_uppercase().trim_end_matches('B').trim_end_matches('I') {
        "" if unit.is_empty() => "M".to_owned(),
        prefix @ ("K" | "M" | "G" | "T") => prefix.to_owned(),
        _ => return None,
    };
    Some(format!("{number}{prefix}i"))
}

/// `1d12h` for Slurm's `1-12:00:00`.
pub fn duration(text: &str) -> Option<String> {
    let numbers: Vec<u32> = text.split(['-', ':']).map(|part| part.parse().ok()).collect::<Option<_>>()?;
    let units = match (text.contains('-'), numbers.len()) {
        (true, ..=4) => "dhms",
        (false, 3) => "hms",
        (false, 2) => "ms",
        _ => return None,
    };
    let parts = numbers.iter().zip(units.chars()).filter(|(number, _)| **number > 0);
    Some(parts.map(|(number, unit)| format!("{number}{unit}")).collect::<String>()).filter(|text| !text.is_empty())
}

/// `--array 10 --parallel 2` for Slurm's `0-9%2`.
pub fn array(text: &str) -> Option<String> {
    let number = |text: &str| text.parse::<u32>().ok().map(u64::from);
    let (range, parallel) = match text.split_once('%') {
        Some((range, parallel)) => (range, format!(" --parallel {}", number(parallel)?)),
        None => (text, String::new()),
    };
    let (first, last) = range.split_once('-').or_else(|| range.split_once(".."))?;
    let (first, last) = (number(first)?, number(last)?);
    let offset = if first == 0 { String::new() } else { format!(", and add {first} to the index in your command") };
    Some(format!("--array {}{parallel}{offset}", last.checked_sub(first)? + 1))
}
