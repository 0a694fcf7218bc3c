#!/usr/bin/env bash
# Build the sdist, build the wheel from it, install that into a new environment outside the checkout, and use it there.
# Usage: check_package.sh PYTHON
set -euo pipefail
root=$PWD
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
rm -rf dist
"$1" -m build >"$work/build.log" 2>&1 || { tail -50 "$work/build.log"; exit 1; }
"$1" -m venv "$work/venv"
cd "$work"
venv/bin/pip install -qq --disable-pip-version-check --no-compile "$root"/dist/*.whl
venv/bin/python "$root/tools/check_installation.py" "$root"
