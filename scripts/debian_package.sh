#!/usr/bin/env bash
# Unpacks packages of Debian 13 into a directory, without their dependencies. It is for programs that Debian 12 has too old, or whose
# package would add a service. It needs no root, and keeps its package lists apart from the system's.
#   debian_package.sh DIR PACKAGE...
set -euo pipefail
directory=$(realpath -m "${1:?usage: debian_package.sh DIR PACKAGE...}")
shift
# shellcheck source=scripts/host.sh
. "$(dirname "$0")/host.sh"
is_system debian || { echo "debian_package.sh: cannot download $*, because this system is not Debian" >&2; exit 1; }

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
mkdir lists cache empty
mirror=$(debian_mirror)
echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg target=Packages] $mirror trixie main" >sources.list
# The system's configuration still applies, for its proxy, but not its hooks.
cat >apt.conf <<CONF
Dir::Etc::SourceList "$work/sources.list";
Dir::Etc::SourceParts "$work/empty";
Dir::Etc::Preferences "/dev/null";
Dir::Etc::PreferencesParts "$work/empty";
Dir::State::Lists "$work/lists";
Dir::State::Status "/dev/null";
Dir::Cache "$work/cache";
APT::Default-Release "";
APT::Sandbox::User "root";
#clear APT::Update;
CONF

echo "downloading $* of Debian 13 into $directory" >&2
apt-get -qq -c apt.conf update >&2
apt-get -qq -c apt.conf download "$@" >&2
mkdir -p "$directory"
for package in ./*.deb; do dpkg-deb --extract "$package" "$directory"; done
