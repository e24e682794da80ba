//! Mounts what a container sees beside its image: the kernel's own file systems, and volumes.
//!
//! libcontainer could do it, too. But it makes some 70 system calls for each mount, most of them to be sure that `/proc` is the real one.
//!
//! The kernel looks for the place of a mount within the root, and gives a descriptor of it. The mount goes there, whatever becomes of the
//! path. So another container that is writing a volume can't put a link in the way that leads to the node's files.

mod dev;
mod host;

use std::collections::BTreeSet;
use std::error::Error;
use std::fs::File;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};

use libcontainer::namespaces::Namespaces;
use libcontainer::oci_spec::runtime::{LinuxDevice, LinuxNamespace, LinuxNamespaceType, Mount, Spec};
use libcontainer::rootfs::utils::{is_bind, parse_mount};
use libcontainer::syscall::SyscallError;
use libcontainer::syscall::linux::{self, MountAttr};
use libcontainer::syscall::syscall::create_syscall;
use nix::errno::Errno;
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat2, readlinkat};
use nix::sys::stat::{Mode, SFlag, fstat, mkdirat, mknodat};
use nix::unistd::{AccessFlags, access};
use shim::mount_points::{self, MARK, is_marked};

use crate::create::{REFUSED, annotation, whole};
use crate::groups;
use crate::root::open;
pub use dev::DevVolume;
use host::Root;

/// The option of a mount with the path in its source that is mounted instead of all of it.
const INSIDE: &str = "inside=";
/// The option of a mount that the Pod asks for, as opposed to one of a device.
const OF_POD: &str = "x-pod";
const USE_ANOTHER: &str = "use a path that exists or is in a writable directory";
const CLOSE_ON_EXEC: u32 = 1;
/// Links lead to places in the root. Those of `/proc` that lead out of any root are not followed.
const IN_ROOT: ResolveFlag = ResolveFlag::RESOLVE_IN_ROOT.union(ResolveFlag::RESOLVE_NO_MAGICLINKS);
/// How often the kernel may ask to try a path again.
const TRIES: usize = 100;
/// How many dangling links are followed for one mount point. The kernel has the same limit for a path.
const LINKS_MAX: usize = 40;
/// The annotation with the image's `VOLUME` paths, as a JSON array.
const IMAGE_VOLUMES: &str = "raftsman.io/image-volumes";

/// A path that cannot be used with this image and these volumes.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct BadPath(String);

fn bad_path(why: &str) -> Box<dyn Error> {
    Box::new(BadPath(why.to_owned()))
}

/// The answer of `create` for a failed step. As in Kubernetes, a bad path that the Pod has asked for fails its container.
fn answer(step: &str, error: &(dyn Error + 'static), is_of_pod: bool) -> String {
    let prefix = if is_of_pod && error.is::<BadPath>() { REFUSED } else { "" };
    format!("{prefix}{step}: {}", whole(error))
}

pub struct Mounts {
    mounts: Vec<Mount>,
    /// The namespaces that some of them show.
    shown: Vec<LinuxNamespace>,
    /// The folder in which the container's program begins.
    working_dir: PathBuf,
    /// No volume may cover these folders. When all is mounted, libcontainer goes to them by their paths, and makes devices there.
    kept: BTreeSet<PathBuf>,
    image_volumes: Vec<PathBuf>,
    is_read_only: bool,
    cgroup: PathBuf,
}

impl Mounts {
    /// Takes them out of what libcontainer gets.
    pub fn take(spec: &mut Spec) -> Mounts {
        let mounts = spec.mounts_mut().take().unwrap_or_default();
        dev::adjust(spec, &mounts);
        let working_dir = spec.process().as_ref().map(|process| process.cwd().clone()).unwrap_or_default();
        let devices = spec.linux().iter().flat_map(|linux| linux.devices().iter().flatten());
        let devices = devices.map(LinuxDevice::path).map(PathBuf::as_path).chain([Path::new("/dev/null")]);
        let folders = devices.flat_map(|device| device.ancestors().skip(1)).chain([Path::new("/proc")]);
        let kept = folders.map(Path::to_owned).collect();
        let namespaces = spec.linux_mut().as_mut().and_then(|linux| linux.namespaces_mut().as_mut());
        let is_shown = |namespace: &mut LinuxNamespace| {
            matches!(
                namespace.typ(),
                LinuxNamespaceType::Ipc | LinuxNamespaceType::Cgroup | LinuxNamespaceType::Network
            )
        };
        let shown = namespaces.map(|namespaces| namespaces.extract_if(.., is_shown).collect()).unwrap_or_default();
        let image_volumes = annotation(spec, IMAGE_VOLUMES).and_then(|paths| serde_json::from_str(paths).ok());
        let image_volumes = image_volumes.unwrap_or_default();
        let is_read_only = spec.root().as_ref().is_some_and(|root| root.readonly() == Some(true));
        let cgroup = groups::config(spec).cgroup_path;
        Mounts { mounts, shown, working_dir, kept, image_volumes, is_read_only, cgroup }
    }

    /// For the container's first process. A volume at `/dev` is returned, to be attached later. So are the locks on mount points of the
    /// host, which must stay open until the shim has its own.
    pub fn mount(&self, dir: &Path, root: &Path) -> Result<(Option<DevVolume>, Vec<File>), String> {
        // Through a link they would be mounted elsewhere. libcontainer would then hide and protect the wrong files of `/proc`, and make devices
        // among the node's files.
        if let Some(name) = ["dev", "proc", "sys"].iter().find(|name| root.join(name).is_symlink()) {
            return Err(format!("{REFUSED}/{name} in the image must not be a symbolic link"));
        }
        let namespaces = Namespaces::try_from(Some(&self.shown)).map_err(|error| whole(&error))?;
        namespaces.apply_namespaces(|_| true).map_err(|error| whole(&error))?;
        let mut root = Root::open(dir, root)?;
        for path in &self.image_volumes {
            self.image_volume(&mut root, path)
                .map_err(|error| format!("cannot set up the image's VOLUME {}: {}", path.display(), whole(&*error)))?;
        }
        let failed = |mount: &Mount, error: Box<dyn Error>| {
            let step = format!("error mounting {:?} to rootfs at {:?}", source(mount), mount.destination());
            answer(&step, &*error, mount.options().iter().flatten().any(|option| option == OF_POD))
        };
        for mount in self.mounts.iter().filter(|mount| !dev::is_volume(mount)) {
            self.mount_one(&mut root, mount).map_err(|error| failed(mount, error))?;
        }
        root.seal().map_err(|error| format!("cannot make a tmpfs of mount points read-only: {}", whole(&*error)))?;
        // After the mounts, so that a read-only volume refuses it.
        place(&mut root, &self.working_dir, true).map_err(|error| {
            answer(&format!("cannot create the working directory {}", self.working_dir.display()), &*error, true)
        })?;
        let Some(mount) = self.mounts.iter().rfind(|mount| dev::is_volume(mount)) else { return Ok((None, root.held)) };
        let volume = detached(mount).and_then(|volume| DevVolume::new(volume, &root.file, &self.mounts));
        volume.map(|volume| (Some(volume), root.held)).map_err(|error| failed(mount, error))
    }

    /// Creates a `VOLUME` of the image. As a mount of its own, it stays writable when the root becomes read-only.
    fn image_volume(&self, root: &mut Root, path: &Path) -> Result<(), Box<dyn Error>> {
        // A path that is a file in the image, or below one, is no volume.
        let Ok(found) = place(root, path, true) else { return Ok(()) };
        let is_kept = |path: &PathBuf| find(&root.file, path, IN_ROOT).is_ok_and(|kept| is_same(&kept, &found));
        if self.is_read_only && !self.kept.iter().any(is_kept) {
            attach(&copy(&found, true)?, &found)?;
        }
        Ok(())
    }

    /// Shows a container its own cgroup v1 directories, in a tmpfs.
    fn mount_cgroups(&self, root: &mut Root, mount: &Mount) -> Result<(), Box<dyn Error>> {
        let mut tmpfs = mount.clone();
        tmpfs.set_typ(Some("tmpfs".to_owned()));
        let top = file_system(&tmpfs, Path::new("tmpfs"), &["mode=755".to_owned()])?;
        attach(&top, &place(root, mount.destination(), true)?)?;
        for (name, directory) in groups::visible(&self.cgroup) {
            // No other process can reach the new tmpfs, so its names need no checks.
            mkdirat(&top, name, Mode::from_bits_truncate(0o755))?;
            let calls = create_syscall();
            let group =
                calls.open_tree(libc::AT_FDCWD, directory.to_str(), libc::OPEN_TREE_CLONE | libc::OPEN_TREE_CLOEXEC)?;
            calls.move_mount(group.as_fd(), None, top.as_fd(), Some(name), linux::MOVE_MOUNT_F_EMPTY_PATH)?;
        }
        let attr_set = attributes(parse_mount(mount)?.flags.bits());
        let attributes = MountAttr { attr_set, attr_clr: 0, propagation: 0, userns_fd: 0 };
        let flags = linux::AT_EMPTY_PATH | linux::AT_RECURSIVE;
        Ok(create_syscall().mount_setattr(top.as_fd(), Path::new(""), flags, &attributes, size_of::<MountAttr>())?)
    }

    fn mount_one(&self, root: &mut Root, mount: &Mount) -> Result<(), Box<dyn Error>> {
        if mount.typ().as_deref() == Some("cgroup") {
            return self.mount_cgroups(root, mount);
        }
        let new = detached(mount)?;
        let is_folder = is_folder(&new)?;
        let place = place(root, mount.destination(), is_folder)?;
        let is_place = |path: &&PathBuf| find(&root.file, path, IN_ROOT).is_ok_and(|kept| is_same(&kept, &place));
        if is_bind(mount)
            && is_folder
            && let Some(kept) = self.kept.iter().find(is_place)
        {
            return Err(bad_path(&format!("the mount would hide {}", kept.display())));
        }
        Ok(attach(&new, &place)?)
    }
}

fn source(mount: &Mount) -> &Path {
    mount.source().as_deref().unwrap_or(Path::new(""))
}

/// Creates the mount with its attributes, without attaching it.
fn detached(mount: &Mount) -> Result<OwnedFd, Box<dyn Error>> {
    let options = parse_mount(mount)?;
    let new = if is_bind(mount) {
        let below = mount.options().iter().flatten().any(|option| option == "rbind");
        let source = part_of_node(source(mount), &options.data)?;
        host::unmark(&source);
        copy(&source, below)?
    } else {
        file_system(mount, source(mount), &options.data)?
    };
    let calls = create_syscall();
    let own = attributes(options.flags.bits());
    // The kernel sets a way of noting access times only if the one before is taken back.
    let attr_clr = if own & linux::MOUNT_ATTR__ATIME == 0 { 0 } else { linux::MOUNT_ATTR__ATIME };
    let own = (own != 0).then_some(MountAttr { attr_set: own, attr_clr, propagation: 0, userns_fd: 0 });
    for (attributes, below) in [(own, 0), (options.rec_attr, linux::AT_RECURSIVE)] {
        if let Some(attributes) = attributes {
            let flags = linux::AT_EMPTY_PATH | below;
            calls.mount_setattr(new.as_fd(), Path::new(""), flags, &attributes, size_of::<MountAttr>())?;
        }
    }
    Ok(new)
}

fn attach(mount: &OwnedFd, place: &OwnedFd) -> Result<(), SyscallError> {
    let by_descriptors = linux::MOVE_MOUNT_F_EMPTY_PATH | linux::MOVE_MOUNT_T_EMPTY_PATH;
    create_syscall().move_mount(mount.as_fd(), None, place.as_fd(), None, by_descriptors)
}

/// A folder or a file of the container. What is missing is made, as container engines do.
fn place(root: &mut Root, target: &Path, wants_folder: bool) -> Result<OwnedFd, Box<dyn Error>> {
    let mut links_left = LINKS_MAX;
    make_place(root, target, wants_folder, &mut links_left)
}

fn make_place(
    root: &mut Root,
    target: &Path,
    wants_folder: bool,
    links_left: &mut usize,
) -> Result<OwnedFd, Box<dyn Error>> {
    let target = Path::new("/").join(target);
    for _ in 0..TRIES {
        let found = match find(&root.file, &target, IN_ROOT) {
            Err(Errno::ENOENT) => {
                create(root, &target, wants_folder, links_left)?;
                continue;
            }
            Err(error @ (Errno::ENOTDIR | Errno::ELOOP | Errno::ENAMETOOLONG)) => {
                return Err(bad_path(&error.desc().to_lowercase()));
            }
            found => found?,
        };
        if is_marked(fstat(&found)?.st_mode) {
            root.hold(&found)?;
            // Its last user may have removed it just before.
            if !find(&root.file, &target, IN_ROOT).is_ok_and(|now| is_same(&now, &found)) {
                continue;
            }
        }
        return match (wants_folder, is_folder(&found)?) {
            (true, false) => Err(bad_path("not a directory")),
            (false, true) => Err(bad_path("is a directory")),
            _ => Ok(found),
        };
    }
    Err(Errno::ENOENT.into())
}

/// Creates a missing path, or covers its parent so that the next call can.
fn create(root: &mut Root, target: &Path, wants_folder: bool, links_left: &mut usize) -> Result<(), Box<dyn Error>> {
    let (parent_path, name) = target.parent().zip(target.file_name()).ok_or("invalid mount path")?;
    let parent = make_place(root, parent_path, true, links_left)?;
    if let Ok(link) = readlinkat(&parent, name) {
        // A dangling link: its target is created, within the root.
        *links_left = links_left.checked_sub(1).ok_or_else(|| bad_path("too many symbolic links encountered"))?;
        return make_place(root, &parent_path.join(link), wants_folder, links_left).map(drop);
    }
    let mark = match root.host_path(&parent) {
        Some(path) if access(&path, AccessFlags::W_OK).is_err() => {
            let covered =
                if root.is_sealed { Err("the agent may not write its parent".into()) } else { root.cover(&parent) };
            return covered.map_err(|error| {
                format!("{}; create {target:?} on the host, or {USE_ANOTHER}", whole(&*error)).into()
            });
        }
        Some(path) => mount_points::record(&root.dir, &path.join(name)).map(|()| MARK)?,
        None => 0,
    };
    let made = match wants_folder {
        true => mkdirat(&parent, name, Mode::from_bits_truncate(0o755 | mark)),
        false => mknodat(&parent, name, SFlag::S_IFREG, Mode::from_bits_truncate(0o644 | mark), 0),
    };
    match made {
        // Another container was faster, on the host or in a volume that both have.
        Err(Errno::EEXIST) => Ok(()),
        Err(Errno::EROFS) => Err(format!(
            "{target:?} does not exist, and is not created in a read-only volume; create it, or {USE_ANOTHER}"
        )
        .into()),
        Ok(()) if mark != 0 => {
            // Without the whole mark, it merely stays.
            let _ = mount_points::make_temporary(&host::path_of(&parent).join(name));
            Ok(())
        }
        made => Ok(made?),
    }
}

/// Goes the way that the kernel keeps `within` the folder.
fn find(folder: &File, path: &Path, within: ResolveFlag) -> Result<OwnedFd, Errno> {
    let how = OpenHow::new().flags(OFlag::O_PATH | OFlag::O_CLOEXEC).resolve(within);
    // While others rename or mount something, the kernel can't be sure that `..` stays in the folder. Then it asks to try again.
    let mut tries = (0..TRIES).map(|_| openat2(folder, path, how));
    tries.find(|found| !matches!(found, Err(Errno::EAGAIN))).unwrap_or(Err(Errno::EAGAIN))
}

fn is_folder(file: &OwnedFd) -> Result<bool, Errno> {
    Ok(SFlag::from_bits_truncate(fstat(file)?.st_mode) & SFlag::S_IFMT == SFlag::S_IFDIR)
}

fn is_same(one: &impl AsFd, other: &impl AsFd) -> bool {
    let id = |file| fstat(file).map(|about| (about.st_dev, about.st_ino));
    id(one.as_fd()).is_ok_and(|one| id(other.as_fd()) == Ok(one))
}

/// A file or folder of the node, or what lies in it by a path among the options.
fn part_of_node(source: &Path, options: &[String]) -> Result<OwnedFd, Box<dyn Error>> {
    let source = open(source)?;
    let Some(inside) = options.iter().find_map(|option| option.strip_prefix(INSIDE)) else { return Ok(source.into()) };
    find(&source, Path::new(inside), ResolveFlag::RESOLVE_BENEATH)
        .map_err(|error| format!("cannot open subPath {inside:?} of a volume: {error}").into())
}

/// A second mount of the same files.
fn copy(found: &OwnedFd, with_mounts_below: bool) -> Result<OwnedFd, SyscallError> {
    let below = if with_mounts_below { linux::AT_RECURSIVE } else { 0 };
    let how = linux::AT_EMPTY_PATH | libc::OPEN_TREE_CLONE | libc::OPEN_TREE_CLOEXEC | below;
    create_syscall().open_tree(found.as_raw_fd(), None, how)
}

/// One that the kernel makes itself, such as `proc`.
fn file_system(mount: &Mount, source: &Path, options: &[String]) -> Result<OwnedFd, SyscallError> {
    let calls = create_syscall();
    let new = calls.fsopen(mount.typ().as_deref(), CLOSE_ON_EXEC)?;
    let set = |command: u64, key, value| calls.fsconfig(new.as_fd(), command as u32, key, value, 0);
    // Nothing but a name in the list of mounts.
    set(linux::FSCONFIG_SET_STRING, Some("source"), source.to_str())?;
    for option in options {
        match option.split_once('=') {
            Some((key, value)) => set(linux::FSCONFIG_SET_STRING, Some(key), Some(value))?,
            None => set(linux::FSCONFIG_SET_FLAG, Some(option), None)?,
        }
    }
    set(linux::FSCONFIG_CMD_CREATE, None, None)?;
    calls.fsmount(new.as_fd(), CLOSE_ON_EXEC, None)
}

/// The kernel has one number for each of these in `mount`, and another one in the calls that know descriptors.
fn attributes(flags: u64) -> u64 {
    let numbers = [
        (libc::MS_RDONLY, linux::MOUNT_ATTR_RDONLY),
        (libc::MS_NOSUID, linux::MOUNT_ATTR_NOSUID),
        (libc::MS_NODEV, linux::MOUNT_ATTR_NODEV),
        (libc::MS_NOEXEC, linux::MOUNT_ATTR_NOEXEC),
        (libc::MS_NOATIME, linux::MOUNT_ATTR_NOATIME),
        (libc::MS_STRICTATIME, linux::MOUNT_ATTR_STRICTATIME),
        (libc::MS_NODIRATIME, linux::MOUNT_ATTR_NODIRATIME),
    ];
    numbers.into_iter().filter(|(flag, _)| flags & flag != 0).fold(0, |all, (_, attribute)| all | attribute)
}
