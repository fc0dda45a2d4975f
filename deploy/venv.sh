#!/usr/bin/env bash
# Makes a Python environment at $1 with the packages of $2, unless it has them already and its interpreter is unchanged.
# It uses the Python that .python-version names, or python3 if that is not installed. A requirements file that needs an
# older one names it in a line such as "# python-version: 3.11".
set -euo pipefail
venv=$1 requirements=$2
here=$(dirname "$0")

# Runs the program, because a version manager's shim is on the PATH even when its Python is not selected.
describe() { "$1" -c 'import os, sys; print(os.path.realpath(sys.executable), sys.version.split()[0])' 2>/dev/null; }

fail() {
  echo "could not make the Python environment $venv: $1" >&2
  exit 1
}

older=$(sed -n 's/^# python-version: //p' "$requirements")
version=${older:-$(<"$here/../.python-version")}
python=python$version
remedy="Install Python $version (for example with 'uv python install $version'), and put python$version on the PATH."
if ! describe "$python" >/dev/null; then
  if [ -z "$older" ]; then python=python3; else "$here/setup.sh" "$python" || true; fi
fi
interpreter=$(describe "$python") || fail "$python does not run. $remedy"

stamp=$venv/.requirements
wanted=$(echo "$interpreter" && cat "$requirements")
if [ -x "$venv/bin/python" ] && [ "$wanted" = "$(cat "$stamp" 2>/dev/null)" ]; then exit 0; fi

echo "making the Python environment $venv with Python ${interpreter##* } (up to a few minutes)"
"$python" -c 'import venv, ensurepip' 2>/dev/null || "$here/setup.sh" "$python-venv" || fail "$python has no venv module. $remedy"
rm -rf "$venv"
"$python" -m venv "$venv"
# Without a wheel for this Python, pip would compile these for up to an hour.
if ! "$venv/bin/pip" install --quiet --disable-pip-version-check --only-binary deltalake,duckdb,pandas,pyarrow --requirement "$requirements"; then
  [ "$python" = "python$version" ] || fail "$requirements is pinned for Python $version, and python3 is ${interpreter##* }. $remedy"
  fail "pip could not install $requirements. Its message is above; check that it can reach PyPI."
fi
echo "$wanted" >"$stamp"
