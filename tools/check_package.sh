#!/usr/bin/env bash
# Build the sdist, build the wheel from it, install that into a new environment outside the checkout, and use it there.
# Usage: check_package.sh PYTHON
set -euo pipefail
root=$PWD
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
rm -rf dist
"$1" -m build >"$work/build.log" 2>&1 || { tail -50 "$work/build.log"; exit 1; }
if [ "$(uname)" = Linux ]; then  # tag the wheel with the oldest glibc that it runs on
  PATH="$(dirname "$1"):$PATH" "$1" -m auditwheel repair --wheel-dir dist dist/*-linux_*.whl >"$work/repair.log" 2>&1 || { cat "$work/repair.log"; exit 1; }
  rm dist/*-linux_*.whl
fi
ls dist
"$1" -m venv "$work/venv"
cd "$work"
venv/bin/pip install -qq --disable-pip-version-check --no-compile "$root"/dist/*.whl
venv/bin/python "$root/tools/check_installation.py" "$root"
venv/bin/pip install -qq --disable-pip-version-check --no-compile pytest
# The test imports tests.zygote. The checkout stays off the module path, since its kubesim would hide the wheel's.
mkdir tests
cp "$root"/tests/zygote*.py tests
venv/bin/python -m pytest -q --noconftest -c /dev/null --rootdir "$root" -p no:cacheprovider "$root/tests/docs/test_pages.py" -k "README or tutorials"
