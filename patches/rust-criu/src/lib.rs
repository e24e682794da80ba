//! Turns off libcontainer's checkpoint and restore, which Raftsman does not use and which has no Cargo feature.
//!
//! The real crate compiles a second protobuf library twice, and its code generator. This one has the names that libcontainer
//! needs. [`Criu`] has no values, so every checkpoint fails at [`Criu::new`].

use std::io::{Error, ErrorKind, Result};

pub enum Criu {}

#[derive(Clone)]
pub enum CgMode {}

macro_rules! methods {
    ($($name:ident($($argument:ty),*) $(-> $output:ty)?;)*) => {
        $(pub fn $name(&mut self, $(_: $argument),*) $(-> $output)? {
            match *self {}
        })*
    };
}

impl Criu {
    pub fn new() -> Result<Criu> {
        Err(Error::new(ErrorKind::Unsupported, "built without checkpoint and restore"))
    }

    methods! {
        add_external(String);
        cgroups_mode(CgMode);
        dump() -> Result<()>;
        get_criu_version() -> Result<u32>;
        set_ext_unix_sk(bool);
        set_external_mount(String, String);
        set_file_locks(bool);
        set_images_dir_fd(i32);
        set_leave_running(bool);
        set_link_remap(bool);
        set_log_file(String);
        set_log_level(i32);
        set_manage_cgroups(bool);
        set_orphan_pts_master(bool);
        set_pid(i32);
        set_root(String);
        set_shell_job(bool);
        set_tcp_established(bool);
        set_work_dir_fd(i32);
    }
}

pub fn criu_ns_to_key(name: &str) -> String {
    name.to_owned()
}
