//! Commands in a running container that nobody watches, as probes are.

use agent::runtime::exec::Command;

use super::*;

#[tokio::test]
async fn a_command_ends_by_itself_or_when_its_time_is_over() {
    let scene = Scene::new("commands");
    scene.start(0, "sleep 600").await;
    let agent = scene.agent();
    let run = async |script: &str, limit| {
        let args = ["sh", "-c", script].map(str::to_owned).into();
        let process = agent.exec(&uid(), "main", &Command { args, ..Command::default() }).await.unwrap();
        process.expect("the container runs").output(limit).await.unwrap()
    };
    assert_eq!(run("echo out; echo err >&2; exit 3", PATIENCE).await, Some((3, b"out\nerr\n".to_vec())));
    assert_eq!(
        run("sleep 600 & echo begun", PATIENCE).await,
        Some((0, b"begun\n".to_vec())),
        "it waits for nobody else"
    );
    assert_eq!(run("sleep 600", Duration::from_secs(1)).await, None);
    agent.stop(&id(0), Duration::ZERO).await;
    ended(&agent, 0).await;
    assert!(agent.exec(&uid(), "main", &Command::default()).await.unwrap().is_none(), "nothing runs in what has ended");
}

#[tokio::test]
async fn who_is_not_root_can_write_to_its_streams_by_name() {
    let scene = Scene::new("streams");
    let user = User { uid: 1234, gid: 1234, ..User::default() };
    let launch = Launch { user, ..on_the_node(&["sh", "-c", "echo one > /dev/stdout; echo two > /dev/stderr"]) };
    scene.launch(0, &launch).await.unwrap();
    let exit = ended(&scene.agent(), 0).await;
    let mut lines = scene.lines(0);
    lines.sort();
    assert_eq!((exit.code, lines), (0, vec!["one".to_owned(), "two".to_owned()]), "{exit:?}");
}
