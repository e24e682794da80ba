//! The embedded files, and the headers of the whole port.

use tests::cluster::Cluster;
use tests::process::top;

use super::Site;

#[test]
fn every_file_is_served_with_its_type_compressed_or_not_and_revalidated() {
    let client = Cluster::shared("files");
    let site = Site::api(&client);
    let index = site.get("/ui/");
    let build = index.header("raftsman-build");
    assert!(index.body.contains(&format!("content=\"{build}\"")) && build.len() == 16, "{index:?}");

    let dist = top().join("crates/control_plane/console/dist");
    for entry in walkdir::WalkDir::new(&dist).into_iter().map(Result::unwrap).filter(|entry| entry.path().is_file()) {
        let path = format!("/ui/{}", entry.path().strip_prefix(&dist).unwrap().display());
        let (plain, gzipped) = (site.get(&path), site.request(&path, &["--compressed"]));
        assert_eq!((plain.status, plain.header("content-encoding")), (200, ""), "{path}");
        assert_eq!((gzipped.status, gzipped.header("content-encoding")), (200, "gzip"), "{path}");
        assert!(plain.body == gzipped.body && !plain.body.is_empty(), "{path}");
        assert_ne!(plain.header("content-type"), "application/octet-stream", "{path}");
        assert_ne!(plain.header("etag"), gzipped.header("etag"));
    }
    assert_eq!(site.with("Accept-Encoding: br, gzip;q=0").get("/ui/").body, index.body);
    let revalidated = site.with(&format!("If-None-Match: \"old\", {}", index.header("etag"))).get("/ui/");
    assert_eq!((revalidated.status, revalidated.body.as_str(), index.header("cache-control")), (304, "", "no-cache"));
    assert_eq!(site.with("If-None-Match: \"old\"").get("/ui/").status, 200);

    for page in ["/ui/jobs", "/ui/jobs/default/report.js", "/ui/jobs/api/rows/output?pod=a", "/ui/../../etc/passwd"] {
        assert_eq!(site.get(page).body, index.body, "{page}");
    }
    for missing in ["/ui/missing.js", "/ui/assets/missing", "/ui/api/missing", "/ui/auth/missing"] {
        assert_eq!(site.get(missing).status, 404, "{missing}");
    }
    assert_eq!(site.get("/ui").header("location"), "/ui/");
    assert_eq!(site.request("/ui/", &["--request", "POST"]).status, 405);

    for path in ["/ui/", "/ui/api/me", "/version", "/api/v1/pods"] {
        let reply = site.get(path);
        let policy = reply.header("content-security-policy");
        assert!(policy.starts_with("default-src 'none'; script-src 'self';"), "{reply:?}");
        assert!(policy.contains("frame-ancestors 'none'") && !policy.contains("unsafe"), "{policy}");
        assert_eq!((reply.header("x-content-type-options"), reply.header("raftsman-build")), ("nosniff", build));
    }
}
