#!/usr/bin/env bash
# Unpacks Debian unstable's Docker Engine and Buildx into a directory, as the reference for
# `pybernetes build`. The stable releases lack parts of today's Dockerfiles. Nothing is installed.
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
"${apt[@]}" download docker.io docker-buildx
for package in *.deb; do
    dpkg-deb --extract "$package" "$target"
done
"$target/usr/sbin/dockerd" --version
