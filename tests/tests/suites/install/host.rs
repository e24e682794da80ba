//! The files that tell other programs on the machine how to treat Raftsman.

use std::process::Command;

use tests::process::{Ran, deployed};

#[test]
fn needrestart_leaves_the_services_alone_and_keeps_its_other_rules() {
    // needrestart evaluates the file after its own settings.
    let script = r#"use strict; my %nrconf = (override_rc => {qr(^dbus) => 0}, blacklist => [qr(^/sudo)]);
        eval shift; die $@ if $@;
        my @exempt = (@{$nrconf{blacklist}}, grep { !$nrconf{override_rc}{$_} } keys %{$nrconf{override_rc}});
        print join " ", grep { my $name = $_; grep { $name =~ /$_/ } @exempt } @ARGV"#;
    let exempt = "dbus.service /sudo raftsman-server.service raftsman-agent.service /memfd:raftsman-shim";
    let mut perl = Command::new("perl");
    perl.args(["-e", script, &deployed("host/needrestart.conf"), "ssh.service", "/usr/bin/raftsman"]);
    assert_eq!(Ran::run(perl.args(exempt.split(' '))).ok(), exempt);
}

#[test]
fn the_units_start_after_the_clock_and_network_file_systems() {
    for daemon in ["server", "agent"] {
        let unit = deployed(&format!("systemd/raftsman-{daemon}.service"));
        let after = unit.lines().find_map(|line| line.strip_prefix("After=")).unwrap();
        assert!(after.contains("time-sync.target") && after.contains("remote-fs.target"), "{daemon}: {after}");
    }
}
