#!/usr/bin/env bash
# Run gofmt and go vet on each Go module. Without Go, say so; KUBESIM_REQUIRE_GO makes that an error.
set -euo pipefail
if ! command -v go >/dev/null; then
    echo "go vet is skipped: Go is not installed"
    exec test -z "${KUBESIM_REQUIRE_GO:-}"
fi
export GOGC=400  # with a cold cache, the compiler and vet then need a fifth less CPU time
overlay=$("${1:-.venv/bin/python}" -m tools.go_overlay .build/go)
for module in $(find kubesim examples tests bench -name go.mod -exec dirname {} \;); do
    (cd "$module" && go vet -overlay "$overlay" ./...)
    unformatted=$("$(go env GOROOT)/bin/gofmt" -l "$module")
    test -z "$unformatted" || { echo "run gofmt on: $unformatted"; exit 1; }
done
(cd kubesim/hosting/external/go && GOOS=darwin GOARCH=arm64 go vet -overlay "$overlay" ./...)
