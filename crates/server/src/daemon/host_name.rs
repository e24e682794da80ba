//! The default name of a node or server.

use exit_code::Failure;

/// The host name, reduced to the characters that the name of an object may have.
pub fn host_name() -> Result<String, Failure> {
    let host = nix::unistd::gethostname().map_err(Failure::failed)?;
    let host = host.to_string_lossy().to_lowercase();
    let name: String =
        host.chars().map(|c| if c.is_ascii_alphanumeric() || c == '.' || c == '-' { c } else { '-' }).collect();
    let name = name.trim_matches(['-', '.']);
    Ok(if name.is_empty() { "localhost".to_owned() } else { name.to_owned() })
}
