//! Whom a container runs as: the Pod's securityContext over the image's user over root.

use images::Image;
use proto::core_v1::{Container, Pod, PodSpec};

use super::image_files::text;
use crate::types::spec;

/// Numbers only.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct User {
    pub uid: u32,
    pub gid: u32,
    pub groups: Vec<u32>,
    /// From the password file, else `/root` or `/`; never empty.
    pub home: String,
}

/// Whether a container may run that must not be root. Errors are the message of `CreateContainerConfigError`.
pub fn check_non_root(pod: &Pod, container: &Container, image: &Image) -> Result<(), String> {
    let of_pod = spec(pod).security_context.as_ref();
    let own = container.security_context.as_ref();
    let is_asked = own.and_then(|own| own.run_as_non_root).or(of_pod.and_then(|pod| pod.run_as_non_root));
    if is_asked != Some(true) {
        return Ok(());
    }
    let user = image.config.user.split(':').next().filter(|user| !user.is_empty()).unwrap_or("0");
    let problem = match (asked_user(spec(pod), container), id(user)) {
        (Some(0), _) => "container's runAsUser breaks non-root policy".to_owned(),
        (None, Some(0)) => "container has runAsNonRoot and image will run as root".to_owned(),
        (None, None) => {
            format!(
                "container has runAsNonRoot and image has non-numeric user ({user}), cannot verify user is non-root"
            )
        }
        _ => return Ok(()),
    };
    let metadata = pod.metadata.as_ref();
    let (name, namespace, uid) = metadata.map_or(("", "", ""), |about| (&about.name, &about.namespace, &about.uid));
    Err(format!("{problem} (pod: \"{name}_{namespace}({uid})\", container: {})", container.name))
}

/// The number that the Pod asks for.
fn asked_user(spec: &PodSpec, container: &Container) -> Option<i64> {
    let of_pod = spec.security_context.as_ref().and_then(|pod| pod.run_as_user);
    container.security_context.as_ref().and_then(|own| own.run_as_user).or(of_pod)
}

/// Errors are the message of `CreateContainerError`.
pub fn user(spec: &PodSpec, container: &Container, image: &Image) -> Result<User, String> {
    let pod = spec.security_context.as_ref();
    let own = container.security_context.as_ref();
    let (image_user, image_group) = match image.config.user.split_once(':') {
        Some((user, group)) => (user, group),
        None => (image.config.user.as_str(), ""),
    };
    let asked_uid = asked_user(spec, container);
    let asked_gid = own.and_then(|own| own.run_as_group).or_else(|| pod.and_then(|pod| pod.run_as_group));
    let name = match asked_uid {
        Some(uid) => uid.to_string(),
        None if image_user.is_empty() => "0".to_owned(),
        None => image_user.to_owned(),
    };
    let entry = entry(image, "etc/passwd", &name);
    let uid = match (asked_uid, id(&name), &entry) {
        (Some(uid), _, _) => number(uid, "runAsUser")?,
        (None, Some(uid), _) => uid,
        (None, None, Some(entry)) => entry.id,
        (None, None, None) => {
            return Err(format!("unable to find user {name}: no matching entries in passwd file"));
        }
    };
    let gid = match asked_gid {
        Some(gid) => number(gid, "runAsGroup")?,
        None if asked_uid.is_none() && !image_group.is_empty() => match id(image_group) {
            Some(gid) => gid,
            None => {
                let found = self::entry(image, "etc/group", image_group);
                found
                    .ok_or_else(|| format!("unable to find group {image_group}: no matching entries in group file"))?
                    .id
            }
        },
        None => entry.as_ref().map_or(0, |entry| entry.gid),
    };
    let mut groups = Vec::new();
    for group in pod.into_iter().flat_map(|pod| pod.supplemental_groups.iter().copied().chain(pod.fs_group)) {
        groups.push(number(group, "supplementalGroups")?);
    }
    let policy = pod.and_then(|pod| pod.supplemental_groups_policy.as_deref());
    if let (Some(entry), None | Some("Merge")) = (&entry, policy) {
        groups.extend(memberships(image, &entry.name));
    }
    let home = match entry.map(|entry| entry.home).filter(|home| !home.is_empty()) {
        Some(home) => home,
        None if uid == 0 => "/root".to_owned(),
        None => "/".to_owned(),
    };
    Ok(User { uid, gid, groups, home })
}

fn number(value: i64, field: &str) -> Result<u32, String> {
    id(&value.to_string()).ok_or_else(|| format!("{field} {value} is out of range"))
}

/// The number of a user or group. The kernel takes the largest ones for "leave it as it is", which would be root.
fn id(text: &str) -> Option<u32> {
    text.parse().ok().filter(|id| *id <= i32::MAX.unsigned_abs())
}

/// A line of the password file, or the part of it that a line of the group file has too.
struct Entry {
    name: String,
    id: u32,
    gid: u32,
    home: String,
}

/// Looks a name or number up in the image's own file.
fn entry(image: &Image, file: &'static str, wanted: &str) -> Option<Entry> {
    text(image, file)?.lines().find_map(|line| {
        let mut fields = line.split(':');
        let (name, _, number) = (fields.next()?, fields.next()?, fields.next()?);
        if name != wanted && number != wanted {
            return None;
        }
        let gid = fields.next().and_then(id).unwrap_or(0);
        Some(Entry { name: name.to_owned(), id: id(number)?, gid, home: fields.nth(1).unwrap_or("/").to_owned() })
    })
}

/// The groups that the image's own file counts a user to.
fn memberships(image: &Image, user: &str) -> Vec<u32> {
    let text = text(image, "etc/group").unwrap_or_default();
    let group = |line: &str| {
        let fields: Vec<&str> = line.split(':').collect();
        fields.get(3)?.split(',').any(|member| member == user).then(|| id(fields[2]))?
    };
    text.lines().filter_map(group).collect()
}

#[cfg(test)]
mod tests {
    use images::ImageConfig;
    use proto::core_v1::{PodSecurityContext, SecurityContext};
    use proto::meta_v1::ObjectMeta;

    use super::*;

    fn image(user: &str) -> Image {
        Image {
            layers: vec!["/".into()],
            config: ImageConfig { user: user.into(), ..ImageConfig::default() },
            ..Image::default()
        }
    }

    #[test]
    fn the_container_wins_over_the_pod_over_the_image() {
        let context = PodSecurityContext { run_as_user: Some(5), run_as_group: Some(6), ..Default::default() };
        let spec = PodSpec { security_context: Some(context), ..PodSpec::default() };
        let own = SecurityContext { run_as_user: Some(7), ..Default::default() };
        let container = Container { security_context: Some(own.into()), ..Container::default() };
        let found = user(&spec, &container, &image("9:9")).unwrap();
        assert_eq!((found.uid, found.gid), (7, 6));
        let found = user(&PodSpec::default(), &Container::default(), &image("4294:77")).unwrap();
        assert_eq!((found.uid, found.gid, found.home.as_str()), (4294, 77, "/"));
        let found = user(&PodSpec::default(), &Container::default(), &image("")).unwrap();
        assert_eq!((found.uid, found.gid, found.home.as_str()), (0, 0, "/root"));
        assert_eq!(user(&PodSpec::default(), &Container::default(), &image("root")).unwrap().uid, 0);
    }

    /// A container of the same image may have put it there.
    #[test]
    fn a_password_file_that_never_ends_is_passed_over() {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir(root.path().join("etc")).unwrap();
        let mode = nix::sys::stat::Mode::S_IRWXU;
        nix::unistd::mkfifo(&root.path().join("etc/passwd"), mode).unwrap();
        let image = Image { layers: vec![root.path().to_owned()], ..image("db") };
        let error = user(&PodSpec::default(), &Container::default(), &image).unwrap_err();
        assert_eq!(error, "unable to find user db: no matching entries in passwd file");
    }

    #[test]
    fn the_image_says_which_groups_a_user_has() {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir(root.path().join("etc")).unwrap();
        std::fs::write(root.path().join("etc/passwd"), "db:x:7:8::/data:/bin/sh\nhuge:x:4294967295:0::/:/bin/sh\n")
            .unwrap();
        std::fs::write(root.path().join("etc/group"), "db:x:8:\ndisk:x:9:web,db\nweb:x:10:web\n").unwrap();
        let of = |user_name: &str| {
            let image = Image { layers: vec![root.path().to_owned()], ..image(user_name) };
            user(&PodSpec::default(), &Container::default(), &image)
        };
        let found = of("db").unwrap();
        assert_eq!((found.uid, found.gid, found.groups, found.home.as_str()), (7, 8, vec![9], "/data"));
        // To the kernel that number means "stay who you are", which is root.
        assert!(of("4294967295").is_err() && of("huge").is_err());
    }

    #[test]
    fn who_must_not_be_root_is_told_what_is_wrong() {
        let metadata = ObjectMeta { name: "p".into(), namespace: "n".into(), uid: "u".into(), ..Default::default() };
        let context = PodSecurityContext { run_as_non_root: Some(true), ..Default::default() };
        let spec = PodSpec { security_context: Some(context), ..PodSpec::default() };
        let pod = Pod { metadata: Some(metadata), spec: Some(spec), ..Pod::default() };
        let checked = |user: &str, own: SecurityContext| {
            let container = Container { name: "c".into(), security_context: Some(own.into()), ..Container::default() };
            check_non_root(&pod, &container, &image(user))
        };
        let of_image = |user| checked(user, SecurityContext::default());
        let as_user = |uid| checked("root", SecurityContext { run_as_user: Some(uid), ..Default::default() });
        let refused = |what: &str| Err(format!("{what} (pod: \"p_n(u)\", container: c)"));
        let as_root = refused("container has runAsNonRoot and image will run as root");
        assert_eq!((of_image(""), of_image("0:7"), of_image("7")), (as_root.clone(), as_root, Ok(())));
        let named = "container has runAsNonRoot and image has non-numeric user (web), cannot verify user is non-root";
        assert_eq!(of_image("web:7"), refused(named));
        assert!(of_image("4294967296").is_err(), "no number of a user, so the image may call root so");
        assert_eq!((as_user(0), as_user(7)), (refused("container's runAsUser breaks non-root policy"), Ok(())));
        assert!(checked("", SecurityContext { run_as_non_root: Some(false), ..Default::default() }).is_ok());
    }
}
