#!/usr/bin/env bash
# Unpacks Debian unstable's Docker Engine, with its client, Buildx and containerd, into a directory.
# It is the reference for `pybernetes build`, and the engine of the tests for today's Docker.
# Nothing is installed. runc is left out, because it needs a newer C library than Debian 12 has.
set -euo pipefail
target=$(realpath -m "${1:?Usage: tools/fetch-buildkit.sh DIRECTORY}")
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
cd "$scratch"
mkdir -p lists/partial "$target"
keys=/usr/share/keyrings/debian-archive-keyring.gpg
echo "deb [signed-by=$keys] http://deb.debian.org/debian unstable main" >sources.list
apt=(apt-get -qq -o "Dir::Etc::sourcelist=$PWD/sources.list" -o Dir::Etc::sourceparts=/nonexistent
    -o "Dir::State::lists=$PWD/lists" -o "Dir::Cache=$PWD" -o "APT::Sandbox::User=$(id -un)")
"${apt[@]}" update
"${apt[@]}" download docker.io docker-buildx docker-cli containerd
for package in *.deb; do
    dpkg-deb --extract "$package" "$target"
done
for program in sbin/dockerd bin/docker bin/containerd; do
    "$target/usr/$program" --version
done
