//! The first process of a container. We make it, and libcontainer makes the container around it.
//!
//! libcontainer can make the process, too. But it makes another one on the way, reads `config.json` once more, and copies the node's
//! list of mounts twice: a fifth of a container's start.

use std::fs;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use libcontainer::container::{Container, ContainerStatus, State};
use libcontainer::hooks::run_hooks;
use libcontainer::notify_socket::{NOTIFY_FILE, NotifyListener, NotifySocket};
use libcontainer::oci_spec::runtime::{Hook, Spec};
use libcontainer::process::args::{ContainerArgs, ContainerType};
use libcontainer::process::channel::{ChannelError, InitReceiver, MainSender, init_channel, main_channel};
use libcontainer::process::init::container_init_process;
use libcontainer::syscall::syscall::{SyscallType, create_syscall};
use libcontainer::validator::Validator;

use crate::create::{AtTheGate, RUN, STATE, annotation, whole};
use crate::mounts::Mounts;
use crate::pivot::Pivot;
use crate::{groups, hooks, process, root, user};

/// The annotation of `config.json` with the folders that the root consists of, the topmost first, one a line.
const LAYERS: &str = "raftsman.io/layers";
/// The annotation that says whether the container may end without a sync of the disk.
const VOLATILE: &str = "raftsman.io/volatile";

/// Makes it as a child of the shim, and gives its pid when it stands at the gate.
pub fn make(dir: &Path, mut spec: Spec, at_the_gate: AtTheGate) -> Result<i32, String> {
    let run = dir.join(RUN);
    let (state, root) = (State::new(STATE, ContainerStatus::Creating, None, run.clone()), run.join(STATE));
    let mut container = Container { state, root };
    fs::create_dir(&container.root).map_err(|error| format!("{}: {error}", container.root.display()))?;
    prepare(&spec)?;
    // Hooks see the root, so it is mounted here then. The first process goes on in a copy of these mounts.
    let root = spec.hooks().as_ref().map(|_| mount_root(dir, &spec)).transpose()?;
    let mounts = Mounts::take(&mut spec);
    let pivot = Pivot::take(&mut spec);
    hooks::wrap(&mut spec);
    let spec = Rc::new(spec);
    let (mut to_maker, mut from_first) = main_channel().map_err(|error| whole(&error))?;
    let (mut to_first, mut from_maker) = init_channel().map_err(|error| whole(&error))?;
    let pid = process::make(&spec, || {
        // While this is open here, the first process would not notice that its maker has died.
        let _ = to_first.close();
        let line = (&mut to_maker, &mut from_maker);
        let root = root.map_or_else(|| mount_root(dir, &spec), root::keep);
        let became = root.and_then(|root| {
            groups::join(&spec)?;
            let (dev, _mount_points) = mounts.mount(dir, &root)?;
            at_the_gate.dev.set(dev);
            become_container(&spec, &root, pivot, container.clone(), at_the_gate, line)
        });
        // After the container has been reported as ready, only its log is left to say why it does not start.
        if let Err(why) = became
            && to_maker.exec_failed(why.clone()).is_err()
        {
            eprintln!("raftsman-runtime: {why}");
        }
    })?;
    to_maker.close().map_err(|error| whole(&error))?;
    container.state.pid = Some(pid);
    let run_hooks = |hooks: &Option<Vec<Hook>>, container: &Container| {
        run_hooks(hooks.as_ref(), Some(&container.state), None, None, None).map_err(|error| whole(&error))
    };
    if let Some(hooks) = spec.hooks() {
        container.set_annotations(spec.annotations().clone());
        from_first.wait_for_hook_request().map_err(failure)?;
        run_hooks(hooks.prestart(), &container)?;
        run_hooks(hooks.create_runtime(), &container)?;
        to_first.hook_done().map_err(|error| whole(&error))?;
    }
    from_first.wait_for_init_ready().map_err(failure)?;
    // Who joins the container later reads it.
    container.set_status(ContainerStatus::Running).save().map_err(|error| whole(&error))?;
    spec.hooks().as_ref().map_or(Ok(()), |hooks| run_hooks(hooks.poststart(), &container))?;
    Ok(pid)
}

/// Why the first process has failed, without libcontainer's wrapping.
fn failure(error: ChannelError) -> String {
    let why = match &error {
        ChannelError::ExecError(why) => Some(why.trim_start_matches("error in executing process : ").to_owned()),
        // libcontainer does not export the message's type.
        ChannelError::UnexpectedMessage { received, .. } => {
            serde_json::to_value(received).ok().and_then(|message| Some(message["ExecFailed"].as_str()?.to_owned()))
        }
        _ => None,
    };
    why.unwrap_or_else(|| whole(&error))
}

/// Sets in this process what the first one inherits.
fn prepare(spec: &Spec) -> Result<(), String> {
    Validator::validate_spec(spec).map_err(|error| whole(&error))?;
    if let Some(score) = spec.process().as_ref().and_then(|process| process.oom_score_adj()) {
        match fs::write("/proc/self/oom_score_adj", score.to_string()) {
            // Without CAP_SYS_RESOURCE the score has a floor, which is 100 below `systemd --user`. The agent's score then stays.
            Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => {}
            written => written.map_err(|error| format!("cannot set oom_score_adj: {error}"))?,
        }
    }
    // Other containers of the Pod may see the new process before it has given up its rights. They must not look into it.
    // SAFETY: no pointers.
    unsafe { libc::prctl(libc::PR_SET_DUMPABLE, 0) };
    Ok(())
}

/// Mounts the root of the container.
fn mount_root(dir: &Path, spec: &Spec) -> Result<PathBuf, String> {
    let layers: Vec<PathBuf> = annotation(spec, LAYERS).into_iter().flat_map(str::lines).map(PathBuf::from).collect();
    let root = spec.root().as_ref().ok_or("the container has no root")?;
    root::mount(dir, root.path(), &layers, annotation(spec, VOLATILE) == Some("true"))
}

/// Returns only if it fails, and says why.
fn become_container(
    spec: &Rc<Spec>,
    root: &Path,
    pivot: Option<Pivot>,
    container: Container,
    at_the_gate: AtTheGate,
    (to_maker, from_maker): (&mut MainSender, &mut InitReceiver),
) -> Result<(), String> {
    for limit in spec.process().iter().flat_map(|process| process.rlimits().iter().flatten()) {
        create_syscall().set_rlimit(limit).map_err(|error| whole(&error))?;
    }
    user::drop_groups();
    // libcontainer waits for a start message. We send it in advance, because our own gate follows.
    let socket = container.root.join(NOTIFY_FILE);
    let notify_listener = NotifyListener::new(&socket).map_err(|error| whole(&error))?;
    NotifySocket::new(socket).notify_container_start().map_err(|error| whole(&error))?;
    let (container_type, rootfs) = match pivot {
        // For a process that joins a container, libcontainer does everything but the root.
        Some(pivot) => {
            pivot.enter(root).map(|()| (ContainerType::TenantContainer { exec_notify_fd: -1 }, "/".into()))?
        }
        None => {
            let root = root.canonicalize().map_err(|error| format!("{}: {error}", root.display()))?;
            (ContainerType::InitContainer, root)
        }
    };
    let container = ContainerArgs {
        container_type,
        syscall: SyscallType::default(),
        spec: spec.clone(),
        rootfs,
        console_socket: None,
        notify_listener,
        preserve_fds: 0,
        container: Some(container),
        user_ns_config: None,
        cgroup_config: groups::config(spec),
        detached: false,
        executor: Box::new(at_the_gate),
        no_pivot: false,
        stdin: None,
        stdout: None,
        stderr: None,
        as_sibling: true,
        pid_file: None,
    };
    container_init_process(&container, to_maker, from_maker).map_err(|error| whole(&error))
}
