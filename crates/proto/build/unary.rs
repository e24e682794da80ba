//! Makes the unary methods of the generated clients and servers call `src/unary.rs`. Their signatures stay as tonic wrote them.

use prost_reflect::DescriptorPool;
use std::collections::BTreeMap;
use std::error::Error;
use std::path::Path;

/// Rewrites the files that tonic has written to `out`.
pub fn redirect(pool: &DescriptorPool, out: &Path) -> Result<(), Box<dyn Error>> {
    let mut paths: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for service in pool.services() {
        let unary = service.methods().filter(|method| !method.is_client_streaming() && !method.is_server_streaming());
        let literals = unary.map(|method| format!("\"/{}/{}\"", service.full_name(), method.name()));
        paths.entry(format!("{}.rs", service.package_name())).or_default().extend(literals);
    }
    for (file, paths) in paths {
        let mut code = std::fs::read_to_string(out.join(&file))?;
        for path in paths {
            let unknown = || format!("tonic's code for {path} has changed; adapt build/unary.rs");
            client(&mut code, &path).ok_or_else(unknown)?;
            server(&mut code, &path).ok_or_else(unknown)?;
        }
        std::fs::write(out.join(file), code)?;
    }
    Ok(())
}

/// Replaces the body of the client's method. Clients precede their servers.
fn client(code: &mut String, path: &str) -> Option<()> {
    const LAST: &str = "self.inner.unary(req, path, codec).await";
    let at = code.find(path)?;
    let body = code[..at].rfind("self.inner")?..at + code[at..].find(LAST)? + LAST.len();
    code.replace_range(body, &format!("crate::unary::call(&mut self.inner, request.into_request(), {path}).await"));
    Some(())
}

/// Replaces the server's match arm.
fn server(code: &mut String, path: &str) -> Option<()> {
    let head = format!("{path} => {{");
    let start = code.find(&head)? + head.len();
    let arm = &code[start..];
    let arm = &arm[..arm.find("\n                }")?];
    let method = &arm[arm.find("<T as ")?..];
    let method = &method[..method.find('(')?];
    let replacement = format!(
        "crate::unary::serve(crate::unary::settings!(self), req, self.inner.clone(), |inner, request| {method}(inner, request))"
    );
    code.replace_range(start..start + arm.len(), &replacement);
    Some(())
}
