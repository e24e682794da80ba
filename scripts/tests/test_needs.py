"""What the make targets say and install on other machines, which are stubs here."""

import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

TOP = Path(__file__).resolve().parents[2]
ESSENTIAL = "awk bash cat chmod comm dirname find flock grep ln make mkdir mv rm sed sort touch".split()
INSTALLS_A_SERVICE = """
echo "$*" >>"$HOME/apt.log"
[ "$1" = install ] || exit 0
ln -s /lib/systemd/system/docker.service "$HOME/etc/systemd/system/multi-user.target.wants/"
ln -s ../init.d/docker "$HOME/etc/rc2.d/S01docker"
"$HOME/usr/sbin/policy-rc.d" docker start
[ $? = 101 ] || touch "$HOME/started"
"""


class Machine(unittest.TestCase):
    """An ordinary user's Debian 12 with Rust, and no compiler."""

    def setUp(self):
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.root = Path(directory.name)
        self.write("etc/os-release", "ID=debian\nVERSION_CODENAME=bookworm\n")
        self.write("etc/ssl/certs/ca-certificates.crt", "roots")
        self.stub("id", "echo 1000")
        self.stub("uname", '[ "$1" = -s ] && echo Linux || echo 6.1.0-9-amd64')
        self.stub("rustc", "echo 'rustc 1.200.0 (abc 2038-01-01)'")
        self.stub("cargo", 'touch "$HOME/compiled"')
        self.stub("unshare", "")
        self.stub("apt-get", INSTALLS_A_SERVICE)
        for name in ESSENTIAL:
            (self.root / "bin" / name).symlink_to(shutil.which(name))

    def write(self, name, text=""):
        path = self.root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        return path

    def stub(self, name, script):
        self.write(f"bin/{name}", f"#!/bin/sh\n{script}\n").chmod(0o755)

    def add_compiler(self):
        self.stub("cc", "echo /bin/sh")
        self.stub("clang++", "")
        self.write("usr/lib/x86_64-linux-gnu/libclang-19.so.19")

    def become_root(self):
        self.stub("id", "echo 0")
        self.write("sys/fs/cgroup/cgroup.controllers", "cpu memory pids")
        for name in ["usr/sbin", "etc/rc2.d", "etc/systemd/system/multi-user.target.wants"]:
            (self.root / name).mkdir(parents=True)

    def output_of(self, line, code):
        env = {"PATH": f"{self.root}/bin", "HOME": str(self.root), "RAFTSMAN_HOST_ROOT": str(self.root)}
        ran = subprocess.run(line.split(), cwd=TOP, env=env, capture_output=True, text=True, check=False)
        self.assertEqual(ran.returncode, code, ran.stdout + ran.stderr)
        return ran.stdout + ran.stderr


class Demo(Machine):
    def test_names_everything_at_once_before_it_compiles(self):
        self.stub("rustc", "echo 'rustc 1.63.0'")
        self.stub("unshare", "echo denied >&2; exit 1")
        self.write("proc/sys/user/max_user_namespaces", "0\n")
        rust, containers, packages, _make = self.output_of("make demo", 2).splitlines()
        self.assertIn("(found: 1.63.0)", rust)
        self.assertIn("sudo sysctl -w user.max_user_namespaces=10000", containers)
        self.assertRegex(packages, r"sudo apt-get install \S+ gcc g\+\+ clang libclang-dev libseccomp-dev libjemalloc-dev$")
        self.assertFalse((self.root / "compiled").exists())

    def test_needs_no_package_beyond_the_build(self):
        self.add_compiler()
        self.assertEqual(self.output_of("scripts/needs.sh demo", 0), "")

    def test_fedora_gets_one_command_for_dnf(self):
        (self.root / "bin/apt-get").rename(self.root / "bin/dnf")
        self.write("etc/os-release", "ID=fedora\n")
        self.assertIn("sudo dnf install gcc gcc-c++ clang clang-devel libseccomp-devel\n", self.output_of("make demo", 2))
        self.become_root()
        advice = self.output_of("scripts/needs.sh test-long", 0)
        self.assertRegex(advice, "with: dnf install .* postgresql-server")
        self.assertNotIn("apt-get", advice)

    def test_ubuntu_needs_only_the_apparmor_profile(self):
        self.add_compiler()
        self.stub("unshare", "exit 1")
        self.write("proc/sys/kernel/apparmor_restrict_unprivileged_userns", "1\n")
        self.assertIn("apparmor_parser", self.output_of("scripts/needs.sh demo", 1))
        self.write("etc/apparmor.d/raftsman")
        self.output_of("scripts/needs.sh demo", 0)

    def test_root_hears_of_an_unfit_host_before_any_installation(self):
        self.become_root()
        self.write("sys/fs/cgroup/cgroup.type", "domain")
        self.write("sys/fs/cgroup/cgroup.procs", "1\n")
        self.stub("uname", '[ "$1" = -s ] && echo Linux || echo 5.4.0')
        self.assertRegex(self.output_of("make demo", 2), "Linux 5.12.*\n.*--cgroupns=host.*\n.*apt-get install")
        self.assertFalse((self.root / "apt.log").exists())


class Installation(Machine):
    def test_no_service_starts_or_stays_enabled_even_if_apt_fails(self):
        self.become_root()
        wanted = self.root / "etc/systemd/system/multi-user.target.wants"
        (wanted / "ssh.service").symlink_to("/lib/systemd/system/ssh.service")
        for code in [0, 100]:
            self.stub("apt-get", f"{INSTALLS_A_SERVICE}exit {code}")
            self.assertIn("docker.service is not enabled", self.output_of("scripts/needs.sh test-long", code))
            self.assertEqual([link.name for link in wanted.iterdir()], ["ssh.service"])
            self.assertEqual([link.name for link in (self.root / "etc/rc2.d").iterdir()], ["K01docker"])
            self.assertFalse((self.root / "started").exists())
            self.assertFalse((self.root / "usr/sbin/policy-rc.d").exists())

    def test_the_machines_own_policy_stays(self):
        self.become_root()
        policy = self.write("usr/sbin/policy-rc.d", "#!/bin/sh\n")
        self.write("run/systemd/system/running")
        self.stub("systemctl", 'echo "systemctl $*"')
        self.assertIn("systemctl stop docker.service", self.output_of("scripts/apt_install.sh docker.io", 0))
        self.assertEqual(policy.read_text(), "#!/bin/sh\n")

    def test_only_busybox_may_be_replaced(self):
        self.become_root()
        self.output_of("scripts/apt_install.sh jq busybox-static", 0)
        _update, alone, together = (self.root / "apt.log").read_text().splitlines()
        self.assertRegex(alone, r"Timeout=\d+ busybox-static$")
        self.assertIn("--no-remove jq", together)

    def test_the_mirror_of_a_cloud_image_is_a_url(self):
        mirrors = self.write("debian.list", "# Nearest first\nhttps://mirror.example/debian\tpriority:1\n")
        self.stub("apt-get", f"echo mirror+file:{mirrors}/")
        script = self.write("mirror.sh", ". scripts/host.sh; debian_mirror")
        self.assertEqual(self.output_of(f"bash {script}", 0), "https://mirror.example/debian\n")

    def test_ubuntu_gets_compose_2(self):
        self.become_root()
        self.write("etc/os-release", "ID=ubuntu\nVERSION_CODENAME=noble\n")
        self.assertIn("set CHROMIUM", self.output_of("scripts/needs.sh test-long", 0))
        self.assertIn(" docker-compose-v2 ", (self.root / "apt.log").read_text())

    def test_debian_13_has_the_docker_client_in_another_package(self):
        self.assertIn("needed: docker.io;", self.output_of("scripts/needs.sh programs docker dockerd", 1))
        self.write("etc/os-release", "ID=debian\nVERSION_CODENAME=trixie\n")
        self.assertIn("needed: docker-cli docker.io;", self.output_of("scripts/needs.sh programs docker dockerd", 1))

    def test_the_short_tier_installs_no_service_or_browser(self):
        self.become_root()
        self.stub("apt-get", 'echo "$*" >>"$HOME/apt.log"')
        self.output_of("scripts/needs.sh test", 0)
        installed = (self.root / "apt.log").read_text()
        self.assertIn(" jq ", installed)
        self.assertNotRegex(installed, "docker|postgres|chromium|mpich|skopeo")

    def test_an_ordinary_user_goes_on_and_is_advised_no_service(self):
        advice = self.output_of("scripts/needs.sh test-long", 0)
        self.assertRegex(advice, "sudo apt-get install .* jq")
        self.assertNotRegex(advice, "docker|postgres")


class Filters(Machine):
    def test_each_filter_of_a_make_target_must_match(self):
        self.stub("cargo", 'case "$*" in *--list) echo "chaos::heals: test" ;; *) echo "cargo $*" ;; esac')
        line = "scripts/cargo_test.sh --lib -- --nocapture chaos::"
        self.assertEqual(self.output_of(line, 0), "cargo test --locked --lib -- --nocapture chaos::\n")
        self.assertIn('no test matches "renamed"', self.output_of(f"{line} renamed", 1))


class NewSeeds(Machine):
    def test_both_simulators_run_whichever_fails_and_the_hint_repeats_the_run(self):
        (self.root / "bin/shuf").symlink_to(shutil.which("shuf"))
        self.stub("sim-seeds", 'echo "seeds $*"; exit 1')
        self.stub("sim-decisions", 'echo "decisions $*"')
        script = self.write("draw.sh", 'scripts/new_seeds.sh "$HOME/bin" 10 "" --twice 0')
        drawn = self.output_of(f"bash {script}", 1)
        self.assertRegex(drawn, r"OFFSET=(\d+) MINUTES=10\nseeds run --offset \1 --minutes 8 --twice 0\ndecisions run --from \d+ --minutes 2\n")
        offset = drawn.partition("OFFSET=")[2].split()[0]
        self.assertEqual(self.output_of(f"scripts/new_seeds.sh {self.root}/bin 10 {offset} --twice 0", 1), drawn)


class Promtool(Machine):
    def test_debian_13s_package_is_chosen_however_much_apt_prints(self):
        for name in ["mktemp", "seq"]:
            (self.root / "bin" / name).symlink_to(shutil.which(name))
        self.stub("apt-cache", "echo Filename: promtool.deb; seq 100000")
        self.stub("dpkg-deb", "exit 9")
        self.stub("tar", "")
        self.output_of("scripts/promtool.sh", 9)
        self.assertEqual((self.root / "apt.log").read_text(), "download -qq promtool\n")
