//! What those hear who ask an API server whether it is well.

use crate::face::get;
use crate::plane;

#[tokio::test(flavor = "multi_thread")]
async fn without_its_store_it_lives_and_is_not_ready() {
    let mut plane = plane::start().await;
    let server = plane.address;
    let ready = get(server, "/readyz?verbose").await;
    let text = "[+]ping ok\n[+]etcd ok\n[+]alarms ok\n[+]informer-sync ok\n[+]cluster-version ok\n[+]shutdown ok\nreadyz check passed\n";
    assert_eq!((ready.code, ready.text()), (200, text.to_string()));
    assert_eq!(get(server, "/livez?verbose").await.text(), "[+]ping ok\nlivez check passed\n");
    assert_eq!(get(server, "/readyz").await.text(), "ok");
    assert_eq!(get(server, "/readyz/etcd").await.text(), "ok");
    assert_eq!(get(server, "/readyz/none").await.code, 404);

    if !plane.stop_store().await {
        return;
    }
    let lost = get(server, "/readyz").await;
    let text = "[+]ping ok\n[-]etcd failed: reason withheld\n[+]alarms ok\n[+]informer-sync ok\n[+]cluster-version ok\n[+]shutdown ok\nreadyz check failed\n";
    assert_eq!((lost.code, lost.text()), (500, text.to_string()));
    let lost = get(server, "/readyz/etcd").await;
    assert_eq!((lost.code, lost.text()), (500, "internal server error: reason withheld\n".to_string()));
    assert_eq!(get(server, "/readyz?exclude=etcd").await.text(), "ok");
    assert_eq!(get(server, "/livez").await.text(), "ok");
}
